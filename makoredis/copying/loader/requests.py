"""The commands that create a key: one RESTORE, or for a very large value a RESTORE and additions to it.

One RESTORE of such a value would keep its leader busy until it is deposed, or not fit into a log entry.
"""

from collections.abc import Iterable, Iterator
from itertools import batched, islice

from makoredis.client.wire import Words
from makoredis.copying.loader.target import Request
from makoredis.data.config import DataConfig
from makoredis.data.rdb.file import Entry
from makoredis.data.rdb.payload import dump
from makoredis.data.values import Array, Hash, List, ModuleValue, Set, SortedSet, Stream, Value
from makoredis.data.values.array import array_of
from makoredis.data.values.stream import id_text
from resp.numbers import format_double

PIECE_BYTES = 256 << 10
LENGTHS: dict[type, bytes] = {List: b"LLEN", Set: b"SCARD", Hash: b"HLEN", SortedSet: b"ZCARD", Stream: b"XLEN"}
LENGTHS |= dict.fromkeys((bytes, bytearray), b"STRLEN") | {Array: b"ARCOUNT"}
"""These commands follow a key's pieces. Their last word is the expected reply, and is not sent."""
_ELEMENT_BYTES = 8
"""About what framing adds to an element."""
_CONFIG = DataConfig()

Collection = List | Set | Hash | SortedSet | Stream | Array


def payload_of(value: Value) -> bytes:
    """Uncompressed, which is faster."""
    return dump(value, _CONFIG, compressible_bytes=0)


def content_bytes(value: Value) -> int:
    """About the size of the payload, without making it."""
    if isinstance(value, bytes | bytearray):
        return len(value)
    if isinstance(value, ModuleValue):
        return value.memory_bytes()
    if isinstance(value, Stream):
        return sum(len(node.data) for node in value.all_nodes())
    if isinstance(value, Hash) and value.packed_bytes:
        return value.packed_bytes
    if isinstance(value, List) and not value.is_paged:
        return value.resident_bytes + _ELEMENT_BYTES * len(value)
    return (sum(map(len, value)) if isinstance(value, List) else value.payload_bytes) + _ELEMENT_BYTES * len(value)


def requests_of(entry: Entry, *, is_split: bool) -> Iterator[Request]:
    """The first is a RESTORE without REPLACE. A key in pieces gets its deadline last, so it cannot expire halfway."""
    db, key, value = entry.db, entry.key, entry.value
    if not is_split or isinstance(value, ModuleValue):
        yield db, (b"RESTORE", key, b"%d" % entry.deadline_ms, payload_of(value), b"ABSTTL")
        return
    first = head(value, 0 if isinstance(value, Stream) else 1) if isinstance(value, Collection) else b""
    if isinstance(first, Stream) and isinstance(value, Stream):
        first.groups, first.producers = value.groups, value.producers
    yield db, (b"RESTORE", key, b"0", payload_of(first), b"ABSTTL")
    for name, *words in _additions(value):
        yield db, (name, key, *words)
    yield db, (LENGTHS[type(value)], key, b"%d" % len(value))
    for command in expiring(key, value, entry.deadline_ms):
        yield db, command


def filling(value: List | Set | Hash | SortedSet | Array) -> tuple[bytes, Iterable[Words]]:
    """Returns the command that adds elements to such a collection, and its arguments for each of these."""
    if isinstance(value, List | Set):
        return b"RPUSH" if isinstance(value, List) else b"SADD", zip(value)
    if isinstance(value, SortedSet):
        return b"ZADD", ((format_double(score), member) for member, score in value.items())
    if isinstance(value, Hash):
        return b"HSET", batched(value.flat(), 2, strict=True)
    return b"ARMSET", ((b"%d" % index, element) for index, element in value.items())


def expiring(key: bytes, value: Value, deadline_ms: int) -> Iterator[Words]:
    """Yields the commands that set the deadlines of a value's fields, and then that of its key (0: none)."""
    for field, field_ms in field_deadlines(value).items():
        yield b"HPEXPIREAT", key, b"%d" % field_ms, b"FIELDS", b"1", field
    if deadline_ms:
        yield b"PEXPIREAT", key, b"%d" % deadline_ms


def head(value: Collection, length: int) -> Collection:
    """A collection of the first elements."""
    if isinstance(value, List | Set):
        return type(value)(list(islice(value, length)))
    if isinstance(value, Hash):
        return Hash(dict(islice(value.fields.items(), length)))
    if isinstance(value, SortedSet):
        return SortedSet(dict(zip(value.members(0, length), value.scores(0, length))))
    if isinstance(value, Array):
        first = dict(islice(value.items(), length))
        return array_of(first, first.values(), value.cursor)
    stream = Stream()
    for id, fields in value.range(0, value.last_id, length) if length else ():
        stream.append(id, fields, _CONFIG.stream_node_max_bytes, _CONFIG.stream_node_max_entries)
        stream.last_id = id
    stream.entries_added = len(stream)
    return stream


def _additions(value: Collection | bytes | bytearray) -> Iterator[Words]:
    """The commands, without their key, that complete a value."""
    if isinstance(value, bytes | bytearray):
        zeros = bytes(PIECE_BYTES)
        for start in reversed(range(0, len(value), PIECE_BYTES)):  # the first command fills the rest with zeros
            piece = bytes(value[start : start + PIECE_BYTES])
            if piece != zeros or start + PIECE_BYTES >= len(value):
                yield b"SETRANGE", b"%d" % start, piece
    elif not isinstance(value, Stream):
        name, elements = filling(value)
        yield from _pieces(name, islice(elements, 1 if isinstance(value, List) else 0, None))  # others may repeat one
    else:
        for node in value.all_nodes():
            yield from ((b"XADD", id_text(id), *fields) for id, fields in node.read(0, node.count))
        counters = (b"ENTRIESADDED", b"%d" % value.entries_added, b"MAXDELETEDID", id_text(value.max_deleted_id))
        yield b"XSETID", id_text(value.last_id), *counters


def _pieces(name: bytes, elements: Iterable[Words]) -> Iterator[Words]:
    words: list[bytes] = []
    size = 0
    for element in elements:
        words += element
        size += sum(map(len, element)) + _ELEMENT_BYTES
        if size >= PIECE_BYTES:
            yield name, *words
            words, size = [], 0
    if words:
        yield name, *words


def field_deadlines(value: Value) -> dict[bytes, int]:
    """Those of a hash, by field. Other values have none."""
    return dict(value.deadlines.by_name) if isinstance(value, Hash) and value.deadlines is not None else {}
