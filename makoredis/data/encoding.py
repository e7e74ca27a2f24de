"""Values ⇄ bytes, for the log and the state on disk: a type letter, then MessagePack of plain arrays.

MessagePack because msgspec packs and unpacks a hash of 1,000 fields in some 30 µs, which no format written in Python
comes near. The letters are a file format.
"""

from io import BytesIO
from typing import Any, Final

import msgspec

from makoredis.data.deadlines import Deadlines
from makoredis.data.encoding_stream import decode_stream, encode_stream
from makoredis.data.excerpts import decode_excerpt
from makoredis.data.keyspace import Cold, Content, Keyspace
from makoredis.data.rdb.module_values import read_module, write_module
from makoredis.data.rdb_io.reader import Reader
from makoredis.data.rdb_io.writer import Writer
from makoredis.data.values import Array, Hash, List, ModuleValue, Set, SortedSet, Stream, Value
from makoredis.data.values.module import BYTES_PER_ELEMENT
from makoredis.data.values.packed import BYTE
from makoredis.data.values.page import Page

_STRING: Final = 0x73
_CHANGED_STRING: Final = 0x72
"""The letters s and r."""
PACKED_HASH: Final = 0x31
PACKED_SET: Final = 0x32
PACKED_SORTED_SET: Final = 0x33
PACKED_LIST: Final = 0x34
"""The digits 1 to 4."""
_STORED_ELEMENT_BYTES: Final = 32

_pack = msgspec.msgpack.Encoder().encode
_unpack_list = msgspec.msgpack.Decoder(list[bytes]).decode
_unpack_pairs = msgspec.msgpack.Decoder(dict[bytes, bytes]).decode
_unpack_pairs_and_deadlines = msgspec.msgpack.Decoder(tuple[dict[bytes, bytes], dict[bytes, int]]).decode
_unpack_scores = msgspec.msgpack.Decoder(dict[bytes, float]).decode
_unpack_ordered = msgspec.msgpack.Decoder(tuple[list[bytes], list[float]]).decode
_unpack_array = msgspec.msgpack.Decoder(tuple[list[int], list[bytes], int]).decode


def encode_value(value: Value) -> bytes:
    """The bytes of a value, by which `decode_value` gives an equal one."""
    if isinstance(value, bytes):
        return b"s" + value
    if isinstance(value, bytearray):
        return b"r" + value
    if isinstance(value, List):
        return b"l" + _pack(list(value))
    if isinstance(value, Hash):
        if value.deadlines is not None and value.deadlines.by_name:
            return b"H" + _pack((value.fields, value.deadlines.by_name))
        return b"h" + _pack(value.fields)
    if isinstance(value, Set):
        return encode_members(value.members)
    if isinstance(value, Stream):
        return b"x" + encode_stream(value)
    if isinstance(value, Array):
        indexes, elements = next(value.runs(len(value)), ([], []))
        return b"a" + _pack((indexes, elements, value.cursor))
    if isinstance(value, ModuleValue):
        writer = Writer(compressible_bytes=0)
        writer.raw(b"m")
        write_module(writer, value)
        return bytes(writer.out)
    return b"Z" + _pack((value.members(0, len(value)), value.scores(0, len(value))))


def encode_apart(value: Value) -> tuple[int, bytes]:
    """The same as type letter and all else, which for a string is the string itself: it may have 500 MB."""
    if isinstance(value, bytes):
        return _STRING, value
    if isinstance(value, bytearray):
        return _CHANGED_STRING, bytes(value)
    encoded = encode_value(value)
    return encoded[0], encoded[1:]


def encode_packed(value: Value) -> tuple[int, bytes]:
    """Returns the tag and the body that a block stores for a value. `decode_apart` reads them.

    A packed collection is its own body (`makoredis.data.values.packed`). Both depend only on the elements and their
    order. These tags need feature level 6.
    """
    if isinstance(value, bytes):
        return _STRING, value
    tag, body = 0, b""
    if isinstance(value, Hash) and (value.deadlines is None or len(value.deadlines.by_name) == 0):
        tag, body = PACKED_HASH, value.packed
    elif isinstance(value, Set):
        tag, body = PACKED_SET, value.packed
    elif isinstance(value, SortedSet):
        tag, body = PACKED_SORTED_SET, value.packed
    elif isinstance(value, List):
        tag, body = PACKED_LIST, value.packed
    return (tag, body) if len(body) > 0 else encode_apart(value)


