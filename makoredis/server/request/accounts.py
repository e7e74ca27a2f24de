"""What is counted of requests: calls, their time, misses, and the slow log.

A request may be run more than once, and on other nodes. It counts once, where its client is, when it is answered. Its
time and its errors are those of the run which the answer comes from.
"""

from makoredis.server.config.config import Config
from makoredis.server.lookup.reach import EXEC, MULTI
from makoredis.server.lookup.routes import Route
from makoredis.server.scripts.scripting import Scripting
from makoredis.server.sessions.session import Session
from makoredis.server.stats.counters import Stats
from makoredis.server.stats.lookups import PACKED, unpack
from makoredis.server.stats.slow_commands import LATE_US, SlowCommands
from makoredis.server.turn.clock import TurnClock

NULLS = frozenset((b"$-1\r\n", b"*-1\r\n", b"_\r\n"))


class Accounts:
    """The counters of one node."""

    def __init__(
        self,
        config: Config,
        clock: TurnClock,
        stats: Stats,
        scripting: Scripting,
        slow: SlowCommands,
    ) -> None:
        self.config = config
        self.clock = clock
        self.stats = stats
        self.scripting = scripting
        self.slow = slow

    def configure(self) -> None:
        """Applies the parameters of the slow log and of LATENCY."""
        table, slowlog, latency = self.config.table, self.slow.slowlog, self.slow.latency
        latency.threshold_ms = table.integer("latency-monitor-threshold")
        slowlog.threshold_us = table.integer("slowlog-log-slower-than")
        slowlog.length_max = table.integer("slowlog-max-len")
        slowlog.arguments_max = table.integer("slowlog-entry-max-argc")
        slowlog.argument_bytes_max = table.integer("slowlog-entry-max-string-len")
        slowlog.trim()
        thresholds_us = [slowlog.threshold_us] if slowlog.threshold_us >= 0 else []
        if latency.threshold_ms:
            thresholds_us.append(1000 * latency.threshold_ms)
        self.slow.nanos_min = 1000 * min([*thresholds_us, LATE_US])

    def count(self, session: Session, route: Route, argv: list[bytes], nanos: int) -> None:
        """Counts a command that has run."""
        route.ran(nanos)
        if nanos >= self.slow.nanos_min:
            self.note_slow(session, route, argv, nanos // 1000)

    def note_slow(self, session: Session, route: Route, argv: list[bytes], duration_us: int) -> None:
        """Takes note of a slow request, in the slow log and for LATENCY, as far as it is slow enough for either.

        Deadlines that others set in the same turn count from now: a lock for a second must not have ended before its
        owner hears that it has it.
        """
        if not self.scripting.answers_within(session):
            self.clock.advance()
        self.slow.note(route.row, argv, duration_us, session.address, session.name, is_forwarded=False)

    def count_lookups(self, route: Route, entry: int) -> int:
        """Counts the hits and misses in an entry of a result's times. Returns the command's nanoseconds."""
        took, hits, misses = unpack(entry, route.counts_lookups)
        self.stats.hits += hits
        self.stats.misses += misses
        return took

    def count_request(self, session: Session, first: int, end: int) -> int:
        """Counts some commands of a session's request. An EXEC takes the time of its block, as in Redis.

        Returns: the nanoseconds of the commands behind the last MULTI among them, or of all.
        """
        nanos, routes, block = session.request.nanos, session.request.routes, 0
        for at in range(first, end):
            route, took = routes[at], nanos[at] if at < len(nanos) else 0
            if took < 0 or took >= PACKED:
                took = self.count_lookups(route, took)
            elif route.counts_lookups and took:
                self.stats.hits += 1
            block += took
            if route.kind & (MULTI | EXEC):
                took, block = block if route.kind & EXEC else took, 0
            route.ran(took)
            if took >= self.slow.nanos_min:
                self.note_slow(session, route, session.request.commands[at], took // 1000)
        if session.request.notes is not None:
            self.count_errors(session)
        return block

    def count_errors(self, session: Session) -> None:
        """Counts the errors in the result of a session's request."""
        notes = session.request.notes
        if notes is not None:
            for text in notes.errors:
                self.stats.count_error(text)
            for at in notes.failed:
                session.request.routes[at].failed += 1
