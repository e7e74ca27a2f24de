"""The source of a backup whose only copy is in memory: with durability `memory`, or after files were deleted."""

from collections import deque
from collections.abc import Callable, Iterator
from typing import cast

from makoredis.base.ids import Index
from makoredis.base.record import wire_encode
from makoredis.cluster.checkpoints.backup import NUMBER, Covered, Frozen, Piece, ShardPart
from makoredis.cluster.checkpoints.checkpointer import ShardCheckpointer
from makoredis.cluster.checkpoints.frames import Chunks, FrameKind, frame
from makoredis.cluster.checkpoints.row_capture import RowCapture
from makoredis.data import blocks
from makoredis.data.slot_table import POSITION_MAX
from makoredis.storage.blocks import Head, block_row
from makoredis.storage.state import LongRow, Row
from makoredis.txn.replica.journal import Journals


class MemoryCopy:
    """Takes the place of `FrozenShards`. No log makes rows of different moments fit, so it encodes all keys at once."""

    def __init__(self, keepers: list[ShardCheckpointer], ts: int) -> None:
        """Raises: StorageError if a cold value cannot be read."""
        self._ts = ts
        replicas = [keeper.replica for keeper in keepers]
        parts = [ShardPart(each.shard, each.applied_index, each.applied_index, b"") for each in replicas]
        self._covered = Covered(parts, [], 0, replicas[0].term)
        frames: deque[bytes] = deque()
        for keeper in keepers:
            frames.append(frame(FrameKind.SHARD, NUMBER.pack(keeper.replica.shard)))
            frames.extend(frame(FrameKind.ROW, wire_encode(row)) for row in _rows(keeper))
        self._chunks = Chunks(frames.popleft() for _ in range(len(frames)))
        self.close = frames.clear

    def describe(self) -> Frozen:
        return Frozen(self._ts, self._ts)

    def cover(self, ts: int) -> Covered:
        return self._covered

    def fill(self, bytes_max: int, is_over: Callable[[], bool]) -> bool:
        return self._chunks.fill(bytes_max, is_over)

    def read(self, bytes_max: int) -> Piece:
        data, is_last = self._chunks.read(bytes_max)
        return Piece(data, self._chunks.frame_count if is_last else 0)


def _rows(keeper: ShardCheckpointer) -> Iterator[Row]:
    """Yields the rows of a checkpoint without a record, in which a database's id is its stored id."""
    space = keeper.state().space
    space.moves.partners.clear()  # only a log's replay needs them
    capture = RowCapture(space, Journals(), keeper.table.writer(purges=False), None, lambda db, key: Index(0))
    for db, database in space.used_by_number():
        first = 0
        while first <= POSITION_MAX:
            found = blocks.cut(database, first, POSITION_MAX, keeps_pages=True)
            encoded, key_count = blocks.encode_stored(database, found, {})
            if key_count:
                yield block_row(db, Head(first, found.last, key_count, len(found.others)), 0, encoded)
            for rows in capture.together([(space.stored_ids.of(database.id), key) for key in found.others]):
                if isinstance(rows, tuple):
                    long = cast(LongRow, rows)
                    yield db, *long[1:-1], b"".join(long[-1])
                else:
                    yield from ((db, *row[1:]) for row in rows)
            first = found.last + 1
