"""A node whose slot map is out of date finds every key, however often the slots have moved.

A shard remembers where its slots went, not where they are now. Its redirection names whole runs, so it may be older
than what the node knows of the other keys in them.
"""

import pytest

from makoredis.data.slots import slot_of
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import MS, World, replies

KEYS = [f"key:{number}" for number in range(60)]
MOVES = [(2, 2, 4), (1, 2, 1), (0, 1, 3), (0, 1, 2)]
"""The first and last eighth of the slots, and their target. After these, the shards' tables contradict each other."""
EIGHTH = 2048
REQUESTS = {
    "MSET": ["MSET", *(word for key in KEYS for word in (key, "1"))],
    "MGET": ["MGET", *KEYS],
    "a script": ["EVAL", "for _, key in ipairs(KEYS) do redis.call('INCR', key) end return 1", str(len(KEYS)), *KEYS],
}


@pytest.mark.parametrize("name", REQUESTS)
def test_a_redirection_does_not_undo_what_is_known_of_other_keys(name):
    """A node starts with the first slot map, so this stalled requests after a power cut, until the next move."""
    world = World(size=4, shards=4, replication_factor=3)
    for first, last, shard in MOVES:
        assert world.ask(1, f"MAKO MOVE SLOTS {first * EIGHTH} {(last + 1) * EIGHTH - 1} TO {shard}") == "OK"
        world.run(300)
    world.run(1500)
    slots = world.node(1).node.shards.slots
    slots.table = slots.first_table
    client = world.send(1, REQUESTS[name])
    world.until(lambda: replies(client), 2000)
    assert replies(client) == [{"MSET": "OK", "MGET": [None] * len(KEYS), "a script": 1}[name]]


@pytest.mark.parametrize("slow_way", [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)])
def test_a_snapshot_shows_a_key_at_every_moment_of_its_move(slow_way):
    """The leaders' redirections may tell a node of the new owner before its snapshot has the key there."""
    world = SpreadWorld()
    world.ask(1, "SET b value")
    world.run(2500)
    world.slow[slow_way] = 40 * MS
    move, readers = world.send(1, f"MAKO MOVE SLOTS {slot_of(b'b')} {slot_of(b'b')} TO 2"), []
    for _ in range(60):
        readers += [world.send(slow_way[1], mode, "GET b") for mode in ("READONLY", "READWRITE")]
        world.run(10)
    world.until(lambda: all(len(replies(each)) == 2 for each in readers))
    assert replies(move) == ["OK"] and {replies(each)[1] for each in readers} == {"value"}
    assert world.node(slow_way[1]).node.shards.slots.shard_of(b"b") == 2
