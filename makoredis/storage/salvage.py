"""Copies what is sound of a damaged store, and finds the keys whose values are not whole in the copy.

The tables are copied from the oldest to the newest, and then the write-ahead log. A row is *in doubt* while a gap of a
table may hide its newest version. Such a row of a value is dropped, so an older value never comes back. Of the store's
own records the newest readable version is kept, because they can be checked against each other.
"""

import struct
from collections.abc import Iterable, Iterator
from contextlib import closing
from enum import Enum, auto
from functools import cached_property
from pathlib import Path

from makoredis.base.ids import SLOT_COUNT, Index, ShardId
from makoredis.base.record import changed
from makoredis.consensus.types import HardState
from makoredis.storage import value_files
from makoredis.storage.blocks import BLOCK_TABLE
from makoredis.storage.engine import Engine, Op, Ops, Reader, unpinned_scan
from makoredis.storage.errors import Damaged
from makoredis.storage.layout import (
    BATCH_NUMBER_KEY,
    DECIDED_KEY,
    checkpoint_key,
    is_sealed,
    log_key,
    log_key_index,
    prefix_end,
    seal,
    shard_range,
    table_range,
)
from makoredis.storage.log import ShardLog, hard_state_op, load_hard_states, load_log, load_log_base
from makoredis.storage.pages import expanded
from makoredis.storage.state import FIRST_PART, TOMBSTONE, KeyId, load_checkpoint, read_row
from makoredis.storage.store import last_batch_number
from makoredis.storage.synced import SyncedMark
from makoredis.storage.tables import Gap, TableReader, batch_ops, read_manifest
from makoredis.storage.torn import SoundWrites
from makoredis.storage.wal import file_bytes

_ROW_KEY = struct.Struct(">cIIHH")
_PLACE = struct.Struct(">HH")
"""The database and the slot, with which a row's key goes on behind the generation."""
_TAG_AT = 20
"""In a state row."""
_RECORDS = (b"b", b"v", b"h", b"t", b"l", b"m")
_SYSTEM_DB = 0xFFFF

Place = tuple[int, int]
"""A database and a slot."""


class LogEnd(Enum):
    """What is known of the entries behind the last one that a log has kept."""

    WHOLE = auto()
    DOUBTFUL = auto()
    """Only a Bloom filter suggests another entry, as it does for about 1 % of the absent keys."""
    CUT = auto()


def _is_sealed(key: bytes, value: bytes) -> bool:
    return is_sealed(key, value) or (key[:1] == b"g" and not value) or value_files.is_pointer(key, value)


def _is_record(key: bytes) -> bool:
    """Returns whether a row is no part of a client's value. The metadata group's rows and slot tables count too."""
    if key[:1] in (b"s", b"p") and len(key) >= _ROW_KEY.size:
        _, shard, _, db, _ = _ROW_KEY.unpack_from(key)
        return bool(shard == 0 or db == _SYSTEM_DB)
    return key[:1] in _RECORDS


def row_key(shard: ShardId, generation: int, key_id: KeyId) -> bytes:
    return _ROW_KEY.pack(b"s", shard, generation, *key_id[:2]) + key_id[2]


def _rows_prefix(reader: Reader, shard: ShardId) -> bytes:
    return _ROW_KEY.pack(b"s", shard, load_checkpoint(reader, shard).generation, 0, 0)[: -_PLACE.size]


