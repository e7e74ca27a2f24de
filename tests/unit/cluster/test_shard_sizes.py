"""The size of a shard, as the planner is told it."""

import pytest

from makoredis.cluster.balancer.sizes import ShardSize
from makoredis.data.keyspace import Keyspace


def filled(pattern, count):
    space = Keyspace()
    for number in range(count):
        space.by_id[0].put(pattern % number, bytes(1000))
    return space


def measured(size, version, steps=100):
    for _ in range(steps):
        size.advance(version, 100)
    return size.bytes


@pytest.mark.parametrize("pattern", [b"key:%d", b"{one slot}:%d"])
def test_the_first_step_gives_an_estimate(pattern):
    assert measured(ShardSize(filled(pattern, 5000)), 1, steps=1) == pytest.approx(5_000_000, rel=0.1)


def test_one_large_key_among_many_counts_once():
    space = filled(b"key:%d", 3000)
    size = ShardSize(space)
    before = measured(size, 1)
    space.by_id[5].put(b"large", bytes(9_000_000))
    assert measured(size, 2) == pytest.approx(before + 9_000_000, rel=0.02)


def test_a_small_change_is_not_reported_and_an_empty_shard_has_no_bytes():
    space = filled(b"key:%d", 1000)
    size = ShardSize(space)
    before = measured(size, 1)
    space.by_id[0].remove(b"key:0")
    assert measured(size, 2) == before
    for number in range(1, 1000):
        space.by_id[0].remove(b"key:%d" % number)
    assert measured(size, 3, steps=1) == 0
