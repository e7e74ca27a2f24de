"""The LRM policies see the changes, and not the reads, of transactions over several shards."""

import pytest

from tests.sim.cluster.world import World

COPY = "return redis.call('SET', KEYS[2], redis.call('GET', KEYS[1]))"


@pytest.mark.parametrize(
    "requests",
    [["COPY a b REPLACE"], [["EVAL", COPY, "2", "a", "b"]], ["MULTI", "GET a", "INCR b", "EXEC"]],
    ids=["fetched", "script", "block"],
)
def test_a_transaction_over_two_shards_resets_the_idle_time_of_what_it_changes(requests):
    world = World(shards=3)
    table = world.node(1).server.node.shards.slots
    assert table.shard_of(b"a") != table.shard_of(b"b")
    assert world.ask(1, "CONFIG SET maxmemory-policy allkeys-lrm") == world.ask(1, "MSET a 1 b 2") == "OK"
    world.run(3000)
    world.ask(2, *requests)
    assert [world.ask(3, f"OBJECT IDLETIME {key}") for key in "ab"] == [3, 0]
