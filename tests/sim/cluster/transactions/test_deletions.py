"""DEL works in a transaction that fetches the values of several shards."""

from tests.sim.cluster.world import World


def test_a_block_that_combines_two_shards_and_deletes_a_key():
    world = World(shards=3)
    assert world.ask(1, "MSET a 1 b 2") == "OK"
    assert world.ask(2, "MULTI", "COPY a b REPLACE", "DEL a", "EXEC") == [1, 1]
    assert world.ask(3, "MGET a b") == [None, "1"]
