"""CLIENT PAUSE: requests that wait until a moment in time. Nothing expires meanwhile: deletions would be writes.

In a cluster, the pause of writes is a shared setting, so that all nodes and leaders follow it (docs/adr/0278).

Commands that add data also wait here while the node `holds_writes`.
"""

from makoredis.base.errors import ClientError
from makoredis.commands.lua.function_libraries import Function
from makoredis.commands.lua.scripts import Script
from makoredis.server.lookup.routes import Route
from makoredis.server.scripts.scripting import Scripting
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.session import Session
from makoredis.server.sessions.wait import Wait
from makoredis.server.settings.model import NO_PAUSE
from makoredis.server.state.conditions import Conditions
from makoredis.server.state.standby import RECEIPT_CHANNEL
from makoredis.server.turn.clock import TurnClock
from makoredis.server.turn.timer import Timer

_MAY_WRITE = frozenset(("PUBLISH", "SPUBLISH", "PFCOUNT"))
"""PFCOUNT keeps its result in the key; messages are replicated."""
_EXEMPT = frozenset(("CLIENT|UNPAUSE", "CLIENT|PAUSE"))
_STOP_MS = 3_600_000
"""No stop takes so long."""


class Pause:
    """While one lasts, requests (or only those that may write) are kept."""

    def __init__(
        self, clock: TurnClock, timer: Timer, clients: ClientTable, conditions: Conditions, scripting: Scripting
    ) -> None:
        self.clock = clock
        self.timer = timer
        self.clients = clients
        self.conditions = conditions
        self.scripting = scripting
        self.writes_only = False
        self.is_for_stop = False
        self._before_stop: tuple[int, bool] = (0, False)
        self._shared = NO_PAUSE
        """This is the value of the shared setting that was followed last."""

    def shared_value(self) -> list[bytes]:
        """Returns the present pause as a shared setting: its end by the wall clock, and its length."""
        if not self.conditions.paused_until_ms:
            return NO_PAUSE
        left_ms = max(0, self.conditions.paused_until_ms - self.clock.steady_ms)
        return [b"%d" % (self.clock.now_ms + left_ms), b"%d" % left_ms]

    def follow(self, shared: list[bytes] | None) -> None:
        """Takes over the cluster's pause of writes. It ends early on no node whose clock is within the bound."""
        shared = shared or NO_PAUSE
        if shared == self._shared:
            return
        self._shared = shared
        latest_ms = int(shared[0]) + self.conditions.node.settings.max_clock_offset_ms
        left_ms = min(int(shared[1]), latest_ms - self.clock.now_ms)
        if self.is_for_stop:
            self._before_stop = (self.clock.steady_ms + left_ms, True)
        elif left_ms > 0:
            self._set(self.clock.steady_ms + left_ms, writes_only=self.writes_only or not self.conditions.is_paused())
        else:
            self.end()

    def start(self, until_ms: int, *, writes_only: bool) -> None:
        """Begins or extends a pause; the stricter kind wins while one is on."""
        if self.conditions.is_paused():
            until_ms = max(until_ms, self.conditions.paused_until_ms)
            writes_only = writes_only and self.writes_only
        self._set(until_ms, writes_only=writes_only)

    def _set(self, until_ms: int, *, writes_only: bool) -> None:
        self.conditions.paused_until_ms, self.writes_only = until_ms, writes_only
        self.timer.wake_at(until_ms)
        self.conditions.refresh()

    def start_for_stop(self) -> None:
        """Begins a pause of all commands, which CLIENT UNPAUSE does not end."""
        self.is_for_stop = True
        self._before_stop = (self.conditions.paused_until_ms, self.writes_only)
        self.start(self.clock.steady_ms + _STOP_MS, writes_only=False)

    def cancel_stop(self) -> None:
        """Returns to the CLIENT PAUSE that the stop has replaced. The requests that it holds are parked again."""
        self.is_for_stop = False
        until_ms, writes_only = self._before_stop
        self.end()
        if until_ms > self.clock.steady_ms:
            self.start(until_ms, writes_only=writes_only)

    def is_asked_for(self) -> bool:
        """Returns whether CLIENT PAUSE is in force, whether or not a stop has replaced it."""
        return self._before_stop[0] > self.clock.steady_ms if self.is_for_stop else self.conditions.is_paused()

    def count(self) -> int:
        """How many clients wait for its end."""
        return self.clients.waits.count(Wait.PAUSE) + self.clients.waits.count(Wait.MEMORY)

    def holds(self, session: Session, route: Route, argv: list[bytes]) -> bool:
        """Whether this request has to wait."""
        if self.conditions.holds_writes and not self.conditions.is_paused():
            if route.name == "EXEC":
                return any(adds_data(queued) for queued, _ in session.queued())
            return adds_data(route)
        if not self.conditions.is_paused() or (route.name in _EXEMPT and not self.is_for_stop):
            return False
        if not self.writes_only:
            return True
        if route.name == "EXEC":
            return any(self.may_write(*queued) for queued in session.queued())
        return self.may_write(route, argv)

    def may_write(self, route: Route, argv: list[bytes]) -> bool:
        if route.name == "PUBLISH" and argv[1] == RECEIPT_CHANNEL:
            return False
        return route.is_write or route.name in _MAY_WRITE or self._may_write_in_script(route.name, argv)

    def _may_write_in_script(self, name: str, argv: list[bytes]) -> bool:
        """Whether it is a script or a function that has not declared `no-writes`."""
        engine = self.scripting.engine
        try:
            if name == "EVAL":
                found: Script | Function | None = engine.scripts.evaluated(argv[1])
            elif name == "EVALSHA":
                found = engine.scripts.find(argv[1])
            elif name == "FCALL":
                found = engine.find_function(self.scripting.definitions_access(), argv[1])
            else:
                return False
        except ClientError:
            return False  # it will only say what is wrong with it
        return found is None or b"no-writes" not in (found.flags or ())

    def park(self, session: Session, argv: list[bytes]) -> None:
        """Keeps a request, and with it all of the session's that follow."""
        self.clients.waits.enter(session, Wait.PAUSE if self.conditions.is_paused() else Wait.MEMORY)
        session.connection.backlog.appendleft(argv)

    def end(self) -> None:
        """Lets everybody go on."""
        self.conditions.paused_until_ms = 0
        for session in self.clients.waits.row(Wait.MEMORY) + self.clients.waits.row(Wait.PAUSE):
            self.clients.release(session)
        self.conditions.refresh()

    def end_if_over(self) -> None:
        """Ends a pause whose time has come."""
        until_ms = self.conditions.paused_until_ms
        if until_ms <= self.clock.steady_ms and (until_ms or (not self.conditions.holds_writes and self.count())):
            self.end()


def adds_data(route: Route) -> bool:
    """Whether a command waits while the node `holds_writes`."""
    return "denyoom" in route.row.flags or (route.runs_scripts and route.may_change)
