"""PUBSUB: who listens, on whichever node."""

import pytest

from tests.sim.cluster.world import MS, Client, ShardsWorld, World, ask, requests

PUBLISH_IN_SCRIPT = "EVAL return(redis.call('PUBLISH','a','x')) 1 k"


@pytest.mark.parametrize("world_class", [World, ShardsWorld])
def test_every_node_speaks_for_all(world_class: type[World]) -> None:
    world = world_class()
    one, two, three = world.processes.values()
    for process, text in ((one, "SUBSCRIBE a"), (two, "SUBSCRIBE a"), (two, "PSUBSCRIBE x*"), (three, "SSUBSCRIBE s")):
        Client(process, requests(text))
    world.run(500)
    for process in (one, two, three):
        assert ask(world, process, "PUBSUB NUMSUB a b") == b"*4\r\n$1\r\na\r\n:2\r\n$1\r\nb\r\n:0\r\n"
        assert ask(world, process, "PUBSUB CHANNELS") == b"*1\r\n$1\r\na\r\n"
        assert ask(world, process, "PUBSUB NUMPAT / PUBSUB SHARDCHANNELS s*") == b":1\r\n*1\r\n$1\r\ns\r\n"
        assert ask(world, process, "PUBSUB SHARDNUMSUB s") == b"*2\r\n$1\r\ns\r\n:1\r\n"
    two.crash()
    world.run(1000)
    assert ask(world, three, "PUBSUB NUMSUB a / PUBSUB NUMPAT") == b"*2\r\n$1\r\na\r\n:1\r\n:0\r\n"


def test_a_node_that_redirects_speaks_for_itself() -> None:
    """Clients of a Redis Cluster ask all nodes, and sum up."""
    world = World(redirects=True)
    one, two, _ = world.processes.values()
    for process in (one, two):
        Client(process, requests("SUBSCRIBE a"))
    world.run(500)
    assert ask(world, two, "PUBSUB NUMSUB a") == b"*2\r\n$1\r\na\r\n:1\r\n"


@pytest.mark.sample(3)
@pytest.mark.parametrize("text", ["PUBLISH a x", "MULTI / GET k / PUBLISH a x / EXEC", PUBLISH_IN_SCRIPT])
@pytest.mark.parametrize("is_local", [True, False])
def test_a_message_is_heard_once_though_its_leader_is_lost(text: str, *, is_local: bool) -> None:
    world = World()
    leader = world.leader()
    here, there = [process for process in world.processes.values() if process is not leader]
    listener = Client(there, requests("SUBSCRIBE a"))
    world.run(500)
    world.message_us = 50 * MS
    if is_local:
        world.deafen(leader)
    client = Client(leader if is_local else here, requests(text))
    world.run(120)  # the others have it, and the client no answer
    assert b":1\r\n" not in client.replies
    if not is_local:
        leader.crash()
    world.run(4000)
    world.heal()
    world.run(4000)
    assert b":1\r\n" in client.replies
    assert listener.replies.count(b"message") == 1


@pytest.mark.parametrize("world_class", [World, ShardsWorld])
def test_a_message_behind_transactions_is_heard_once(world_class: type[World]) -> None:
    world = world_class()
    listeners = [Client(process, requests("SUBSCRIBE a")) for process in world.processes.values()]
    world.run(500)
    ask(world, world.leader(), "MULTI / INCR k / EXEC / " * 5 + "PUBLISH a x")
    world.run(500)
    assert [listener.replies.count(b"message") for listener in listeners] == [1, 1, 1]
