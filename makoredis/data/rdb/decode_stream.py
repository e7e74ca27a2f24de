"""RDB → streams, in the five versions that there are.

A stream is its nodes (the id that each began with, and a listpack), what it says of its past, and its groups. A
listpack begins with a master entry: how many entries are there and deleted, and the fields that most of them have.

Only the ids of live entries ascend: up to Redis 7.0, XSETID can go below the id of a deleted entry.
"""

from itertools import chain

from makoredis.data.listpack import integer_bytes
from makoredis.data.rdb import listpack
from makoredis.data.rdb.types import STREAM_DELETED, STREAM_SAME_FIELDS
from makoredis.data.rdb_io.errors import BadFormat
from makoredis.data.rdb_io.reader import Reader
from makoredis.data.values.stream import SEQUENCE_BITS, SEQUENCE_MAX, Stream, StreamId, stream_id
from makoredis.data.values.stream_group import NEVER_ACTIVE, UNKNOWN_READ, Consumer, Group, Pending, released
from makoredis.data.values.stream_node import Node
from makoredis.data.values.stream_producers import (
    DURATION_DEFAULT_SECONDS,
    DURATION_MAX_SECONDS,
    SIZE_DEFAULT,
    SIZE_MAX,
    Producers,
)

_ID_BYTES = 16
_COUNT_MAX = SEQUENCE_MAX >> 1


def read_stream(reader: Reader, version: int) -> Stream:
    """Raises: BadFormat."""
    stream = Stream()
    for _ in range(reader.length()):
        node = _read_node(reader)
        if stream.length and node.key <= stream.last_entry_id:
            raise BadFormat("stream nodes out of order")
        if node.count:
            stream.add_node(node)
    length = reader.length()
    if length != stream.length:
        raise BadFormat("a stream of another length than it says")
    stream.last_id = _read_long_id(reader)
    if stream.last_id < stream.last_entry_id:
        raise BadFormat("a stream whose last id is below an entry's")
    stream.entries_added = length
    if version >= 2:
        _read_long_id(reader)  # the first entry's, which we see ourselves
        stream.max_deleted_id = min(_read_long_id(reader), stream.last_id)
        stream.entries_added = _read_count(reader)
    for _ in range(reader.length()):
        _read_group(reader, stream, version)
    if version >= 4:
        stream.producers = _read_producers(reader)
    return stream


def _read_producers(reader: Reader) -> Producers | None:
    """Returns None for a stream that has never used XADD IDMP, and has Redis's default limits."""
    producers = Producers(reader.length(), reader.length())
    if not (1 <= producers.duration_seconds <= DURATION_MAX_SECONDS and 1 <= producers.size_max <= SIZE_MAX):
        raise BadFormat("a stream with impossible limits for its producers")
    for _ in range(reader.length()):
        name = reader.string()
        for _ in range(reader.length()):
            idempotent_id = reader.string()
            if producers.remove(name, idempotent_id):
                raise BadFormat("an idempotent id twice")
            producers.put(name, idempotent_id, _read_long_id(reader))
            producers.remove_excess(name)
    producers.added, producers.duplicates = _read_count(reader), _read_count(reader)
    is_default = (producers.duration_seconds, producers.size_max) == (DURATION_DEFAULT_SECONDS, SIZE_DEFAULT)
    return None if is_default and not producers.added and not len(producers) else producers


def _read_count(reader: Reader) -> int:
    """A number that commands go on counting up: it must have room for that in 64 bits."""
    count = reader.length()
    if count > _COUNT_MAX:
        raise BadFormat("a stream with an impossible count")
    return count


def _read_long_id(reader: Reader) -> StreamId:
    """An id as two lengths."""
    milliseconds, sequence = reader.length(), reader.length()
    return stream_id(milliseconds, sequence)


def _read_id(reader: Reader) -> StreamId:
    return int.from_bytes(reader.take(_ID_BYTES), "big")


def _read_node(reader: Reader) -> Node:
    key = reader.string()
    if len(key) != _ID_BYTES:
        raise BadFormat("a stream node without an id")
    pack = reader.string()
    return _node(int.from_bytes(key, "big"), listpack.decode(pack), len(pack))


