"""Counts long replies against `maxmemory-clients` as they are made, because one turn may make hundreds."""

from bisect import insort
from operator import itemgetter

from makoredis.server.sessions.client_request import ClientRequest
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
        if not isinstance(request, ClientRequest) or request.then is not None or request.notes is not None:
            return
        client = request.session
        if self.bytes_max and client is not None and not (client.is_internal or client.is_tool or client.no_evict):
            insort(self.kept, (len(request.replies), client), key=itemgetter(0))
            while sum(map(itemgetter(0), self.kept)) >= self.bytes_max:
                size, session = self.kept.pop()
                session.request.set_replies(b"$-1\r\n" * session.request.count, session.request.count)
                session.connection.lose()
                self.freed.append((size, session))