def weight(value: Content | None) -> int:
    """How many elements a collection has; a string, or a page, counts for as many as take as long to copy."""
    if value is None:
        return 0
    if isinstance(value, Cold):
        return value.size // _STORED_ELEMENT_BYTES
    if isinstance(value, (List, Stream)) and value.is_paged:
        runs: list[Any] = value.blocks if isinstance(value, List) else value.nodes
        middle = runs[len(runs) // 2] if len(runs) > 0 else None
        length = max(len(value), len(runs) * middle.size // BYTES_PER_ELEMENT if isinstance(middle, Page) else 0)
    else:
        length = len(value) // BYTES_PER_ELEMENT if isinstance(value, bytes | bytearray) else len(value)
    return length + value.weight_of_groups() if isinstance(value, Stream) else length


def encode_moved(value: Value) -> bytes:
    """The bytes of a value that only changes its place (RENAME, COPY, MOVE): the other one answers OBJECT ENCODING as
    this one does. `encode_value` has that found anew from the content, as Redis does for what it loads."""
    form = value.form if isinstance(value, Hash | List | Set | SortedSet) else 0
    return b"f%c" % form + encode_value(value) if form else encode_value(value)


def encode_put(value: Value, space: Keyspace, *, is_new: bool) -> bytes:
    """Does the same for a `PutValue` that is applied next, and spares it the decoding where it can.

    Args:
        is_new: whether no key has the value, so that the effect may take it. Else it takes a packed one's copy.
    """
    if not isinstance(value, (Hash, List, Set, SortedSet)) or (isinstance(value, List) and value.is_paged):
        return encode_moved(value)
    tag, body = encode_packed(value)
    encoded = b"%b%b%b" % (b"f" + BYTE[value.form] if value.form else b"", BYTE[tag], body)
    if is_new or tag <= PACKED_LIST:
        space.decoded = encoded, value if is_new else value.copy()
    return encoded


def encode_members(members: list[bytes]) -> bytes:
    """The bytes of a set with these members, all different, without building one."""
    return b"e" + _pack(members)


def encode_scores(scores: dict[bytes, float]) -> bytes:
    """Bytes of a sorted set with these scores, in any order, without building one. `encode_value` has them in order,
    which is read back in a third of the time."""
    return b"z" + _pack(scores)


def decode_value(encoded: bytes) -> Value:
    """The value of some bytes.

    Raises: KeyError, ValueError or msgspec.DecodeError when they are none of `encode_value`'s or `encode_packed`'s.
    """
    if len(encoded) == 0:
        raise ValueError("an encoded value is empty")
    return decode_apart(encoded[0], encoded[1:])


def decode_apart(letter: int, body: bytes) -> Value:
    """The same for what `encode_apart` or `encode_packed` gives. Raises: ValueError for a malformed packed body."""
    if letter == _STRING:
        return body
    if letter == PACKED_HASH:
        return Hash.from_packed(body)
    if letter == PACKED_SET:
        return Set.from_packed(body)
    if letter == PACKED_SORTED_SET:
        return SortedSet.from_packed(body)
    if letter == PACKED_LIST:
        return List.from_packed(body)
    value: Value = _DECODERS[bytes((letter,))](body)
    return value


def _hash_with_deadlines(fields: dict[bytes, bytes], deadlines: dict[bytes, int]) -> Hash:
    value = Hash(fields)
    value.deadlines = Deadlines(deadlines)
    return value


def _decode_array(body: bytes) -> Array:
    indexes, elements, cursor = _unpack_array(body)
    value = Array(cursor)
    value.extend(indexes, elements)
    return value


def _decode_moved(body: bytes) -> Value:
    value = decode_value(body[1:])
    assert isinstance(value, Hash | List | Set | SortedSet)
    value.keep_form(body[0])
    return value


_DECODERS: dict[bytes, Any] = {
    b"r": bytearray,
    b"l": lambda body: List(_unpack_list(body)),
    b"h": lambda body: Hash(_unpack_pairs(body)),
    b"H": lambda body: _hash_with_deadlines(*_unpack_pairs_and_deadlines(body)),
    b"e": lambda body: Set(_unpack_list(body)),
    b"z": lambda body: SortedSet(_unpack_scores(body)),
    b"Z": lambda body: SortedSet.in_order(*_unpack_ordered(body)),
    b"x": decode_stream,
    b"a": _decode_array,
    b"m": lambda body: read_module(Reader(BytesIO(), body)),
    b"f": _decode_moved,
    b"p": decode_excerpt,
}
