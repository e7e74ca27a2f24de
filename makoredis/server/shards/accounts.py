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


def series_answered(route: Route, count: int, micros: int, missed: int) -> None:
    """So many equal commands are answered; for the last two see `series.Outcome`."""
    route.ran(micros / 1e6, count)
    route.missed += missed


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

    def mixed_answered(self, series: Series, micros: list[int], nulls: list[int]) -> None:
        """A mixed series is answered; for the last two see `batches.Done`."""
        assert self.server.router is not None
        routes, dispatcher = self.server.router.direct.mixed.batches.routes, self.server.dispatcher
        requests = series.requests
        end = 0
        for session, count in zip(series.sessions, series.counts):
            for at in range(end, end + count):
                dispatcher.count(session, routes[requests[at][0]], requests[at], micros[at] / 1e6)
            end += count
        for at in nulls:
            routes[requests[at][0]].missed += 1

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
