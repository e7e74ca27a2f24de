"""What is counted of requests: calls, their time, misses, and the slow log.

A request may be run more than once, on other nodes, and in vain. It counts once, where its client is, when it is
answered; its time is that of the run which the answer comes from. A run that is void leaves no trace: neither in the
counters of the commands that its scripts have called, nor with those who see all requests.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from makoredis.cluster.net.batch_messages import Result
from makoredis.server.batching.request import Request
from makoredis.server.config.config import Config
from makoredis.server.crossshard.parts import Missing
from makoredis.server.lookup.routes import Route, Routes
from makoredis.server.scripts.scripting import Scripting
from makoredis.server.sessions.session import Session
from makoredis.server.stats.counters import Stats
from makoredis.server.stats.latency import LatencyMonitor
from makoredis.server.stats.redaction import redacted
from makoredis.server.stats.slowlog import SlowLog
from makoredis.server.turn.clock import TurnClock

NULLS = frozenset((b"$-1\r\n", b"*-1\r\n", b"_\r\n"))
LATE_US = 10_000
"""Behind a request that took longer, the time of the turn is too old for others."""


class Accounts:
    """The counters of one node."""

    def __init__(
        self,
        config: Config,
        clock: TurnClock,
        stats: Stats,
        routes: Routes,
        scripting: Scripting,
        latency: LatencyMonitor,
        slowlog: SlowLog,
    ) -> None:
        self.config = config
        self.clock = clock
        self.stats = stats
        self.routes = routes
        self.scripting = scripting
        self.latency = latency
        self.slowlog = slowlog
        self.slow_seconds = LATE_US / 1e6
        """The lowest threshold of the slow log's, LATENCY's, and `LATE_US`."""

    def configure(self) -> None:
        """Applies the parameters of the slow log and of LATENCY."""
        table, slowlog, latency = self.config.table, self.slowlog, self.latency
        latency.threshold_ms = table.integer("latency-monitor-threshold")
        slowlog.threshold_us = table.integer("slowlog-log-slower-than")
        slowlog.length_max = table.integer("slowlog-max-len")
        slowlog.trim()
        thresholds_us = [slowlog.threshold_us] if slowlog.threshold_us >= 0 else []
        if latency.threshold_ms:
            thresholds_us.append(1000 * latency.threshold_ms - 1)  # what takes exactly as long counts
        self.slow_seconds = min([*thresholds_us, LATE_US]) / 1e6

    def count(self, session: Session, route: Route, argv: list[bytes], seconds: float) -> None:
        """Counts a command that has run."""
        route.ran(seconds)
        if seconds > self.slow_seconds:
            self.note_slow(session, argv, seconds * 1e6)

    def note_slow(self, session: Session, argv: list[bytes], duration_us: float) -> None:
        """Takes note of a slow request, in the slow log and for LATENCY, as far as it is slow enough for either.

        Deadlines that others set in the same turn count from now: a lock for a second must not have ended before its
        owner hears that it has it.
        """
        if not self.scripting.answers_within(session):
            self.clock.advance()
        flags = self.routes.find(argv).row.flags
        if duration_us > self.slowlog.threshold_us >= 0 and "skip_slowlog" not in flags:
            self.slowlog.add(int(self.clock.now), int(duration_us), list(redacted(argv)), session.address, session.name)
        self.latency.note("fast-command" if "fast" in flags else "command", int(duration_us) // 1000)

    def answered(self, session: Session, route: Route, argv: list[bytes], reply: bytes, micros: int) -> None:
        """A request is answered."""
        if reply in NULLS:
            route.missed += 1
        self.count(session, route, argv, micros / 1e6)

    def request_answered(self, session: Session, request: Request, result: Result) -> None:
        """The commands that a result has replies for are answered."""
        nanos, routes, count = result.nanos, request.routes, result.count
        at = 0
        while at < count:
            route, took, end = routes[at], nanos[at] if nanos else 0, at + 1
            while end < count and routes[end] is route and (not nanos or nanos[end] == took):
                end += 1  # vectorised commands have the same time
            if took < 0:
                took = ~took
                route.missed += end - at
            route.ran((end - at) * took / 1e9, end - at)
            if took > self.slow_seconds * 1e9:
                for argv in request.commands[at:end]:
                    self.note_slow(session, argv, took / 1000)
            at = end

    @contextmanager
    def trying(self, routes: Sequence[Route], missing: Missing) -> Iterator[None]:
        """Commands are run, perhaps in vain: then they were not, for all that can be seen."""
        scripting, stats = self.scripting, self.stats
        errors = dict(stats.errors)
        scripting.hold()
        try:
            for route in routes:
                scripting.will_count(route)
            yield
        finally:
            scripting.let_go(is_void=bool(missing))
            if missing:
                stats.errors = errors
