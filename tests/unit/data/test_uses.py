"""Counting uses as Redis's LFU policies do."""

from random import Random

import pytest

from makoredis.data.access import Access
from makoredis.data.keyspace import Database, Keyspace
from makoredis.data.uses import INITIAL
from tests.unit.data.test_counts import COMMANDS

MINUTE_MS = 60_000


def counting() -> Database:
    database = Database(0)
    database.count_uses(Random(1))
    return database


def test_a_counter_grows_more_slowly_the_higher_it_is() -> None:
    database, counts = counting(), []
    for _ in range(10_000):
        database.note_use_now(b"k", 0)
        counts.append(database.use_count(b"k", 0))
    assert counts[:2] == [INITIAL, INITIAL + 1]
    assert 10 < counts[100] < 20 < counts[-1] < 70


def test_a_counter_goes_down_by_the_minute() -> None:
    database = counting()
    database.note_use(b"k", 0, 0, 9)
    assert database.use_count(b"k", MINUTE_MS - 1) == 9
    assert database.use_count(b"k", 3 * MINUTE_MS) == 6
    assert database.use_count(b"k", 99 * MINUTE_MS) == 0
    assert database.use_count(b"other", 0) == 0


def test_counting_begins_and_ends_with_the_policy() -> None:
    database = Database(0)
    database.note_use_now(b"k", 5)
    assert database.use_count(b"k", 5) == 0
    database.count_uses(Random(1))
    database.note_use(b"often", 5, 0, 200)
    assert (database.use_count(b"k", 5), database.use_count(b"often", 5)) == (INITIAL, 200)
    database.count_uses(None)
    database.note_use(b"k", 5000, 3000, None)
    assert database.last_use(b"k", 6000) == 2000


@pytest.mark.parametrize(
    ("line", "db", "key"), [("RENAME hot b", 0, b"b"), ("RENAMENX hot c", 0, b"c"), ("MOVE hot 1", 1, b"hot")]
)
def test_a_counter_moves_with_its_value(line: str, db: int, key: bytes) -> None:
    space = Keyspace(2)
    for database in space.by_id:
        database.count_uses(Random(1))
    access, first = Access(space, Random(1), 0, 5), space.by_id[0]
    for name, count in ((b"hot", 200), (b"b", 50)):
        first.put(name, b"value")
        first.note_use(name, 5, 0, count)
    command, *words = line.split()
    COMMANDS[command].handler(access, *map(str.encode, words))
    COMMANDS["SET"].handler(access, b"hot", b"new")
    assert (space.by_id[db].use_count(key, 5), first.use_count(b"hot", 5)) == (200, INITIAL)
