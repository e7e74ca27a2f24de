"""A leader that is paused in the middle of a turn serves no read by the lease that it had when the turn began."""

import pytest

from makoredis.cluster.group.replica import Roster
from tests.sim.cluster.world import MS, World, replies, requests

READS = [
    (3, "MGET a b"),
    (3, "GET a"),
    (3, "EVAL_RO return{redis.call('GET',KEYS[1]),redis.call('GET',KEYS[2])} 2 a b"),
    (3, "KEYS *"),
    (1, "FT.SEARCH i *"),
    (1, "MULTI / SELECT 0 / GET a / EXEC"),
]


def read_at_the_old_leader(shards, read):
    world = World(shards=shards)
    world.ask(1, "MAKO TRANSFER 1 SHARD ALL")
    world.until(lambda: all(group.is_serving() for group in world.node(1).node.shards.replicas.values()))
    world.ask(1, "FT.CREATE i SCHEMA t TEXT", "MSET a old b old", "FT.SEARCH i *")
    world.run(2500)
    reader = world.send(1, "PING")

    def meanwhile():
        assert world.ask(2, "SET a new", "HSET new t new") == 1
        reader.say(*requests(read))

    world.node(1).pause_within_turn(MS)
    world.clock.after(MS, meanwhile)
    world.until(lambda: len(replies(reader)) > len(requests(read)))
    return str(replies(reader)[-1])


@pytest.mark.parametrize("shards, read", READS)
def test_a_read_shows_what_the_successor_has_acknowledged(shards, read):
    assert "new" in read_at_the_old_leader(shards, read)


@pytest.mark.parametrize("shards, read", [READS[0], READS[4]])
def test_a_lease_that_does_not_read_the_clock_is_noticed(shards, read, monkeypatch):
    monkeypatch.setattr(Roster, "late_ticks", lambda roster: 0)
    assert "new" not in read_at_the_old_leader(shards, read)
