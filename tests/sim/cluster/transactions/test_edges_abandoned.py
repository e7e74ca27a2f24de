"""A script whose leader dies over it runs again only if its client still waits."""

import pytest

from tests.sim.cluster.world import World, replies


@pytest.mark.sample(3)
@pytest.mark.parametrize("has_left", [True, False])
@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.parametrize("seed", range(3))
def test_the_next_leader_runs_a_script_only_for_a_client_that_waits(seed, shards, has_left):
    world = World(seed, shards=shards)
    shard = world.node(1).node.shards.slots.shard_of(b"k")
    leader, follower = world.leader(shard), world.follower(shard)
    leader.pause()
    client = world.send(follower.id, ["EVAL", "return redis.call('incr', KEYS[1])", "1", "k"])
    world.run(50)
    if has_left:
        client.say()
    world.run(50)
    leader.crash()
    world.run(4000)
    assert world.ask(follower.id, "GET k") == (None if has_left else "1")
    assert has_left or replies(client) == [1]
