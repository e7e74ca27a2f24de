"""The blocks of a checkpoint on the disk, and what a shard remembers of their runs (docs/adr/0163).

A block stands for every key of its run that has no row of its own, also for the missing ones. It is stored under its
run's *last* position, and begins no earlier than behind the block before it. So a new block that ends inside an old
one's run shortens that one without a write, and a long run can be replaced block by block.

To readers and writers a block is a `Row` with the tag `BLOCK`, and with its `Head` in place of a key. It comes before
the rows of its slots.
"""

import struct
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple, TypeVar
from zlib import crc32

from makoredis.base.ids import Index, ShardId, Slot
from makoredis.data import blocks
from makoredis.data.slot_table import HASH_BITS, POSITION_MAX
from makoredis.storage.engine import Op, Reader, Rows
from makoredis.storage.layout import seal, unseal

BLOCK = 5
"""The tag of a block's row."""
BLOCK_TABLE = b"k"
WORN_SHARE = 2
"""A run is rewritten when the rows written over its block reach its number of keys divided by this."""
SHORT_WORN_SHARE = 16
"""This replaces it on a full disk, where deleted keys have to return their space."""
ANY_SHARE = 1 << 32
"""With this, a single row wears its run. So no block keeps a value that was deleted or overwritten."""

_KEY = struct.Struct(">cIIHQ")
_HEAD = struct.Struct(">QQII")
_VALUE = struct.Struct(">QQII")
"""The timestamp, the first position and both counts; the block follows."""

BlockRow = tuple[int, Slot, bytes, Index, None, int, bytes]
Dictionaries = dict[tuple[int, int], int]
"""Maps a block's database and last position to the checksum of its dictionary."""
_END: BlockRow = (1 << 16, Slot(0), b"", Index(0), None, BLOCK, b"")
"""Sorts behind every row."""
_Row = TypeVar("_Row", bound=tuple[Any, ...])


class Head(NamedTuple):
    """Describes a block without its columns."""

    first: int
    last: int
    key_count: int
    apart_count: int
    """The number of keys in the run that had rows of their own when it was captured."""


def head_of(name: bytes) -> Head:
    """Reads what a block's row has in place of a key."""
    return Head(*_HEAD.unpack(name))


def block_row(db: int, head: Head, ts: int, body: bytes) -> BlockRow:
    return db, Slot(head.first >> HASH_BITS), _HEAD.pack(*head), Index(ts), None, BLOCK, body


def block_key(shard: ShardId, generation: int, db: int, last: int) -> bytes:
    return _KEY.pack(BLOCK_TABLE, shard, generation, db, last)


def block_op(shard: ShardId, generation: int, db: int, head: Head, ts: int, body: bytes) -> Op:
    key = block_key(shard, generation, db, head.last)
    return key, seal(key, _VALUE.pack(ts, head.first, head.key_count, head.apart_count) + body)


def read_block(
    key: bytes, value: bytes, place: str, previous: BlockRow | None = None, dictionaries: Dictionaries | None = None
) -> BlockRow:
    """Returns a stored block, without what the one before it has taken over. Raises: Damaged.

    Args:
        dictionaries: receives the block's dictionary, which a shortened block has only on the disk.
    """
    body = unseal(key, value, place)
    (db, last), (ts, first, key_count, apart_count) = _KEY.unpack(key)[3:], _VALUE.unpack_from(body)
    body = body[_VALUE.size :]
    if dictionaries is not None:
        dictionaries[db, last] = blocks.dictionary_checksum(body)
    if previous is not None and previous[0] == db and first <= (taken := head_of(previous[2]).last):
        block = blocks.decode(body).within(first := taken + 1, last)
        body, key_count = block.encode(), len(block.keys)
    return block_row(db, Head(first, last, key_count, apart_count), ts, body)


def read_blocks(
    batches: Iterable[Rows], place: str, dictionaries: Dictionaries | None = None
) -> Iterator[BlockRow | None]:
    """Yields the blocks of a scan, and None for each empty batch. Raises: Damaged."""
    block = None
    for batch in batches:
        if not batch:
            yield None
        for key, value in batch:
            yield (block := read_block(key, value, place, block, dictionaries))


