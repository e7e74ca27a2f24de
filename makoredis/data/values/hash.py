"""A hash: field → value, with a deadline for some fields.

A small hash is *packed* into one byte string. Each field is its length in one byte, its value's length in two, the
field and the value. So a search skips from field to field, and a field takes 3 bytes beside its name and value, where a
dict and its objects take 120. A hash that outgrows `PACKED_BYTES_MAX` is a plain dict from then on.

What only some hashes need hangs beside it: an index of the fields for random choice and another for scans, each made
when first asked for, and the deadlines of fields (HEXPIRE).
"""

from collections.abc import Iterable
from itertools import chain
from typing import Final

from mypy_extensions import i32, i64, mypyc_attr

from makoredis.data.config import DataConfig
from makoredis.data.deadlines import Deadlines
from makoredis.data.tables import is_due, shrink
from makoredis.data.values.field_index import FieldIndex
from makoredis.data.values.scan_dict import ScanDict

_UNKNOWN: Final = 0
_LISTPACK: Final = 1
_HASHTABLE: Final = 2
_WITH_DEADLINES: Final = 4

PACKED_BYTES_MAX: Final = 1024
"""Searching or copying so many bytes takes about as long as a dict's cache misses."""
_ONE_BY_ONE_MAX: Final = 8
"""To set more fields and values than this, a hash is unpacked and packed again."""
_FIELD_BYTES_MAX: Final = 255
_HEAD_BYTES: Final = 3
_BYTE: Final = tuple([bytes([number]) for number in range(256)])
_TWO_BYTES: Final = tuple([number.to_bytes(2, "big") for number in range(PACKED_BYTES_MAX)])


def _entry(field: bytes, value: bytes) -> bytes:
    return b"%b%b%b%b" % (_BYTE[len(field)], _TWO_BYTES[len(value)], field, value)


def _packed(fields: dict[bytes, bytes]) -> bytes | None:
    """None if they cannot be packed."""
    size = 0
    entries: list[bytes] = []
    for field, value in fields.items():
        size += _HEAD_BYTES + len(field) + len(value)
        if size > PACKED_BYTES_MAX or len(field) > _FIELD_BYTES_MAX:
            return None
        entries.append(_entry(field, value))
    return b"".join(entries)


def _payload_bytes(fields: dict[bytes, bytes]) -> int:
    size = 0
    for field, value in fields.items():
        size += len(field) + len(value)
    return size


def _value_bytes(packed: bytes, at: i64) -> i64:
    return i64(packed[at + 1]) << 8 | i64(packed[at + 2])


def _find(packed: bytes, field: bytes) -> i64:
    """Where the entry of a field begins; -1 if there is none. Names often share their start, so the end is compared
    first."""
    size: i64 = len(packed)
    length: i64 = len(field)
    at: i64 = 0
    while at < size:
        own: i64 = packed[at]
        if own == length:
            left = length
            while left and packed[at + _HEAD_BYTES + left - 1] == field[left - 1]:
                left -= 1
            if not left:
                return at
        high: i64 = packed[at + 1]
        low: i64 = packed[at + 2]
        at += _HEAD_BYTES + own + (high << 8 | low)
    return -1


class _Indexes:
    """The fields once more, for `Hash.indexed` and for `Hash.scan`, and the count of a hash that is not packed."""

    def __init__(self) -> None:
        self.payload_bytes = 0
        self.order: FieldIndex | None = None
        self.places: ScanDict[bool] | None = None


