"""A node reads its parts of a `backup` from frozen views of its store."""

from collections.abc import Callable, Iterator

from makoredis.base.errors import ClientError, StorageError
from makoredis.base.ids import Index, ShardId
from makoredis.base.record import changed
from makoredis.cluster.checkpoints.backup import NUMBER, Covered, Frozen, Piece, ShardPart
from makoredis.cluster.checkpoints.frames import Chunks, Frame, FrameKind, frame, row_frame
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.transactions.shards import Shards
from makoredis.consensus.types import EntryKind
from makoredis.storage.engine import Reader
from makoredis.storage.errors import Damaged
from makoredis.storage.log import read_entries
from makoredis.storage.state import StateTable, load_checkpoint
from makoredis.storage.store import Store
from makoredis.txn.entries import decode_payload
from makoredis.txn.replica.checkpoint import decode_checkpoint, known_facts

ENTRIES_BYTES = 64 << 10
"""Read from the log at a time."""


class FrozenShards:
    """Some replicas of this node, for one backup. Holds frozen views of the store until closed.

    Rows come from the first view. A second one has the entries that the backup's timestamp needs beyond that.
    """

    def __init__(self, shards: Shards, store: Store, numbers: list[int]) -> None:
        """Raises: ClientError TRYAGAIN, StorageError."""
        if not store.is_open:
            raise ClientError("TRYAGAIN the store is being reopened after the disk was full")
        if not all(map(shards.holds, numbers)):
            raise ClientError("TRYAGAIN a replica is being moved or repaired")
        self._shards = shards
        self._store = store
        self._engine = store.engine
        self._replicas = [shards.replicas[ShardId(number)] for number in numbers]
        self._views = [store.engine.snapshot()]
        try:
            self._parts = [_part_of(replica, self._views[0]) for replica in self._replicas]
            self._closed = [_closed_ts(part, self._views[0]) for part in self._parts]
        except ClientError, StorageError:
            self.close()
            raise
        self._last = [part.index for part in self._parts]
        """Where each part's log ends."""
        self._chunks = Chunks(self._all_frames())

    def describe(self) -> Frozen:
        rows_ts = max((decode_checkpoint(part.blob).rows_ts for part in self._parts if part.blob), default=0)
        return Frozen(rows_ts, min(self._closed))

    def cover(self, ts: int) -> Covered | None:
        """Extends the logs to a timestamp; None if the disk is not so far yet. Raises: ClientError, StorageError."""
        self._check_store()
        shards = self._shards
        if min(self._closed) < ts:
            if any(shards.replicas.get(each.shard) is not each for each in self._replicas):
                raise _disk_is_behind()
            if not self._extend(ts):
                shards.freshness.want(ts)
                return None
        parts = [changed(part, index=last) for part, last in zip(self._parts, self._last)]
        return Covered(parts, known_facts(shards.knowledge), shards.knowledge.heard_version, self._replicas[0].term)

    def _extend(self, ts: int) -> bool:
        view = self._engine.snapshot()
        self._views.append(view)
        last = list(self._last)
        for at, (replica, part) in enumerate(zip(self._replicas, self._parts)):
            if self._closed[at] >= ts:
                continue
            last[at] = _last_index(replica)
            try:
                closed_ts = _closed_ts(ShardPart(part.shard, part.index, last[at], b""), view)
                if closed_ts >= ts:
                    read_entries(view, replica.shard, Index(part.index + 1), Index(part.index + 1), 1)
            except Damaged:
                raise ClientError("TRYAGAIN a log was truncated meanwhile") from None
            if closed_ts < ts:
                self._views.pop().close()
                return False
        self._last = last
        return True

    def fill(self, bytes_max: int, is_over: Callable[[], bool]) -> bool:
        """Prepares the next `read`. Returns False if the time was over first. Raises: ClientError, StorageError."""
        self._check_store()
        return self._chunks.fill(bytes_max, is_over)

    def read(self, bytes_max: int) -> Piece:
        """The next bytes of the parts. Raises: ClientError, StorageError."""
        self._check_store()
        data, is_last = self._chunks.read(bytes_max)
        return Piece(data, self._chunks.frame_count if is_last else 0)

    def close(self) -> None:
        """Lets the store forget the moment."""
        while self._views:
            self._views.pop().close()

    def _check_store(self) -> None:
        if not self._store.is_open or self._store.engine is not self._engine:
            raise ClientError("ERR the store was reopened after the disk was full; start the backup again")

    def _all_frames(self) -> Iterator[Frame]:
        first, second = self._views[0], self._views[-1]
        for part, last in zip(self._parts, self._last):
            shard = ShardId(part.shard)
            yield frame(FrameKind.SHARD, NUMBER.pack(shard))
            yield from map(row_frame, StateTable(first, shard).rows_in_steps(first))
            yield from _entry_frames(first, shard, part.checkpoint_index + 1, part.index)
            yield from _entry_frames(second, shard, part.index + 1, last)


def _last_index(replica: ShardReplica) -> int:
    """Of what is committed and on this disk."""
    return min(replica.core.status().persisted_index, replica.applied_index)


def _part_of(replica: ShardReplica, view: Reader) -> ShardPart:
    checkpoint, index = load_checkpoint(view, replica.shard), _last_index(replica)
    if index < checkpoint.index:
        raise _disk_is_behind()
    return ShardPart(replica.shard, checkpoint.index, index, checkpoint.blob)


def _closed_ts(part: ShardPart, view: Reader) -> int:
    """Up to which timestamp a part has all transactions of its shard."""
    for index in map(Index, range(part.index, part.checkpoint_index, -1)):
        (entry,) = read_entries(view, ShardId(part.shard), index, index, 1)
        if entry.kind == EntryKind.NORMAL:
            return int(decode_payload(entry.payload).closed_ts)
    return decode_checkpoint(part.blob).closed_ts if part.blob else 0


def _disk_is_behind() -> ClientError:
    return ClientError("TRYAGAIN this replica's disk has not caught up yet")


def _entry_frames(view: Reader, shard: ShardId, first: int, last: int) -> Iterator[bytes]:
    while first <= last:
        for entry in read_entries(view, shard, Index(first), Index(last), ENTRIES_BYTES):
            first = entry.index + 1
            if entry.kind == EntryKind.NORMAL:
                yield frame(FrameKind.ENTRY, NUMBER.pack(entry.index) + entry.payload)
