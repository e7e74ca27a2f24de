"""Gathers the reports of all nodes over the peer connections, only when a console requests them.

What was gathered is kept. So a later request fetches only what is new, and a node's history outlives the node.
"""

import time
from collections.abc import Mapping
from functools import partial
from math import inf

import msgspec
import trio

from makoredis.admin.web import probe
from makoredis.admin.web.bridge import Bridge, call_soon
from makoredis.admin.web.history import History, charts, recent_events
from makoredis.admin.web.overview import Layout, overview
from makoredis.admin.web.recorder import Recorder
from makoredis.admin.web.reports import NodeState, Report, decode_report
from makoredis.base import console
from makoredis.base.ids import NodeId
from makoredis.cluster.net.messages import ReportRequest, ReportResponse
from makoredis.server.server import Server

REUSE_SECONDS = 0.5
"""Requests within this time share one survey, however many consoles are open."""
WAIT_SECONDS = 2.0
"""For the report of a connected node."""
FRESH_SECONDS = 5.0
"""A connected node counts as up for this long after its last report."""


class Survey:
    """Lives on the HTTP thread."""

    def __init__(self, server: Server, bridge: Bridge, recorder: Recorder) -> None:
        self._server = server
        self._bridge = bridge
        self._recorder = recorder
        self._histories: dict[int, History] = {}
        self._states: dict[int, tuple[float, NodeState]] = {}
        """The last of each node, and when it came."""
        self._awaited: dict[int, trio.Event] = {}
        self._lock = trio.Lock()
        self._overview: dict[str, object] = {}
        self._up: list[int] = []
        self._gathered_at = -inf

    async def cluster(self, since: int) -> dict[str, object]:
        """Everything that the console shows, with the charts from a time on."""
        async with self._lock:
            if trio.current_time() - self._gathered_at > REUSE_SECONDS:
                await self._gather()
                self._gathered_at = trio.current_time()
        shown = {"charts": charts(self._histories, self._up, since), "events": recent_events(self._histories)}
        return {"time": time.time(), **self._overview, **shown}

    async def _gather(self) -> None:
        since = {node: history.latest for node, history in self._histories.items()}
        began = trio.current_time()
        layout, own = await self._bridge.call(partial(self._request, since, trio.lowlevel.current_trio_token()))
        self._add(own)
        members = {member.id for member in layout.members}
        asked = [node for node in own.state.connected if node in members]
        self._awaited = {node: trio.Event() for node in asked if self._states.get(node, (-inf,))[0] < began}
        with trio.move_on_after(WAIT_SECONDS):
            for arrived in self._awaited.values():
                await arrived.wait()
        oldest = trio.current_time() - FRESH_SECONDS
        states = {node: state for node, (at, state) in self._states.items() if node in asked and at > oldest}
        states[layout.node] = own.state
        self._overview, self._up = overview(layout, states), list(states)
        for node, history in list(self._histories.items()):
            history.trim(time.time())
            if not history.samples and node not in states:
                del self._histories[node], self._states[node]

    def _request(self, since: Mapping[int, int], token: trio.lowlevel.TrioToken) -> tuple[Layout, Report]:
        """On the node's loop: requests the peers' reports, and returns this node's."""
        node, layout = self._server.node, probe.layout(self._server)
        receivers = self._server.router.receivers
        receivers[ReportResponse] = lambda peer, report: call_soon(token, partial(self._receive, peer, report.encoded))
        for member in layout.members:
            if node.is_connected(NodeId(member.id)):
                node.outbox.send(NodeId(member.id), ReportRequest(since.get(member.id, 0)))
        return layout, self._recorder.report(since.get(layout.node, 0))

    def _receive(self, peer: NodeId, encoded: bytes) -> None:
        try:
            self._add(decode_report(encoded))
        except msgspec.DecodeError as error:
            console.log("warning", f"node {peer} sent a report that the console cannot read: {error}")
        if peer in self._awaited:
            self._awaited[peer].set()

    def _add(self, report: Report) -> None:
        node = report.state.node
        self._states[node] = (trio.current_time(), report.state)
        self._histories.setdefault(node, History()).add(report)