@mypyc_attr(acyclic=True)
class Hash:
    """Fields keep their insertion order, as clients of small hashes expect.

    Compiled, the object takes 64 bytes: it has no header for the garbage collector, and its numbers have 32 bits.
    """

    __slots__ = ("_count", "_encoding", "_indexes", "_packed", "_table", "deadlines")

    def __init__(self, fields: dict[bytes, bytes] | None = None) -> None:
        self._table: dict[bytes, bytes] | None = None
        """None while it is packed."""
        self._packed = b""
        self._indexes: _Indexes | None = None
        self.deadlines: Deadlines | None = None
        """Of fields (HEXPIRE), None when none ever had one."""
        self._count: i32 = 0
        """Of the packed fields."""
        self._encoding: i32 = _LISTPACK if fields is None else _UNKNOWN
        if fields is not None:
            self.assign(fields)

    def __len__(self) -> int:
        return int(self._count) if self._table is None else len(self._table)

    def __contains__(self, field: bytes) -> bool:
        return _find(self._packed, field) >= 0 if self._table is None else field in self._table

    def get(self, field: bytes) -> bytes | None:
        if self._table is not None:
            return self._table.get(field)
        packed = self._packed
        at = _find(packed, field)
        start = at + _HEAD_BYTES + len(field)
        return None if at < 0 else packed[start : start + _value_bytes(packed, at)]

    def flat(self) -> list[bytes]:
        """Field, value, field, value …"""
        if self._table is not None:
            return list(chain.from_iterable(self._table.items()))
        packed, words = self._packed, list[bytes]()
        at: i64 = 0
        while at < len(packed):
            start = at + _HEAD_BYTES + i64(packed[at])
            end = start + _value_bytes(packed, at)
            words.append(packed[at + _HEAD_BYTES : start])
            words.append(packed[start:end])
            at = end
        return words

    def values(self) -> list[bytes]:
        return self.flat()[1::2] if self._table is None else list(self._table.values())

    @property
    def fields(self) -> dict[bytes, bytes]:
        """All of them, not to be changed. For a packed hash each use builds the dict: `get` reads a single field."""
        if self._table is not None:
            return self._table
        flat = self.flat()
        return {flat[at]: flat[at + 1] for at in range(0, len(flat), 2)}

    @property
    def packed_bytes(self) -> int:
        """0 if it is not packed."""
        return len(self._packed)

    @property
    def payload_bytes(self) -> int:
        """The total length of its fields and values."""
        if self._table is None or self._indexes is None:
            return len(self._packed) - _HEAD_BYTES * int(self._count)
        return self._indexes.payload_bytes

    def containers(self) -> list[object]:
        """The large objects that it may hold; `gc.get_referents` does not see them."""
        return [self._table, self._indexes, self.deadlines]

    def _own_indexes(self) -> _Indexes:
        if self._indexes is None:
            self._indexes = _Indexes()
        return self._indexes

    @property
    def index(self) -> FieldIndex | None:
        return None if self._indexes is None else self._indexes.order

    def set_index(self, index: FieldIndex) -> None:
        self._own_indexes().order = index

    def indexed(self) -> FieldIndex:
        """The index of the fields; effects keep it up to date from the first call on."""
        indexes = self._own_indexes()
        if indexes.order is None:
            indexes.order = FieldIndex(self.fields)
        return indexes.order

    def scan(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        """Some fields and the next cursor (0 = done), as `ScanDict.scan`: the same cursor on every replica."""
        indexes = self._own_indexes()
        if indexes.places is None:
            indexes.places = ScanDict(dict.fromkeys(self.fields, True))
        following, pairs = indexes.places.scan(cursor, count)
        return following, [field for field, _ in pairs]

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
        return self._encoding | (_WITH_DEADLINES if self.deadlines is not None else 0)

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
        """Takes over a dict in place of all fields. The indexes are not told."""
        packed = _packed(fields)
        self._packed, self._table = packed or b"", fields if packed is None else None
        self._count = 0 if packed is None else len(fields)
        if packed is None:
            self._own_indexes().payload_bytes = _payload_bytes(fields)

    def put(self, field: bytes, value: bytes) -> bytes | None:
        """Sets a field. Returns the value it had, None if it is new."""
        table = self._table
        old: bytes | None
        if table is not None:
            old = table.get(field)
            table[field] = value
            if self._indexes is not None:
                self._indexes.payload_bytes += len(value) + (len(field) if old is None else -len(old))
        else:
            old = self._put_packed(field, value)
        if old is None:
            self._note_new(field)
        return old

    def _put_packed(self, field: bytes, value: bytes) -> bytes | None:
        packed = self._packed
        at = _find(packed, field)
        start = at + _HEAD_BYTES + len(field)
        stop = start if at < 0 else start + _value_bytes(packed, at)
        old = None if at < 0 else packed[start:stop]
        size = len(packed) + len(value) + (_HEAD_BYTES + len(field) if at < 0 else start - stop)
        if size > PACKED_BYTES_MAX or len(field) > _FIELD_BYTES_MAX:
            table = self.fields
            table[field] = value
            self._table, self._packed = table, b""
            self._own_indexes().payload_bytes = _payload_bytes(table)
        elif at < 0:
            self._packed = packed + _entry(field, value)
            self._count += 1
        elif len(value) == stop - start:
            self._packed = packed if value == old else b"%b%b%b" % (packed[:start], value, packed[stop:])
        else:
            self._packed = b"%b%b%b%b%b" % (packed[: at + 1], _TWO_BYTES[len(value)], field, value, packed[stop:])
        return old

    def put_all(self, pairs: list[bytes]) -> list[tuple[bytes, bytes | None]]:
        """Sets field, value, field, value … Returns each field with the value it had."""
        was_packed = self._table is None
        if was_packed and len(pairs) > _ONE_BY_ONE_MAX:
            self._table = self.fields
        replaced = [(pairs[at], self.put(pairs[at], pairs[at + 1])) for at in range(0, len(pairs), 2)]
        if was_packed and len(pairs) > _ONE_BY_ONE_MAX:
            self.assign(self.fields)
        return replaced

    def overwrite(self, pairs: list[bytes]) -> bytes | None:
        """Sets a few existing fields of a packed hash, and returns the former bytes for `restore`.

        Returns None and changes nothing in any other case.
        """
        if self._table is not None or len(pairs) > _ONE_BY_ONE_MAX:
            return None
        before = packed = self._packed
        for each in range(0, len(pairs), 2):
            field, value = pairs[each], pairs[each + 1]
            at = _find(packed, field)
            if at < 0:
                return None
            old_bytes = _value_bytes(packed, at)
            if len(packed) - old_bytes + len(value) > PACKED_BYTES_MAX:
                return None
            stop = at + _HEAD_BYTES + len(field) + old_bytes
            packed = b"%b%b%b%b%b" % (packed[: at + 1], _TWO_BYTES[len(value)], field, value, packed[stop:])
        self._packed = packed
        return before

    def restore(self, packed: bytes) -> None:
        """Undoes `overwrite`, also if the hash was unpacked in between."""
        self._table, self._packed = None, packed
        self.assign(self.fields)

    def fill(self, pairs: list[bytes]) -> None:
        """The same for a new hash."""
        if len(pairs) == 2:
            self.put(pairs[0], pairs[1])
        else:
            self.assign({pairs[at]: pairs[at + 1] for at in range(0, len(pairs), 2)})

    def extend(self, fields: dict[bytes, bytes]) -> None:
        """Adds new fields to a large hash that is being loaded."""
        self._own_indexes().payload_bytes = self.payload_bytes + _payload_bytes(fields)
        table = self.fields
        table.update(fields)
        self._table, self._packed, self._encoding = table, b"", _UNKNOWN

    def _note_new(self, field: bytes) -> None:
        indexes = self._indexes
        if indexes is not None and indexes.order is not None:
            indexes.order.add(field)
        if indexes is not None and indexes.places is not None:
            indexes.places[field] = True

    def remove(self, field: bytes) -> tuple[bytes, int] | None:
        """Removes a field. Returns its value and its deadline (0: none), None if there was no such field."""
        table = self._table
        value = self._remove_packed(field) if table is None else table.pop(field, None)
        if value is None:
            return None
        if table is not None and is_due(len(table)):
            shrink(table)
        indexes = self._indexes
        if indexes is not None:
            indexes.payload_bytes -= len(field) + len(value)
        if indexes is not None and indexes.order is not None:
            indexes.order.remove(field)
        if indexes is not None and indexes.places is not None:
            indexes.places.pop(field)
        return value, 0 if self.deadlines is None else self.deadlines.put(field, 0)

    def _remove_packed(self, field: bytes) -> bytes | None:
        packed = self._packed
        at = _find(packed, field)
        if at < 0:
            return None
        start = at + _HEAD_BYTES + len(field)
        stop = start + _value_bytes(packed, at)
        self._packed = packed[:at] + packed[stop:]
        self._count -= 1
        return packed[start:stop]

    def put_back(self, field: bytes, value: bytes, deadline_ms: int) -> None:
        """Takes back `remove`."""
        self.put(field, value)
        if deadline_ms:
            self.set_deadline(field, deadline_ms)

    def set_deadline(self, field: bytes, deadline_ms: int) -> int:
        """Sets (0: clears) a field's deadline. Returns the one it had, 0 for none."""
        if self.deadlines is None:
            if deadline_ms == 0:
                return 0
            self.deadlines = Deadlines()
        return self.deadlines.put(field, deadline_ms)
