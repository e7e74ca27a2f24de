"""JSON documents as other versions of RedisJSON have written them: node by node up to version 1, and since that of
Redis 8.8 in CBOR (RFC 8949), with arrays of numbers as typed arrays (RFC 8746)."""

import math
from struct import error as StructError
from struct import iter_unpack, unpack
from typing import TYPE_CHECKING, Final

from makoredis.data.json_text import DEPTH_MAX, INT64_END, Json

if TYPE_CHECKING:
    from makoredis.data.rdb_io.module import ModuleReader

_TOO_DEEP: Final = "a JSON document that is nested too deeply"

# -- nodes

_NULL, _STRING, _NUMBER, _INTEGER, _BOOLEAN, _OBJECT, _ARRAY, _MEMBER = [1 << bit for bit in range(8)]


def read_nodes(reader: "ModuleReader", level: int = 0) -> Json:
    """A document in nodes. Raises: BadFormat."""
    kind = reader.unsigned()
    if kind == _NULL:
        return None
    if kind == _BOOLEAN:
        return reader.string() == b"1"
    if kind == _INTEGER:
        return reader.signed()
    if kind == _NUMBER:
        return _finite(reader.double())
    if kind == _STRING:
        return _text(reader)
    if kind not in (_OBJECT, _ARRAY):
        raise reader.reader.fail("a node of a JSON document of an unknown kind")
    if level == DEPTH_MAX:
        raise reader.reader.fail(_TOO_DEEP)
    count = reader.unsigned()
    if kind == _ARRAY:
        return [read_nodes(reader, level + 1) for _ in range(count)]
    members = {}
    for _ in range(count):
        if reader.unsigned() != _MEMBER:
            raise reader.reader.fail("an object in a JSON document with something that is no member")
        name = _text(reader)
        members[name] = read_nodes(reader, level + 1)
    return members


def _text(reader: "ModuleReader") -> str:
    try:
        return reader.string().decode()
    except UnicodeDecodeError:
        raise reader.reader.fail("a string in a JSON document that is no UTF-8") from None


def _finite(number: float) -> float | None:
    """Infinity and what is no number are null, as in RedisJSON."""
    return number if math.isfinite(number) else None


# -- CBOR

_UNSIGNED, _NEGATIVE, _BYTES, _TEXT, _LIST, _MAP, _TAG, _OTHER = range(8)
"""Major types."""
_SIMPLE: Final = {20: False, 21: True, 22: None}
_FLOATS: Final = {25: ">e", 26: ">f", 27: ">d"}
_WIDTHS: Final = {24: 1, 25: 2, 26: 4, 27: 8}
_ARRAYS: Final = {64: "B", 69: "H", 70: "I", 71: "Q", 72: "b", 77: "h", 78: "i", 79: "q", 84: "e", 85: "f", 86: "d"}
"""Tags of typed arrays, with how `struct` calls their little-endian numbers."""
_BFLOAT16: Final = 0x10000
"""RedisJSON's own tag, for the upper halves of floats."""


class _Cbor:
    """Reads what RedisJSON has in it. Raises ValueError where there is anything else."""

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.at = 0

    def take(self, size: int) -> bytes:
        end = self.at + size
        if end > len(self.data):
            raise ValueError("it ends too early")
        taken, self.at = self.data[self.at : end], end
        return taken

    def head(self) -> tuple[int, int, bytes]:
        """A major type, what stands with it, and the bytes of a longer number behind it."""
        major, extra = divmod(self.take(1)[0], 32)
        if extra > max(_WIDTHS):
            raise ValueError("a length that is not given")
        return major, extra, self.take(_WIDTHS.get(extra, 0))

    def value(self, level: int) -> Json:
        """The next value, which is inside so many others."""
        major, extra, digits = self.head()
        if major == _OTHER:
            if extra in _FLOATS:
                return _finite(unpack(_FLOATS[extra], digits)[0])
            if extra in _SIMPLE:
                return _SIMPLE[extra]
            raise ValueError("a value of an unknown kind")
        number = int.from_bytes(digits, "big") if digits else extra
        if major == _UNSIGNED:
            return number
        if major == _NEGATIVE and number < INT64_END:
            return -1 - number
        if major == _TEXT:
            return self.take(number).decode()
        if major == _TAG and level < DEPTH_MAX:
            return self.numbers(number)
        if major not in (_LIST, _MAP) or level == DEPTH_MAX:
            raise ValueError("a value of an unknown kind, or nested too deeply")
        if major == _LIST:
            return [self.value(level + 1) for _ in range(number)]
        return {self.name(): self.value(level + 1) for _ in range(number)}

    def name(self) -> str:
        name = self.value(DEPTH_MAX)
        if type(name) is not str:
            raise ValueError("a name that is no string")
        return name

    def numbers(self, tag: int) -> list[int | float | None]:
        """What is behind the tag of a typed array."""
        major, extra, digits = self.head()
        if major != _BYTES or (tag not in _ARRAYS and tag != _BFLOAT16):
            raise ValueError("a tag of an unknown kind")
        data = self.take(int.from_bytes(digits, "big") if digits else extra)
        if tag == _BFLOAT16:
            data = b"".join([b"\0\0" + data[at : at + 2] for at in range(0, len(data), 2)])
        try:
            return [_finite(number) for (number,) in iter_unpack("<" + _ARRAYS.get(tag, "f"), data)]
        except StructError:
            raise ValueError("an array that ends within a number") from None


def read_cbor(data: bytes) -> Json:
    """A document in CBOR. Raises: ValueError that says what is wrong."""
    cbor = _Cbor(data)
    value = cbor.value(0)
    if cbor.at < len(data):
        raise ValueError("something stands behind it")
    return value
