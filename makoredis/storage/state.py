"""The state table: what a shard's checkpoint keeps of every key, one row per key, and how a checkpoint is written.

A checkpoint is fuzzy and incremental: rows are written while the shard goes on, each as of the log index of the last
effect that it includes. Replaying the log over the table skips effects on a key whose index is not above the row's.
What decides which rows are due lives above; here are the rows and their batches.

* A deleted key leaves a tombstone with its index, or replay would create the key from an older effect. Once a
  checkpoint's index is at or above it, replay has nothing left to skip, and the next checkpoint purges it.
* A value above PIECE_BYTES_MAX is cut into pieces under keys that carry the row's index. Pieces are written before
  their row, in batches of their own, and the row's batch makes them valid and drops the pieces of the older row: a
  crash in between leaves the older row whole and a note (table `g`) of the pieces to sweep.
* A large collection is a *sequence* of parts, which a later checkpoint can extend (docs/adr/0003). They are stored as
  pieces too, under the sequence's number in place of an index, and the row says how many count. To readers and writers
  each part is a `Row` of its own, so that no snapshot or backup handles the whole collection at once.
* With cold values a row may have a *summary* of its value, which is all that a start reads. A value that would be in
  such a row is stored *apart*, as a row of another table. A part may list `pages` in place of elements.
* From feature level 6 on, small keys are in `blocks`, and a key's own row overrides its block. A tombstone then stays
  until its block is rewritten.
* A whole new state (a snapshot from the leader) is written beside the old one as another generation. The last batch
  switches over, so a crash leaves one or the other. Each attempt takes a generation of its own, because batches of one
  that was given up may still be on their way to the disk.
"""

import struct
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from dataclasses import dataclass
from itertools import chain, islice
from typing import NamedTuple, cast
from zlib import crc32

from makoredis.base.ids import Index, ShardId, Slot
from makoredis.base.record import Wire, wire_decoder, wire_encode
from makoredis.consensus.types import SnapshotMetadata
from makoredis.data.blocks import dictionary_checksum
from makoredis.storage import pages
from makoredis.storage.blocks import (
    BLOCK,
    BLOCK_TABLE,
    Dictionaries,
    Head,
    Runs,
    block_key,
    block_op,
    head_of,
    merged,
    names_in,
    read_blocks,
)
from makoredis.storage.engine import OP_OVERHEAD_BYTES, Engine, Getter, Ops, Reader, Snapshot, unpinned_scan
from makoredis.storage.errors import Damaged
from makoredis.storage.key_filter import KeyFilter
from makoredis.storage.layout import checkpoint_key, describe_key, long_crc32, prefix_end, seal, shard_range, unseal

PIECE_BYTES_MAX = 64 << 10
CHECKPOINT_BATCH_BYTES = 32 << 10
"""A checkpoint's batches are closed above this, so that they fit between the turns' batches."""
READ_ROWS = 512
"""How many rows a job reads at a time. Each batch costs two changes of threads."""
DELETE_ROWS = 512
"""How many rows one batch of a sweep deletes, and how many tombstones one step of a purge passes."""

STATE_TABLES = (b"g", BLOCK_TABLE, b"p", b"s", b"w")
"""The tables that have generations. They are swept in this order, or a search would pass the next one's deletions."""
TOMBSTONE_BYTES = 300
"""About what it takes in memory to remember a tombstone until it is purged, beside its key."""

TOMBSTONE = 0
"""Type tag of a row that says a key is gone."""
FIRST_PART = 2
NEXT_PART = 3
"""Tags of the parts of a sequence. The last part has the key's index and expiry. Other tags are the data layer's."""
SUMMARY = 4
"""The tag that a reader gets with a summary in place of the value. It is never stored."""
APART_BYTES_MIN = 1024
"""A shorter value takes a start about as long as its key does."""
_APART = 0xFFFFFFFF
"""In place of a row's number of pieces."""
_PART_TAGS = (FIRST_PART, NEXT_PART)
_FIRST_SEQUENCE = 1 << 63
"""Above every index."""

_ROW = struct.Struct(">IQqBI")
_CHECKED = struct.Struct(">QqBI")
"""The same behind the checksum."""
_NO_EXPIRY = -1
_CHECKSUM_BYTES = 4
_KEY = struct.Struct(">cIIHH")
_PLACE_IN_KEY = struct.Struct(">9xHH")
_PIECE = struct.Struct(">QI")
_PIECE_NUMBER_BYTES = 4
_INDEX = struct.Struct(">Q")
_LENGTH = struct.Struct(">Q")

