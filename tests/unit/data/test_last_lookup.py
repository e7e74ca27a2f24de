"""`Database.get` remembers its last key and tag, and overwriting a packed hash keeps its bytes for the undo."""

from random import Random

import pytest

from makoredis.commands.registry import load
from makoredis.data.access import Access
from makoredis.data.database import SLOT_KEYS_MAX
from makoredis.data.effects import ExchangeDatabases, FlushDatabase
from makoredis.data.keyspace import Cold, Keyspace
from makoredis.data.slots import slot_of
from makoredis.data.values import Hash
from tests.recount import check_counts

COMMANDS = load()
KEYS = [b"", b"a", b"{t}", b"{t}a", b"{t}{u}", b"{t", b"{t2}a", b"x{t}a", b"x{t}b", b"{}{t}", b"{}{t}a"]


def run(access, name, *arguments):
    return COMMANDS[name].handler(access, *arguments)


class Disk:
    def __init__(self):
        self.values = {}

    def load(self, key, marker):
        return self.values[marker]


@pytest.mark.parametrize("seed", range(5))
def test_a_lookup_returns_what_the_slot_holds(seed):
    rng, disk = Random(seed), Disk()
    access = Access(Keyspace(), rng)
    database = access.database
    for number in range(SLOT_KEYS_MAX + 1):
        database.put(b"{t}%d" % number, b"")

    def go_cold(key):
        if (value := database.get(key)) is not None:
            marker = Cold(bytes, 0, 1, 1)
            disk.values[marker] = value
            database.put_cold(key, marker)
            assert database.stored(key) is marker

    def undo(key):
        if access.undo:
            access.rollback_to(len(access.effects) - 1, len(access.undo) - 1)

    steps = [
        lambda key: run(access, "SET", key, rng.randbytes(4)),
        lambda key: run(access, "DEL", key),
        lambda key: access.apply(FlushDatabase(0)),
        lambda key: access.apply(ExchangeDatabases(0, 1)),
        go_cold,
        undo,
    ]
    for _ in range(1000):
        key = rng.choice(KEYS)
        for each in access.space.by_id[:2]:
            each.cold = disk
        database.get(key)
        rng.choices(steps, [4, 2, 1, 1, 2, 9])[0](key)
        for each in (key, rng.choice(KEYS)):
            held = database._slots[slot_of(each)].get(each)
            expected = disk.values[held] if isinstance(held, Cold) else held
            assert database.get(each) is expected
            assert database._slots[slot_of(each)].get(each) is expected, "a cold value is loaded"


@pytest.mark.parametrize("seed", range(5))
def test_overwritten_fields_come_back_in_their_order(seed):
    """The hash crosses the limit of packed ones in both directions."""
    rng = Random(seed)
    access, fields, history = Access(Keyspace(), rng), {}, []
    for _ in range(300):
        if history and rng.random() < 0.45:
            count, fields = history.pop()
            access.rollback_to(count, count)
        else:
            history.append((len(access.effects), dict(fields)))
            sizes = [0, 1, 1, 5, 70, 300, 1020, 1500]
            pairs = [(rng.choice([b"", b"a", b"b", b"ab"]), rng.randbytes(rng.choice(sizes))) for _ in range(5)]
            pairs = pairs[: rng.choice([1, 1, 2, 4, 5])]
            added = len({field for field, _ in pairs} - fields.keys())
            assert run(access, "HSET", b"h", *(word for pair in pairs for word in pair)) == added
            fields.update(pairs)
        value = access.database.get(b"h") or Hash()
        assert list(value.fields.items()) == list(fields.items())
        assert len(value) == len(fields) and value.packed == Hash(dict(fields)).packed
        check_counts(access.space)
