"""A read barrier: it is reached when this node shows everything that any node had acknowledged before it began.

Each shard's leader is asked for a read index (Raft thesis §6.4), and the replica here applies its log up to there. The
node's snapshot then has to pass every timestamp in those logs.
"""

from collections.abc import Sequence
from contextlib import suppress

from makoredis.base.errors import Retryable
from makoredis.base.ids import Index, ShardId
from makoredis.cluster.group.log_owner import LogOwner
from makoredis.cluster.node import Node
from makoredis.cluster.shards import Shards
from makoredis.txn.shard.participant import Participant
from makoredis.txn.state.replica import Replica


class Barrier:
    """One barrier. Its owner calls `ask` before a turn's end and `is_reached` after it."""

    def __init__(self, node: Node, number: int) -> None:
        """
        Args:
            number: counts this process's barriers from 1.
        """
        self._node = node
        self._shards = node.shards
        self._context = -(node.incarnation + number)
        """Negative, as `LogOwner.read_barrier` expects. A late response to an earlier process does not match it."""
        self._indexes: dict[ShardId, Index] = {}
        self._ts: int | None = None
        """What the snapshot has to show; None until all logs are applied."""
        self._retry_at = 0.0

    @property
    def _logs(self) -> Sequence[LogOwner]:
        """Shards may be added and removed while a barrier waits."""
        return list(self._shards.replicas.values())

    def ask(self) -> None:
        """Requests what is missing; at most once a tick, since requests and responses may be lost."""
        node = self._node
        if node.now() < self._retry_at:
            return
        self._retry_at = node.now() + node.settings.tick_seconds
        node.account_time()  # a lease is valid only if all time has been counted
        for log in self._logs:
            if log.shard not in self._indexes:
                with suppress(Retryable):
                    log.core.read_index(self._context)
        if self._ts is not None:
            self._shards.freshness.want(self._ts)

    def is_reached(self) -> bool:
        for log in self._logs:
            if log.read_barrier is not None and log.read_barrier.context == self._context:
                self._indexes.setdefault(log.shard, log.read_barrier.index)
        if any(log.shard not in self._indexes or log.applied_index < self._indexes[log.shard] for log in self._logs):
            return False
        if self._shards.knowledge.is_outdated:
            return False
        if self._ts is None:
            self._ts = _latest_ts(self._shards)
            self._shards.freshness.want(self._ts)
        return self._shards.snapshot.ts >= self._ts


def _latest_ts(shards: Shards) -> int:
    """No transaction that a replica here knows of has a higher timestamp."""
    local = shards.snapshot.local.values()
    followed = [each.clock_ts for each in local if isinstance(each, Replica)]
    return max(followed + [each.clock.last for each in local if isinstance(each, Participant)])
