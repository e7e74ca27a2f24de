"""Large values → RDB in pieces, so that no step takes long.

Each function takes its view of the value at once, and the pieces show that moment however the value changes later.
Buffers are copied on write. Of a collection the references are copied, which is fifty times quicker than writing it.
"""

from collections.abc import Iterable, Iterator
from itertools import chain

from makoredis.data.frozen_buffers import PIECE_BYTES
from makoredis.data.keyspace import Keyspace
from makoredis.data.rdb import types
from makoredis.data.rdb.arrays import write_array
from makoredis.data.rdb.encode_stream import stream_type, write_node, write_stream_end
from makoredis.data.rdb_io.module import ModuleWriter, write_end, write_type
from makoredis.data.rdb_io.writer import Writer
from makoredis.data.values import Array, Hash, List, ModuleValue, Set, SortedSet, Stream, Value, stream
from makoredis.data.values.list_blocks import runs_of


def value_pieces(value: Value, space: Keyspace, compressible_bytes: int = 0) -> tuple[int, Iterator[bytes]]:
    """The number of a value's form, and its bytes. Collections get the plain forms, which every Redis reads."""
    writer = Writer(compressible_bytes, defers=True)
    steps: Iterable[None] = ()
    if isinstance(value, bytes | bytearray):
        form = types.STRING
        writer.string(value)
    elif isinstance(value, ModuleValue):
        form = types.MODULE
        write_type(writer, value.name, value.version)
        steps = _module(writer, value.save_in_steps(ModuleWriter(writer)))
    elif isinstance(value, Array):
        form, steps = types.ARRAY, write_array(writer, value.copy())
    elif isinstance(value, Stream):
        form, end = stream_type(value), Writer(compressible_bytes=0)
        write_stream_end(end, value)
        steps = _stream(writer, value.node_count(), [*map(stream.copy_of, value.nodes)], end.out, form)
    else:
        form, steps = _collection(writer, value)
    return form, chain(_take(writer, space), _pieces(writer, steps, space))


def _collection(writer: Writer, value: List | Set | SortedSet | Hash) -> tuple[int, Iterator[None]]:
    if isinstance(value, Hash):
        deadlines = {} if value.deadlines is None else value.deadlines.by_name.copy()
        steps = _hash(writer, value.names(), value.values(), deadlines)
        return types.HASH_DEADLINES if deadlines else types.HASH, steps
    if isinstance(value, SortedSet):
        return types.SORTED_SET, _sorted_set(writer, value.members(0, len(value)), value.scores(0, len(value)))
    if isinstance(value, Set):
        return types.SET, _strings(writer, len(value), value.members.copy())
    return types.LIST, _strings(writer, len(value), chain.from_iterable(runs_of(value.blocks.copy())))


def _pieces(writer: Writer, steps: Iterable[None], space: Keyspace) -> Iterator[bytes]:
    for _ in steps:
        if len(writer.out) >= PIECE_BYTES or writer.deferred:
            yield from _take(writer, space)
    yield from _take(writer, space)


def _take(writer: Writer, space: Keyspace) -> Iterator[bytes]:
    """Empties the writer, and freezes the buffers that it has left out."""
    parts: list[Iterable[bytes]] = []
    start = 0
    for offset, buffer in writer.deferred:
        parts += [bytes(writer.out[start:offset])], space.freeze(buffer).pieces()
        start = offset
    parts.append([bytes(writer.out[start:])])
    writer.out.clear()
    writer.deferred.clear()
    return filter(None, chain.from_iterable(parts))


def _module(writer: Writer, steps: Iterable[None]) -> Iterator[None]:
    yield from steps
    write_end(writer)


def _strings(writer: Writer, length: int, elements: Iterable[bytes]) -> Iterator[None]:
    writer.length(length)
    for element in elements:
        writer.string(element)
        yield


def _hash(writer: Writer, fields: list[bytes], contents: list[bytes], deadlines: dict[bytes, int]) -> Iterator[None]:
    earliest_ms = min(deadlines.values(), default=0)
    if deadlines:
        writer.integer(earliest_ms, 8)
    writer.length(len(fields))
    for field, content in zip(fields, contents):
        if deadlines:
            writer.length(deadlines[field] - earliest_ms + 1 if field in deadlines else 0)
        writer.string(field)
        writer.string(content)
        yield


def _sorted_set(writer: Writer, members: list[bytes], scores: list[float]) -> Iterator[None]:
    writer.length(len(members))
    for member, score in zip(reversed(members), reversed(scores)):
        writer.string(member)
        writer.double(score)
        yield


def _stream(writer: Writer, node_count: int, runs: list[stream.Run], end: bytearray, form: int) -> Iterator[None]:
    writer.length(node_count)
    for node in chain.from_iterable(map(stream.nodes_of, runs)):
        write_node(writer, node, form == types.STREAM_5)
        yield
    writer.raw(end)
