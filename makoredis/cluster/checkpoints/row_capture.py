"""From a shard's keys to the rows of a checkpoint, in steps of bounded time (docs/adr/0003)."""

from collections.abc import Callable, Iterable, Iterator

from makoredis.base.ids import Index, Slot
from makoredis.cluster.stored.cold_rows import ColdRows
from makoredis.cluster.stored.page_store import PageStore
from makoredis.data import parts, sizes
from makoredis.data.cold import summary_of
from makoredis.data.encoding import encode_apart, weight
from makoredis.data.keyspace import Cold, Content, Database, Keyspace
from makoredis.data.markers import Marked
from makoredis.data.moves import Group, Name
from makoredis.data.rdb.steps import value_pieces
from makoredis.data.slot_table import SLOT_TABLE_DB, SLOT_TABLE_KEY
from makoredis.data.slots import slot_of
from makoredis.data.values import List, ModuleValue, Stream, Value
from makoredis.storage.state import APART_BYTES_MIN, FIRST_PART, NEXT_PART, TOMBSTONE, CheckpointWriter, LongRow, Row
from makoredis.txn.replica.journal import Journal, Journals

SLOT_TABLE_TAG = 1
"""The type in the row of the table of slots; which one it is, its database says."""
CHANGED_STRING_TAG, MODULE_TAG = b"rm"
"""Letters of `makoredis.data.encoding`."""
SHRUNK_FACTOR = 2
"""A collection is written whole again when its stored base is so many times as long as it is now."""

Head = tuple[int, Slot, bytes, Index, int | None]
"""A row without tag and value."""


