"""From a shard's keys to the rows of a checkpoint, in steps of bounded time (docs/adr/0095)."""

from collections.abc import Callable, Iterable, Iterator

from makoredis.base.ids import Index, Slot
from makoredis.cluster.state.cold_rows import ColdRows
from makoredis.cluster.state.page_store import PageStore
from makoredis.data import parts, sizes
from makoredis.data.cold import summary_of
from makoredis.data.encoding import encode_apart, weight
from makoredis.data.keyspace import Cold, Content, Database, Keyspace
from makoredis.data.moves import Name
from makoredis.data.rdb.steps import value_pieces
from makoredis.data.slot_table import SLOT_TABLE_DB, SLOT_TABLE_KEY
from makoredis.data.slots import slot_of
from makoredis.data.values import List, ModuleValue, Stream, Value
from makoredis.storage.state import APART_BYTES_MIN, FIRST_PART, NEXT_PART, TOMBSTONE, CheckpointWriter, LongRow, Row
from makoredis.txn.state.journal import Journal, Journals

SLOT_TABLE_TAG = 1
"""The type in the row of the table of slots; which one it is, its database says."""
CHANGED_STRING_TAG, MODULE_TAG = b"rm"
"""Letters of `makoredis.data.encoding`."""
SHRUNK_FACTOR = 2
"""A collection is written whole again when its stored base is so many times as long as it is now."""

Head = tuple[int, Slot, bytes, Index, int | None]
"""A row without tag and value."""


