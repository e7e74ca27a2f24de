"""Bounds replies as they are made, because one short command may repeat a value, and one turn may make hundreds.

The reply to one command, block or script is refused if it would exceed its client's limit (`Access.check_reply`). The
replies of one turn count against `maxmemory-clients` together.
"""

from bisect import insort
from operator import itemgetter
from typing import Final

from makoredis.data.access import REPLY_BYTES_CEILING
from makoredis.server.sessions.client import Client
from makoredis.server.sessions.client_request import ClientRequest
from makoredis.server.sessions.request import Request
from makoredis.server.sessions.session import Session

STEP_BYTES_MIN: Final = 16 << 20
"""A reply up to this length is always made. If it exceeds a lower limit, its client is closed, as in Redis."""


class ReplyLimit:
    """The long replies of the present turn, each with its size. `memory.clients` takes them at the turn's end."""

    def __init__(self) -> None:
        self.bytes_max = 0
        """0: no limit."""
        self.step_bytes_max = 0
        """The limit for one step's reply, unless its client is exempt; 0: only the ceiling."""
        self.kept: list[tuple[int, Session]] = []
        self.freed: list[tuple[int, Session]] = []
        """Nothing more is sent to these clients, and they have to be closed."""

    def configure(self, bytes_max: int, output_bytes_max: int) -> None:
        """Takes `maxmemory-clients` and the hard `client-output-buffer-limit` of normal clients; 0 is no limit."""
        limits = [each for each in (bytes_max, output_bytes_max) if each]
        self.step_bytes_max = min(max(min(limits), STEP_BYTES_MIN), REPLY_BYTES_CEILING) if limits else 0
        self.bytes_max, self.kept = bytes_max, []

    def room_of(self, client: Client) -> int:
        """Returns how long the reply to one of a client's commands may be."""
        return client.reply_limit(self.step_bytes_max) or REPLY_BYTES_CEILING

    def note(self, request: Request) -> None:
        """A read has run. While this turn's replies exceed the limit, the longest one is freed."""
        if not isinstance(request, ClientRequest) or request.then is not None or request.notes is not None:
            return
        client = request.session
        if client is not None and client.reply_limit(self.bytes_max):
            insort(self.kept, (len(request.replies), client), key=itemgetter(0))
            while sum(map(itemgetter(0), self.kept)) >= self.bytes_max:
                size, session = self.kept.pop()
                session.request.set_replies(b"$-1\r\n" * session.request.count, session.request.count)
                session.connection.lose()
                self.freed.append((size, session))
