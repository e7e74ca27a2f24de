"""What is counted of requests where there are several shards: calls, their time, misses, and the slow log.

A request may be run more than once, on other nodes, and in vain. It counts once, where its client is, when it is
answered; its time is that of the run which the answer comes from. A run that is void leaves no trace: neither in the
counters of the commands that its scripts have called, nor with those who see all requests.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import zip_longest
from typing import TYPE_CHECKING

from makoredis.server.equal_requests import Series
from makoredis.server.latencies import record_latency
from makoredis.server.routes import Route
from makoredis.server.shards.operations import Command

if TYPE_CHECKING:
    from makoredis.server.server import Server
    from makoredis.server.session import Session
    from makoredis.server.shards.parts import Missing

NULLS = frozenset((b"$-1\r\n", b"*-1\r\n", b"_\r\n"))


class Accounts:
    """The counters of one node, as far as requests over shards are concerned."""

    def __init__(self, server: "Server") -> None:
        self.server = server

    def answered(self, session: "Session", route: Route, argv: list[bytes], reply: bytes, micros: int) -> None:
        """A request is answered."""
        if reply in NULLS:
            route.missed += 1
        self.server.dispatcher.count(session, route, argv, micros / 1e6)

    def batch_answered(
        self, session: "Session", commands: Sequence[list[bytes]], replies: Sequence[bytes], micros: Sequence[int]
    ) -> None:
        """Plain requests are answered whose calls are counted already."""
        for argv, reply, each in zip_longest(commands, replies[: len(commands)], micros[: len(commands)]):
            route = self.server.routes.find(argv)
            route.missed += reply in NULLS
            if each is not None:
                seconds = each / 1e6
                route.seconds += seconds
                record_latency(route.latencies, seconds)
                if seconds > self.server.slow_seconds:
                    self.server.note_slow(session, argv, each)

    def series_answered(
        self, route: Route, series: Series, answers: list[bytes], micros: list[int], missed: int
    ) -> None:
        """Requests are answered that were run together; for the last two see `series.Outcome`."""
        if not series.mixed:
            route.ran(micros[0] / 1e6, series.total)
            route.missed += missed
        routes = self.server.routes.direct
        for session, argv, reply, each in zip(series.sessions, series.mixed, answers, micros):
            self.answered(session, routes[argv[0]], argv, reply, each)

    @contextmanager
    def trying(self, commands: Sequence[Command], missing: "Missing") -> Iterator[None]:
        """Commands are run, perhaps in vain: then they were not, for all that can be seen."""
        scripting, stats = self.server.scripting, self.server.stats
        errors = dict(stats.errors)
        scripting.hold()
        try:
            for _, argv in commands:
                scripting.will_count(self.server.routes.find(argv))
            yield
        finally:
            scripting.let_go(is_void=bool(missing))
            if missing:
                stats.errors = errors