class RowCapture:
    """For one checkpoint."""

    def __init__(self, space: Keyspace, journals: Journals, writer: CheckpointWriter, pages: PageStore | None) -> None:
        """
        Args:
            pages: None if rows get neither pages nor summaries.
        """
        self._pages = pages
        self._space = space
        self._journals = journals
        self._writer = writer
        self._groups: list[list[Name]] = []
        """Taken from the keyspace's moves."""
        self._journaled: list[Name] = []

    def abandon(self) -> None:
        """Not all rows are written: the next checkpoint ties the same keys together, and extends none of these."""
        for first, *others in self._groups:
            for other in others:
                self._space.moves.note(first, other)
        for db, key in self._journaled:
            self._journals.drop(db, key)

    def steps(self, names: Iterable[Name], index_of: Callable[[int, bytes], Index]) -> Iterator[None]:
        """Writes the slot table as a row like any other, then key after key, each as it is at its first step.

        Args:
            index_of: what a key's row goes up to if it is captured now.
        """
        moves, writer, table = self._space.moves, self._writer, self._space.slot_table
        if table is not None:
            index = index_of(SLOT_TABLE_DB, SLOT_TABLE_KEY)
            writer.put((SLOT_TABLE_DB, Slot(0), SLOT_TABLE_KEY, index, None, SLOT_TABLE_TAG, table.encode()))
        written: set[Name] = set()
        for name in names:
            if written and name in written:
                continue
            if self._pages is not None:
                yield from self._page_out(self._pages, *name)
            if name in moves.partners:
                group = moves.take_group(name)
                self._groups.append(group)
                written.update(group)
                yield from writer.put_together([self._rows(db, key, index_of(db, key)) for db, key in group])
            elif isinstance(rows := self._rows(*name, index_of(*name)), list):
                yield from writer.put_in_steps(rows[0])
            else:
                yield from writer.put_together([rows])
            yield

    def _page_out(self, pages: PageStore, db: int, key: bytes) -> Iterator[None]:
        """In steps, so that little is left for the moment of the row. It does not keep up with writers."""
        value = self._space.database(db).stored(key)
        if isinstance(value, List | Stream) and pages.suits(value):
            self._space.database(db).will_page(key)
            left = value.resident_bytes
            while left > 0 and (size := pages.page_out(value)):
                left -= size
                yield

    def _rows(self, db: int, key: bytes, index: Index) -> Iterable[Row] | LongRow:
        """A key as it is now: a list of its one row, an iterator over parts, or a row in pieces."""
        database, slot, pages = self._space.database(db), Slot(slot_of(key)), self._pages
        value, deadline = database.stored(key), database.expires.get(key) or None
        if db == SLOT_TABLE_DB and not isinstance(value, bytes | Cold | None):  # it gets no journal and no summary
            whole = pages.parts_of(value) if pages and isinstance(value, List | Stream) else parts.freeze(value)
            return _sequence((db, slot, key, index, deadline), whole)
        if pages is None:
            return self._unpaged_rows(value, (db, slot, key, index, deadline))
        self._writer.summaries.pop((db, slot, key), None)  # if an earlier capture of the key had nothing to write
        if isinstance(value, List | Stream) and pages.suits(value):
            self._journals.drop(db, key)
            database.will_page(key)
            return _sequence((db, slot, key, index, deadline), pages.parts_of(value))
        rows = self._unpaged_rows(value, (db, slot, key, index, deadline))
        is_short = isinstance(rows, list) and len(rows[0][-1]) < APART_BYTES_MIN
        if not is_short and (summary := summary_of(value)):
            self._writer.summaries[db, slot, key] = summary
        return rows

    def _unpaged_rows(self, value: Content | None, head: Head) -> Iterable[Row] | LongRow:
        space, (db, slot, key, index, deadline) = self._space, head
        if isinstance(value, Cold):
            self._journals.drop(db, key)
            return _copied(space.by_id[db], value, head)
        if value is not None and type(value) is not bytes and sizes.is_large(value):
            return ((db, slot, key, index, deadline, tag, part) for tag, part in self._parts(db, key, value))
        if self._journals.by_db:
            self._journals.drop(db, key)
        if value is None:
            return [(db, slot, key, index, None, TOMBSTONE, b"")]
        space.begins_long(weight(value))
        if isinstance(value, bytearray) and weight(value) >= sizes.LARGE_LENGTH:
            return db, slot, key, index, deadline, CHANGED_STRING_TAG, space.freeze(value).pieces()
        if isinstance(value, ModuleValue) and weight(value) >= sizes.LARGE_LENGTH:
            return db, slot, key, index, deadline, MODULE_TAG, value_pieces(value, space)[1]
        return [(db, slot, key, index, deadline, *encode_apart(value))]

    def _parts(self, db: int, key: bytes, value: Value) -> Iterable[tuple[int, bytes]]:
        """A large collection's effects since its last row; or its elements, if those are cheaper to load."""
        self._journaled.append((db, key))
        journal, length = self._journals.get(db, key), sizes.length_of(value)
        if journal is not None and journal.base_length <= SHRUNK_FACTOR * length:
            effects = journal.take()
            if not journal.is_too_long():
                return ((NEXT_PART, parts.EFFECTS + part) for part in effects)
        return _base(parts.freeze(value), length, self._journals.start(db, key, 0))


def _copied(database: Database, marker: Cold, head: Head) -> Iterable[Row] | LongRow:
    """A value that is on disk only, for a row with another deadline, or in another generation."""
    assert isinstance(database.cold, ColdRows)
    tag, body = database.cold.row(head[2], marker.size)
    if isinstance(body, bytes):
        return [(*head, tag, body)]
    if tag != FIRST_PART:
        return (*head, tag, body)
    return _sequence(head, body)


def _sequence(head: Head, all_parts: Iterable[bytes]) -> Iterator[Row]:
    return ((*head, NEXT_PART if number else FIRST_PART, part) for number, part in enumerate(all_parts))


def _base(frozen: Iterator[bytes], length: int, journal: Journal) -> Iterator[tuple[int, bytes]]:
    tag = FIRST_PART
    for part in frozen:
        journal.base_bytes += len(part)
        yield tag, part
        tag = NEXT_PART
    journal.base_length = length
