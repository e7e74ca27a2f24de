"""A 64-bit digest of a key's value and deadline, by which replicas compare their data (docs/adr/0143).

Equal values have equal digests, whatever their history: the order of a hash table, the cuts between a list's blocks,
the encoding, and whether the value is on disk do not count. Digests are compared between programs, so a change of
what is hashed needs a new feature level.

A digest is the sum of *terms*. Each function here takes its view of the value at once, by copying references or
on write, and returns an iterator that computes one term per step, however the value changes meanwhile.
"""

from array import array
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, islice
from typing import Any, Final

from msgspec import structs
from xxhash import xxh3_64, xxh3_64_intdigest

from makoredis.base.errors import BadValue
from makoredis.base.record import wire_encode
from makoredis.data.keyspace import Keyspace
from makoredis.data.parts import frozen_nodes, ranked_blocks
from makoredis.data.rdb.steps import value_pieces
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.data.values import Array, Hash, List, Set, SortedSet, Stream, Value
from makoredis.data.values.list_blocks import runs_of
from makoredis.data.values.stream_group import Pending
from makoredis.data.values.stream_producers import Producers
from makoredis.data.values.suggestions import Suggestions
from makoredis.data.values.t_digest import TDigest
from makoredis.data.values.vector_set import VectorSet

MISSING: Final = 0
"""The digest of a key that does not exist."""
MARKED: Final = 1
"""The digest of a key that is marked as damaged."""
LIBRARIES_DB: Final = -1
CATALOG_DB: Final = -2
"""In a comparison, function libraries and search definitions count as the keys of these databases."""
STEP_ELEMENTS = 512
STEP_BYTES = 1 << 20
_MASK: Final = (1 << 64) - 1

Terms = Iterator[int]


def key_terms(space: Keyspace, db: int, key: bytes) -> Terms:
    """Returns the terms of a key as it is now. In `SLOT_TABLE_DB`, every key stands for the slot table.

    Raises: Unreadable for a value on disk, as do the steps.
    """
    if db == SLOT_TABLE_DB:
        return iter(() if space.slot_table is None else (xxh3_64_intdigest(space.slot_table.encode()),))
    if db < 0:
        content = definitions(space, db).get(key)
        return iter(() if content is None else (xxh3_64_intdigest(content),))
    database = space.by_id[db]
    try:
        value = database.scan(key)
    except BadValue:
        return iter((MARKED,))
    if value is None:
        return iter(())
    kind = "bytes" if isinstance(value, bytearray) else type(value).__name__
    return chain((_term(kind, database.deadline(key)),), _value_terms(value, space))


def definitions(space: Keyspace, db: int) -> dict[bytes, bytes]:
    """Returns the entries of `LIBRARIES_DB` or `CATALOG_DB`."""
    return space.libraries if db == LIBRARIES_DB else space.catalog


def total(terms: Iterable[int]) -> int:
    """Returns the digest of which these are all terms."""
    return sum(terms) & _MASK


def _value_terms(value: Value, space: Keyspace) -> Terms:
    if isinstance(value, bytes) and len(value) <= STEP_BYTES:
        return iter((xxh3_64_intdigest(value),))
    if isinstance(value, bytes):
        return _in_order(memoryview(value)[at : at + STEP_BYTES] for at in range(0, len(value), STEP_BYTES))
    if isinstance(value, bytearray):
        return _in_order(space.freeze(value).pieces() if len(value) > STEP_BYTES else [bytes(value)])
    if isinstance(value, List):
        return _sequence(runs_of(value.blocks.copy()))
    if isinstance(value, Set):
        return (sum(map(xxh3_64_intdigest, some)) for some in _slices(value.members.copy()))
    if isinstance(value, SortedSet):
        return _ranked(ranked_blocks(value))
    if isinstance(value, Hash):
        fields, deadlines = value.fields, {} if value.deadlines is None else value.deadlines.by_name
        return chain(_pairs(list(fields), list(fields.values())), _rows(list(deadlines), list(deadlines.values())))
    if isinstance(value, Stream):
        return _stream(value)
    if isinstance(value, Array):
        return chain((_term(value.cursor),), (_term(*run) for run in value.copy().runs(STEP_ELEMENTS)))
    if isinstance(value, VectorSet):
        return _vector_set(value)
    if isinstance(value, Suggestions):
        return _rows(list(value.entries), list(value.entries.values()))
    if isinstance(value, TDigest):  # its centroids depend on when a replica last loaded it
        return iter((_term(value.compression, float(value.total), value.lowest, value.highest),))
    return _in_order(value_pieces(value, space)[1])


