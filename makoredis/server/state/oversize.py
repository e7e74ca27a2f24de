"""Transactions that write more than one entry of the log may have (3 GB).

To measure each would cost all of them something. So it is noticed when the log refuses an entry. That leadership
ends, which rolls the entry back. For a while each transaction is measured before it counts and gets an entry of its
own: the requests are retried, and one that wrote too much gets an error. Transactions over several shards are always
measured.
"""

from collections.abc import Iterable
from typing import Any

from makoredis.base.errors import ClientError
from makoredis.cluster.node import Node
from makoredis.data.access import Access
from makoredis.txn.encoding import is_encoded_within
from resp.encode import encode

MEASURED_SECONDS = 60.0
"""So long after the last one everything is measured."""
OTHER_SHARE = 10
"""This part of an entry is left to what else it says."""
TOO_LARGE = ClientError("ERR this transaction is too large for one log entry; nothing was written. Split it up")


class Oversize:
    """Sees to it that the log takes what is executed."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self._measured_until = 0.0

    def is_measured(self) -> bool:
        """Whether transactions are measured now."""
        return self._measured_until > 0 and self.node.now() < self._measured_until

    def look(self) -> bool:
        """Begins to measure if a log has refused an entry. Returns whether one has."""
        is_found = False
        for group in self.node.shards.groups.values():
            if group.is_overfull:
                group.is_overfull = False
                self._measured_until = self.node.now() + MEASURED_SECONDS
                is_found = True
            group.logs_singly = self.is_measured()
        return is_found

    def check(self, access: Access, reply: Any) -> None:
        """To be called before a transaction counts, with what its client is to hear.

        Raises: ClientError if it has written too much, which is taken back.
        """
        if access.effects and self.is_measured() and not self.fits(access, reply):
            access.rollback()
            raise TOO_LARGE

    def may_send(self, writes: Iterable[list[bytes]]) -> bool:
        """Whether a transaction's commands may go to a leader. It would refuse more, and no message could hold them."""
        return sum([sum(map(len, argv)) for argv in writes]) <= self.node.metadata.core.entry_bytes_max

    def fits(self, access: Access, reply: Any) -> bool:
        """Whether the log takes a transaction."""
        said = encode(reply, access.protocol)  # the log has that, too
        return self.takes((access.effects, access.notices, said))

    def takes(self, logged: object) -> bool:
        """The same for what is logged of one."""
        size_max = self.node.metadata.core.entry_bytes_max * (OTHER_SHARE - 1) // OTHER_SHARE
        return is_encoded_within(size_max, logged)
