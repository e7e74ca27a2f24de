"""Gathers the reports of all nodes over the peer connections, and judges them. Nothing is sent unless somebody asks.

`Survey` serves MAKO HEALTH. `ClusterView` serves the HTTP port from it, and keeps what was gathered.
So a later request fetches only what is new, and a node's history outlives the node.
"""

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from math import inf

import msgspec

from makoredis.admin.web import probe
from makoredis.admin.web.history import History, charts, recent_events
from makoredis.admin.web.overview import Facts, Layout, overview, summary
from makoredis.admin.web.redaction import without_names
from makoredis.admin.web.reports import NodeState, Report, decode_report
from makoredis.admin.web.tasks import Slots, Task, suspend
from makoredis.base import console
from makoredis.base.ids import NodeId
from makoredis.cluster.net.messages import ReportRequest, ReportResponse
from makoredis.server.server import Server
from resp.replies import Map, Reply

REUSE_SECONDS = 0.5
"""HTTP requests within this time share one survey, however many consoles are open."""
WAIT_SECONDS = 2.0
"""For the report of a connected node."""
HUNG_SECONDS = 3.0
"""A node that has been silent for so long is not waited for. Even an idle one reports its links more often."""
FRESH_SECONDS = 5.0
"""A connected node counts as up for this long after its last report."""
NO_HISTORY = 1 << 62
"""A time that no sample has reached."""

Done = Callable[[Facts, list[Report]], None]
"""Gets the overview, and the reports that have arrived."""


@dataclass(slots=True, eq=False)
class _Round:
    layout: Layout
    reports: list[Report]
    """This node's is the first."""
    asked: list[int]
    deadline: float
    done: Done


class Survey:
    """Times are monotonic seconds."""

    def __init__(self, server: Server, own_report: Callable[[int], Report]) -> None:
        self._server = server
        self._own_report = own_report
        self._states: dict[int, tuple[float, NodeState]] = {}
        """The last of each peer, and when it came."""
        self._rounds: list[_Round] = []

    def gather(self, since: Callable[[int], int], done: Done) -> None:
        """Requests each node's report, with its history from `since(node)` on. `done` may be called at once."""
        node, layout = self._server.node, probe.layout(self._server)
        own, members = self._own_report(since(layout.node)), {member.id for member in layout.members}
        asked = [peer for peer in own.state.connected if peer in members]
        for peer in asked:
            node.outbox.send(NodeId(peer), ReportRequest(since(peer)))
        self._states = {peer: state for peer, state in self._states.items() if peer in asked}
        round = _Round(layout, [own], asked, node.now() + WAIT_SECONDS, done)
        self._rounds.append(round)
        if not self._end_if_due(round):
            self._server.polls.add(partial(self._end_if_due, round))

    def judge(self, reply: Callable[[Reply], None], *, names_keys: bool) -> None:
        def done(facts: Facts, reports: list[Report]) -> None:
            reply(_as_reply(summary(facts if names_keys else without_names(facts))))

        self.gather(lambda node: NO_HISTORY, done)

    def receive(self, peer: NodeId, response: ReportResponse) -> None:
        try:
            report = decode_report(response.encoded)
        except msgspec.DecodeError as error:
            console.log("warning", f"node {peer} sent a report that the console cannot read: {error}")
            return
        self._states[peer] = (self._server.node.now(), report.state)
        for round in self._rounds[:]:
            round.reports.append(report)
            self._end_if_due(round)

    def _end_if_due(self, round: _Round) -> bool:
        """Returns whether the round is over."""
        if round not in self._rounds:
            return True
        now, own = self._server.node.now(), round.reports[0].state
        transport, arrived = self._server.node.transport, {report.state.node for report in round.reports}
        silences = [transport.callers.silent_seconds(NodeId(peer)) for peer in {*round.asked} - arrived if transport]
        if now < round.deadline and any(seconds < HUNG_SECONDS for seconds in silences):
            return False
        self._rounds.remove(round)
        fresh = {peer: state for peer, (at, state) in self._states.items() if at > now - FRESH_SECONDS}
        states = {peer: fresh[peer] for peer in round.asked if peer in fresh} | {own.node: own}
        round.done(overview(round.layout, states), round.reports)
        return True


def _as_reply(facts: Facts) -> Map:
    return Map([(name.encode(), _converted(value)) for name, value in facts.items()])


def _converted(value: object) -> Reply:
    if isinstance(value, dict):
        return _as_reply(value)
    if isinstance(value, list):
        return [_converted(each) for each in value]
    return value if isinstance(value, int) else str(value).encode()


class ClusterView:
    """The last survey, and the history that all surveys have brought."""

    def __init__(self, survey: Survey, now: Callable[[], float]) -> None:
        self._survey = survey
        self._now = now
        self._histories: dict[int, History] = {}
        self._lock = Slots(1)
        self._overview: Facts = {}
        self._up: list[int] = []
        self._gathered_at = -inf

    async def health(self, task: Task) -> Facts:
        """Returns what MAKO HEALTH does, without the names of keys."""
        await self._refresh(task)
        return summary(self._overview)

    async def cluster(self, task: Task, since: int) -> Facts:
        """Everything that the console shows, with the charts from a time on."""
        await self._refresh(task)
        shown = {"charts": charts(self._histories, self._up, since), "events": recent_events(self._histories)}
        return {"time": time.time(), **self._overview, **shown}

    async def _refresh(self, task: Task) -> None:
        try:
            await self._lock.acquire(task)
            if self._now() - self._gathered_at > REUSE_SECONDS:
                self._add(*await self._gather(task, {node: each.latest for node, each in self._histories.items()}))
                self._gathered_at = self._now()
                await task.share()
        finally:
            self._lock.release(task)

    async def _gather(self, task: Task, since: Mapping[int, int]) -> tuple[Facts, list[Report]]:
        results: list[tuple[Facts, list[Report]]] = []

        def done(facts: Facts, reports: list[Report]) -> None:
            results.append((facts, reports))
            task.wake()

        self._survey.gather(lambda node: since.get(node, 0), done)
        while not results:
            await suspend()
        return results[0]

    def _add(self, facts: Facts, reports: list[Report]) -> None:
        for report in reports:
            self._histories.setdefault(report.state.node, History()).add(report)
        up = {facts["node"], *(node["id"] for node in facts["nodes"] if node["health"] == "up")}
        self._overview, self._up = without_names(facts), [node for node in self._histories if node in up]
        for node, history in list(self._histories.items()):
            history.trim(time.time())
            if not history.samples and node not in up:
                del self._histories[node]
