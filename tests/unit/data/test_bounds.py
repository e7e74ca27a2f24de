"""Memory, estimates and counters stay within their bounds, whatever a key's history or content."""

import tracemalloc

import pytest

from makoredis.data import deadline_schedule, hyperloglog, hyperloglog_sparse
from makoredis.data.keyspace import Database
from makoredis.data.uses import USE_COUNT_MAX
from tests.unit.data.test_uses import counting


@pytest.mark.parametrize("repeated_count", [1, 7, 200])
def test_a_deadline_that_is_set_again_takes_no_more_memory(monkeypatch, repeated_count):
    monkeypatch.setattr(deadline_schedule, "REBUILD_AT_ONCE_MAX", 10)
    database, keys = Database(0), [b"%d" % number for number in range(200)]
    for key in keys:
        database.put(key, b"")
        database.set_deadline(key, 1000)
    for number in range(5000):  # as SET and EXPIREAT do
        database.set_deadline(keys[number % repeated_count], 0)
        database.set_deadline(keys[number % repeated_count], 1000)
        assert len(database._schedule) < 4 * len(keys)
    assert {*database.take_due(1000, 5000)} == {*keys}


def test_a_sparse_hyperloglog_with_too_many_runs_is_not_expanded():
    value = hyperloglog_sparse.EMPTY + b"\x7f\xff" * 1000
    tracemalloc.start()
    try:
        with pytest.raises(hyperloglog.Corrupted):
            hyperloglog_sparse.registers(value)
        assert tracemalloc.get_traced_memory()[1] < 1 << 20
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("register", [50, 51, 63])
def test_an_estimate_fits_into_an_integer_reply(register):
    assert hyperloglog.estimate(hyperloglog.histogram(bytes([register] * 16383 + [50]))) == -(2**63)


def test_a_use_at_an_earlier_time_does_not_overflow_the_counter():
    database = counting()
    database.note_use(b"key", 1000, 0, USE_COUNT_MAX)
    database.note_use_now(b"key", 999)
    assert database.use_count(b"key", 1000) == USE_COUNT_MAX
