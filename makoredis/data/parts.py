"""Large collections ⇄ parts of bounded size, so that neither writing nor loading one blocks a node (docs/adr/0003).

A part is a letter and MessagePack; the letters are a file format. The first part has the type, and the following ones
have elements. These are the *base*. Behind it come the effects since then (`makoredis.txn.replica.journal`).

`freeze` gives the base of one moment, however the collection changes while the parts are made. Lists, sorted sets,
streams, sets and arrays are copied on write. A dict cannot be iterated while it changes, so the references in a hash
and in a stream's pending entries are copied at once. That takes less time than the dict took when it last grew.
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import chain, islice
from typing import Any

import msgspec

from makoredis.base.record import changed
from makoredis.data.config import DataConfig
from makoredis.data.effects import ArrayPut, Effect, HashExpire, HashSet, SetAdd, SortedSetPut, decode_effects
from makoredis.data.effects.staging import EFFECTS as EFFECTS
from makoredis.data.encoding_stream import (
    decode_node,
    decode_pending,
    decode_records,
    encode_node,
    encode_outline,
    encode_pending,
    encode_records,
)
from makoredis.data.encoding_stream import decode_stream as decode_outline
from makoredis.data.keyspace import Keyspace
from makoredis.data.values import Array, Hash, List, Set, SortedSet, Stream, Value, stream
from makoredis.data.values.frozen import FrozenBlocks, FrozenItems
from makoredis.data.values.list_blocks import runs_of
from makoredis.data.values.ranking import Ranking
from makoredis.data.values.stream_node import Node

PART_LENGTH = 1024
PART_BYTES = 64 << 10
"""About what a part holds at most, unless a single element is longer."""

ELEMENTS, _DEADLINES, _PENDING, _RECORDS, _CURSOR = b"=", b"d", b"p", b"r", b"c"
LIST, STREAM = b"l", b"x"

_pack = msgspec.msgpack.Encoder().encode
_unpack_length = msgspec.msgpack.Decoder(int).decode
_unpack_texts = msgspec.msgpack.Decoder(tuple[list[bytes]]).decode
_unpack_pairs = msgspec.msgpack.Decoder(tuple[list[bytes], list[bytes]]).decode
_unpack_scores = msgspec.msgpack.Decoder(tuple[list[bytes], list[float]]).decode
_unpack_deadlines = msgspec.msgpack.Decoder(tuple[list[bytes], list[int]]).decode
_unpack_indexed = msgspec.msgpack.Decoder(tuple[list[int], list[bytes]]).decode
_unpack_nodes = msgspec.msgpack.Decoder(list[bytes]).decode


# -- writing


def freeze(value: Value) -> Iterator[bytes]:
    """The parts of a large collection as it is now. It is released when the iterator ends or is dropped."""
    parts = _WRITERS[type(value)](value)
    return chain([next(parts)], parts)  # each writer takes its view before its first part


def _sliced(letter: bytes, *columns: Sequence[Any]) -> Iterator[bytes]:
    """Parts of parallel lists that nobody changes."""
    for start in range(0, len(columns[0]), PART_LENGTH):
        yield from _halved(letter, [column[start : start + PART_LENGTH] for column in columns])


def _halved(letter: bytes, columns: list[Sequence[Any]]) -> Iterator[bytes]:
    half = len(columns[0]) // 2
    if half and sum([sum(map(len, column)) for column in columns if type(column[0]) is bytes]) > PART_BYTES:
        yield from _halved(letter, [column[:half] for column in columns])
        yield from _halved(letter, [column[half:] for column in columns])
    else:
        yield letter + _pack(columns)


def _release(owner: Any, frozen: Any) -> None:
    if owner.frozen is frozen:
        owner.frozen = frozen.earlier
        return
    later = owner.frozen
    while later.earlier is not frozen:
        later = later.earlier
    later.earlier = frozen.earlier


def _write_list(value: List) -> Iterator[bytes]:
    runs = runs_of(value.blocks.copy())
    yield LIST
    for run in runs:
        yield from _sliced(ELEMENTS, run)


def _write_set(value: Set) -> Iterator[bytes]:
    frozen = value.frozen = FrozenItems(value.members, value.frozen)
    try:
        yield b"e"
        while (members := frozen.take(PART_LENGTH)) is not None:
            yield from _sliced(ELEMENTS, members)
    finally:
        _release(value, frozen)


def _write_sorted_set(value: SortedSet) -> Iterator[bytes]:
    blocks = ranked_blocks(value)
    yield b"z" + _pack(len(value))
    for members, scores in blocks:
        yield from _sliced(ELEMENTS, members, scores)


def ranked_blocks(value: SortedSet) -> Iterator[tuple[list[bytes], list[float]]]:
    """Returns the members and scores of a sorted set as it is now, in order and a block at a time."""
    if value.ranking is None:
        return iter([(value.members(0, len(value)), value.scores(0, len(value)))])
    blocks = _ranked_blocks(value.ranking)
    next(blocks)
    return blocks


def _ranked_blocks(ranking: Ranking) -> Iterator[tuple[list[bytes], list[float]]]:
    frozen = ranking.freeze()
    try:
        yield [], []
        while (members := frozen.take()) is not None:
            scores: Any = frozen.take()
            yield members.copy(), scores.tolist()
    finally:
        _release(ranking, frozen)


def _write_hash(value: Hash) -> Iterator[bytes]:
    fields, deadlines = value.fields, {} if value.deadlines is None else value.deadlines.by_name
    elements = _sliced(ELEMENTS, list(fields), list(fields.values()))
    expiring = _sliced(_DEADLINES, list(deadlines), list(deadlines.values()))
    return chain([b"h"], elements, expiring)


def _write_array(value: Array) -> Iterator[bytes]:
    frozen = value.copy()
    yield b"a"
    for indexes, elements in frozen.runs(PART_LENGTH):
        yield from _sliced(ELEMENTS, indexes, elements)
    yield _CURSOR + _pack(frozen.cursor)


def _write_stream(value: Stream) -> Iterator[bytes]:
    frozen, (first, pending) = frozen_nodes(value), around_elements(value)
    yield first
    nodes, size = list[bytes](), 0
    for node in frozen:
        nodes.append(encode_node(node))
        size += len(nodes[-1])
        if size >= PART_BYTES:
            yield of_nodes(nodes)
            nodes, size = [], 0
    if nodes:
        yield of_nodes(nodes)
    yield from pending


def frozen_nodes(value: Stream) -> Iterator[Node]:
    """Returns the nodes of a stream as it is now. Each is to be used before the stream changes again."""
    nodes = _frozen_nodes(value)
    next(nodes)
    return nodes


def _frozen_nodes(value: Stream) -> Iterator[Any]:
    frozen = value.frozen = FrozenBlocks(value.nodes, stream.copy_of, value.frozen)
    try:
        yield None
        while (run := frozen.take()) is not None:
            yield from [run] if isinstance(run, Node) else [node.copy() for node in stream.nodes_of(run)]
    finally:
        _release(value, frozen)


def around_elements(value: List | Stream) -> tuple[bytes, Iterator[bytes]]:
    """The first part, and those that follow the elements, as of now."""
    if isinstance(value, List):
        return LIST, iter(())
    groups = [(name, group.pending.entries) for name, group in value.groups.items()]
    pending = [(name, list(entries), list(entries.values())) for name, entries in groups]
    deliveries = (
        _PENDING + encode_pending(name, ids[at : at + PART_LENGTH], entries[at : at + PART_LENGTH])
        for name, ids, entries in pending
        for at in range(0, len(ids), PART_LENGTH)
    )
    records = iter(()) if value.producers is None else value.producers.records()
    batches = iter(lambda: list(islice(records, PART_LENGTH)), [])
    return STREAM + encode_outline(value), chain(deliveries, (_RECORDS + encode_records(some) for some in batches))


def of_elements(elements: list[bytes]) -> bytes:
    return ELEMENTS + _pack([elements])


def of_nodes(encoded: list[bytes]) -> bytes:
    return ELEMENTS + _pack(encoded)


_WRITERS: dict[type, Callable[[Any], Iterator[bytes]]] = {
    List: _write_list,
    Set: _write_set,
    SortedSet: _write_sorted_set,
    Hash: _write_hash,
    Stream: _write_stream,
    Array: _write_array,
}


# -- loading

_EMPTY: dict[bytes, Callable[[bytes], Value]] = {
    LIST: lambda body: List(),
    b"e": lambda body: Set(),
    b"z": lambda body: SortedSet.with_room(_unpack_length(body)),
    b"h": lambda body: Hash(),
    STREAM: decode_outline,
    b"a": lambda body: Array(),
}


def load_first(part: bytes) -> Value:
    """The collection that the following parts fill."""
    return _EMPTY[part[:1]](part[1:])


def load_all(key: bytes, sequence: Iterator[bytes], config: DataConfig | None = None) -> Value:
    """The collection of all its parts. The configuration decides how its effects fill the nodes of a stream."""
    space = Keyspace(1, config)
    database = space.by_id[0]
    database.put(key, load_first(next(sequence)))
    for part in sequence:
        load_next(space, 0, key, part)
    value = database.get(key)
    assert value is not None
    return value


def load_next(space: Keyspace, db: int, key: bytes, part: bytes) -> int:
    """Adds a part to a key's value. Returns how many effects it had: 0 for a part of the base."""
    letter, body = part[:1], part[1:]
    if letter == EFFECTS:
        effects = decode_effects(body)
        for effect in effects:  # SWAPDB may have moved the key since
            (effect if effect.db == db else changed(effect, db=db)).apply(space)
        return len(effects)
    database = space.database(db)
    value = database.edit(key)
    if letter == _DEADLINES:
        assert isinstance(value, Hash)
        fields, deadlines = _unpack_deadlines(body)
        for field, deadline_ms in zip(fields, deadlines):
            value.set_deadline(field, deadline_ms)
        database.schedule_fields(key, min(deadlines))
    elif letter == _PENDING:
        assert isinstance(value, Stream)
        decode_pending(value, body)
    elif letter == _RECORDS:
        assert isinstance(value, Stream)
        decode_records(value, body)
    elif letter == _CURSOR:
        assert isinstance(value, Array)
        value.cursor = _unpack_length(body)
    else:
        _extend(value, body)
    return 0


