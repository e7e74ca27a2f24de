"""The line that CLIENT LIST and CLIENT INFO show for a connection."""

from typing import Final

from makoredis.server.acl.control import user_name
from makoredis.server.lookup.routes import Routes
from makoredis.server.memory.clients import multi_bytes, session_bytes
from makoredis.server.request.transactions import Transactions
from makoredis.server.request.waiting import waiter_of
from makoredis.server.sessions.caching import Mode
from makoredis.server.sessions.connection import WRITABLE, Phase
from makoredis.server.sessions.session import Session
from makoredis.server.turn.clock import TurnClock

_DRAINING: Final = Phase.DRAINING


def client_type(session: Session) -> str:
    """normal or pubsub; makoredis's replicas are no clients."""
    return "pubsub" if session.subscription_count() else "normal"


def request_bytes(argv: list[bytes]) -> int:
    """How long a request is on the wire."""
    return len(str(len(argv))) + 3 + sum(len(str(len(argument))) + len(argument) + 5 for argument in argv)


class ClientInfo:
    """Describes sessions."""

    def __init__(self, clock: TurnClock, routes: Routes, transactions: Transactions) -> None:
        self.clock = clock
        self.routes = routes
        self.transactions = transactions

    def line(self, session: Session, asks: Session | None = None) -> str:
        """`id=… addr=… …`, fields in Redis 7.2's order. Sizes in bytes; what has no counterpart here is 0.

        Args:
            asks: whose request this answers; in Redis its query buffer still holds that request.
        """
        connection, subscriptions, now = session.connection, session.subscriptions, self.clock.steady
        queued = (session.in_exec or -1) if session.multi is None else len(session.multi.queued)
        own = request_bytes(session.last_command) if session is asks else 0
        argument_bytes = sum(len(word) for argv in session.request.commands for word in argv)
        return (
            f"id={session.id} addr={session.address} laddr={session.laddress} fd={connection.fd} "
            f"name={session.name.decode('latin-1')} age={int(now - connection.connected_at)} "
            f"idle={int(now - connection.last_active)} flags={self._flags(session)} db={session.database} "
            f"sub={len(subscriptions.channels)} psub={len(subscriptions.patterns)} "
            f"ssub={len(subscriptions.shard_channels)} multi={queued} qbuf={connection.parser.held_bytes + own} "
            f"qbuf-free=0 argv-mem={argument_bytes} multi-mem={multi_bytes(session)} rbs=0 rbp=0 obl=0 "
            f"oll={len(connection.unsent.chunks)} omem={connection.unsent.size} tot-mem={session_bytes(session) + own} "
            f"events={'rw' if connection.events & WRITABLE else 'r'} "
            f"cmd={self.routes.display_name(session.last_command)} user={user_name(session).decode('latin-1')} "
            f"redir={session.redirect()} resp={session.protocol} lib-name={session.library_name.decode('latin-1')} "
            f"lib-ver={session.library_version.decode('latin-1')}"
        )

    def lines(self, sessions: list[Session], asks: Session) -> bytes:
        """Returns the text of CLIENT LIST."""
        return "\n".join([*[self.line(each, asks) for each in sessions], ""]).encode()

    def _flags(self, session: Session) -> str:
        """Redis's letters for what state a connection is in."""
        tracking, connection = session.tracking, session.connection
        flags = "O" if session.is_monitor else ""
        if session.subscription_count() > 0:
            flags += "P"
        if session.multi is not None or session.in_exec > 0:
            flags += "x"
        if waiter_of(session) is not None:
            flags += "b"
        if tracking is not None:
            flags += "t" + ("R" if tracking.is_broken else "") + ("B" if tracking.mode is Mode.BROADCAST else "")
        if len(session.watch_marks) > 0 and self.transactions.has_dirty_watch(session):
            flags += "d"
        if connection.phase is _DRAINING:
            flags += "c"
        if connection.is_unix:
            flags += "U"
        if session.reads_here:
            flags += "r"
        if session.no_evict:
            flags += "e"
        if session.caller.no_touch:
            flags += "T"
        return flags or "N"
