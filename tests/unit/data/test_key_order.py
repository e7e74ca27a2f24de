"""The ordered index follows its database, also while it is being built."""

from itertools import product
from random import Random

import pytest

from makoredis.data.access import Access
from makoredis.data.database import SLOT_KEYS_MAX
from makoredis.data.effects import Delete, ExchangeDatabases, FlushDatabase, PutValue
from makoredis.data.encoding import encode_value
from makoredis.data.key_order import KeyRange
from makoredis.data.keyspace import Keyspace

EVERYTHING = KeyRange(b"", None)
VALUE = encode_value(b"v")


def ordered(access):
    return [key for key, _ in access.key_range(EVERYTHING)]


def filled(keys):
    access = Access(Keyspace(), Random(0))
    for key in keys:
        access.database.put(key, b"v")
    return access


@pytest.mark.parametrize("tag", [b"", b"{one slot}"])
def test_keys_change_between_the_steps_of_a_build(tag):
    rng, names = Random(1), [b"%s%d" % (tag, number) for number in range(4 * SLOT_KEYS_MAX)]
    access = filled(names[::2])
    database, steps = access.database, 0
    assert database.order is None
    while not access.build_key_order(100):
        steps += 1
        for key in rng.sample(names, 200):
            if database.remove(key) is None:
                database.put(key, b"v")
    assert steps >= 15
    assert ordered(access) == sorted(database.keys())


def test_a_large_slot_is_emptied_and_refilled_during_a_build():
    names = [b"{one slot}%d" % number for number in range(2 * SLOT_KEYS_MAX)]
    access = filled(names)
    assert not access.build_key_order(100)
    for key in names:
        access.database.remove(key)
    for key in names[:10]:
        access.database.put(key, b"v")
    assert ordered(access) == sorted(names[:10])


@pytest.mark.parametrize(
    ("effect", "keys"),
    [
        (PutValue(0, b"b", VALUE, 0), [b"a", b"b", b"c"]),
        (Delete(0, b"a"), [b"c"]),
        (FlushDatabase(0), []),
        (ExchangeDatabases(0, 1), [b"other"]),
    ],
)
def test_effects_and_their_inverses(effect, keys):
    access = filled([b"c", b"a"])
    access.space.databases[1].put(b"other", b"v")
    assert ordered(access) == [b"a", b"c"]
    access.apply(effect)
    assert ordered(access) == keys
    access.rollback()
    assert ordered(access) == [b"a", b"c"]


def test_an_exchange_of_databases_replaces_the_index():
    access = filled([b"old"])
    assert ordered(access) == [b"old"]
    access.database.exchange(filled([b"new"]).database)
    assert ordered(access) == [b"new"]


def test_expired_keys_are_hidden_and_not_counted_against_the_limit():
    access = filled([b"a", b"b", b"c"])
    access.database.set_deadline(b"a", 5)
    access.now_ms = 5
    assert access.key_range(KeyRange(b"", None, 1, has_values=True)) == [(b"b", b"v")]
    assert not access.effects


def test_the_prefix_of_a_range_is_that_of_all_its_keys():
    words = [bytes(word) for length in range(5) for word in product(b"\0\1\2\xfd\xfe\xff", repeat=length)]
    bounds = [word for word in words if len(word) < 3 and not {2, 0xFD} & set(word)]
    for start, end in product(bounds, [*bounds, None]):
        wanted = KeyRange(start, end)
        keys = list(filter(wanted.includes, words))
        if keys:
            longest = max(size for size in range(len(start) + 1) if all(key[:size] == start[:size] for key in keys))
            assert wanted.prefix() == start[:longest], wanted
