"""Loads, creates and destroys the replicas of shards on one node, also while it runs. `hosting` decides which.

A replica exists on the disk exactly when its checkpoint row does. That row is written before anything else of a new
replica and deleted before anything else of a destroyed one, so a crash leaves at most rows that nobody reads. Those are
deleted a batch per tick, and no replica of that shard is created until they are gone. The hard state outlives the
replica for as long as the shard exists (docs/adr/0100).
"""

from collections import deque

from makoredis.base.ids import ShardId
from makoredis.base.record import wire_encode
from makoredis.cluster.hosting.loader import GroupLoader, stored_set, stored_shards
from makoredis.cluster.jobs import Jobs, repeat
from makoredis.cluster.log.log_owner import Written, nothing
from makoredis.cluster.stored.loading import Progress
from makoredis.cluster.topology.shard_set import ShardSet
from makoredis.consensus.types import Configuration, HardState
from makoredis.storage.engine import Ops
from makoredis.storage.layout import (
    SHARD_SET_KEY,
    checkpoint_key,
    hard_state_key,
    key_shard,
    seal,
    shard_range,
    table_range,
)
from makoredis.storage.log import hard_state_op
from makoredis.storage.state import DELETE_ROWS

_TABLES = (b"t", b"f", b"k", b"s", b"p", b"g", b"w", b"q", b"r", b"l")
"""Where a shard has rows beside its checkpoint and hard state (`storage.layout`). The log is last: an archiver may
still need it."""
SWEEP_BYTES_MAX = 4 << 20
"""Read in one tick to find the rows to delete."""


class LocalReplicas:
    """Keeps the node's shards, their checkpointers and the disk in step."""

    def __init__(self, loader: GroupLoader, jobs: Jobs) -> None:
        self._loader = loader
        self._store = loader.store
        self._disk = loader.disk
        self._shards = loader.shards
        self._retention = loader.keepers.retention
        self._garbage: dict[ShardId, deque[tuple[bytes, bytes]]] = {}
        """By shard, ranges of rows that are still to be deleted. An entry stays until the disk has finished."""
        self._unwritten = 0
        """Deletions that the disk has not finished."""
        self._job = jobs.start("cleaning", repeat(self._sweep_on))

    @property
    def is_available(self) -> bool:
        """Whether replicas can be created. The store is closed for a while after a full disk."""
        return self._store.is_open

    @property
    def is_sweeping(self) -> bool:
        return not all(map(self._has_only_kept_log, self._garbage))

    def _has_only_kept_log(self, shard: ShardId) -> bool:
        return shard in self._retention.orphans and len(self._garbage[shard]) == 1

    def stored_set(self) -> ShardSet | None:
        """The last one that was given to `store_set`."""
        return stored_set(self._store.engine)

    def store_set(self, known: ShardSet) -> None:
        """Writes a shard set, ahead of the changes that follow from it."""
        self._disk.submit([(SHARD_SET_KEY, seal(SHARD_SET_KEY, wire_encode(known)))], Written(nothing))

    def load(self, progress: Progress) -> None:
        """Starts the replicas that are on the disk, and resumes the sweeps of others. Only before the node runs."""
        engine = self._store.engine
        for shard in stored_shards(engine):
            self._loader.start(shard, progress, None)
        for table in _TABLES:
            start, stop = table_range(table)
            while (row := next(iter(engine.scan(start, stop)), None)) is not None:
                shard = key_shard(row[0])
                if shard not in self._shards.groups:
                    self._sweep(shard)
                start = shard_range(table, shard)[1]

    def can_create(self, shard: ShardId) -> bool:
        """Whether nothing is left of an earlier replica. A log that was kept of it has to make way now."""
        self._retention.orphans.pop(shard, None)
        return shard not in self._garbage

    def create(self, shard: ShardId, members: Configuration) -> None:
        """Starts an empty replica. With no `members` it waits until the group's leader sends it the log."""
        self._loader.start(shard, _no_progress, members)

    def found(self, shard: ShardId, members: Configuration) -> None:
        """Replaces a blank replica, which has no rows, by one with its first members."""
        self._stop(shard)
        self.create(shard, members)

    def destroy(self, shard: ShardId, kept: HardState | None = None) -> None:
        """Stops a replica and makes it cease to exist on the disk. Its log and its keys are deleted later.

        Args:
            kept: what a later replica of the shard begins with; None: this one has promised nothing that still counts.
        """
        log = self._loader.keepers.of[shard].checkpointer.committed_log()
        if log is not None:
            self._retention.keep_orphan(shard, log)
        self._stop(shard)
        hard_state = (hard_state_key(shard), None) if kept is None else hard_state_op(shard, kept)
        self._unwritten += 1
        # A checkpoint that is ahead in the queue truncates the log when it is written. The sweep has to see that too.
        self._disk.submit([(checkpoint_key(shard), None), hard_state], Written(self._await_queue))
        self._sweep(shard)

    def forget(self, shard: ShardId) -> None:
        """Deletes the hard state that an earlier replica of a removed shard may have left."""
        self._delete([(hard_state_key(shard), None)])

    def _stop(self, shard: ShardId) -> None:
        self._loader.keepers.remove(shard)
        self._shards.remove(shard)

    def _sweep(self, shard: ShardId) -> None:
        self._garbage[shard] = deque(shard_range(table, shard) for table in _TABLES)

    def _sweep_on(self) -> bool:
        """Deletes the next batch of rows, once all that a destroyed replica has written can be seen.

        Returns: False, because the job waits for that batch.
        """
        if self._unwritten or not self._store.is_open:
            return False
        for shard, ranges in list(self._garbage.items()):
            while ranges and not self._has_only_kept_log(shard):
                ops = self._next_rows(ranges)
                if ops:
                    self._delete(ops)
                    return False
            if not ranges:
                del self._garbage[shard]
        return False

    def _next_rows(self, ranges: deque[tuple[bytes, bytes]]) -> Ops:
        start, stop = ranges.popleft()
        ops: Ops = []
        size = 0
        for key, value in self._store.engine.scan(start, stop):
            if len(ops) == DELETE_ROWS or size > SWEEP_BYTES_MAX:
                ranges.appendleft((key, stop))
                break
            ops.append((key, None))
            size += len(value)
        return ops

    def _delete(self, ops: Ops) -> None:
        self._unwritten += 1
        self._disk.submit(ops, Written(self._deleted))

    def _await_queue(self) -> None:
        self._disk.submit([], Written(self._deleted))

    def _deleted(self) -> None:
        self._unwritten -= 1
        self._job.wake()


def _no_progress(text: str) -> None:
    """An empty replica loads at once."""
