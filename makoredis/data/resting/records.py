"""Values ⇄ the tags and bodies of records. This is a file format (feature level 10), because blocks store pages.

A body is a *payload*, which may be compressed. A string is its own payload. A packed collection's is its packed bytes
with their index, behind its length (1 byte) and its size (2). So it comes back exactly as it was, in constant time and
without validation, and its memory is known without expanding it.

Left out, and always awake: strings that were changed in place, hashes with deadlines of fields, and all other types.
"""

from typing import Final

from mypy_extensions import i64

from makoredis.data.markers import Cold
from makoredis.data.resting.compression import BODY_BYTES_MIN, GENERATION, Compressor, expanded_bytes
from makoredis.data.resting.page import RECORD_BYTES_MAX, body_start, records_of, with_records
from makoredis.data.sizes import PACKED_BYTES, STRING_BYTES, VALUE_BYTES_MIN, can_be_cold, list_bytes
from makoredis.data.values import Hash, List, Set, SortedSet, Value
from makoredis.data.values.packed import BYTE

_STRING: Final = 0
_HASH: Final = 1
_SET: Final = 2
_SORTED_SET: Final = 3
_LIST: Final = 4
_PINNED_STRING: Final = 5
"""The kind of a string that cannot be cold."""
_KINDS: Final[tuple[type, ...]] = (bytes, Hash, Set, SortedSet, List, bytes)
_KIND_MASK: Final = 7
_FORM_SHIFT: Final = 3
FORM_BITS: Final = 3 << _FORM_SHIFT
"""A tag has the kind in its low bits, and above them the `form` that OBJECT ENCODING depends on."""
IS_COMPRESSED: Final = 0x40
NO_RECORD: Final = -1
_PREFIX_BYTES: Final = 3


def encode(value: Value) -> tuple[int, bytes, bytes]:
    """Returns a value's tag, what precedes its payload, and that. The tag is `NO_RECORD` if the value cannot rest."""
    if isinstance(value, bytes):
        return _STRING if can_be_cold(value) else _PINNED_STRING, b"", value
    if isinstance(value, Hash) and value.deadlines is None:
        return _collection(_HASH, value.form, len(value), value.payload_bytes, value.image())
    if isinstance(value, Set):
        return _collection(_SET, value.form, len(value), value.payload_bytes, value.image())
    if isinstance(value, SortedSet):
        return _collection(_SORTED_SET, value.form, len(value), value.payload_bytes, value.image())
    if isinstance(value, List):
        return _collection(_LIST, value.form, len(value), max(value.packed_bytes, 0), value.image())
    return NO_RECORD, b"", b""


def _collection(kind: int, form: int, length: int, size: int, image: bytes) -> tuple[int, bytes, bytes]:
    if not 0 < len(image) <= RECORD_BYTES_MAX or length > 0xFF or size > 0xFFFF:
        return NO_RECORD, b"", b""
    return kind | form << _FORM_SHIFT, b"%b%b%b" % (BYTE[length], BYTE[size >> 8], BYTE[size & 255]), image


def _is_string(tag: i64) -> bool:
    return tag & _KIND_MASK == _STRING or tag & _KIND_MASK == _PINNED_STRING


def payload_start(page: bytes, start: i64) -> i64:
    return body_start(page, start) + (0 if _is_string(page[start]) else _PREFIX_BYTES)


def payload_bytes(page: bytes, start: i64, end: i64) -> i64:
    """Returns the expanded size of the payload in the record between two offsets."""
    at = payload_start(page, start)
    return expanded_bytes(page, at) if i64(page[start]) & IS_COMPRESSED else end - at


def decode(record: bytes, compressor: Compressor, as_copy: bool) -> Value:
    """Returns the value of a record. A copy is marked, so that `Database.will_change` refuses it."""
    tag, start = i64(record[0]), payload_start(record, 0)
    payload = compressor.expand(record[start:], tag) if tag & IS_COMPRESSED else record[start:]
    if _is_string(tag):
        return payload
    kind, at = tag & _KIND_MASK, start - _PREFIX_BYTES
    form, length, size = int((tag & FORM_BITS) >> _FORM_SHIFT), record[at], record[at + 1] << 8 | record[at + 2]
    if kind == _HASH:
        return Hash.from_image(payload, length, size, form, as_copy)
    if kind == _SET:
        return Set.from_image(payload, length, size, form, as_copy)
    if kind == _SORTED_SET:
        return SortedSet.from_image(payload, length, size, form, as_copy)
    return List.from_image(payload, length, size, form, as_copy)


def payload_of(record: bytes, compressor: Compressor) -> bytes:
    tag, payload = i64(record[0]), record[payload_start(record, 0) :]
    return compressor.expand(payload, tag) if tag & IS_COMPRESSED else payload


def recompressed(page: bytes, compressor: Compressor) -> bytes:
    """Returns a page in which every payload that gains is compressed with the current dictionary."""
    found, has_changed = records_of(page), False
    for at in range(len(found)):
        record = found[at]
        tag, start = i64(record[0]), payload_start(record, 0)
        if tag & GENERATION == compressor.generation if tag & IS_COMPRESSED else len(record) - start < BODY_BYTES_MIN:
            continue
        payload = payload_of(record, compressor)
        compressed = compressor.compress(payload)
        tag &= ~(IS_COMPRESSED | GENERATION)
        if len(compressed) > 0:
            tag, payload = tag | IS_COMPRESSED | compressor.generation, compressed
        found[at], has_changed = b"%b%b%b" % (BYTE[tag], record[1:start], payload), True
    return with_records(page, found) if has_changed else page


def memory_at(page: bytes, start: i64, end: i64) -> i64:
    """Returns the `memory_bytes` of the value in the record between two offsets."""
    tag, size = i64(page[start]), payload_bytes(page, start, end)
    if _is_string(tag):
        return STRING_BYTES + size
    if tag & _KIND_MASK == _LIST:  # its first byte is the number of elements
        return i64(list_bytes(size - 1, page[body_start(page, start)]))
    return PACKED_BYTES + size


def is_droppable_at(page: bytes, start: i64, size: i64) -> bool:
    """Returns `is_droppable` for a record's value, given its memory."""
    kind = i64(page[start]) & _KIND_MASK
    if kind == _PINNED_STRING:
        return False
    return size >= VALUE_BYTES_MIN + (PACKED_BYTES if _HASH <= kind <= _SORTED_SET else STRING_BYTES)


def kind_at(page: bytes, start: int) -> type:
    return _KINDS[page[start] & _KIND_MASK]


def is_pinned_at(page: bytes, start: i64) -> bool:
    """Returns whether a record has a string that cannot be cold, which is a record of MAKO ONCE."""
    return i64(page[start]) & _KIND_MASK == _PINNED_STRING


class Rested(Cold):
    """Stands for a resting value that has not been expanded, in an undo or for a command that needs only its type.

    No slot has one. It stays valid whatever happens to the page and the dictionary.
    """

    def __init__(self, record: bytes, compressor: Compressor) -> None:
        super().__init__(kind_at(record, 0), 0, 0, 0)
        self.record = record
        self.compressor = compressor

    def value(self) -> Value:
        """Returns a new object with the value."""
        return decode(self.record, self.compressor, False)


def is_copy(value: Value) -> bool:
    if isinstance(value, Hash):
        return value.is_copy
    if isinstance(value, Set):
        return value.is_copy
    if isinstance(value, SortedSet):
        return value.is_copy
    return isinstance(value, List) and value.is_copy
