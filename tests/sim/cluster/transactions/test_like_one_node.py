"""What one Redis does holds through any node of three with three shards."""

import pytest

from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import replies


@pytest.fixture
def world():
    return SpreadWorld()


def test_functions_are_listed_within_a_transaction(world):
    world.ask(2, ["FUNCTION", "LOAD", "#!lua name=one\nredis.register_function('f', function() return 1 end)"])
    done, [library] = world.ask(1, "MULTI", "SET a 1", "FUNCTION LIST", "EXEC")
    assert done == "OK" and library[:2] == ["library_name", "one"]


@pytest.mark.parametrize(
    ("before", "after", "holds"),
    [
        ([], ["SWAPDB 0 1"], True),
        (["SET a 1"], ["SWAPDB 1 2"], True),
        (["SELECT 1", "SET {a}other 1"], ["SWAPDB 0 1", "SET {a}other 2"], True),
        (["SET a 1"], ["SWAPDB 0 1"], False),
        (["SELECT 1", "SET a 1"], ["SWAPDB 0 1"], False),
        (["SET a 1"], ["SWAPDB 0 1", "SELECT 1", "DEL a"], False),
        (["SET a 1"], ["DEL a", "SWAPDB 0 1"], False),
        (["SET a 1"], ["SWAPDB 1 2", "SET a 2"], False),
        (["SET a 1"], ["MULTI", "SWAPDB 1 2", "SET a 2", "EXEC"], False),
        (["SET a 1"], ["MULTI", "SET a 2", "SWAPDB 1 2", "EXEC"], False),
        (["SET a 1"], ["SWAPDB 0 1", "SWAPDB 1 2"], False),
        (["SET a 1"], ["FLUSHDB", "SWAPDB 1 2"], False),
    ],
)
def test_swapdb_breaks_only_the_watches_of_keys_that_it_changes(world, before, after, holds):
    world.ask(2, "PING", *before)
    client = world.send(1, "WATCH a")
    world.run(50)
    world.ask(2, *after)
    client.say([b"MULTI"], [b"INCR", b"{a}count"], [b"EXEC"])
    world.run(50)
    assert replies(client)[-1] == ([1] if holds else None)


def test_keys_that_other_leaders_expire_are_counted(world):
    world.ask(1, "SET a 1 PX 5", "SET b 1 PX 5", "SET c 1 PX 5", "SET {a}kept 1 EX 100", "DEL {a}kept")
    world.run(2500)
    assert all("expired_keys:3\r" in world.ask(node, "INFO stats") for node in (1, 2, 3))


def test_monitor_shows_the_commands_of_a_script_on_another_leaders_key(world):
    monitor = world.send(1, "MONITOR")
    world.run(10)
    world.ask(1, ["EVAL", "return redis.call('INCR', KEYS[1])", "1", "a"])
    assert [line.split("] ")[1] for line in replies(monitor) if " lua]" in line] == ['"INCR" "a"']


@pytest.mark.sample(3)
@pytest.mark.parametrize("node", [1, 2, 3])
@pytest.mark.parametrize("listens", ["PSUBSCRIBE __keyspace*", "CLIENT TRACKING ON BCAST", "CLIENT TRACKING ON"])
def test_changes_are_announced_in_order_and_soon(world, node, listens):
    keys = ["a", "b", "c", "{b}2", "{a}2", "{c}2"]
    world.ask(node, "CONFIG SET notify-keyspace-events KA" if listens.startswith("PSUB") else "PING")
    listener = world.send(node, "HELLO 3", listens, ["MGET", *keys])
    world.run(1500)
    before = len(replies(listener))
    for key in keys:
        world.ask(1, f"SET {key} 1")
    world.run(20)
    pushes = replies(listener)[before:]
    named = [[push[2].split(":")[1]] if len(push) == 4 else push[1] for push in pushes]  # BCAST joins a turn's keys
    assert [key for each in named for key in sorted(each, key=keys.index)] == keys
