"""A hash: field → value, with a deadline for some fields.

A small hash is one byte string (`packed`, `packed_index`), and any other a plain dict.
The form follows the content in both directions.

What only some hashes need hangs beside it: an index of the fields for scans and random choice (`scan_index`), and the
deadlines of fields (HEXPIRE).
"""

from collections.abc import Iterable
from typing import Any, Final

from mypy_extensions import i16, i32, i64, mypyc_attr

from makoredis.data.config import DataConfig
from makoredis.data.deadlines import Deadlines
from makoredis.data.tables import is_due, shrink, total_length
from makoredis.data.values.packed import (
    check_distinct,
    checked_sizes,
    end_of,
    entry_of,
    find_text,
    fits,
    pack,
    splice,
    text_at,
    text_bytes_at,
    unpack,
)
from makoredis.data.values.packed_index import (
    PAIRS_INDEXED_FROM,
    Editor,
    Finder,
    entries_bytes,
    find_pair,
    mark_of,
    offset_of,
    replace_pairs,
    with_index,
    with_values,
)
from makoredis.data.values.scan_index import SCAN_INDEXED_FROM, ScanIndex

_UNKNOWN: Final = 0
_LISTPACK: Final = 1
_HASHTABLE: Final = 2
_WITH_DEADLINES: Final = 4

PACKED_FIELDS_MAX: Final = 1100
"""Applications raise Redis's limit of 512 to 1,000 or 1,024. A hash that hovers at this one changes its form with each
write, so it is not a round number."""
_SAVED_BYTES_MAX: Final = 1024
"""An undo may keep a whole packed hash of this size."""


def _payload_bytes(fields: dict[bytes, bytes]) -> int:
    size = 0
    for field, value in fields.items():
        size += len(field) + len(value)
    return size


def _shared_count(fields: dict[bytes, bytes]) -> int:
    return len([value for value in fields.values() if len(value) < 2])


def _flat(fields: dict[bytes, bytes]) -> list[bytes]:
    words: list[bytes] = []
    for field, value in fields.items():
        words.append(field)
        words.append(value)
    return words


class _Indexes:
    """The fields once more, for `Hash.indexed`, and sums over the dict. A packed hash has none."""

    def __init__(self) -> None:
        self.payload_bytes = 0
        self.shared_count = 0
        self.places: ScanIndex | None = None


