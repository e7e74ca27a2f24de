"""Counts long replies against `maxmemory-clients` as they are made, because one turn may make hundreds."""

from bisect import insort
from operator import itemgetter

from makoredis.server.sessions.request import Request
from makoredis.server.sessions.session import Session


class ReplyLimit:
    """The long replies of the present turn, each with its size. `memory.clients` takes them at the turn's end."""

    def __init__(self) -> None:
        self.bytes_max = 0
        """0: no limit."""
        self.kept: list[tuple[int, Session]] = []
        self.freed: list[tuple[int, Session]] = []
        """Nothing more is sent to these clients, and they have to be closed."""

    def note(self, request: Request) -> None:
        """A read has run. While this turn's replies exceed the limit, the longest one is freed."""
        if not isinstance(request, Session) or request.then is not None or request.notes is not None:
            return
        if self.bytes_max and not (request.is_internal or request.is_tool or request.no_evict):
            insort(self.kept, (len(request.replies), request), key=itemgetter(0))
            while sum(map(itemgetter(0), self.kept)) >= self.bytes_max:
                size, session = self.kept.pop()
                session.replies, session.is_lost = b"$-1\r\n" * session.count, True
                self.freed.append((size, session))
