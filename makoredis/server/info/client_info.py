"""The line that CLIENT LIST and CLIENT INFO show for a connection."""

import socket

from makoredis.server.acl.control import user_name
from makoredis.server.lookup.routes import Routes
from makoredis.server.memory.clients import multi_bytes, session_bytes
from makoredis.server.request.transactions import Transactions
from makoredis.server.request.waiting import waiter_of
from makoredis.server.sessions.connection import WRITABLE, Phase
from makoredis.server.sessions.session import Session
from makoredis.server.turn.clock import TurnClock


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
        queued = (session.in_exec or -1) if session.multi is None else len(session.multi.queued)
        own = request_bytes(session.last_command) if session is asks else 0
        waiting = session.connection.unsent.size
        fields = {
            "id": session.id,
            "addr": session.address,
            "laddr": session.laddress,
            "fd": session.connection.fd,
            "name": session.name.decode("latin-1"),
            "age": int(self.clock.steady - session.connection.connected_at),
            "idle": int(self.clock.steady - session.connection.last_active),
            "flags": self._flags(session),
            "db": session.database,
            "sub": len(session.subscriptions.channels),
            "psub": len(session.subscriptions.patterns),
            "ssub": len(session.subscriptions.shard_channels),
            "multi": queued,
            "qbuf": session.connection.parser.held_bytes + own,
            "qbuf-free": 0,
            "argv-mem": sum(len(word) for argv in session.request.commands for word in argv),
            "multi-mem": multi_bytes(session),
            "rbs": 0,
            "rbp": 0,
            "obl": 0,
            "oll": len(session.connection.unsent.chunks),
            "omem": waiting,
            "tot-mem": session_bytes(session) + own,
            "events": "rw" if session.connection.events & WRITABLE else "r",
            "cmd": self.routes.display_name(session.last_command),
            "user": user_name(session).decode("latin-1"),
            "redir": session.redirect(),
            "resp": session.protocol,
            "lib-name": session.library_name.decode("latin-1"),
            "lib-ver": session.library_version.decode("latin-1"),
        }
        return " ".join(f"{name}={value}" for name, value in fields.items())

    def _flags(self, session: Session) -> str:
        """Redis's letters for what state a connection is in."""
        tracking = session.tracking
        flags = {
            "O": session.is_monitor,
            "P": session.subscription_count(),
            "x": session.multi is not None or session.in_exec,
            "b": waiter_of(session) is not None,
            "t": tracking is not None,
            "R": tracking is not None and tracking.is_broken,
            "B": tracking is not None and tracking.is_broadcast,
            "d": session.watch_marks and self.transactions.has_dirty_watch(session),
            "c": session.connection.phase is Phase.DRAINING,
            "U": session.connection.sock.family == socket.AF_UNIX,
            "r": session.reads_here,
            "e": session.no_evict,
            "T": session.caller.no_touch,
        }
        return "".join(letter for letter, is_set in flags.items() if is_set) or "N"