def names_in(key: bytes, value: bytes, place: str) -> list[tuple[int, bytes]]:
    """Returns the database and the name of each key in a stored block. Raises: Damaged."""
    block = read_block(key, value, place)
    return [(block[0], name) for name in blocks.decode(block[6]).keys]


def block_at(reader: Reader, shard: ShardId, generation: int, db: int, position: int) -> BlockRow | None:
    """Returns the block of a position, if there is one. It may begin with keys that it has lost. Raises: Damaged."""
    start, stop = (block_key(shard, generation, db, each) for each in (position, POSITION_MAX + 1))
    for key, value in reader.scan(start, stop):
        block = read_block(key, value, reader.place)
        return block if head_of(block[2]).first <= position else None
    return None


def merged(stored: Iterator[BlockRow | None], rows: Iterable[_Row | None]) -> Iterator[BlockRow | _Row | None]:
    """Puts each block before the rows of its slots. None stands for a step of a search, and is passed on."""
    block: BlockRow | None = None
    for row in rows:
        while row is not None and (block is None or block[:2] <= row[:2]):
            yield block
            block = next(stored, _END)
        yield row
    if block is not _END:
        yield block
        yield from stored


class Run:
    """Describes one block on the disk. The counts only decide when it is rewritten."""

    __slots__ = ("apart_count", "dictionary", "key_count", "row_count")

    def __init__(self, key_count: int, apart_count: int, row_count: int, dictionary: int) -> None:
        self.dictionary = dictionary
        """The checksum of the block's dictionary; 0 if it has none."""
        self.key_count = key_count
        self.apart_count = apart_count
        self.row_count = row_count
        """The rows that its keys had when it was written or loaded, and those that were written since."""

    def is_worn(self, more_rows: int, share: int) -> bool:
        """Returns whether its rows, with some more, reach its number of keys divided by `share`."""
        return share * (self.row_count - self.apart_count + more_rows) >= max(1, self.key_count + self.apart_count)

    def is_outdated(self, more_rows: int, share: int, dictionaries: set[int]) -> bool:
        """Returns whether it is worn, or has a dictionary that is not among those in use."""
        return self.is_worn(more_rows, share) or self.dictionary not in dictionaries


class Runs:
    """The runs of one database, in order. Positions behind the last one have no block."""

    def __init__(self) -> None:
        self.lasts: list[int] = []
        self.runs: list[Run] = []
        self.key_count = 0

    def put(self, head: Head, row_count: int, dictionary: int) -> None:
        """Adds a run in place of those that end within it."""
        start, stop = bisect_left(self.lasts, head.first), bisect_left(self.lasts, head.last + 1)
        self.key_count += head.key_count - sum(run.key_count for run in self.runs[start:stop])
        self.lasts[start:stop] = [head.last]
        self.runs[start:stop] = [Run(head.key_count, head.apart_count, row_count, dictionary)]

    def ending_in(self, first: int, last: int) -> list[int]:
        """Returns the last positions of the runs that end between two positions."""
        return self.lasts[bisect_left(self.lasts, first) : bisect_left(self.lasts, last + 1)]

    def count_row(self, slot: int, key: bytes) -> None:
        at = bisect_left(self.lasts, slot << HASH_BITS | crc32(key))
        if at < len(self.runs):
            self.runs[at].row_count += 1

    def has_outdated(self, share: int, dictionaries: set[int]) -> bool:
        return any(run.is_outdated(0, share, dictionaries) for run in self.runs)

    def is_complete(self) -> bool:
        return self.lasts[-1:] == [POSITION_MAX]

    def spans(self) -> Iterator[tuple[int, int, Run | None]]:
        """Yields the first and the last position of each run, and at last those without a block."""
        first = 0
        for last, run in zip(self.lasts, self.runs):
            yield first, last, run
            first = last + 1
        if first <= POSITION_MAX:
            yield first, POSITION_MAX, None
