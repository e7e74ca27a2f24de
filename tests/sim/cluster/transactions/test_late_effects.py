"""Neither a write that was given up nor a second commit overrides what was acknowledged after it."""

import pytest

from makoredis.server.execute.leader import Leader
from makoredis.server.request.metadata import Metadata
from makoredis.txn.messages import KeyLock
from tests.sim.cluster.world import ShardsWorld, World, replies, requests

SETS_BOTH = "EVAL redis.call('SET','a','new')return(redis.call('SET',KEYS[1],'new')) 1 b"
LATER = {"MSET a new b new": "new", SETS_BOTH: "new", "RENAME b a": "new", "SET a new": "new", "FLUSHALL": None}


def impatient_world(**settings):
    world = ShardsWorld(**settings)
    for node in world.members:
        world.ask(node, "CONFIG SET request-timeout-ms 1000", "SET b new")
    return world, world.node(1).node.shards.slots.shard_of(b"a")


def then_ask(world, client, text):
    count = len(replies(client))
    client.say(*requests(text))
    world.until(lambda: len(replies(client)) > count)
    return str(replies(client)[-1])


@pytest.mark.parametrize("later", LATER)
def test_a_write_that_is_still_in_the_network_is_fenced(later, monkeypatch):
    world, shard = impatient_world()
    held, take, client = [], Leader.take, world.send(world.follower(shard).id)
    monkeypatch.setattr(Leader, "take", lambda *arguments: held.append(arguments))
    assert then_ask(world, client, "SET a old").startswith("UNKNOWN")
    client.say(*requests(later))
    world.run(300)
    assert len(replies(client)) == 1
    monkeypatch.undo()
    for arguments in held[1:]:
        world.node(arguments[0].shards.node).deliver(lambda arguments=arguments: take(*arguments))
    world.until(lambda: len(replies(client)) == 2)
    assert replies(client)[1] == "OK"
    world.leader(shard).deliver(lambda: take(*held[0]))
    world.run(100)
    assert world.ask(1, "GET a") == LATER[later]


@pytest.mark.parametrize("is_local", [True, False])
def test_a_write_that_waits_for_a_lock_is_fenced(is_local):
    world, shard = impatient_world()
    leader = world.leader(shard)
    participant = leader.group(shard).participant
    client = world.send((leader if is_local else world.follower(shard)).id)
    assert participant.locks.try_lock("other", [KeyLock(0, b"{a}locked", True)])
    assert then_ask(world, client, "MSET a old {a}locked old").startswith("UNKNOWN")
    assert then_ask(world, client, "SET a new") == "OK"
    leader.deliver(lambda: participant.unlock("other"))
    world.run(200)
    assert world.ask(1, "MGET a {a}locked") == ["new", None]


def test_a_fence_that_a_broken_connection_has_lost_is_sent_again(monkeypatch):
    world, shard = impatient_world()
    follower, leader, lost = world.follower(shard), world.leader(shard), []
    client = world.send(follower.id)
    monkeypatch.setattr(Leader, "take", lambda *arguments: lost.append(arguments))
    assert then_ask(world, client, "SET a old").startswith("UNKNOWN")
    world.until(lambda: len(lost) == 2)
    monkeypatch.undo()
    world.cut((follower.id, leader.id))
    world.heal()
    assert then_ask(world, client, "SET a new") == "OK"
    assert world.leader(shard) is leader


def test_a_fence_holds_up_only_its_own_shard():
    world, shard = impatient_world(replication_factor=1)
    client = world.send(world.stranger(shard).id)
    world.leader(shard).pause()
    assert then_ask(world, client, "SET a old").startswith("UNKNOWN")
    assert then_ask(world, client, "MSET b 1 c 2") == "OK"
    assert then_ask(world, client, "SET a new").startswith("CLUSTERDOWN")


FLUSHES = ["FLUSHALL", "MULTI / FLUSHALL / EXEC", "EVAL return(redis.call('FLUSHDB')) 0"]
CREATE = "FT.CREATE i SCHEMA t TEXT"


