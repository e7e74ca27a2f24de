"""A script does not change where its connection reads."""

import pytest

from tests.sim.cluster.world import World, replies, requests


@pytest.mark.parametrize("shards", [1, 3])
def test_reads_stay_current_after_a_script_has_called_readonly(shards):
    world = World(shards=shards)
    shard = world.node(1).node.shards.slots.shard_of(b"a")
    former, other = world.leader(shard), world.follower(shard)
    client = world.send(former.id, "SET a old", "EVAL return(redis.call('READONLY')) 0")
    world.run(300)
    world.isolate(former)
    assert world.ask(other.id, "SET a new") == "OK"
    client.say(*requests("GET a"))
    world.run(100)
    world.heal()
    world.until(lambda: len(replies(client)) == 3)
    assert replies(client) == ["OK", "OK", "new"]


def test_readwrite_in_a_script_leaves_the_connection_readonly():
    world = World()
    client = world.send(world.leader().id, "READONLY", "EVAL return(redis.call('READWRITE')) 0")
    world.run(100)
    assert replies(client) == ["OK", "OK"]
    assert client.session.reads_here