KeyId = tuple[int, int, bytes]
"""Database, slot and key."""
Listed = tuple[list[tuple[int, bytes]], bytes]
Pieces = tuple[Index, int, bytes]
"""Of one row: the index or sequence in their keys, their count, and the packed numbers of the pages that they list."""


Row = tuple[int, Slot, bytes, Index, int | None, int, bytes]
"""One key in the checkpoint: database, slot, key, index, expiry in milliseconds, type tag, value.

The index is that of the last log entry with an effect on the key that is included. The tag is TOMBSTONE or the data
layer's. A plain tuple, because a start reads millions: 1.7 µs per row against 2.3 µs with a record.
"""
LongRow = tuple[int, Slot, bytes, Index, int | None, int, Iterator[bytes]]
"""For a writer: a row whose value is still to be made, piece by piece."""


class LongValue(NamedTuple):
    """A value whose pieces are read as they are needed. They raise `Damaged`."""

    length: int
    pieces: Iterator[bytes]


StreamedRow = tuple[int, Slot, bytes, Index, int | None, int, bytes | LongValue]
decode_row: Callable[[bytes], Row] = wire_decoder(Row)
"""For rows that travel, encoded by `wire_encode`."""


class Checkpoint(Wire):
    """How far a shard's state table goes. The log up to its index is not needed any more."""

    metadata: SnapshotMetadata | None = None
    """Index, term and configuration; None: there is no checkpoint yet."""
    blob: bytes = b""
    """The transaction layer's own state at that index."""
    generation: int = 0
    """Which set of rows is valid."""

    @property
    def index(self) -> Index:
        """Replay begins after this; 0 without a checkpoint."""
        return Index(0) if self.metadata is None else self.metadata.index


_decode_checkpoint = wire_decoder(Checkpoint)


def load_checkpoint(reader: Reader, shard: ShardId) -> Checkpoint:
    """How far the shard's state table goes; index 0 if there is none."""
    key = checkpoint_key(shard)
    value = reader.get(key)
    if value is None:
        return Checkpoint()
    checkpoint: Checkpoint = _decode_checkpoint(unseal(key, value, reader.place))
    return checkpoint


def read_row(
    reader: Getter, shard: ShardId, generation: int, key_id: KeyId, size: int = 0
) -> tuple[int, bytes | Iterator[bytes]]:
    """The tag of a key that exists, and its value; of a long one the pieces, and with `FIRST_PART` the parts.

    Args:
        size: about that of the value, which tells where to look first.
    Raises: Damaged, as the pieces do.
    """
    db, slot, user_key = key_id
    key = _KEY.pack(b"s", shard, generation, db, slot) + user_key
    if APART_BYTES_MIN <= size <= PIECE_BYTES_MAX and (value := reader.get(apart := _apart_key(key))) is not None:
        return _checked_row(reader, apart, value)[1::2]
    index, type_tag, piece_count, body = _checked_row(reader, key, reader.get(key))
    if type_tag == TOMBSTONE:
        raise Damaged(f"{reader.place}, {describe_key(key)}", "it says that the key is deleted")
    if piece_count == _APART:
        return type_tag, _apart_value(reader, key)
    if type_tag == FIRST_PART:
        (index,) = _INDEX.unpack_from(body)
    return type_tag, _pieces(reader, key, index, piece_count) if piece_count else body


def _checked_row(reader: Getter, key: bytes, value: bytes | None) -> tuple[int, int, int, bytes]:
    """Index, tag, number of pieces, and body. Raises: Damaged."""
    if value is None or len(value) < _ROW.size:
        raise Damaged(f"{reader.place}, {describe_key(key)}", "it is missing or cut off")
    checksum, index, _, type_tag, piece_count = _ROW.unpack_from(value)
    body = value[_ROW.size :]
    if long_crc32(body, crc32(value[_CHECKSUM_BYTES : _ROW.size], crc32(key))) != checksum:
        raise Damaged(f"{reader.place}, {describe_key(key)}", "checksum mismatch")
    return index, type_tag, piece_count, body


def _apart_key(row_key: bytes) -> bytes:
    return b"w" + row_key[1:]


def _apart_value(reader: Getter, row_key: bytes) -> bytes:
    key = _apart_key(row_key)
    return _checked_row(reader, key, reader.get(key))[3]


