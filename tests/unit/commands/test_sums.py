"""Sums of floats are rounded after each addition, as in Redis's modules."""

from random import Random

import pytest

from makoredis.commands.registry import load
from makoredis.data.access import Access
from makoredis.data.aggregation import AGGREGATIONS, BY_NAME
from makoredis.data.keyspace import Keyspace
from makoredis.search.aggregation.reducers import _average, _sum

TENTHS = [0.1] * 10
TOTAL = 0.9999999999999999


@pytest.mark.parametrize("name", BY_NAME)
def test_a_query_and_a_compaction_have_the_same_result(name):
    aggregation = AGGREGATIONS[BY_NAME[name]]
    state = opened = aggregation.opened(0, 10)
    for timestamp, value in enumerate(TENTHS):
        state = aggregation.add(state, [timestamp], [value])
    assert aggregation.result(aggregation.add(opened, range(10), TENTHS)) == aggregation.result(state)


def test_an_average_whose_sum_overflows_is_the_same_in_a_range_and_in_a_compaction():
    values, aggregation = [3e307, 1.2e308, 2e307, 1e308], AGGREGATIONS[BY_NAME[b"AVG"]]
    state = aggregation.initial
    for timestamp, value in enumerate(values):
        state = aggregation.add(state, [timestamp], [value])
    assert aggregation.add(aggregation.initial, range(4), values) == state


def test_the_reducers_of_a_search():
    assert (_sum(TENTHS), _average(TENTHS)) == (TOTAL, TOTAL / 10)


@pytest.mark.parametrize(("function", "expected"), [("sum", TOTAL), ("avg", TOTAL / 10)])
def test_the_functions_of_a_json_path(function, expected):
    commands, access = load(), Access(Keyspace(), Random(1), now_ms=1000)
    commands["JSON.SET"].handler(access, b"key", b"$", f'[{{"a": {TENTHS}}}]'.encode())
    path = f"$[?(@.a.{function}() == {expected!r})].a[0]"
    assert commands["JSON.GET"].handler(access, b"key", path.encode()) == b"[0.1]"
