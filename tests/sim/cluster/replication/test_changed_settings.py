"""Nodes restart one at a time with a setting on which their peers rely."""

from dataclasses import replace

import pytest
from msgspec import structs

from makoredis.server.config.parameters import PARAMETERS
from tests.sim.cluster.world import World, replies

USES = ("SELECT 20", "MOVE k 20", "COPY k k DB 20", "SWAPDB 0 20", "EVAL return(redis.call('SELECT',20)) 0")


@pytest.mark.parametrize("ticks", [30, 60])
def test_a_lower_election_timeout_keeps_the_promise_of_the_old_one(ticks, monkeypatch):
    waits = [0]
    world = World(election_ticks=ticks, quiesce_seconds=0.0)
    leader = world.leader()
    followers = [each for each in world.up() if each is not leader]
    world.ask(leader.id, "SET k old")
    world.isolate(leader)
    for each in followers:
        each.crash()
        each.settings = replace(each.settings, election_ticks=10)
        with monkeypatch.context() as patch:
            patch.setattr(each, "stall", waits.append)
            each.start()
        each.pause()  # the world cannot run within a node's start
    world.run(round(1000 * max(waits)))
    for each in followers:
        each.resume()
    assert world.ask(followers[0].id, "SET k new") == "OK"
    client = world.send(leader.id, "GET k")
    world.run(100)
    world.heal()
    world.until(lambda: client.replies)
    assert replies(client) == ["new"]


@pytest.mark.parametrize("shards", [1, 3])
def test_new_databases_are_refused_until_every_node_has_them(shards, monkeypatch):
    world = World(shards=shards)
    monkeypatch.setitem(PARAMETERS, "databases", structs.replace(PARAMETERS["databases"], default="32"))
    world.ask(1, "SET k v")
    for id in (1, 1, 2, 3):
        for request in USES:
            assert "out of range" in str(world.ask(1, request)), request
        client = world.send(1, "GET k", "SELECT 20", "GET k")
        world.until(lambda client=client: len(replies(client)) == 3)
        assert replies(client)[::2] == ["v", "v"]
        world.node(id).crash()
        world.node(id).start()
        world.run(2000)
    assert world.ask(1, "MOVE k 20") == 1
    world.node(2).crash()
    world.node(1).crash()
    world.node(1).start()
    assert world.ask(1, "SELECT 20") == "OK"