class StateTable:
    """One shard's rows. Remembers which keys have pieces and tombstones, which is what a writer has to clear away.

    Read all `rows` once before the first writer is made: that is when it learns of them.
    """

    def __init__(self, reader: Reader, shard: ShardId) -> None:
        self.shard = shard
        self.checkpoint = load_checkpoint(reader, shard)
        self._large: dict[KeyId, Pieces] = {}
        self._tombstones: dict[KeyId, Index] = {}
        self.runs: dict[int, Runs] = {}
        """By database, the blocks that are handed to the disk."""
        self.apart = KeyFilter()
        """The rows whose values may be apart, in any generation."""
        self._is_loaded = False
        self.last_generation = self.checkpoint.generation
        """That of the replacement under way, if there is one. Raising it makes that one's rows garbage."""

    def rows(self, reader: Reader) -> Iterator[Row]:
        """All rows, tombstones and blocks too, by database, slot and key.

        Raises:
            Damaged: a row or piece is missing or not what was written.
        """
        return cast(Iterator[Row], self.streamed_rows(reader, is_joined=True))

    def streamed_rows(self, reader: Reader, *, is_joined: bool = False, is_cold: bool = False) -> Iterator[StreamedRow]:
        """The same, but a long value is not read in one step.

        Args:
            is_cold: gives summaries in place of values, and references in place of pages.
        """
        rows = self._decoded(reader, unpinned_scan(reader, *self.span(b"s")), is_joined=is_joined, is_cold=is_cold)
        batches, dictionaries = ([each] for each in unpinned_scan(reader, *self.span(BLOCK_TABLE))), Dictionaries()
        yield from self._noted(merged(read_blocks(batches, reader.place, dictionaries), rows), dictionaries)
        self._is_loaded = True

    def span(self, table: bytes) -> tuple[bytes, bytes]:
        """Returns the start and the stop of the valid generation in one table."""
        start = _rows_prefix(table, self.shard, self.checkpoint.generation)
        return start, prefix_end(start)

    def rows_in_steps(self, view: Snapshot) -> Iterator[StreamedRow | None]:
        """Returns the same for a job, with None while the search for the next row goes on."""
        batches = view.row_batches(*self.span(b"s"), READ_ROWS)
        rows = chain.from_iterable(self._decoded(view, batch) if batch else [None] for batch in batches)
        return merged(read_blocks(view.row_batches(*self.span(BLOCK_TABLE), READ_ROWS), view.place), rows)

    def _noted(self, rows: Iterable[StreamedRow | None], dictionaries: Dictionaries) -> Iterator[StreamedRow]:
        """Notes the runs, the rows over their blocks, and the tombstones outside them."""
        self.runs = {}
        for row in filter(None, rows):
            if row[5] == BLOCK:
                head = head_of(row[2])
                self.runs.setdefault(row[0], Runs()).put(head, 0, dictionaries.pop((row[0], head.last)))
            elif (runs := self.runs.get(row[0])) is not None and row[5] != NEXT_PART:
                runs.count_row(row[1], row[2])
            elif row[5] == TOMBSTONE:
                self._tombstones[row[0], row[1], row[2]] = row[3]
            yield row

    def _decoded(
        self, reader: Getter, found: Iterable[tuple[bytes, bytes]], *, is_joined: bool = False, is_cold: bool = False
    ) -> Iterator[StreamedRow]:
        place = reader.place
        unpack_row, unpack_place = _ROW.unpack_from, _PLACE_IN_KEY.unpack_from
        header_bytes, prefix_bytes = _ROW.size, _KEY.size
        for key, value in found:
            if len(value) < header_bytes:
                raise Damaged(f"{place}, {describe_key(key)}", f"only {len(value)} bytes long")
            checksum, index, expiry_ms, type_tag, piece_count = unpack_row(value)
            if crc32(value[_CHECKSUM_BYTES:], key_checksum := crc32(key)) != checksum:
                raise Damaged(f"{place}, {describe_key(key)}", "checksum mismatch")
            db, slot = unpack_place(key)
            user_key, expiry = key[prefix_bytes:], None if expiry_ms == _NO_EXPIRY else expiry_ms
            body = value[header_bytes:]
            stored: bytes | LongValue = body
            if piece_count == _APART:
                self.apart.add(key_checksum)
                type_tag, stored = (SUMMARY, body) if is_cold else (type_tag, _apart_value(reader, key))
            elif piece_count:
                (number,), summary = _LENGTH.unpack_from(body), body[_LENGTH.size :]
                self._large[db, slot, user_key] = (number if type_tag == FIRST_PART else index, piece_count, b"")
                if is_cold and summary:
                    type_tag, stored = SUMMARY, summary
                elif type_tag == FIRST_PART:
                    parts = self._parts(reader, key, (db, slot, user_key))
                    for at, part in enumerate(parts if is_cold else pages.expanded(reader, self.shard, parts)):
                        yield db, slot, user_key, index, expiry, NEXT_PART if at else FIRST_PART, part
                    continue
                else:
                    pieces = _pieces_of_length(reader, key, index, piece_count, number)
                    stored = b"".join(pieces) if is_joined else LongValue(number, pieces)
            yield db, slot, user_key, index, expiry, type_tag, stored

    def rows_of(self, reader: Getter, key_id: KeyId) -> Iterator[Row]:
        """Returns one key's row or its parts, with references in place of pages. Raises: Damaged."""
        db, slot, user_key = key_id
        key = _KEY.pack(b"s", self.shard, self.checkpoint.generation, db, slot) + user_key
        value = reader.get(key)
        if value is None:
            return
        body: bytes | Iterator[bytes]
        index, tag, piece_count, body = _checked_row(reader, key, value)
        expiry_ms = _ROW.unpack_from(value)[2]
        head = (db, Slot(slot), user_key, Index(index), None if expiry_ms == _NO_EXPIRY else expiry_ms)
        if piece_count:
            body = read_row(reader, self.shard, self.checkpoint.generation, key_id)[1]
        if tag == FIRST_PART and not isinstance(body, bytes):
            yield from ((*head, NEXT_PART if at else FIRST_PART, part) for at, part in enumerate(body))
        else:
            yield (*head, tag, body if isinstance(body, bytes) else b"".join(body))

    def keys_after(self, view: Snapshot, after: bytes, count: int) -> Generator[None, None, Listed]:
        """Returns the databases and keys of some rows or of a block behind a position, and the next position.

        The first position is empty, and so is the one behind the last key.
        """
        table, is_block = after[:1] or BLOCK_TABLE, after[:1] != b"s"
        start, stop = self.span(table)
        for rows in view.row_batches(start + after[1:], stop, 1 if is_block else count):
            if rows:
                names = [(_PLACE_IN_KEY.unpack_from(key)[0], key[_KEY.size :]) for key, _ in rows]
                names = names_in(*rows[0], view.place) if is_block else names
                return names, table + rows[-1][0][len(start) :] + b"\0"
            yield
        return (yield from self.keys_after(view, b"s", count)) if is_block else ([], b"")

    def _parts(self, reader: Getter, key: bytes, key_id: KeyId) -> Iterator[bytes]:
        """Notes the pages that they list."""
        (sequence, count, _), listed = self._large[key_id], bytearray()
        for part in _pieces(reader, key, sequence, count):
            listed += pages.split(part)[0]
            yield part
        self._large[key_id] = (sequence, count, bytes(listed))

    def listed_pages(self) -> list[bytes]:
        """The packed page numbers of each row that lists any."""
        return [listed for _, _, listed in self._large.values() if listed]

    def writer(self, *, purges: bool = True) -> "CheckpointWriter":
        """Begins a checkpoint on top of the rows that are there.

        Args:
            purges: False if the caller runs `purge_tombstones`.
        """
        assert self._is_loaded or self.checkpoint.metadata is None, "rows must have been read before they are changed"
        writer = CheckpointWriter(self, self.checkpoint.generation, self._large, self._tombstones, self.runs)
        for _ in writer.purge_tombstones(self.checkpoint.index) if purges else ():
            continue
        return writer

    def tombstone_bytes(self) -> int:
        """About how much memory the record of tombstones takes."""
        return _tombstone_bytes(self._tombstones)

    def restate(self, blob: bytes) -> Ops:
        """The checkpoint that is there with another blob, because rows are about to be newer than the old one says."""
        checkpoint = self.checkpoint
        assert checkpoint.metadata is not None, "there has to be one"
        self.checkpoint = Checkpoint(checkpoint.metadata, blob, checkpoint.generation)
        key = checkpoint_key(self.shard)
        return [(key, seal(key, wire_encode(self.checkpoint)))]

    def replacement_writer(self) -> "CheckpointWriter":
        """Begins a whole new state beside the one that is there. One begun before and not finished is given up.

        All `garbage_ops` must have been written once since the start: they remove what a crash left of such attempts.
        """
        self.last_generation += 1
        return CheckpointWriter(self, self.last_generation, {}, {}, {})

    def switch(self, writer: "CheckpointWriter", checkpoint: Checkpoint) -> None:
        """Takes over what a finished writer has made."""
        self.checkpoint = checkpoint
        self._large, self._tombstones, self.runs = writer.large, writer.tombstones, writer.runs
        self._is_loaded = True

    def garbage_ops(self, engine: Engine) -> Iterator[Ops]:
        """Deletes replaced and given-up generations, in bounded pieces, some of which may be empty.

        May be used up slowly. It ends when another replacement begins; what is left is for the next call.
        """
        last = self.last_generation
        kept = sorted({self.checkpoint.generation, last})
        for table in STATE_TABLES:
            start, stop = shard_range(table, self.shard)
            for generation in kept:
                prefix = _rows_prefix(table, self.shard, generation)
                yield from self._until_replaced(last, _delete_rows(engine, start, prefix))
                start = prefix_end(prefix)
            yield from self._until_replaced(last, _delete_rows(engine, start, stop))

    def _until_replaced(self, last: int, pieces: Iterator[Ops]) -> Iterator[Ops]:
        """Passes on deletions as long as no generation was handed out that they might hit."""
        while self.last_generation == last:
            ops = next(pieces, None)
            if ops is None:
                return
            yield ops

    def unfinished_ops(self, engine: Engine) -> Iterator[Ops]:
        """Deletes the pieces of large values that were never finished. For a start, before anything is written."""
        start = _rows_prefix(b"g", self.shard, self.checkpoint.generation)
        for note, first in engine.scan(start, prefix_end(start)):
            first_piece = b"p" + note[1:] + (unseal(note, first, engine.place) if first else bytes(_PIECE_NUMBER_BYTES))
            for ops in _delete_rows(engine, first_piece, prefix_end(b"p" + note[1:])):
                # Pieces of another length belong to a longer user key that happens to begin alike.
                yield [op for op in ops if len(op[0]) == len(first_piece)]
            yield [(note, None)]


