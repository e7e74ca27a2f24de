"""Counts a keyspace's memory from its elements, to check the counts that effects keep."""

from makoredis.data.keyspace import Cold, Database
from makoredis.data.values import Document, Hash, List, Set, SortedSet, Stream
from makoredis.data.values.document import measure
from makoredis.data.values.list_blocks import block_bytes
from makoredis.data.values.stream import runs_bytes
from makoredis.data.values.suggestions import Suggestions
from makoredis.data.values.vector_set import VectorSet


def check_value(value):
    if isinstance(value, Hash):
        assert value.payload_bytes == sum(map(len, value.flat()))
    elif isinstance(value, Set | SortedSet):
        assert value.payload_bytes == sum(map(len, value))
    elif isinstance(value, List):
        assert value.resident_bytes == sum(map(block_bytes, value.blocks))
    elif isinstance(value, Stream):
        assert value.resident_bytes == runs_bytes(value.nodes)
        assert value.sums.consumers == sum(len(group.consumers) for group in value.groups.values())
        assert value.sums.pending == sum(len(group.pending) for group in value.groups.values())
    elif isinstance(value, Document):
        assert (value.text_bytes, value.tree_bytes) == measure(value.root)
    elif isinstance(value, Suggestions):
        assert value.payload_bytes == sum(2 * len(text) + len(entry[1]) for text, entry in value.entries.items())
    elif isinstance(value, VectorSet):
        assert value.payload_bytes == sum(map(len, [*value.names, *value.attributes.values()]))


def check_counts(space):
    """Every database counts what a new one with the same keys would."""
    for database in space.by_id:
        if not database.size:
            assert database.counts() == (0, 0)
            continue
        assert database.all_keys() == list(database.keys())
        fresh = Database(database.id)
        fresh.count_uses(database.uses.rng)
        for key in database.keys():  # noqa: SIM118
            value = database.stored(key)
            check_value(value)
            (fresh.put_cold if isinstance(value, Cold) else fresh.put)(key, value)
            fresh.set_deadline(key, database.deadline(key))
        fresh.tally.index_bytes, fresh.tally.indexed_count = database.tally.index_bytes, database.tally.indexed_count
        assert database.counts() == fresh.counts(), "the memory count differs from a recount"
        assert database.tally.volatile_hash_count() == fresh.tally.volatile_hash_count()
        assert database.tally.series == fresh.tally.series
        assert _keys_by_label(database) == _keys_by_label(fresh)
    used = [database for database in space.by_id if database.size]
    assert space.used() == used
    assert space.counts() == tuple(sum(database.counts()[at] for database in used) for at in (0, 1))


def _keys_by_label(database):
    index = database.tally.labels
    return {pair: set(index.keys_with(pair)) for pair in index._keys} if index else {}
