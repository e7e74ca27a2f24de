"""A key stays tracked, whatever becomes of the commands behind its read."""

import pytest

from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import requests

INVALIDATION = b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nb\r\n"


def say(world, client, *commands):
    client.say(*requests(" / ".join(commands)))
    world.run(200)


def is_invalidated(world, client):
    assert INVALIDATION not in client.replies
    world.ask(1, "SET b new")
    world.run(300)
    return INVALIDATION in client.replies


def test_a_refused_script_leaves_the_previous_read_tracked():
    world = SpreadWorld(redirects=True)
    client = world.send(1, "HELLO 3", "CLIENT TRACKING ON")
    say(world, client, "GET b")
    say(world, client, "EVAL return(1) 1 c")
    assert b"-MOVED" in client.replies and is_invalidated(world, client)


@pytest.mark.parametrize("node", [1, 2])
def test_a_woken_command_leaves_the_reads_of_its_pipeline_tracked(node):
    world = SpreadWorld()
    client = world.send(node, "HELLO 3", "CLIENT TRACKING ON")
    for wait, push in [("BLPOP {b}list 0", "RPUSH {b}list job"), ("XREAD BLOCK 0 STREAMS {b}s 0", "XADD {b}s * a job")]:
        client.replies = client.replies[:0]
        say(world, client, "GET b", wait)
        world.ask(1, push)
        world.until(lambda: b"job" in client.replies)
        assert is_invalidated(world, client)


@pytest.mark.parametrize(
    "steps",
    [
        ["WATCH c", "SET c 1", "SET b 1", "GET b", "MULTI / GET b / EXEC"],
        ["WATCH {b}x", "SET {b}x 1", "SET b 1", "GET b", "MULTI / GET b / SET b 2 / EXEC"],
        ["SET b 1", "GET b", "MGET a b"],
        ["MULTI / EVAL return(redis.call('SET','b',1)) 1 b / GET b / EXEC"],
        ["MULTI / SET b 1 / GET b / SETNX b 2 / EXEC"],
        ["SET b 1", "MULTI / GET b / SETNX b 2 / EXEC"],
    ],
    ids=["aborted read", "aborted write", "timeout", "read behind a script", "between writes", "no change"],
)
def test_noloop_keeps_a_read_whose_own_earlier_write_is_announced_late(steps):
    world = SpreadWorld()
    world.ask(1, "CONFIG SET request-timeout-ms 100")
    client = world.send(1, "HELLO 3", "CLIENT TRACKING ON NOLOOP", "GET b")
    world.run(200)
    world.node(3).pause()  # its shard holds back the announcements of all shards
    for step in steps:
        client.say(*requests(step))
        world.run(30)
    world.run(200)
    world.node(3).resume()
    world.run(500)
    assert is_invalidated(world, client)


@pytest.mark.parametrize("node", [1, 3])
def test_the_reads_of_a_block_that_watches_a_hot_key_are_tracked(node):
    world = SpreadWorld()
    client = world.send(node, "HELLO 3", "CLIENT TRACKING ON")
    for number in range(8):
        say(world, client, "WATCH c")
        say(world, client, "MULTI", "INCR c", f"GET {{a}}{number}", "EXEC")
    say(world, client, "WATCH c")
    say(world, client, "MULTI", "INCR c", "GET b", "EXEC")
    assert is_invalidated(world, client)