@dataclass(slots=True)
class _Added:
    """The pieces that a writer has added for one row."""

    key: bytes
    index: Index
    first: int
    stop: int
    batch: int
    """The number of the batch in which they begin."""
    undo_count: int
    """The writer's changes up to that row's."""


class CheckpointWriter:
    """One checkpoint under way: rows in, bounded batches out.

    The batches are to be written in order, the one of `finish` last. Until that one is on the disk the checkpoint
    before counts; rows that are already written are newer than it says, which replay allows for.
    """

    def __init__(
        self,
        table: StateTable,
        generation: int,
        large: dict[KeyId, Pieces],
        tombstones: dict[KeyId, Index],
        runs: dict[int, Runs],
    ) -> None:
        self._table = table
        self._generation = generation
        self.large = large
        self.tombstones = tombstones
        self.runs = runs
        self._unsettled: deque[tuple[int, int, Head, int]] = deque()
        """The blocks that `runs` lacks, each with the number of its batch and its database."""
        self._full: list[Ops] = []
        self._ops: Ops = []
        self._size = 0
        self._held: Ops | None = None
        """While rows are put together: the rows, and the deletions of what they replace."""
        self._undo: deque[tuple[KeyId, Pieces | None, Index | None]] = deque()
        """What `large` and `tombstones` had for a key before each change that is not settled."""
        self._change_count = self._undo_before_held = 0
        self._undo_counts = [0]
        """By number of complete batches, how many of those changes they have."""
        self._pieces: list[_Added] = []
        self.summaries: dict[KeyId, bytes] = {}
        """Each is for the next row of its key."""

    @property
    def generation(self) -> int:
        return self._generation

    def put(self, row: Row) -> None:
        """Writes a row over the one that is there; a `NEXT_PART` extends it."""
        db, slot, user_key, index, expiry_ms, type_tag, value = row
        if type_tag == BLOCK:
            self._put_block(row)
            self._close_if_full()
            return
        if len(value) > PIECE_BYTES_MAX or type_tag in _PART_TAGS:
            for _ in self.put_together([[row]]):
                continue
            return
        key = _KEY.pack(b"s", self._table.shard, self._generation, db, slot) + user_key
        key_id = (db, slot, user_key)
        is_purged_later = type_tag == TOMBSTONE and db not in self.runs
        if is_purged_later or key_id in self.tombstones or key_id in self.large:
            self._remember(key_id)
        if is_purged_later:
            self.tombstones[key_id] = index
        elif self.tombstones:
            self.tombstones.pop(key_id, None)
        summary = self.summaries.pop(key_id, b"") if self.summaries else b""
        if summary and len(value) >= APART_BYTES_MIN:
            self._table.apart.add(crc32(key))
            self._add_row(_apart_key(key), index, expiry_ms, type_tag, 0, value)
            self._add_row(key, index, expiry_ms, type_tag, _APART, summary)
        else:
            self._put_row(key, index, expiry_ms, type_tag, 0, value)
        if self.large and key_id in self.large:
            self._delete_pieces(key, self.large.pop(key_id))
        self._close_if_full()

    def put_in_steps(self, row: Row) -> Iterable[None]:
        """The same with a pause behind each piece of a long value. No other row may be put before the end."""
        if len(row[-1]) > PIECE_BYTES_MAX and row[5] != BLOCK:
            return self.put_together([[row]])
        self.put(row)
        return ()

    def put_together(
        self, keys: Iterable[Iterable[Row] | LongRow], block: Row | None = None, stale: Iterable[KeyId] = ()
    ) -> Iterator[None]:
        """The same for several keys, which change on the disk with one batch. Each has one row, or parts.

        Args:
            block: is part of that batch.
            stale: the keys whose rows the batch deletes.
        """
        held = self._held = []
        self._undo_before_held = self._change_count
        for key_id in stale:
            self._remove(key_id)
        for rows in keys:
            if isinstance(rows, tuple):
                yield from self._put_long(cast(LongRow, rows))
                continue
            rest = iter(rows)
            row = next(rest, None)
            if row is None:
                continue
            if row[5] in _PART_TAGS:
                yield from self._put_parts(row, rest)
            elif len(row[-1]) > PIECE_BYTES_MAX:
                yield from self._put_long((*row[:-1], _cut(row[-1])))
            else:
                self.put(row)
        self._held = None
        for key, value in held:
            self._add(key, value)
        if block is not None:
            self._put_block(block)
        self._close_if_full()

    def _put_block(self, row: Row) -> None:
        """Adds a block to the open batch, and the deletion of those that end within its run."""
        db, _, name, ts, _, _, body = row
        shard, head, runs = self._table.shard, head_of(name), self.runs.get(db)
        for last in [] if runs is None else runs.ending_in(head.first, head.last - 1):
            self._add(block_key(shard, self._generation, db, last), None)
        self._add(*block_op(shard, self._generation, db, head, ts, body))
        self._unsettled.append((len(self._undo_counts), db, head, dictionary_checksum(body)))

    def _remove(self, key_id: KeyId) -> None:
        """Deletes a key's row with all that belongs to it."""
        key = _KEY.pack(b"s", self._table.shard, self._generation, key_id[0], key_id[1]) + key_id[2]
        self._switch(key, None)
        if self._table.apart.may_have(crc32(key)):
            self._switch(_apart_key(key), None)
        if key_id in self.large or key_id in self.tombstones:
            self._remember(key_id)
            self.tombstones.pop(key_id, None)
            self._delete_pieces(key, self.large.pop(key_id, None))

    def row_names(self, engine: Engine, db: int, first: int, last: int) -> Iterator[list[tuple[int, bytes]]]:
        """Yields the slots and keys of the rows in some slots, in batches. An empty one: the search goes on."""
        start, stop = (_KEY.pack(b"s", self._table.shard, self._generation, db, slot) for slot in (first, last + 1))
        for keys in engine.key_batches(start, stop, READ_ROWS) if first <= last else ():
            yield [(_PLACE_IN_KEY.unpack_from(key)[1], key[_KEY.size :]) for key in keys]

    def _put_long(self, row: LongRow) -> Iterator[None]:
        db, slot, user_key, index, expiry_ms, type_tag, pieces = row
        key = _KEY.pack(b"s", self._table.shard, self._generation, db, slot) + user_key
        key_id = (db, slot, user_key)
        older = self._remember(key_id)
        self.tombstones.pop(key_id, None)
        summary = self.summaries.pop(key_id, b"")
        if older is not None and older[0] == index:
            return  # the same entry's effect on the same key: it is the same value
        count = length = 0
        for piece_bytes in self._put_pieces(key, index, 0, pieces):
            count, length = count + 1, length + piece_bytes
            yield
        self._put_row(key, index, expiry_ms, type_tag, count, _LENGTH.pack(length) + summary)
        self._switch(_note_key(key, index), None)
        self.large[key_id] = (index, count, b"")
        self._delete_pieces(key, older)

    def _put_parts(self, first: Row, rest: Iterator[Row]) -> Iterator[None]:
        db, slot, user_key, index, expiry_ms, type_tag, part = first
        key = _KEY.pack(b"s", self._table.shard, self._generation, db, slot) + user_key
        key_id = (db, slot, user_key)
        older = self._remember(key_id)
        self.tombstones.pop(key_id, None)
        if type_tag == NEXT_PART:
            assert older is not None and older[0] >= _FIRST_SEQUENCE, "there is a sequence to extend"
            (sequence, count, listed), older = older, None
        else:
            sequence, count, listed = Index(max(_FIRST_SEQUENCE, 0 if older is None else older[0] + 1)), 0, b""
        summary, numbers = self.summaries.pop(key_id, b""), list[bytes]()

        def parts() -> Iterator[bytes]:
            for each in chain([part], (row[-1] for row in rest)):
                numbers.append(pages.split(each)[0])
                yield each

        for _ in self._put_pieces(key, sequence, count, parts()):
            count += 1
            yield
        listed += b"".join(numbers)
        body = _INDEX.pack(sequence) + (b"" if listed else summary)  # a start has to learn of the pages
        self._put_row(key, index, expiry_ms, FIRST_PART, count, body)
        self._switch(_note_key(key, sequence), None)
        self.large[key_id] = (sequence, count, listed)
        self._delete_pieces(key, older)

    def delete(self, db: int, slot: Slot, key: bytes, index: Index) -> None:
        """Writes that an entry has deleted a key."""
        self.put((db, slot, key, index, None, TOMBSTONE, b""))

    def take_batches(self) -> list[Ops]:
        """The batches that are complete, to be written in order."""
        full, self._full = self._full, []
        return full

    def own_tombstone_bytes(self) -> int:
        """The memory for tombstones that the table does not know of yet: those of a new generation."""
        return 0 if self._generation == self._table.checkpoint.generation else _tombstone_bytes(self.tombstones)

    def open_batch(self) -> Ops:
        """The batch that is being filled; not to be changed."""
        return self._ops

    def finish(self, metadata: SnapshotMetadata, blob: bytes) -> Ops:
        """The last batch: with it the state goes up to `metadata.index`. Takes the place of all `take_batches` left.

        Args:
            blob: the transaction layer's own state at that index.
        """
        assert not self._full, "take_batches before finishing"
        checkpoint = Checkpoint(metadata, blob, self._generation)
        key = checkpoint_key(self._table.shard)
        self._add(key, seal(key, wire_encode(checkpoint)))
        self._settle_blocks(len(self._undo_counts))
        self._table.switch(self, checkpoint)
        return self._ops

    def settle(self, written_count: int) -> None:
        """Forgets how to undo the first so many batches. `abandon` must not be given fewer."""
        while len(self._undo) > self._change_count - self._undo_counts[written_count]:
            self._undo.popleft()
        self._settle_blocks(written_count)

    def _settle_blocks(self, batch_count: int) -> None:
        while self._unsettled and self._unsettled[0][0] <= batch_count:
            _, db, head, dictionary = self._unsettled.popleft()
            self.runs.setdefault(db, Runs()).put(head, head.apart_count, dictionary)

    def abandon(self, written_count: int) -> Ops:
        """Ends a checkpoint of which only the first so many batches are written, so that another can follow it.

        Returns: the deletions of the pieces among them whose row is not.
        """
        kept = self._undo_counts[written_count]
        self.settle(written_count)
        for key_id, large, tombstone in reversed(self._undo):
            self.large.pop(key_id, None)
            self.tombstones.pop(key_id, None)
            if large is not None:
                self.large[key_id] = large
            if tombstone is not None:
                self.tombstones[key_id] = tombstone
        ops: Ops = []
        for each in self._pieces:
            if each.batch < written_count and each.undo_count > kept:
                ops += [(_piece_key(each.key, each.index, number), None) for number in range(each.first, each.stop)]
                ops.append((_note_key(each.key, each.index), None))
        return ops

    def _remember(self, key_id: KeyId) -> Pieces | None:
        """To be called before a key changes in `large` or `tombstones`. Returns: its entry in `large`."""
        large = self.large.get(key_id)
        self._undo.append((key_id, large, self.tombstones.get(key_id)))
        self._change_count += 1
        return large

    def _put_pieces(self, key: bytes, index: Index, first: int, pieces: Iterable[bytes]) -> Iterator[int]:
        """Writes pieces from a number on, in batches of their own if they are many, behind a note that says so.

        Yields: the length of each.
        """
        note = _note_key(key, index)
        self._add(note, seal(note, first.to_bytes(_PIECE_NUMBER_BYTES, "big")) if first else b"")
        begun = _Added(key, index, first, first, len(self._undo_counts) - 1, self._change_count)
        self._pieces.append(begun)
        for number, piece in enumerate(pieces, first):
            begun.stop = number + 1
            piece_key = _piece_key(key, index, number)
            self._add(piece_key, seal(piece_key, piece))
            self._close_if_full()
            yield len(piece)

    def _delete_pieces(self, key: bytes, older: Pieces | None) -> None:
        """Those of the row before."""
        if older is not None:
            for number in range(older[1]):
                self._switch(_piece_key(key, older[0], number), None)

    def purge_tombstones(self, replay_after: int) -> Iterator[None]:
        """Deletes, in steps, the tombstones that replay cannot meet any more, because it begins after them."""
        waiting = deque(self.tombstones)  # taken apart as it goes, or its end would free all names in one step
        for count in range(1, len(waiting) + 1):
            key_id = waiting.popleft()
            if key_id[0] in self.runs:  # it may hide a key of a block, and goes when that is rewritten
                del self.tombstones[key_id]
            if key_id in self.tombstones and self.tombstones[key_id] <= replay_after:
                self._remember(key_id)
                del self.tombstones[key_id]
                db, slot, key = key_id
                self._add(_KEY.pack(b"s", self._table.shard, self._generation, db, slot) + key, None)
                self._close_if_full()
                yield
            elif count % DELETE_ROWS == 0:
                yield

    def _put_row(self, key: bytes, index: int, expiry_ms: int | None, tag: int, piece_count: int, body: bytes) -> None:
        """A row whose value is not apart, over one whose value may be."""
        self._add_row(key, index, expiry_ms, tag, piece_count, body)
        apart = self._table.apart
        if apart.bits and apart.may_have(crc32(key)):
            self._switch(_apart_key(key), None)

    def _add_row(self, key: bytes, index: int, expiry_ms: int | None, tag: int, piece_count: int, body: bytes) -> None:
        rest = _CHECKED.pack(index, _NO_EXPIRY if expiry_ms is None else expiry_ms, tag, piece_count) + body
        value = long_crc32(rest, crc32(key)).to_bytes(_CHECKSUM_BYTES, "big") + rest
        if self._held is None:  # `_switch`, without two calls for each key
            self._ops.append((key, value))
            self._size += OP_OVERHEAD_BYTES + len(key) + len(value)
        else:
            self._held.append((key, value))

    def _switch(self, key: bytes, value: bytes | None) -> None:
        """Adds what changes the value of a key on the disk."""
        if self._held is None:
            self._add(key, value)
        else:
            self._held.append((key, value))

    def _add(self, key: bytes, value: bytes | None) -> None:
        self._ops.append((key, value))
        self._size += OP_OVERHEAD_BYTES + len(key) + (0 if value is None else len(value))

    def _close_if_full(self) -> None:
        if self._size > CHECKPOINT_BATCH_BYTES:
            self._full.append(self._ops)
            self._ops = []
            self._size = 0
            self._undo_counts.append(self._change_count if self._held is None else self._undo_before_held)


