"""Values ⇄ the tags and bodies of records.

A string is its own body. A packed collection's body is its length (1 byte), its size (2), and its packed bytes with
their index. So it comes back exactly as it was, in constant time and without validation.

Left out, and always awake: strings that were changed in place, hashes with deadlines of fields, and all other types.
"""

from typing import Final

from mypy_extensions import i64

from makoredis.data.resting.compression import Compressor
from makoredis.data.resting.page import RECORD_BYTES_MAX, body_start
from makoredis.data.values import Hash, List, Set, SortedSet, Value
from makoredis.data.values.packed import BYTE

_STRING: Final = 0
_HASH: Final = 1
_SET: Final = 2
_SORTED_SET: Final = 3
_LIST: Final = 4
_KINDS: Final[tuple[type, ...]] = (bytes, Hash, Set, SortedSet, List)
_KIND_MASK: Final = 7
_FORM_SHIFT: Final = 3
_FORM_MASK: Final = 3
"""A tag has the kind in its low bits, and above them the `form` that OBJECT ENCODING depends on."""
IS_COMPRESSED: Final = 0x40
NO_RECORD: Final = -1
_PREFIX_BYTES: Final = 3


def encode(value: Value) -> tuple[int, bytes]:
    """Returns a value's tag and body. The tag is `NO_RECORD` if the value cannot rest."""
    if isinstance(value, bytes):
        return _STRING, value
    if isinstance(value, Hash) and value.deadlines is None:
        return _collection(_HASH, value.form, len(value), value.payload_bytes, value.image())
    if isinstance(value, Set):
        return _collection(_SET, value.form, len(value), value.payload_bytes, value.image())
    if isinstance(value, SortedSet):
        return _collection(_SORTED_SET, value.form, len(value), value.payload_bytes, value.image())
    if isinstance(value, List):
        return _collection(_LIST, value.form, len(value), max(value.packed_bytes, 0), value.image())
    return NO_RECORD, b""


def _collection(kind: int, form: int, length: int, size: int, image: bytes) -> tuple[int, bytes]:
    if not 0 < len(image) <= RECORD_BYTES_MAX or length > 0xFF or size > 0xFFFF:
        return NO_RECORD, b""
    return kind | form << _FORM_SHIFT, b"%b%b%b%b" % (BYTE[length], BYTE[size >> 8], BYTE[size & 255], image)


def decode(record: bytes, compressor: Compressor, as_copy: bool) -> Value:
    """Returns the value of a record. A copy is marked, so that `Database.will_change` refuses it."""
    tag, body = i64(record[0]), record[body_start(record, 0) :]
    if tag & IS_COMPRESSED:
        body = compressor.expand(body)
    kind = tag & _KIND_MASK
    if kind == _STRING:
        return body
    form, length, size = int(tag >> _FORM_SHIFT & _FORM_MASK), body[0], body[1] << 8 | body[2]
    image = body[_PREFIX_BYTES:]
    if kind == _HASH:
        return Hash.from_image(image, length, size, form, as_copy)
    if kind == _SET:
        return Set.from_image(image, length, size, form, as_copy)
    if kind == _SORTED_SET:
        return SortedSet.from_image(image, length, size, form, as_copy)
    return List.from_image(image, length, size, form, as_copy)


def kind_at(page: bytes, start: int) -> type:
    return _KINDS[page[start] & _KIND_MASK]


def is_copy(value: Value) -> bool:
    if isinstance(value, Hash):
        return value.is_copy
    if isinstance(value, Set):
        return value.is_copy
    if isinstance(value, SortedSet):
        return value.is_copy
    return isinstance(value, List) and value.is_copy