class RowCapture:
    """For one checkpoint. Its callers name a database by its stored id."""

    def __init__(
        self,
        space: Keyspace,
        journals: Journals,
        writer: CheckpointWriter,
        pages: PageStore | None,
        index_of: Callable[[int, bytes], Index],
    ) -> None:
        """
        Args:
            pages: None if rows get neither pages nor summaries.
            index_of: what the row of a database's key goes up to if it is captured now.
        """
        self._index_of = index_of
        self._pages = pages
        self._space = space
        self._journals = journals
        self._writer = writer
        self.groups: list[Group] = []
        """Taken from the keyspace's moves."""
        self._grouped: set[Name] = set()
        self._journaled: list[Name] = []

    def abandon(self) -> None:
        """Not all rows are written: the next checkpoint ties the same keys together, and extends none of these."""
        for group in self.groups:
            self._space.moves.put_back(group)
        for stored, key in self._journaled:
            self._journals.drop(self._space.stored_ids.holder(stored), key)

    def steps(self, names: Iterable[Name]) -> Iterator[None]:
        """Writes the slot table as a row like any other, and then some keys."""
        table = self._space.slot_table
        if table is not None:
            index = self._index_of(SLOT_TABLE_DB, SLOT_TABLE_KEY)
            self._writer.put((SLOT_TABLE_DB, Slot(0), SLOT_TABLE_KEY, index, None, SLOT_TABLE_TAG, table.encode()))
        yield from self.write(names)

    def write(self, names: Iterable[Name]) -> Iterator[None]:
        """Writes key after key, each as it is at its first step. One that a move's group has written is left out."""
        for name in names:
            if not (self._grouped and name in self._grouped):
                yield from self._write(name)

    def write_moves(self) -> Iterator[None]:
        """Writes the keys that moves have connected so far."""
        partners = self._space.moves.partners
        for name in list(partners):
            if name in partners:
                yield from self._write(name)

    def _write(self, name: Name) -> Iterator[None]:
        return self._write_moved(name) if name in self._space.moves.partners else self._write_now(name)

    def _write_moved(self, name: Name) -> Iterator[None]:
        for destination in self._space.moves.ahead_of(name):
            yield from [None] if destination is None else self._write_now(destination)
        yield from self._write_now(name)

    def _write_now(self, name: Name) -> Iterator[None]:
        if self._pages is not None:
            yield from self._page_out(self._pages, self._space.stored_ids.holder(name[0]), name[1])
        if name in self._space.moves.partners:
            yield from self._writer.put_together(self.together([name]))
        elif isinstance(rows := self._rows(*name), list):
            yield from self._writer.put_in_steps(rows[0])
        else:
            yield from self._writer.put_together([rows])
        yield

    def together(self, names: list[Name]) -> list[Iterable[Row] | LongRow]:
        """Captures some keys at this moment, and all that their values have moved to."""
        moves, found = self._space.moves, dict.fromkeys(names)
        for name in names:
            if name in moves.partners:
                group = moves.take_group(name)
                self.groups.append(group)
                self._grouped.update(group)
                found.update(dict.fromkeys(group))
        return [self._rows(*name) for name in found]

    def forget(self, db: int, keys: list[bytes]) -> None:
        """Notes that some keys lose their rows, which no journal may extend."""
        for key in keys if db in self._journals.by_db else ():
            self._journals.drop(db, key)

    def _page_out(self, pages: PageStore, db: int, key: bytes) -> Iterator[None]:
        """In steps, so that little is left for the moment of the row. It does not keep up with writers."""
        value = self._space.database(db).stored(key)
        if isinstance(value, List | Stream) and pages.suits(value):
            self._space.database(db).will_page(key)
            left = value.resident_bytes
            while left > 0 and (size := pages.page_out(value)):
                left -= size
                yield

    def _rows(self, stored: int, key: bytes) -> Iterable[Row] | LongRow:
        """A key as it is now: a list of its one row, an iterator over parts, or a row in pieces."""
        db = self._space.stored_ids.holder(stored)
        database, slot, pages = self._space.database(db), Slot(slot_of(key)), self._pages
        head = (stored, slot, key, self._index_of(db, key), database.deadline(key) or None)
        value = database.stored(key)
        if db == SLOT_TABLE_DB and not isinstance(value, bytes | Cold | None):  # it gets no journal and no summary
            whole = pages.parts_of(value) if pages and isinstance(value, List | Stream) else parts.freeze(value)
            return _sequence(head, whole)
        if pages is None:
            return self._unpaged_rows(db, value, head)
        self._writer.summaries.pop((stored, slot, key), None)  # if an earlier capture of the key had nothing to write
        if isinstance(value, List | Stream) and pages.suits(value):
            self._journals.drop(db, key)
            database.will_page(key)
            return _sequence(head, pages.parts_of(value))
        rows = self._unpaged_rows(db, value, head)
        is_short = isinstance(rows, list) and len(rows[0][-1]) < APART_BYTES_MIN
        if not is_short and (summary := summary_of(value)):
            self._writer.summaries[stored, slot, key] = summary
        return rows

    def _unpaged_rows(self, db: int, value: Content | None, head: Head) -> Iterable[Row] | LongRow:
        space, key = self._space, head[2]
        if isinstance(value, Cold):
            self._journals.drop(db, key)
            if isinstance(value, Marked):
                return [(*head, value.letter, value.body)]
            return _copied(space.by_id[db], value, head)
        if value is not None and type(value) is not bytes and sizes.is_large(value):
            return ((*head, tag, part) for tag, part in self._parts(db, key, value))
        if self._journals.by_db:
            self._journals.drop(db, key)
        if value is None:
            return [(*head[:4], None, TOMBSTONE, b"")]
        if isinstance(value, bytearray) and weight(value) >= sizes.LARGE_LENGTH:
            return (*head, CHANGED_STRING_TAG, space.freeze(value).pieces())
        if isinstance(value, ModuleValue) and weight(value) >= sizes.LARGE_LENGTH:
            return (*head, MODULE_TAG, value_pieces(value, space)[1])
        return [(*head, *encode_apart(value))]

    def _parts(self, db: int, key: bytes, value: Value) -> Iterable[tuple[int, bytes]]:
        """A large collection's effects since its last row; or its elements, if those are cheaper to load."""
        self._journaled.append((self._space.stored_ids.of(db), key))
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
