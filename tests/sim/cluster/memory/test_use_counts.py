"""A key's LFU counter moves with its value, whichever nodes and shards take part."""

import pytest

from makoredis.data.uses import INITIAL
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import Client, replies

HOT = 200
"""One more use hardly ever raises such a counter."""
TWICE = "redis.call('RENAME',KEYS[1],KEYS[2]);redis.call('RENAME',KEYS[2],KEYS[3])"
MOVES = [
    (["RENAME b {b}new"], 1, 0, "{b}new"),
    (["RENAME b c"], 2, 0, "c"),
    (["SET c old", "RENAME b c"], 2, 0, "c"),
    (["RENAMENX b a"], 3, 0, "a"),
    (["MOVE b 1"], 1, 1, "b"),
    (["MULTI", "RENAME b {b}new", "SET c 1", "EXEC"], 1, 0, "{b}new"),
    (["MULTI", "RENAME b c", "MOVE c 1", "EXEC"], 2, 1, "c"),
    ([f"EVAL {TWICE} 3 b c a"], 3, 0, "a"),
    (["EVAL redis.call('RENAME','b','c') 0"], 2, 0, "c"),
]
"""The requests, and the destination's leader, database and name."""


def call(world, node, *words):
    client = Client(world.node(node), [[str(each).encode("latin-1") for each in words]])
    world.until(lambda: client.replies)
    return replies(client)[0]


def with_payload(length=1, **settings):
    world = SpreadWorld(**settings)
    assert world.ask(1, "CONFIG SET maxmemory-policy allkeys-lfu") == "OK"
    world.run(100)
    return world, world.ask(1, "RPUSH b" + " x" * length, "DUMP b")


@pytest.mark.sample(3)
@pytest.mark.parametrize("length", [1, 2000])
@pytest.mark.parametrize("node", [1, 2, 3])
def test_a_counter_moves_with_its_value(node, length):
    world, payload = with_payload(length)
    for requests, leader, db, key in MOVES:
        assert world.ask(1, "FLUSHALL") == call(world, 1, "RESTORE", "b", 0, payload, "FREQ", HOT) == "OK"
        world.ask(node, *requests)
        assert world.ask(leader, f"SELECT {db}", f"OBJECT FREQ {key}") == HOT, requests
        assert world.ask(node, f"SELECT {db}", f"OBJECT FREQ {key}") == HOT, requests
        assert world.ask(leader, f"SELECT {db}", f"DEL {key}") == 1
        assert INITIAL <= world.ask(1, "SET b new", "OBJECT FREQ b") <= INITIAL + 1, requests


def test_a_script_over_several_shards_restores_and_reads_a_counter():
    world, payload = with_payload()
    call(world, 3, "EVAL", f"redis.call('RESTORE',KEYS[1],0,ARGV[1],'FREQ',{HOT})", 2, "c", "b", payload)
    assert world.ask(2, "OBJECT FREQ c") == HOT
    assert world.ask(3, "EVAL return(redis.call('OBJECT','FREQ',KEYS[1])) 2 c b") == HOT