@mypyc_attr(acyclic=True)
class Hash:
    """Fields keep their insertion order, as clients of small hashes expect.

    Compiled, the object takes 64 bytes: it has no header for the garbage collector, and its numbers are short.
    """

    __slots__ = ("_count", "_encoding", "_indexes", "_packed", "_payload", "_table", "deadlines", "is_copy")

    def __init__(self, fields: dict[bytes, bytes] | None = None) -> None:
        self._table: dict[bytes, bytes] | None = None
        """None while it is packed."""
        self._packed = b""
        self._indexes: _Indexes | None = None
        self.deadlines: Deadlines | None = None
        """Of fields (HEXPIRE), None when none ever had one."""
        self._count: i16 = 0
        self._payload: i32 = 0
        """The number of packed fields, and their `payload_bytes`."""
        self._encoding: i16 = _LISTPACK if fields is None else _UNKNOWN
        self.is_copy = False
        """Whether it is a copy of a resting value, which must not be changed."""
        if fields is not None:
            self.assign(fields)

    @staticmethod
    def from_packed(packed: bytes) -> "Hash":
        """Returns the hash of some `packed` bytes. Raises: ValueError if they are malformed or empty."""
        word_count, payload = checked_sizes(packed)
        if word_count & 1:
            raise ValueError("a packed hash has a field without a value")
        made, count = Hash(), int(word_count >> 1)
        check_distinct(packed, count, True)
        if fits(count, PACKED_FIELDS_MAX, int(payload)):
            made._packed, made._count, made._payload = with_index(packed, count), count, int(payload)
        else:
            made.fill(unpack(packed, 0, word_count))
        made._encoding = _UNKNOWN
        return made

    def image(self) -> bytes:
        """Returns the packed bytes with their index, or nothing if it is not packed."""
        return self._packed

    @staticmethod
    def from_image(image: bytes, length: int, payload_bytes: int, form: int, is_copy: bool) -> "Hash":
        """Returns the hash whose `image` this process has made. Nothing is validated."""
        made = Hash()
        made._packed, made._count, made._payload = image, length, payload_bytes
        made._encoding, made.is_copy = form, is_copy
        return made

    def copy(self) -> "Hash":
        """Returns a packed hash without deadlines that shares the bytes of this one."""
        made = Hash()
        made._packed, made._count, made._payload = self._packed, self._count, self._payload
        made.keep_form(self.form)
        return made

    def __len__(self) -> int:
        return int(self._count) if self._table is None else len(self._table)

    def __contains__(self, field: bytes) -> bool:
        return self._find(field)[0] >= 0 if self._table is None else field in self._table

    def _find(self, field: bytes) -> tuple[i64, i64]:
        """Returns the offset of a packed field, or -1, and its rank."""
        return find_pair(self._packed, i64(self._count), field)

    def get(self, field: bytes) -> bytes | None:
        if self._table is not None:
            return self._table.get(field)
        at = self._find(field)[0]
        return None if at < 0 else text_at(self._packed, end_of(self._packed, at))

    def get_all(self, fields: list[bytes]) -> list[bytes | None]:
        table, packed = self._table, self._packed
        if table is not None:
            return [table.get(field) for field in fields]
        finder = Finder(packed, i64(self._count), 2, len(fields))
        return [None if (at := finder.find(field)[0]) < 0 else text_at(packed, end_of(packed, at)) for field in fields]

    def flat(self) -> list[bytes]:
        """Field, value, field, value …"""
        return unpack(self._packed, 0, 2 * i64(self._count)) if self._table is None else _flat(self._table)

    def values(self) -> list[bytes]:
        if self._table is not None:
            return list(self._table.values())
        return unpack(self._packed, end_of(self._packed, 0), i64(self._count), 2) if self._count else []

    def names(self) -> list[bytes]:
        """Returns the fields in a new list."""
        return unpack(self._packed, 0, i64(self._count), 2) if self._table is None else list(self._table)

    def name_at(self, rank: int) -> bytes:
        """Returns `names()[rank]` of a packed hash."""
        return text_at(self._packed, offset_of(self._packed, i64(self._count), 2, rank))

    @property
    def fields(self) -> dict[bytes, bytes]:
        """All of them, not to be changed. For a packed hash each use builds the dict: `get` reads a single field."""
        if self._table is not None:
            return self._table
        flat = self.flat()
        return {flat[at]: flat[at + 1] for at in range(0, len(flat), 2)}

    @property
    def packed(self) -> bytes:
        """The packed form; empty if it has another."""
        packed = self._packed
        return packed if self._count < PAIRS_INDEXED_FROM else packed[: entries_bytes(packed, int(self._count), 2)]

    @property
    def packed_bytes(self) -> int:
        """With the index; 0 if it is not packed."""
        return len(self._packed)

    @property
    def payload_bytes(self) -> int:
        """The total length of its fields and values."""
        return int(self._payload) if self._indexes is None else self._indexes.payload_bytes

    @property
    def shared_count(self) -> int:
        """The number of values in its dict that have no object of their own: CPython shares those of one byte."""
        return 0 if self._indexes is None else self._indexes.shared_count

    def containers(self) -> list[object]:
        """The large objects that it may hold; `gc.get_referents` does not see them."""
        return [self._table, self._indexes, self.deadlines]

    def _own_indexes(self) -> _Indexes:
        if self._indexes is None:
            self._indexes = _Indexes()
        return self._indexes

    def indexed(self) -> ScanIndex:
        """Returns the index of the fields of a hash that is not packed."""
        indexes = self._own_indexes()
        if indexes.places is None:
            indexes.places = ScanIndex(self.fields)
        return indexes.places

    def scan(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        """Some fields and the next cursor (0 = done), as `ScanDict.scan`: the same cursor on every replica."""
        if self._table is None:
            return Finder(self._packed, i64(self._count), 2).scan(cursor, count)
        return self.indexed().scan(cursor, count)

    def without(self, fields: Iterable[bytes]) -> "Hash":
        """A copy that lacks some fields, for reading what a replica may not delete yet."""
        copy = Hash(self.fields.copy())
        copy._encoding = self._encoding
        if self.deadlines is not None:
            copy.deadlines = Deadlines(self.deadlines.by_name.copy())
        for field in fields:
            copy.remove(field)
        return copy

    def encoding(self, config: DataConfig) -> bytes:
        """What OBJECT ENCODING answers. Once a hash table, a hash stays one until it is created anew."""
        if self._encoding == _UNKNOWN:
            self.convert([], config)
        if self._encoding == _HASHTABLE:
            return b"hashtable"
        return b"listpackex" if self.deadlines is not None else b"listpack"

    @property
    def form(self) -> int:
        """What `encoding` knows, for `keep_form` of a copy; 0 for nothing yet."""
        return int(self._encoding) | (_WITH_DEADLINES if self.deadlines is not None else 0)

    def keep_form(self, form: int) -> None:
        """Makes a copy that was just decoded answer `encoding` as its original did."""
        self._encoding = form & ~_WITH_DEADLINES
        if form & _WITH_DEADLINES and self.deadlines is None:
            self.deadlines = Deadlines()

    # -- changes, for effects only

    def convert(self, added: list[bytes], config: DataConfig) -> None:
        """Notes what setting these fields and values (already in) does to the encoding."""
        if len(self) > config.hash_max_listpack_entries:
            self._encoding = _HASHTABLE
            return
        if not self._encoding:
            self._encoding = _LISTPACK
            added = self.flat() + added
        longest = config.hash_max_listpack_value
        for text in added:
            if len(text) > longest:
                self._encoding = _HASHTABLE
                return

    @property
    def may_convert(self) -> bool:
        """Whether setting a field could still change the encoding."""
        return self._encoding != _HASHTABLE

    def assign(self, fields: dict[bytes, bytes]) -> None:
        """Takes over a dict in place of all fields."""
        payload = _payload_bytes(fields)
        if fits(len(fields), PACKED_FIELDS_MAX, payload):
            self._packed = with_index(pack(_flat(fields)), len(fields), list(fields))
            self._count, self._payload = len(fields), payload
            self._table = self._indexes = None
        else:
            self._take_table(fields, payload)

    def _take_table(self, table: dict[bytes, bytes], payload: int) -> None:
        self._table, self._packed, self._count, self._payload = table, b"", 0, 0
        indexes = self._own_indexes()
        indexes.payload_bytes, indexes.shared_count = payload, _shared_count(table)
        indexes.places = ScanIndex(table) if len(table) >= SCAN_INDEXED_FROM else None

    def _pack_if_small(self, table: dict[bytes, bytes]) -> None:
        if fits(len(table), PACKED_FIELDS_MAX, self.payload_bytes):
            self.assign(table)

    def put(self, field: bytes, value: bytes) -> bytes | None:
        """Sets a field. Returns the value it had, None if it is new."""
        table = self._table
        if table is None:
            return self._put_packed(field, value)
        old = self._put_in(table, field, value)
        self._pack_if_small(table)
        return old

    def _put_in(self, table: dict[bytes, bytes], field: bytes, value: bytes) -> bytes | None:
        old = table.get(field)
        table[field] = value
        indexes = self._own_indexes()
        indexes.payload_bytes += len(value) + (len(field) if old is None else -len(old))
        indexes.shared_count += int(len(value) < 2) - int(old is not None and len(old) < 2)
        if old is None:
            self._note_new(table, field)
        return old

    def _put_packed(self, field: bytes, value: bytes) -> bytes | None:
        packed, count = self._packed, int(self._count)
        at = self._find(field)[0]
        if at < 0:
            self._insert(entries_bytes(packed, count, 2), count, field, value)
            return None
        start = end_of(packed, at)
        old = text_at(packed, start)
        payload = int(self._payload) + len(value) - len(old)
        if not fits(count, PACKED_FIELDS_MAX, payload):
            return self._put_in(self._unpacked(), field, value)
        entry, end = entry_of(value), end_of(packed, start)
        if len(entry) == end - start or count < PAIRS_INDEXED_FROM:  # no index changes
            self._packed = splice(packed, start, end, entry)
        else:
            self._packed = with_values(packed, count, {start: entry})
        self._payload = payload
        return old

    def _insert(self, at: i64, rank: i64, field: bytes, value: bytes) -> None:
        """Adds a field to a packed hash, at an offset and rank if the hash stays packed."""
        count, payload = int(self._count) + 1, int(self._payload) + len(field) + len(value)
        if fits(count, PACKED_FIELDS_MAX, payload):
            self._packed = replace_pairs(self._packed, count - 1, at, rank, 0, entry_of(field) + entry_of(value))
            self._count, self._payload = count, payload
        else:
            self._put_in(self._unpacked(), field, value)

    def _unpacked(self) -> dict[bytes, bytes]:
        """Changes to the form of a dict, and returns that."""
        table = self.fields
        if self._table is None:
            self._take_table(table, self.payload_bytes)
        return table

    def put_all(self, pairs: list[bytes]) -> list[tuple[bytes, bytes | None]]:
        """Sets field, value, field, value … Returns each field with the value it had."""
        if len(pairs) == 2:
            return [(pairs[0], self.put(pairs[0], pairs[1]))]
        if self._table is None and len(pairs) <= 2 * PACKED_FIELDS_MAX and (replaced := self._put_all_packed(pairs)):
            return replaced
        table = self._unpacked()
        replaced = [(pairs[at], self._put_in(table, pairs[at], pairs[at + 1])) for at in range(0, len(pairs), 2)]
        self._pack_if_small(table)
        return replaced

    def _put_all_packed(self, pairs: list[bytes]) -> list[tuple[bytes, bytes | None]]:
        """Does the same in one pass. Returns and changes nothing if the hash would not stay packed."""
        packed, count, payload = self._packed, i64(self._count), int(self._payload)
        finder, values, added = Finder(packed, count, 2, len(pairs) >> 1), dict[int, bytes](), dict[bytes, bytes]()
        replaced: list[tuple[bytes, bytes | None]] = []
        for each in range(0, len(pairs), 2):
            field, value = pairs[each], pairs[each + 1]
            at = finder.find(field)[0]
            if len(value) >> 16:
                return []
            if at < 0:
                old, added[field] = added.get(field), value
            else:
                start = end_of(packed, at)
                boxed: Any = start
                earlier, values[boxed] = values.get(boxed), entry_of(value)
                old = text_at(packed, start) if earlier is None else text_at(earlier, 0)
            payload += len(value) + (len(field) if old is None else -len(old))
            replaced.append((field, old))
        if not fits(count + len(added), PACKED_FIELDS_MAX, payload):
            return []
        if len(values) > 0:
            packed = with_values(packed, count, values)
        if len(added) > 0:
            editor = Editor(packed, count, 2)
            for field, value in added.items():
                editor.replace(count, 0, entry_of(field) + entry_of(value), mark_of(field))
            packed = editor.result()
        self._packed, self._count, self._payload = packed, int(count) + len(added), payload
        return replaced

    def overwrite(self, pairs: list[bytes]) -> bytes | None:
        """Sets existing fields of a short packed hash, and returns the former bytes for `restore`.

        Returns None and changes nothing in any other case.
        """
        before = packed = self._packed
        if self._table is not None or len(packed) > _SAVED_BYTES_MAX or self._count >= PAIRS_INDEXED_FROM:
            return None
        payload = int(self._payload)
        for each in range(0, len(pairs), 2):
            field, value = pairs[each], pairs[each + 1]
            at = find_text(packed, field, True, len(packed))[0]
            if at < 0:
                return None
            start = end_of(packed, at)
            payload += len(value) - int(text_bytes_at(packed, start))
            if not fits(int(self._count), PACKED_FIELDS_MAX, payload):
                return None
            packed = splice(packed, start, end_of(packed, start), entry_of(value))
        self._packed, self._payload = packed, payload
        return before

    def restore(self, packed: bytes) -> None:
        """Undoes `overwrite`."""
        self._packed = packed
        self._payload = total_length(self.flat())

    def fill(self, pairs: list[bytes]) -> None:
        """Sets field, value, field, value … of a new hash."""
        if len(pairs) == 2:
            self._insert(0, 0, pairs[0], pairs[1])
        else:
            self.assign({pairs[at]: pairs[at + 1] for at in range(0, len(pairs), 2)})

    def extend(self, fields: dict[bytes, bytes]) -> None:
        """Adds new fields to a large hash that is being loaded."""
        table = self._unpacked()
        for field, value in fields.items():
            self._put_in(table, field, value)
        self._pack_if_small(table)
        self._encoding = _UNKNOWN

    def _note_new(self, table: dict[bytes, bytes], field: bytes) -> None:
        indexes = self._own_indexes()
        if indexes.places is not None:
            indexes.places.add(field)
        elif len(table) >= SCAN_INDEXED_FROM:
            indexes.places = ScanIndex(table)

    def remove(self, field: bytes) -> tuple[bytes, int] | None:
        """Removes a field. Returns its value and its deadline (0: none), None if there was no such field."""
        return self.take([field])[0][1:3] if field in self else None

    def take(self, fields: list[bytes]) -> list[tuple[bytes, bytes, int, int]]:
        """Removes fields that are there. Returns the arguments for `put_back`, in the order for that."""
        table, packed, count = self._table, self._packed, i64(self._count)
        if table is not None:
            taken = [(field, self._pop_from(table, field), self.set_deadline(field, 0), -1) for field in fields]
            self._pack_if_small(table)
            return taken
        finder, editor, taken = Finder(packed, count, 2, len(fields)), Editor(packed, count, 2), []
        found: dict[int, tuple[bytes, bytes]] = {}
        for field in fields:
            at, place = finder.find(field)
            assert at >= 0
            found[place] = field, text_at(packed, end_of(packed, at))
        for rank in sorted(found):
            field, value = found[rank]
            editor.replace(rank, 1, b"", 0)
            self._payload = int(self._payload) - len(field) - len(value)
            taken.append((field, value, self.set_deadline(field, 0), rank))
        self._packed, self._count = editor.result(), int(count) - len(found)
        if not fits(int(self._count), PACKED_FIELDS_MAX, int(self._payload)):
            self._unpacked()
        return taken

    def _pop_from(self, table: dict[bytes, bytes], field: bytes) -> bytes:
        value, indexes = table.pop(field), self._own_indexes()
        if is_due(len(table)):
            shrink(table)
        indexes.payload_bytes -= len(field) + len(value)
        indexes.shared_count -= int(len(value) < 2)
        if indexes.places is not None:
            indexes.places.remove(field)
        return value

    def put_back(self, field: bytes, value: bytes, deadline_ms: int, rank: int = -1) -> None:
        """Undoes `take` for one field. The rank is -1 unless the hash was packed."""
        payload = self.payload_bytes + len(field) + len(value)
        if rank < 0:
            self.put(field, value)
        elif self._table is None and fits(len(self) + 1, PACKED_FIELDS_MAX, payload):
            self._insert(offset_of(self._packed, i64(self._count), 2, rank), rank, field, value)
        else:
            pairs = list(self.fields.items())
            pairs.insert(rank, (field, value))
            self._indexes = None
            self.assign(dict(pairs))
        if deadline_ms:
            self.set_deadline(field, deadline_ms)

    def set_deadline(self, field: bytes, deadline_ms: int) -> int:
        """Sets (0: clears) a field's deadline. Returns the one it had, 0 for none."""
        if self.deadlines is None:
            if deadline_ms == 0:
                return 0
            self.deadlines = Deadlines()
        return self.deadlines.put(field, deadline_ms)