class SoundCopy:
    """A copy of a store's sound rows in a new engine. The old files are only read.

    Attributes:
        is_damaged: whether any file of the store is.
        is_cut: whether the last writes to the store may be lost.
    """

    def __init__(self, database: Path, mark: Path, new: Engine) -> None:
        """Makes the copy. Raises: Damaged if the manifest is, StorageError, OSError."""
        self.engine = new
        self.is_damaged = False
        self._gaps: list[Gap] = []
        self._dropped: set[bytes] = set()
        """The rows in doubt whose keys are known."""
        self._rewritten: dict[bytes, int] = {}
        """The rows that were in doubt until a newer table or the log had them, with the number of gaps by then."""
        self._recovered: set[bytes] = set()
        """The records that were taken from a damaged block, because their own checksums hold."""
        self._older_gaps: dict[bytes, int] = {}
        """By block, the number of gaps that hide only what was written before it."""
        tables, log_number = read_manifest(database)
        for table in tables:
            # Every write has the batch number, so a table of level 0 is newer than all that was copied before it.
            self._older_gap_count = 0 if table.level else len(self._gaps)
            self._copy_table(reader := TableReader(table))
            self.is_damaged |= reader.is_damaged
        writes, self._older_gap_count = SoundWrites(database, log_number), len(self._gaps)
        for write in writes:
            self._write(batch_ops(write))
        self.is_cut = self._misses_synced(mark) or writes.is_damaged
        self.is_damaged |= self.is_cut
        self._copy_values(database)
        new.write_ops([(DECIDED_KEY, None)], sync=False)  # it may be ahead of the logs that are left
        if self._gaps:  # a start must know every page, or it would use a number again
            notes = (b"r" + key[1:] for key, _ in new.scan(*table_range(b"q")))
            new.write_ops([(note, seal(note, b"")) for note in notes], sync=False)

    def _copy_table(self, reader: TableReader) -> None:
        previous_key, gap = None, None
        for item in reader.read():
            if isinstance(item, Gap):
                gap = item  # it follows the next block, whose first row may be older than a hidden one
                continue
            self._write({key: value for key, value in reversed(item) if key != previous_key}.items())
            previous_key = item[-1][0]
            if gap is not None:
                self._add_gap(gap)
                gap = None
        if gap is not None:
            self._add_gap(gap)

    def _add_gap(self, gap: Gap) -> None:
        self._gaps.append(gap)
        self._recovered = {key for key in self._recovered if not gap.may_hide(key)}
        older = [key for key, _ in self.engine.scan(gap.first, gap.last + b"\0")]
        remains = {key: value for key, value in reversed(gap.remains) if gap.may_hide(key)}
        dropped = [key for key in (*filter(gap.may_hide, older), *remains) if not _is_record(key)]
        self._dropped.update(dropped)
        ops: Ops = [(key, None) for key in dropped]
        for key, value in remains.items():
            if value is not None and _is_record(key) and _is_sealed(key, value):
                self._recovered.add(key)
                ops.append((key, value))
        self.engine.write_ops(ops, sync=False)

    def _write(self, rows: Iterable[Op]) -> None:
        ops: Ops = []
        for key, value in rows:
            if value is not None and not _is_sealed(key, value):
                self.is_damaged = True
                self._dropped.add(key)
                value = None
            elif (self._gaps or self._dropped) and self.is_in_doubt(key):
                self._dropped.discard(key)
                self._rewritten[key] = len(self._gaps)
            if self._older_gap_count and key.startswith(BLOCK_TABLE):
                self._older_gaps[key] = self._older_gap_count
            ops.append((key, value))
        self.engine.write_ops(ops, sync=False)

    def _copy_values(self, database: Path) -> None:
        """Replaces each pointer by its value, so that the copy needs no value file. Only now are all pointers live."""
        new = self.engine
        for table in value_files.TABLES:
            for key, row in unpinned_scan(new, *table_range(table)):
                if value_files.is_pointer(key, row):
                    new.write_ops([(key, self._value_at(database, key, row))], sync=False)
        for note in value_files.notes_in(new):
            self.is_damaged |= file_bytes(str(database / value_files.file_name(note.number))) < note.end
            new.write_ops([(value_files.NOTE_TABLE + note.place, None)], sync=False)

    def _value_at(self, database: Path, key: bytes, pointer: bytes) -> bytes | None:
        try:
            return value_files.read_value(str(database), key, pointer)
        except Damaged:
            self.is_damaged = True
            self._dropped.add(key)
            return None

    def _misses_synced(self, path: Path) -> bool:
        """Adds the copies of the latest writes, as a start does, and returns whether a synced one is still missing."""
        try:
            mark = SyncedMark(path) if path.exists() else None
        except Damaged:
            self.is_damaged, mark = True, None
        if mark is None:
            return False
        with closing(mark):
            while not self.is_in_doubt(BATCH_NUMBER_KEY) and (kept := mark.after(last_batch_number(self.engine))):
                self._write(kept[1])
            return last_batch_number(self.engine) < mark.number

    # -- what is lost

    def is_in_doubt(self, key: bytes, block: bytes = b"") -> bool:
        """Returns whether the newest version of a row may be lost, whether or not the copy has such a row.

        Args:
            block: the key of a block. Versions that are older than it do not count.
        """
        first_gap = max(self._rewritten.get(key, 0), self._older_gaps.get(block, 0))
        return key in self._dropped or any(gap.may_hide(key) for gap in self._gaps[first_gap:])

    def last_in_doubt(self, start: bytes, stop: bytes, block: bytes = b"") -> bytes | None:
        """Returns a bound, at most `stop`, on the keys of the lost blocks in a range; None if it has none."""
        gaps = [gap for gap in self._gaps[self._older_gaps.get(block, 0) :] if not gap.is_listed]
        bounds = [min(gap.last, stop) for gap in gaps if gap.first < stop and gap.last >= start]
        return max(bounds + [key for key in self._dropped_blocks if start <= key < stop], default=None)

    @cached_property
    def _dropped_blocks(self) -> list[bytes]:
        return [key for key in self._dropped if key.startswith(BLOCK_TABLE)]

    def is_lost(self, shard: ShardId, generation: int, key_id: KeyId) -> bool:
        """Returns whether a key's row is in doubt, and was not recovered."""
        key = row_key(shard, generation, key_id)
        return self.is_in_doubt(key) and key not in self._recovered

    def check_checkpoint(self, shard: ShardId) -> None:
        """Raises: Damaged if a shard's checkpoint record is lost, or is an older one that its rows or log have left."""
        new = self.engine
        if not self.is_in_doubt(checkpoint_key(shard)):
            return
        checkpoint, prefix = load_checkpoint(new, shard), _rows_prefix(new, shard)
        later = [(prefix_end(table + prefix[1:]), shard_range(table, shard)[1]) for table in (b"s", BLOCK_TABLE)]
        has_later_rows = any(True for start, stop in later for _ in new.scan(start, stop))
        if checkpoint.metadata is None or has_later_rows or load_log_base(new, shard).base_index > checkpoint.index:
            raise Damaged(new.place, f"the checkpoint record of shard {shard} is lost")

    def lost_names(self, shard: ShardId) -> set[tuple[int, bytes]]:
        """Returns the stored ids and keys of a shard's checkpoint whose rows were dropped, or lack a part."""
        new, prefix = self.engine, _rows_prefix(self.engine, shard)
        rows = [key for key in self._dropped if key.startswith(prefix) and len(key) >= _ROW_KEY.size]
        if self._gaps:  # a value that is stored apart names its row
            apart = new.scan(b"w" + prefix[1:], prefix_end(b"w" + prefix[1:]))
            rows += filter(self.is_in_doubt, (b"s" + key[1:] for key, _ in apart))
        for key, value in new.scan(prefix, prefix_end(prefix)):
            if value[_TAG_AT] != TOMBSTONE and not _is_whole(new, key):
                rows.append(key)
        return {(_ROW_KEY.unpack_from(key)[3], key[_ROW_KEY.size :]) for key in rows}

    def names(self, shard: ShardId) -> Iterator[tuple[int, bytes]]:
        """Yields the stored id and the key of each row that is left of a shard's checkpoint."""
        prefix = _rows_prefix(self.engine, shard)
        for key, _ in self.engine.scan(prefix, prefix_end(prefix)):
            yield _ROW_KEY.unpack_from(key)[3], key[_ROW_KEY.size :]

    def lost_places(self, shard: ShardId) -> Iterator[tuple[Place, Place]]:
        """Yields the first and the last place of each run of a shard's rows that a gap overlaps."""
        prefix = _rows_prefix(self.engine, shard)
        for gap in self._gaps:
            if gap.first <= gap.last and gap.first < prefix_end(prefix) and gap.last >= prefix:
                first = _PLACE.unpack_from(gap.first, len(prefix)) if gap.first > prefix else (0, 0)
                is_inside = gap.last.startswith(prefix)
                yield first, _PLACE.unpack_from(gap.last, len(prefix)) if is_inside else (_SYSTEM_DB, SLOT_COUNT - 1)

    def mend_log(self, shard: ShardId) -> LogEnd:
        """Leaves the entries that follow the checkpoint without a gap. Returns what is known of later ones."""
        new = self.engine
        checkpoint = load_checkpoint(new, shard)
        last, ops = checkpoint.index, Ops()
        for key, _ in new.scan(*shard_range(b"l", shard)):
            if log_key_index(key) == last + 1:
                last = Index(last + 1)
            elif log_key_index(key) > last:
                ops.append((key, None))
        new.write_ops(ops, sync=False)
        try:
            is_whole = load_log(new, shard, last).log.last_index >= checkpoint.index
        except Damaged:
            is_whole = False
        if not is_whole and (kept := checkpoint.metadata) is not None:  # the gap is among entries that nothing needs
            new.write_ops(ShardLog(shard, kept.index, kept.term).reset_ops(kept.index, kept.term), sync=False)
        state, term = load_hard_states(new).get(shard, HardState()), load_log(new, shard, last).log.terms.term_at(last)
        if state.commit > last or state.term < term:
            mended = changed(state, term=max(state.term, term), commit=min(state.commit, last))
            new.write_ops([hard_state_op(shard, mended)], sync=False)
        # The next entry was written after the last one, so it is in no older table.
        first_gap = self._rewritten.get(log_key(shard, last), 0) if new.get(log_key(shard, last)) else 0
        key = log_key(shard, last + 1)
        gaps = [gap for gap in self._gaps[first_gap:] if gap.may_hide(key)]
        if ops or state.commit > last or key in self._dropped or not all(gap.skips(key) for gap in gaps):
            return LogEnd.CUT
        return LogEnd.DOUBTFUL if gaps else LogEnd.WHOLE


def _is_whole(reader: Reader, key: bytes) -> bool:
    _, shard, generation, db, slot = _ROW_KEY.unpack_from(key)
    try:
        tag, body = read_row(reader, shard, generation, (db, slot, key[_ROW_KEY.size :]))
        if not isinstance(body, bytes):
            for _ in expanded(reader, shard, body) if tag == FIRST_PART else body:
                continue
    except Damaged:
        return False
    return True
