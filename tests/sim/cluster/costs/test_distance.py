"""Nodes far apart: a write takes one round trip, whichever node the client talks to."""

import pytest

from tests.sim.cluster.world import MS, Client, ShardsWorld, World, replies

WAY_MS = 50
WRITTEN_MS = 8
"""Longer than two simulated disks take one after the other, and the turns of two nodes."""


def test_a_write_takes_one_round_trip_through_any_node() -> None:
    world = World()
    world.message_us = WAY_MS * MS
    for leader in (True, False):
        process = world.leader() if leader else world.follower()
        took = []
        for number in range(40):
            waiter = Client(process, [[b"INCR", b"n"]])
            world.run(250)
            assert len(replies(waiter)) == 1, number
            took.append(waiter.waited_ms())
        assert max(took[-10:]) < 2 * WAY_MS + WRITTEN_MS
    assert waiter.replies == b":80\r\n"


def test_so_does_a_pipeline_that_reads_what_it_writes() -> None:
    world = World()
    world.message_us = WAY_MS * MS
    for number in range(40):
        waiter = Client(world.follower(), [[b"SET", b"k", b"%d" % number], [b"GET", b"k"], [b"STRLEN", b"k"]])
        world.run(250)
    assert waiter.replies == b"+OK\r\n$2\r\n39\r\n:2\r\n"
    assert waiter.waited_ms() < 2 * WAY_MS + WRITTEN_MS


def test_so_does_the_first_one_after_a_change_of_leaders() -> None:
    world = World()
    world.message_us = WAY_MS * MS
    for _ in range(40):
        Client(world.leader(), [[b"INCR", b"n"]])
        world.run(250)
    assert world.ask(1, f"MAKO TRANSFER {world.follower().id} SHARD 1") == "OK"
    world.run(2000)
    waiter = Client(world.follower(), [[b"INCR", b"n"]])
    world.run(500)
    assert waiter.replies == b":41\r\n" and waiter.waited_ms() < 2 * WAY_MS + WRITTEN_MS


@pytest.mark.release
def test_as_does_one_to_any_shard() -> None:
    """And one to several shards two: one to ask their leaders, one until it is final."""
    world = ShardsWorld()
    world.message_us = WAY_MS * MS
    client = Client(world.member(leads=False))

    def wait_for(*words: bytes) -> float:
        began, client.replies = world.clock.now, b""
        client.say([*words])
        while not client.replies:
            world.run(1)
        return (world.clock.now - began) / MS

    keys = [b"k%d" % number for number in range(12)]
    single = [max(wait_for(b"SET", key, b"v") for key in keys) for _ in range(20)]
    several = [wait_for(b"MSET", *(word for key in keys for word in (key, b"w"))) for _ in range(20)]
    assert single[-1] < 2 * WAY_MS + WRITTEN_MS
    assert max(several[-5:]) < 4 * WAY_MS + 2 * WRITTEN_MS


@pytest.mark.parametrize("way_ms", [0, 1])
def test_nothing_more_is_said_where_nodes_are_near(way_ms: int) -> None:
    world = World()
    world.message_us = way_ms * MS + 100
    for _ in range(40):
        Client(world.follower(), [[b"INCR", b"n"]])
        world.run(50)
    assert not any(process.group().knows_early for process in world.processes.values())
