"""A large heap of deadlines is rebuilt in steps, and answers the same meanwhile."""

from random import Random

import pytest

from makoredis.data import deadline_schedule
from makoredis.data.eviction import sample_volatile
from makoredis.data.keyspace import Database

KEYS = [b"key%d" % number for number in range(100)]


@pytest.fixture
def database(monkeypatch):
    monkeypatch.setattr(deadline_schedule, "REBUILD_AT_ONCE_MAX", 10)
    database = Database(0)
    for key in KEYS:
        database.put(key, b"value")
        database.set_deadline(key, 1)
    return database


def test_refreshed_deadlines_never_rebuild_the_heap_at_once(database, monkeypatch):
    monkeypatch.setattr(deadline_schedule.DeadlineSchedule, "_rebuild", None)
    for deadline in range(2, 2000):
        database.set_deadline(KEYS[deadline % len(KEYS)], deadline)
        database.set_deadline(KEYS[deadline % len(KEYS)], deadline)
        assert len(database._schedule) < 2.5 * len(KEYS)


@pytest.mark.parametrize("seed", range(5))
def test_no_deadline_is_missed_in_the_middle_of_a_rebuild(database, seed):
    rng = Random(seed)
    deadlines = iter(rng.sample(range(2, 10**6), 1000))
    while not 0 < len(database._schedule._old) < 30 * (seed + 1):
        database.set_deadline(rng.choice(KEYS), next(deadlines))
    ordered = sorted((deadline, key) for key, deadline in database.deadlines())
    now = ordered[50][0]
    due = [key for deadline, key in ordered if deadline <= now]
    assert database.next_deadline() <= ordered[0][0]
    assert {key for _ in range(300) for key in sample_volatile(database, rng, 5)} == set(KEYS)
    assert database.earliest_deadline() == ordered[0]
    assert database.take_due(now, len(KEYS)) == due
    assert database.take_due(10**6, len(KEYS)) == [key for _, key in ordered[len(due) :]]
