"""Requests with long values, of clients of a leader: they wait until the followers have the values
(`cluster.sending.long_values`). Those of other nodes' clients wait in front of the server."""

from makoredis.base.ids import ShardId
from makoredis.cluster.net.chunked_stream import AHEAD_BYTES
from makoredis.cluster.node import Node
from makoredis.cluster.sending.long_values import Ahead
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.server.lookup.reach import BLOCKING, PLAIN
from makoredis.server.lookup.routes import Routes
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.session import Session
from makoredis.server.sessions.wait import Wait
from makoredis.server.turn.agenda import LONG_VALUES, Agenda


class LongRequests:
    """Clients that have sent one."""

    def __init__(self, node: Node, agenda: Agenda, routes: Routes, clients: ClientTable) -> None:
        self.agenda = agenda
        self.node = node
        self.routes = routes
        self.clients = clients
        self.sessions: dict[Session, tuple[list[bytes], Ahead] | None] = {}
        """With the request that waits or is the next to run, if there is one."""

    def expect(self, session: Session) -> None:
        """A long request of this client is there."""
        if self.node.is_replicated:
            self.sessions.setdefault(session, None)
            self.agenda.announce(LONG_VALUES)

    def has(self, session: Session) -> bool:
        return len(self.sessions) > 0 and session in self.sessions

    def hold_back(self, session: Session, requests: list[list[bytes]]) -> int:
        """Returns how many of a client's next requests may run. A long one begins to wait when it is the first."""
        known = self.sessions[session]
        for at, argv in enumerate(requests):
            values = [word for word in argv if len(word) > AHEAD_BYTES]
            if not values or session.overdue > at or (known is not None and argv is known[0]):
                continue
            shards, is_divided = self._shards_of(session, argv)
            if not is_divided and not (len(shards) == 1 and self.node.shards.serving(*shards) is not None):
                continue
            if at:
                return at
            self._end(session)
            ahead = self.node.long_values.send(values, shards or [METADATA], is_kept=is_divided)
            self.sessions[session] = (argv, ahead)
            self.clients.waits.enter(session, Wait.LONG_VALUE)
            return 0
        self._end(session)
        return len(requests)

    def _shards_of(self, session: Session, argv: list[bytes]) -> tuple[set[ShardId], bool]:
        """Those whose logs will have the request, as far as its keys say. And whether several shards may take part:
        then this node and their leaders all send each other its values."""
        route, slots = self.routes.find_valid(argv), self.node.shards.slots
        shards = set() if route is None else {slots.shard_of(key) for key in route.row.keys(argv)}
        is_plain = route is not None and route.kind in (PLAIN, BLOCKING) and session.multi is None
        return shards, not slots.sole_shard() and not (is_plain and len(shards) == 1)

    def _end(self, session: Session) -> None:
        known = self.sessions.pop(session)
        if known is not None:
            self.node.long_values.end(known[1])

    def end_turn(self) -> None:
        """Lets those go on whose values are there."""
        for session, known in list(self.sessions.items()):
            is_waiting = session.wait.reason is Wait.LONG_VALUE
            if session.closed_reason is not None:
                self._end(session)
            elif is_waiting and known is not None and self.node.long_values.is_there(known[1]):
                self.clients.release(session)