def _node(key: StreamId, elements: list[bytes | int], pack_bytes: int) -> Node:
    count, deleted, name_count = _integer(elements[0]), _integer(elements[1]), _integer(elements[2])
    if count < 0 or deleted < 0 or name_count < 0:
        raise BadFormat("a stream node with less than nothing in it")
    at = 3 + name_count
    node = Node(key, tuple(listpack.texts(elements[3:at])))
    if elements[at] != 0:
        raise BadFormat("a stream node whose master entry does not end")
    at += 1
    for _ in range(count + deleted):
        at = _read_entry(node, elements, at)
    if node.count != count or node.deleted != deleted or at != len(elements):
        raise BadFormat("a stream node with another number of entries than it says")
    node.seal()
    node.body_bytes = pack_bytes - integer_bytes(count) - integer_bytes(deleted)
    return node


def _read_entry(node: Node, elements: list[bytes | int], at: int) -> int:
    """Takes over the entry at a place. Returns where the next one is."""
    key = node.key
    milliseconds = (key >> SEQUENCE_BITS) + _integer(elements[at + 1]) & SEQUENCE_MAX
    sequence = (key & SEQUENCE_MAX) + _integer(elements[at + 2]) & SEQUENCE_MAX
    id = milliseconds << SEQUENCE_BITS | sequence
    flags = _integer(elements[at])
    if flags & STREAM_SAME_FIELDS:
        names = node.names
        end = at + 3 + len(names)
        values = listpack.texts(elements[at + 3 : end])
        fields = (names[0], values[0]) if len(names) == 1 else tuple(chain.from_iterable(zip(names, values)))
    else:
        count = _integer(elements[at + 3])
        if count < 0:
            raise BadFormat("a stream entry with less than no fields")
        end = at + 4 + 2 * count
        fields = tuple(listpack.texts(elements[at + 4 : end]))
    if elements[end] != end - at:
        raise BadFormat("a stream entry of another length than it says")
    if id < key or (id <= node.last_id and node.count and id <= node.id_at(-1)):
        raise BadFormat("stream entries out of order")
    node.last_id = id
    if flags & STREAM_DELETED:
        node.deleted += 1
    else:
        node.store(id, fields)
    return end + 1


def _integer(element: bytes | int) -> int:
    if not isinstance(element, int):
        raise BadFormat("a string where a stream has a number")
    return element


# -- groups


def _read_group(reader: Reader, stream: Stream, version: int) -> None:
    name = reader.string()
    last_id = _read_long_id(reader)
    entries_read = UNKNOWN_READ
    if version >= 2:
        entries_read = reader.length()
        if entries_read > _COUNT_MAX:
            entries_read = UNKNOWN_READ
    else:
        entries_read = stream.entries_before(last_id)
    if name in stream.groups:
        raise BadFormat("a consumer group twice")
    group = Group(last_id, entries_read)
    stream.add_group(name, group)
    deliveries: dict[StreamId, tuple[int, int]] = {}
    for _ in range(reader.length()):
        id = _read_id(reader)
        if id in deliveries:
            raise BadFormat("a pending entry twice")
        deliveries[id] = reader.integer(8, signed=True), _read_count(reader)
    for _ in range(reader.length()):
        _read_consumer(reader, group, deliveries, version)
    if version >= 5:
        _read_released(reader, group, deliveries)
    if len(group.pending) != len(deliveries):
        raise BadFormat("a pending entry without a consumer")


def _read_released(reader: Reader, group: Group, deliveries: dict[StreamId, tuple[int, int]]) -> None:
    """Reads the pending entries that XNACK has released, in that order."""
    for release in range(1, reader.length() + 1):
        id = _read_id(reader)
        if id not in deliveries or id in group.pending:
            raise BadFormat("an entry given back that is not pending")
        group.put(id, released(deliveries[id][1], release))


def _read_consumer(reader: Reader, group: Group, deliveries: dict[StreamId, tuple[int, int]], version: int) -> None:
    name = reader.string()
    if name in group.consumers:
        raise BadFormat("a consumer twice")
    seen_ms = reader.integer(8, signed=True)
    active_ms = max(reader.integer(8, signed=True), NEVER_ACTIVE) if version >= 3 else seen_ms
    group.add_consumer(name, Consumer(seen_ms, active_ms))
    for _ in range(reader.length()):
        id = _read_id(reader)
        if id not in deliveries or id in group.pending:
            raise BadFormat("a consumer's pending entry that its group does not have")
        group.put(id, Pending(name, *deliveries[id]))
