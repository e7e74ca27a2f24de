"""Stores how far the logs are committed and decided, so that a start can apply them through a window (docs/adr/0163).

A transaction over several shards is decided by the logs of all of them, and a node may lack some. Without these marks
its start would hold such transactions in memory, with all that depends on them, until it hears from its peers.
"""

from collections import deque
from collections.abc import Callable

from makoredis.base.ids import Index
from makoredis.base.record import Wire, wire_decoder, wire_encode
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.log.log_owner import Disk, Written, nothing
from makoredis.cluster.transactions.shards import Shards
from makoredis.storage.engine import Ops
from makoredis.storage.layout import DECIDED_KEY, seal, unseal
from makoredis.storage.store import Store
from makoredis.txn.replica.checkpoint import ShardCheckpoint, finish, tell_known
from makoredis.txn.watermark.tracker import Knowledge

MARK_BYTES = 256 << 10
"""A mark is due after this much log."""
UNSYNCED_SECONDS = 2.5
"""With durability `interval`, a mark is this old when it is stored, so that a majority has synced what it states."""


class Decided(Wire):
    """What a node knew of all shards' logs. Fields are a file format."""

    cluster_id: str
    """`--alone` makes another cluster, whose logs may end earlier."""
    known: ShardCheckpoint
    """It has only the fields that `finish` sets."""


_decode: Callable[[bytes], Decided] = wire_decoder(Decided)


def load_decided(store: Store, knowledge: Knowledge) -> None:
    """Adds the last mark to what a starting node knows. Raises: Damaged."""
    row = store.engine.get(DECIDED_KEY)
    decided = None if row is None else _decode(unseal(DECIDED_KEY, row, store.engine.place))
    if decided is not None and decided.cluster_id == store.identity.cluster_id:
        tell_known(decided.known, knowledge)


class ReplayMarks:
    """Writes the marks of a node that has peers."""

    def __init__(self, store: Store, disk: Disk, log_bytes_keep: int) -> None:
        self._store = store
        self._disk = disk
        self._mark_bytes = min(MARK_BYTES, log_bytes_keep)
        self._log_bytes = 0
        self._aging: deque[tuple[float, list[tuple[ShardReplica, Index]], Ops]] = deque()

    def tick(self, shards: Shards, now: float, age_seconds: float) -> None:
        groups = shards.replicas.values()
        log_bytes = sum(group.log_size.bytes for group in groups)
        self._log_bytes = min(self._log_bytes, log_bytes)
        if log_bytes > self._log_bytes + self._mark_bytes and not any(group.is_unreplayed for group in groups):
            self._log_bytes = log_bytes
            commits = [(group, group.applied_index) for group in groups if not group.commit_age_seconds]
            self._aging.append((now, commits, self._decided_ops(shards)))
        while self._aging and now >= self._aging[0][0] + age_seconds:
            _, commits, ops = self._aging.popleft()
            for group, index in commits:
                if not group.is_silent:
                    ops += group.commit_ops(index)
            if ops:
                self._disk.submit(ops, Written(nothing))

    def _decided_ops(self, shards: Shards) -> Ops:
        identity = self._store.identity
        if all(map(shards.holds, shards.knowledge.shards)):
            return []
        ts = max(local.ts for local in shards.snapshot.local.values())
        known = finish(ShardCheckpoint(0, 0, 0, 0, 0, [], [], [], [], []), ts, shards.knowledge)
        return [(DECIDED_KEY, seal(DECIDED_KEY, wire_encode(Decided(identity.cluster_id, known))))]
