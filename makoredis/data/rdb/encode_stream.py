"""Streams → RDB, in the version that Redis 7.0 reads. It does not have the time when a consumer was last active.

A stream with producers or released entries gets the version of Redis 8.8 instead. The two versions also differ in
how they end a string of a disputed length (`listpack`), and a stream has no form that avoids those.
"""

from collections.abc import Iterator
from itertools import groupby
from operator import itemgetter

from makoredis.data.rdb import listpack
from makoredis.data.rdb.types import STREAM_2, STREAM_5, STREAM_SAME_FIELDS
from makoredis.data.rdb_io.writer import Writer
from makoredis.data.values.stream import SEQUENCE_BITS, SEQUENCE_MAX, Stream, StreamId
from makoredis.data.values.stream_group import Group
from makoredis.data.values.stream_node import Node
from makoredis.data.values.stream_producers import DURATION_DEFAULT_SECONDS, SIZE_DEFAULT, Producers

_ID_BYTES = 16
COUNT_MAX = SEQUENCE_MAX >> 1
"""A reader refuses a higher count. One that XSETID or XCLAIM has set this high can still grow, and is cut here."""


def stream_type(stream: Stream) -> int:
    """Returns the number of the form in which a stream is written."""
    return STREAM_5 if stream.needs_redis_8_8() else STREAM_2


def crashes_redis_8_8(stream: Stream) -> bool:
    """Returns whether a stream is written in the older version, with a string that Redis 8.8.0 cannot read there."""
    if stream.needs_redis_8_8():
        return False
    for node in stream.all_nodes():
        entries = node.read(0, node.count) if len(node.data) >= listpack.DISPUTED_MIN else []
        if listpack.has_disputed(node.names) or any(listpack.has_disputed(fields) for _, fields in entries):
            return True
    return False


def write_stream(writer: Writer, stream: Stream) -> None:
    """Writes nodes, facts, groups. Deleted entries leave no trace in the nodes."""
    writer.length(stream.node_count())
    is_new = stream.needs_redis_8_8()
    for node in stream.all_nodes():
        write_node(writer, node, is_new)
    write_stream_end(writer, stream)


def write_node(writer: Writer, node: Node, is_new: bool) -> None:
    writer.string(_id_bytes(node.key))
    writer.string(listpack.encode(_elements(node), is_of_redis_8_8=is_new))


def write_stream_end(writer: Writer, stream: Stream) -> None:
    """Writes what follows the nodes."""
    is_new = stream.needs_redis_8_8()
    writer.length(stream.length)
    for id in (stream.last_id, stream.first_entry_id, stream.max_deleted_id):
        _write_long_id(writer, id)
    writer.length(min(stream.entries_added, COUNT_MAX))
    writer.length(len(stream.groups))
    for name, group in sorted(stream.groups.items()):
        writer.string(name)
        _write_group(writer, group, is_new)
    if is_new:
        producers = stream.producers
        _write_producers(writer, Producers(DURATION_DEFAULT_SECONDS, SIZE_DEFAULT) if producers is None else producers)


def _write_producers(writer: Writer, producers: Producers) -> None:
    writer.length(producers.duration_seconds)
    writer.length(producers.size_max)
    by_name = {name: list(records) for name, records in groupby(producers.records(), itemgetter(0))}
    writer.length(len(by_name))
    for name in sorted(by_name):
        writer.string(name)
        writer.length(len(by_name[name]))
        for _, idempotent_id, id in by_name[name]:
            writer.string(idempotent_id)
            _write_long_id(writer, id)
    writer.length(producers.added)
    writer.length(producers.duplicates)


def _id_bytes(id: StreamId) -> bytes:
    return id.to_bytes(_ID_BYTES, "big")


def _write_long_id(writer: Writer, id: StreamId) -> None:
    writer.length(id >> SEQUENCE_BITS)
    writer.length(id & SEQUENCE_MAX)


def _elements(node: Node) -> Iterator[bytes | int]:
    """What the node's listpack holds."""
    names = node.names
    yield node.count
    yield 0  # deleted
    yield len(names)
    yield from names
    yield 0
    milliseconds, sequence = node.key >> SEQUENCE_BITS, node.key & SEQUENCE_MAX
    for id, fields in node.read(0, node.count):
        is_same = fields[::2] == names
        yield STREAM_SAME_FIELDS if is_same else 0
        yield _as_int64((id >> SEQUENCE_BITS) - milliseconds)
        yield _as_int64((id & SEQUENCE_MAX) - sequence)
        if is_same:
            yield from fields[1::2]
            yield 3 + len(names)
        else:
            yield len(fields) // 2
            yield from fields
            yield 4 + len(fields)


def _as_int64(value: int) -> int:
    """A difference of 64-bit numbers, wrapped to a signed one."""
    return (value + (1 << 63) & SEQUENCE_MAX) - (1 << 63)


def _write_group(writer: Writer, group: Group, is_new: bool) -> None:
    _write_long_id(writer, group.last_id)
    writer.length(min(group.entries_read, COUNT_MAX) & SEQUENCE_MAX)
    writer.length(len(group.pending))
    for id in group.pending.ids_from():
        pending = group.pending.entries[id]
        writer.raw(_id_bytes(id))
        writer.integer(pending.delivered_ms, 8, signed=True)
        writer.length(min(pending.delivery_count, COUNT_MAX))
    writer.length(len(group.consumers))
    for name, consumer in sorted(group.consumers.items()):
        writer.string(name)
        writer.integer(consumer.seen_ms, 8, signed=True)
        if is_new:
            writer.integer(consumer.active_ms, 8, signed=True)
        writer.length(len(consumer.pending))
        for id in consumer.pending.ids_from():
            writer.raw(_id_bytes(id))
    if is_new:
        writer.length(group.released_count)
        for id in group.released_ids():
            writer.raw(_id_bytes(id))
