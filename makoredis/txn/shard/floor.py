"""A leader's authority floor (`makoredis.txn.authority`).

A new floor is enforced at once. It is logged only when all transactions that were waiting at that moment have ended.
So no request of an older version follows it in the log, and no request waits for it.
"""

from collections.abc import Hashable

from makoredis.txn.authority import Authority
from makoredis.txn.shard.proposals import Proposals


class Floor:
    """Decides which requests one leadership refuses, and when its log gets a new floor."""

    def __init__(self, authority: Authority, proposals: Proposals, logged: int) -> None:
        self._authority = authority
        self._proposals = proposals
        self.version = logged
        """Requests of a lower version are refused."""
        self._proposed = logged
        self._next = 0
        """This floor is logged when `_earlier` is empty; 0: none waits."""
        self._earlier: set[Hashable] = set()

    def refuses(self, version: int) -> bool:
        """Returns whether a request is too old, or the leader's own node is: execution uses its functions and mark."""
        return version < self.version or self._authority.known < self.version

    def is_due(self) -> bool:
        """Returns whether the node has a floor that this leader has not proposed."""
        return self._authority.shared_floor() > self._proposed

    def advance(self, unfinished: set[Hashable]) -> bool:
        """Enforces the node's floor. Returns whether the next entry has got a floor.

        Args:
            unfinished: the transactions that the leader has admitted and not yet executed or aborted.
        """
        self.version = max(self.version, self._authority.shared_floor())
        if not self._next:
            self._next, self._earlier = self.version, unfinished
        self._earlier &= unfinished
        if len(self._earlier) > 0:
            return False
        self._proposals.log_floor(self._next)
        self._proposed, self._next = self._next, 0
        return True
