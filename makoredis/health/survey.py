"""Gathers the reports of all nodes over the peer connections, and judges them. A survey runs only on request.

`Survey` serves MAKO HEALTH, and the HTTP port through `web.cluster_view`.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial

import msgspec

from makoredis.base import console
from makoredis.base.ids import NodeId
from makoredis.cluster.net.messages import ReportRequest, ReportResponse, RunsScript
from makoredis.health import probe
from makoredis.health.redaction import without_names
from makoredis.health.reports import NodeState, Report, decode_report
from makoredis.health.slow_commands import SlowCommandHistory
from makoredis.health.verdict import Facts, Layout, overview, summary
from makoredis.server.server import Server
from resp.replies import Map, Reply

WAIT_SECONDS = 2.0
"""For the report of a connected node."""
HUNG_SECONDS = 3.0
"""A node that has been silent for so long is not waited for. Even an idle one reports its links more often."""
FRESH_SECONDS = 5.0
"""A connected node counts as up for this long after its last report."""
SCRIPT_SECONDS = 2.0
"""A node counts as busy with a script for this long after it has said so, unless it reports sooner."""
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
        self._scripts: dict[int, tuple[float, RunsScript]] = {}
        """This has the script that each peer has last said it runs, and when that came."""
        self._rounds: list[_Round] = []
        self.slow_commands = SlowCommandHistory()

    def gather(self, since: Callable[[int], int], done: Done) -> None:
        """Requests each node's report, with its history from `since(node)` on. `done` may be called at once."""
        node, layout = self._server.node, probe.layout(self._server)
        own, members = self._own_report(since(layout.node)), {member.id for member in layout.members}
        self._keep_slow_commands(own.state)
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

    def note_script(self, peer: NodeId, script: RunsScript) -> None:
        self._scripts[peer] = (self._server.node.now(), script)

    def receive(self, peer: NodeId, response: ReportResponse) -> None:
        self._scripts.pop(peer, None)
        try:
            report = decode_report(response.encoded)
        except msgspec.DecodeError as error:
            console.log("warning", f"node {peer} sent a report that the console cannot read: {error}")
            return
        self._states[peer] = (self._server.node.now(), report.state)
        self._keep_slow_commands(report.state)
        for round in self._rounds[:]:
            round.reports.append(report)
            self._end_if_due(round)

    def _keep_slow_commands(self, state: NodeState) -> None:
        if state.vitals is not None:
            started = self._server.clock.now - state.uptime_seconds
            self.slow_commands.add(state.node, state.vitals.slow_commands, started)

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
        scripts = {peer: script for peer, (at, script) in self._scripts.items() if at > now - SCRIPT_SECONDS}
        working = self._server.node.inbox.long_work.busy_peers(now, 0.0)
        round.done(overview(replace(round.layout, scripts=scripts, working=working), states), round.reports)
        return True


def _as_reply(facts: Facts) -> Map:
    return Map([(name.encode(), _converted(value)) for name, value in facts.items()])


def _converted(value: object) -> Reply:
    if isinstance(value, dict):
        return _as_reply(value)
    if isinstance(value, list):
        return [_converted(each) for each in value]
    return value if isinstance(value, int) else str(value).encode()
