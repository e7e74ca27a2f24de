"""A block's commands on the connection and the server cannot be rolled back, or wait for its messages."""

import pytest

from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import World, replies


@pytest.mark.parametrize(
    ("commands", "is_refused"),
    [
        (["SUBSCRIBE x", "PUBLISH x text", "UNSUBSCRIBE x"], True),
        (["PSUBSCRIBE *", "EVAL return(redis.call('PUBLISH','x','text')) 0", "PUNSUBSCRIBE"], True),
        (["PUBLISH x text", "SUBSCRIBE x", "UNSUBSCRIBE x"], False),
        (["SUBSCRIBE x", "UNSUBSCRIBE x", "PUBLISH x text"], False),
    ],
)
def test_a_block_that_would_lose_its_own_message_is_refused(commands, is_refused):
    world = World()
    assert ("send it after EXEC" in str(world.ask(1, "MULTI", "SET k v", *commands, "EXEC"))) == is_refused
    assert world.ask(1, "EXISTS k") == int(not is_refused)


@pytest.mark.parametrize(
    ("write", "error"), [("MSET a 1 b 1", "CLUSTERDOWN"), ("EVAL return(redis.call('INCR','a')) 1 b", "UNKNOWN")]
)
def test_clusterdown_means_that_none_of_them_has_run(write, error):
    """The script begins on this node's shard, and then needs a key of another."""
    world = SpreadWorld()
    world.ask(1, "CONFIG SET request-timeout-ms 2000")
    client = world.send(1, "MULTI", "CONFIG SET slowlog-max-len 7", write, "EXEC")
    world.run(0)
    world.node(2).crash(), world.node(3).crash()
    world.run(6000)
    assert str(replies(client)[-1]).startswith(error)
    assert (world.node(1).server.config.table["slowlog-max-len"] == "7") == (error == "UNKNOWN")


@pytest.mark.parametrize("command", ["SET k v", "GET k"])
def test_a_block_that_would_lose_its_own_notification_is_refused(command):
    world, block = World(), ("MULTI", "PSUBSCRIBE __key*", command, "PUNSUBSCRIBE", "EXEC")
    assert "EXECABORT" not in str(world.ask(1, *block))
    world.ask(1, "DEL k", "CONFIG SET notify-keyspace-events KAm")
    client = world.send(1, *block)
    world.run(100)
    assert "send it after EXEC" in str(replies(client))
