"""Transactions that write more than one entry of the log may have (3 GB).

To measure each would cost all of them something. So it is noticed when the log refuses the turn's entry, of which
nothing is left then; where there are several shards, that shard changes its leader. For a while each transaction is
measured before it counts: with replicas everybody is asked again by then, and who wrote too much gets an error. Those
over several shards are always measured. A node that is alone keeps no requests: there all who have taken part hear of
it, and have to connect anew.
"""

from collections.abc import Iterable
from itertools import takewhile
from typing import TYPE_CHECKING, Any

from makoredis.base.errors import ClientError
from makoredis.base.record import is_encoded_within
from makoredis.data.access import Access
from makoredis.server.routes import Route
from resp.encode import encode

if TYPE_CHECKING:
    from makoredis.server.server import Server

MEASURED_SECONDS = 60.0
"""So long after the last one everything is measured."""
OTHER_SHARE = 10
"""This part of an entry is left to what else it says."""
TOO_LARGE = ClientError("ERR this transaction is too large for one log entry; nothing was written. Split it up")
_TAKEN_BACK = ClientError("ERR these writes are too large for one log entry; nothing was written. Reconnect")


class Oversize:
    """Sees to it that the log takes what is executed."""

    def __init__(self, server: "Server") -> None:
        self.server = server
        self._measured_until = 0.0

    def is_measured(self) -> bool:
        """Whether transactions are measured now."""
        return self._measured_until > 0 and self.server.node.now() < self._measured_until

    def look(self) -> None:
        """Something was taken back, perhaps for this reason."""
        for group in self.server.node.groups().values():
            if group.is_overfull:
                group.is_overfull = False
                self._measured_until = self.server.node.now() + MEASURED_SECONDS
                self.server.refresh_special()

    def check(self, access: Access, reply: Any) -> None:
        """To be called before a transaction counts, with what its client is to hear.

        Raises: ClientError if it has written too much, which is taken back.
        """
        if access.effects and self.is_measured() and not self.fits(access, reply):
            access.rollback()
            raise TOO_LARGE

    def check_request(self, queued: Iterable[tuple[Route, list[bytes]]]) -> None:
        """To be called before another node is asked: what it would refuse need not be sent, and kept there, as a whole.

        Raises: ClientError.
        """
        size = sum([sum(map(len, argv)) for route, argv in queued if route.is_write])
        if size > self.server.node.host.core.entry_bytes_max:
            raise TOO_LARGE

    def fits(self, access: Access, reply: Any) -> bool:
        """Whether the log takes a transaction."""
        said = encode(reply, access.protocol) if self.server.node.is_replicated else b""  # the log has that, too
        return self.takes((access.effects, access.notices, access.messages, said))

    def takes(self, logged: object) -> bool:
        """The same for what is logged of one."""
        size_max = self.server.node.host.core.entry_bytes_max * (OTHER_SHARE - 1) // OTHER_SHARE
        return is_encoded_within(size_max, logged)

    def end_transaction(self) -> None:
        """Behind each one: what comes next may be too much together with it."""
        if self.is_measured():
            self.server.node.host.propose()

    def hang_up(self) -> None:
        """The same on a node that is alone: tells all whose replies wait for what was taken back."""
        self.look()
        host = self.server.node.host
        gates, host.undone_gates = host.undone_gates, []
        for session in list(self.server.by_id.values()):
            if session.out_gate in gates:
                session.out.clear()
                session.out_gate = None
            else:
                kept = list(takewhile(lambda held: held.gate not in gates, session.held))
                if len(kept) == len(session.held):
                    continue
                session.held.clear()
                session.held.extend(kept)
            self.server.dispatcher.answer(session, self.server.error_reply(_TAKEN_BACK), None)
            session.close_after_reply = True
            session.refresh_special()
            session.want_flush()
