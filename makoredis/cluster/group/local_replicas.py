"""Loads, creates and destroys the replicas of shards on one node, also while it runs. `resizing` decides which.

A replica exists on the disk exactly when its checkpoint row does. That row is written before anything else of a new
replica and deleted before anything else of a destroyed one, so a crash leaves at most rows that nobody reads. Those are
deleted a batch per tick. The shard set that orders all this is written before any of it, so that a restart never goes
back to an older set and creates a replica on top of such rows.
"""

from collections import deque
from collections.abc import Callable

from makoredis.base.ids import ShardId
from makoredis.base.record import wire_encode
from makoredis.cluster.directory.shard_set import ShardSet
from makoredis.cluster.group.batched_disk import JointDisk
from makoredis.cluster.group.loader import GroupLoader, stored_set
from makoredis.cluster.group.log_owner import Written, nothing
from makoredis.cluster.membership.driver import Membership, ShardMembership
from makoredis.cluster.shards import Shards
from makoredis.cluster.state.keepers import Keepers
from makoredis.cluster.state.row_loading import Progress
from makoredis.consensus.types import Configuration
from makoredis.data.keyspace import Keyspace
from makoredis.storage.engine import Ops
from makoredis.storage.layout import SHARD_SET_KEY, checkpoint_key, hard_state_key, seal, shard_range
from makoredis.storage.state import DELETE_ROWS, StateTable
from makoredis.txn.shard.slot_migration import Program

_TABLES = (b"t", b"l", b"s", b"p", b"g")
"""Where a shard has rows beside its checkpoint and hard state (`storage.layout`)."""
SWEEP_BYTES_MAX = 4 << 20
"""Read in one tick to find the rows to delete."""


class LocalReplicas:
    """Keeps the node's shards, their membership drivers, their checkpointers and the disk in step."""

    def __init__(
        self,
        loader: GroupLoader,
        disk: JointDisk,
        shards: Shards,
        membership: Membership,
        keepers: Keepers,
        make_space: Callable[[], Keyspace],
        program: Program,
    ) -> None:
        self._loader = loader
        self._store = loader.store
        self._disk = disk
        self._shards = shards
        self._membership = membership
        self._keepers = keepers
        self._make_space = make_space
        self._program = program
        self._garbage: deque[tuple[bytes, bytes]] = deque()
        """Ranges of rows that are still to be deleted."""
        self._unwritten = 0
        """Deletions that the disk has not finished."""

    @property
    def is_available(self) -> bool:
        """Whether replicas can be created. The store is closed for a while after a full disk."""
        return self._store.is_open

    @property
    def is_sweeping(self) -> bool:
        return bool(self._garbage)

    def stored_set(self) -> ShardSet | None:
        """The last one that was given to `store_set`."""
        return stored_set(self._store.engine)

    def store_set(self, known: ShardSet) -> None:
        """Writes a shard set, ahead of the changes that follow from it."""
        self._disk.submit([(SHARD_SET_KEY, seal(SHARD_SET_KEY, wire_encode(known)))], Written(nothing))

    def load(self, shard: ShardId, progress: Progress) -> None:
        """Starts a replica that is on the disk. Only before the node runs."""
        self._start(StateTable(self._store.engine, shard), progress, None)

    def create(self, shard: ShardId, members: Configuration) -> None:
        """Starts an empty replica. With no `members` it waits until the group's leader sends it the log."""
        self._start(StateTable(self._store.engine, shard), _no_progress, members)

    def _start(self, table: StateTable, progress: Progress, members: Configuration | None) -> None:
        settings, space = self._loader.settings, self._make_space()
        sibling = next(iter(self._shards.snapshot.local.values()), None)
        if sibling is not None:
            space.note_uses_like(sibling.space)
        loaded = self._loader.shard(self._shards, table, self._disk, space, self._program, progress, members)
        self._shards.add(loaded.replica)
        self._membership.shards[table.shard] = ShardMembership(
            settings.id, table.shard, loaded.replica, is_spread=settings.spreads_leaders
        )
        self._keepers.add(loaded.replica, loaded.checkpointer, loaded.snapshots)

    def destroy(self, shard: ShardId) -> None:
        """Stops a replica and makes it cease to exist on the disk. `sweep` deletes its log and its keys."""
        self._keepers.remove(self._shards.replicas[shard])
        self._membership.forget(shard)
        self._shards.remove(shard)
        self._delete([(checkpoint_key(shard), None), (hard_state_key(shard), None)])

    def sweep(self, shard: ShardId) -> None:
        """Deletes the rows of a shard that will never have a replica here again."""
        self._garbage.extend(shard_range(table, shard) for table in _TABLES)

    def tick(self) -> None:
        """Deletes the next batch of rows, once all that a destroyed replica has written can be seen."""
        if self._unwritten or not self._store.is_open:
            return
        ops: Ops = []
        while self._garbage and not ops:
            ops = self._next_rows()
        if ops:
            self._delete(ops)

    def _next_rows(self) -> Ops:
        start, stop = self._garbage.popleft()
        ops: Ops = []
        size = 0
        for key, value in self._store.engine.scan(start, stop):
            if len(ops) == DELETE_ROWS or size > SWEEP_BYTES_MAX:
                self._garbage.appendleft((key, stop))
                break
            ops.append((key, None))
            size += len(value)
        return ops

    def _delete(self, ops: Ops) -> None:
        self._unwritten += 1
        self._disk.submit(ops, Written(self._deleted))

    def _deleted(self) -> None:
        self._unwritten -= 1


def _no_progress(text: str) -> None:
    """An empty replica loads at once."""
