"""What is counted of requests where there are several shards: calls, their time, misses, and the slow log.

A request may be run more than once, on other nodes, and in vain. It counts once, where its client is, when it is
answered; its time is that of the run which the answer comes from. A run that is void leaves no trace: neither in the
counters of the commands that its scripts have called, nor with those who see all requests.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING

from makoredis.cluster.batch_messages import Result
from makoredis.server.batching.request import Request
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

    def request_answered(self, session: "Session", request: Request, result: Result) -> None:
        """The commands that a result has replies for are answered."""
        server, nanos = self.server, result.nanos
        for at in range(result.count):
            route, took = request.kinds[at].route, nanos[at] if nanos else 0
            if took < 0:
                took = ~took
                route.missed += 1
            route.ran(took / 1e9)
            if took > server.slow_seconds * 1e9:
                server.note_slow(session, request.commands[at], took / 1000)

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