def _tombstone_bytes(tombstones: dict[KeyId, Index]) -> int:
    """Judged by a few names."""
    lengths = [len(key) for _, _, key in islice(reversed(tombstones), 16)]
    return len(tombstones) * (TOMBSTONE_BYTES + sum(lengths) // max(1, len(lengths)))


def _cut(value: bytes) -> Iterator[bytes]:
    return (value[at : at + PIECE_BYTES_MAX] for at in range(0, len(value), PIECE_BYTES_MAX))


def _rows_prefix(table: bytes, shard: ShardId, generation: int) -> bytes:
    return shard_range(table, shard)[0] + generation.to_bytes(4, "big")


def _note_key(row_key: bytes, index: int) -> bytes:
    """Where it says that pieces of a row are being written."""
    return b"g" + row_key[1:] + _INDEX.pack(index)


def _piece_key(row_key: bytes, index: int, number: int) -> bytes:
    """Where a piece is. Keys of equal length have equal lengths of user key, so no two rows' pieces meet."""
    return b"p" + row_key[1:] + _PIECE.pack(index, number)


def _pieces(reader: Getter, row_key: bytes, index: int, count: int) -> Iterator[bytes]:
    """Raises: Damaged."""
    for number in range(count):
        key = _piece_key(row_key, index, number)
        piece = reader.get(key)
        if piece is None:
            raise Damaged(f"{reader.place}, {describe_key(row_key)}", f"piece {number} of {count} is missing")
        yield unseal(key, piece, reader.place)


def _pieces_of_length(reader: Getter, row_key: bytes, index: int, count: int, length: int) -> Iterator[bytes]:
    """Raises: Damaged, also if they do not add up to the length."""
    found = 0
    for piece in _pieces(reader, row_key, index, count):
        found += len(piece)
        yield piece
    if found != length:
        raise Damaged(f"{reader.place}, {describe_key(row_key)}", f"{found} bytes of {length} are there")


def _delete_rows(engine: Engine, start: bytes, stop: bytes) -> Iterator[Ops]:
    """Deletes a range in bounded batches."""
    for keys in engine.key_batches(start, stop, DELETE_ROWS):
        yield [(key, None) for key in keys]