def effects_of(kind: type, key: bytes, part: bytes) -> list[Effect]:
    """Returns the effects that add a part of a hash, set, sorted set or array to a key in database 0."""
    letter, body = part[:1], part[1:]
    if letter == _DEADLINES:
        return [HashExpire(0, key, [field], deadline_ms) for field, deadline_ms in zip(*_unpack_deadlines(body))]
    if letter == _CURSOR:
        return [ArrayPut(0, key, [], [], _unpack_length(body))]
    if kind is Array:
        indexes, elements = _unpack_indexed(body)
        return [ArrayPut(0, key, indexes, elements, None)]
    if kind is Hash:
        return [HashSet(0, key, list(chain.from_iterable(zip(*_unpack_pairs(body)))))]
    if kind is Set:
        return [SetAdd(0, key, *_unpack_texts(body))]
    return [SortedSetPut(0, key, list(zip(*_unpack_scores(body))))]


def _extend(value: Value | None, body: bytes) -> None:
    if isinstance(value, List | Set):
        value.extend(*_unpack_texts(body))
    elif isinstance(value, SortedSet):
        value.extend(*_unpack_scores(body))
    elif isinstance(value, Hash):
        value.extend(dict(zip(*_unpack_pairs(body))))
    elif isinstance(value, Array):
        value.extend(*_unpack_indexed(body))
    else:
        assert isinstance(value, Stream)
        for node in _unpack_nodes(body):
            value.append_node(decode_node(node))