@pytest.mark.sample(4)
@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.parametrize("first", [*FLUSHES, "FT.DROPINDEX i DD"])
def test_a_second_commit_leaves_a_newer_index(first, shards, monkeypatch):
    world, held, define = World(shards=shards), [], Metadata.define
    world.ask(1, CREATE, "FT.CREATE untouched SCHEMA t TEXT", "HSET old t old")
    monkeypatch.setattr(Metadata, "define", lambda *arguments: held.append(arguments))
    client = world.send(world.follower().id, *first.split(" / "))
    world.until(lambda: held)
    monkeypatch.undo()
    assert world.ask(1, "FT.DROPINDEX i", CREATE, "HSET new t new") == 1
    world.transfer(world.follower(0), 0)
    world.run(300)
    client.process.deliver(lambda: define(*held[0]))
    world.until(lambda: len(replies(client)) == len(requests(first)))
    assert "OK" in replies(client)[-1]
    assert world.ask(1, "FT.SEARCH i * NOCONTENT") == [1, "new"]
    assert ("untouched" in world.ask(1, "FT._LIST")) == (first not in FLUSHES)


def overtaken(first, meanwhile, monkeypatch, shards=1):
    """Runs requests between the two commits of another. Returns the world and the last reply of that request."""
    world, held, define = World(shards=shards), [], Metadata.define
    world.ask(1, CREATE, "FT.DICTADD d old")
    monkeypatch.setattr(Metadata, "define", lambda *arguments: held.append(arguments))
    client = world.send(world.follower().id, *first.split(" / "))
    world.until(lambda: held)
    monkeypatch.undo()
    world.ask(1, *meanwhile)
    client.process.deliver(lambda: define(*held[0]))
    world.until(lambda: len(replies(client)) == len(requests(first)))
    return world, replies(client)[-1]


@pytest.mark.parametrize(("first", "shards"), [("FLUSHALL", 3), (FLUSHES[1], 3), (FLUSHES[2], 1)])
def test_a_flush_leaves_only_the_newer_words_of_a_dictionary(first, shards, monkeypatch):
    world, reply = overtaken(first, ["FT.DICTADD d new"], monkeypatch, shards)
    assert reply in ("OK", ["OK"])
    assert [world.ask(1, "FT._LIST"), world.ask(1, "FT.DICTDUMP d")] == [[], ["new"]]


def test_a_flush_leaves_a_dictionary_that_was_created_again(monkeypatch):
    world, reply = overtaken("FLUSHALL", ["FT.DICTDEL d old", "FT.DICTADD d old"], monkeypatch)
    assert [reply, world.ask(1, "FT._LIST"), world.ask(1, "FT.DICTDUMP d")] == ["OK", [], ["old"]]


def test_the_deletion_of_a_last_word_leaves_a_newer_word(monkeypatch):
    world, reply = overtaken("MULTI / SET a 1 / FT.DICTDEL d old / EXEC", ["FT.DICTADD d new"], monkeypatch)
    assert [reply, world.ask(1, "FT.DICTDUMP d")] == [["OK", 1], ["new"]]


def test_a_second_commit_is_not_overtaken_by_its_own_rolled_back_attempt(monkeypatch):
    world, held, define = World(size=5), [], Metadata.define
    world.ask(1, CREATE)
    leader, node = world.leader(0), world.follower(0)
    monkeypatch.setattr(Metadata, "define", lambda *arguments: held.append(arguments))
    client = world.send(node.id, "FLUSHALL")
    world.until(lambda: held)
    world.cut(*[(leader.id, other) for other in leader.peers()], is_noticed=False)
    node.deliver(lambda: define(*held[0]))
    world.until(lambda: not leader.group(0).participant.space.catalog)
    node.pause()
    others = [each for each in world.up() if each is not leader]
    world.until(lambda: leader.group(0).participant is None and any(each.group(0).participant for each in others))
    world.isolate(leader)
    world.heal()
    world.run(1000)
    world.transfer(leader, 0)
    world.until(lambda: leader.group(0).participant)
    node.resume()
    world.until(lambda: replies(client))
    assert [replies(client), world.ask(1, "FT._LIST")] == [["OK"], []]
