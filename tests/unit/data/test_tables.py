"""Tables shrink with their contents."""

import gc
import sys
import tracemalloc
from collections.abc import Callable
from typing import Any

import pytest

from makoredis.data.deadlines import Deadlines
from makoredis.data.keyspace import Database
from makoredis.data.uses import RECENT_SPARE
from makoredis.data.values import Hash, Set, SortedSet

NAMES = [b"%d" % number for number in range(20_000)]
KEPT = NAMES[::1000]


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("make", "remove"),
    [
        (lambda: Hash(dict.fromkeys(NAMES, b"")), Hash.remove),
        (lambda: Set(NAMES), lambda value, name: value.discard([name])),
        (lambda: SortedSet(dict.fromkeys(NAMES, 1.0)), SortedSet.remove),
        (lambda: Deadlines(dict.fromkeys(NAMES, 5)), lambda deadlines, name: deadlines.put(name, 0)),
    ],
    ids=["hash", "set", "sorted set", "deadlines"],
)
def test_a_collection_that_is_nearly_emptied_is_small(make: Callable[[], Any], remove: Callable[..., Any]) -> None:
    gone = [name for name in NAMES if name not in KEPT]
    tracemalloc.start()
    try:
        value = make()
        full = tracemalloc.get_traced_memory()[0]
        for name in gone:
            remove(value, name)
        gc.collect()  # empties the free lists
        assert tracemalloc.get_traced_memory()[0] < full // 8
    finally:
        tracemalloc.stop()


def test_a_hash_keeps_its_order_when_it_shrinks() -> None:
    value = Hash(dict.fromkeys(NAMES, b""))
    for name in set(NAMES) - set(KEPT):
        value.remove(name)
    assert list(value.fields) == KEPT


def test_uses_of_missing_keys_are_forgotten_and_those_of_others_are_not() -> None:
    database = Database(0)
    database.put(b"there", b"")
    database.note_use_now(b"there", 8)
    for now_ms, name in enumerate(NAMES, 9):
        database.note_use_now(name, now_ms)
        assert name in database.uses.recent, "it may be about to be written"
    assert len(database.uses.recent) <= RECENT_SPARE + 2 and database.uses.recent[b"there"] >> 8 == 8


def test_a_database_frees_the_deadlines_of_deleted_keys() -> None:
    database = Database(0)
    for name in NAMES:
        database.put(name, b"")
        database.set_deadline(name, 1000 + int(name))
    for name in set(NAMES) - set(KEPT):
        database.remove(name)
    list(database.shrink())
    assert sum(map(sys.getsizeof, database._expires.tables())) < 2000 and len(database._schedule) == len(KEPT)
    assert database.take_due(1 << 40, 100) == KEPT


def test_a_database_may_change_between_the_steps_of_shrinking() -> None:
    database = Database(0)
    for name in NAMES:
        database.put(name, b"")
        database.set_deadline(name, 1000 + int(name))
    for name in set(NAMES) - set(KEPT):
        database.remove(name)
    added = []
    for number, _ in enumerate(database.shrink()):
        if number < 500:
            added.append(b"new%03d" % number)
            database.put(added[-1], b"")
            database.set_deadline(added[-1], 1 << 30)
    assert len(added) > 20 and database.take_due(1 << 40, 1000) == KEPT + added