def _term(*fields: Any) -> int:
    return xxh3_64_intdigest(wire_encode(fields))


def _slices(items: Sequence[Any]) -> Iterator[Sequence[Any]]:
    return (items[at : at + STEP_ELEMENTS] for at in range(0, len(items), STEP_ELEMENTS))


def _in_order(pieces: Iterable[bytes | memoryview]) -> Terms:
    hasher = xxh3_64()
    for piece in pieces:
        hasher.update(piece)
        yield 0
    yield hasher.intdigest()


def _sequence(runs: Iterable[Sequence[bytes]]) -> Terms:
    contents, lengths = xxh3_64(seed=1), xxh3_64(seed=2)
    for run in runs:
        contents.update(b"".join(run))
        lengths.update(array("Q", map(len, run)).tobytes())
        yield 0
    yield contents.intdigest() + lengths.intdigest()


def _ranked(blocks: Iterable[tuple[list[bytes], list[float]]]) -> Terms:
    hasher = xxh3_64()

    def members() -> Iterator[list[bytes]]:
        for some, scores in blocks:
            hasher.update(array("d", scores).tobytes())
            yield some

    yield from _sequence(members())
    yield hasher.intdigest()


def _pairs(names: list[bytes], contents: list[bytes]) -> Terms:
    """Each content is hashed with its name's hash as the seed, which is three times as fast as `_rows`."""
    for some_names, some in zip(_slices(names), _slices(contents)):
        yield sum(map(xxh3_64_intdigest, some, map(xxh3_64_intdigest, some_names)))


def _rows(*columns: Sequence[Any]) -> Terms:
    """The rows of parallel columns count in any order."""
    return (sum(map(_term, *some)) for some in zip(*map(_slices, columns)))


def _stream(value: Stream) -> Terms:
    outline = [_term(str(value.last_id), str(value.max_deleted_id), value.entries_added)]
    pending = []
    for name, group in value.groups.items():
        outline.append(_term(name, str(group.last_id), group.entries_read))
        outline += [_term(name, consumer, each.seen_ms, each.active_ms) for consumer, each in group.consumers.items()]
        pending.append((name, list(group.pending.entries), list(group.pending.entries.values())))
    nodes = frozen_nodes(value)
    entries = (sum([_term(str(id), fields) for id, fields in node.read(0, node.count)]) for node in nodes)
    deliveries = (
        sum([_term(name, str(id), _delivery(each)) for id, each in zip(*some)])
        for name, ids, items in pending
        for some in zip(_slices(ids), _slices(items))
    )
    return chain(outline, entries, deliveries, () if value.producers is None else _producers(value.producers))


def _delivery(pending: Pending) -> dict[str, Any]:
    """Returns the fields of a pending entry. Unless it is released, they are those of programs below level 9."""
    fields = structs.asdict(pending)
    if not pending.release:
        del fields["release"]
    return fields


def _producers(value: Producers) -> Terms:
    records = value.records()
    batches = iter(lambda: list(islice(records, STEP_ELEMENTS)), [])
    terms = (sum([_term(name, idempotent_id, str(id)) for name, idempotent_id, id in some]) for some in batches)
    return chain([_term(value.duration_seconds, value.size_max, value.added, value.duplicates)], terms)


def _vector_set(value: VectorSet) -> Terms:
    names, attributes, vectors = value.names.copy(), value.attributes.copy(), bytes(value.vectors)
    size = value.form.vector_bytes()
    return (
        sum([_term(names[at], attributes.get(names[at], b""), vectors[at * size : (at + 1) * size]) for at in some])
        for some in _slices(range(len(names)))
    )
