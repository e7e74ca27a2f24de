"""The table of deadlines behaves as one dict, divided or not, and the two ways to compute a slot agree."""

from random import Random

from makoredis.data import slots
from makoredis.data.key_deadlines import DIVIDED_FROM, KeyDeadlines


def test_it_equals_a_dict_while_it_grows_and_shrinks():
    rng, table, model = Random(1), KeyDeadlines(), {}
    for number in range(DIVIDED_FROM + 20_000):
        key = b"{tag}%d" % (number if number % 10 else rng.randrange(number + 1))
        assert table.swap(key, number + 1) == model.get(key, 0)
        model[key] = number + 1
    assert max(map(len, table.tables())) < 1000
    assert dict(table.items()) == model and len(table) == len(model)
    for key in list(model)[100:]:
        assert table.pop(key) == model.pop(key) and key not in table and table.pop(key) == 0
    list(table.shrink())
    assert table.tables() == [model] and all(table.get(key) == model[key] for key in table)


def test_the_slot_by_table_is_the_slot_by_library():
    rng = Random(1)
    for _ in range(3000):
        key = bytes(rng.choice(b"{}a\x00\xff" if rng.random() < 0.2 else range(256)) for _ in range(rng.randrange(30)))
        assert slots.by_table(key) == slots._hashed(key)
