"""The mark of an unfinished copy hides the keys from every client, and can be removed."""

import pytest
import redis

import makoredis
from makoredis.base.record import wire_encode
from makoredis.server.state.takeovers import Takeover
from makoredis.server.transfer.standby import Mark
from makoredis.txn.shard.floor import Floor
from tests.sim.cluster.metadata.test_authority import LAG_MS, change, led_by_one, set_mark
from tests.sim.cluster.world import MS, World, replies, requests


@pytest.mark.parametrize("by_tool", [False, True])
def test_a_mark_that_a_standby_has_copied_can_be_removed(by_tool):
    world = World()
    records = wire_encode([Takeover(b"", "monday.backup", "", b"", None, kind="restore", hides_keys=True)])
    world.send(1).say([b"MAKO", b"STANDBY", b"SETTAKEOVERS", b"", records])
    world.run(500)
    assert "LOADING the restore of monday.backup" in str(world.ask(2, "GET key"))
    if by_tool:
        assert world.ask(2, "MAKO RESTORE BEGIN restore tuesday.backup 1 checksum token ALL") == "OK"
        assert world.ask(2, "MAKO RESTORE END token") == "OK"
    else:
        assert world.ask(2, "MAKO RESTORE ABANDON") == "OK"
    assert world.ask(3, "GET key") is None


def test_an_embedded_node_hides_the_keys_from_its_program():
    with makoredis.open() as db:
        db.redis().execute_command("MAKO", "RESTORE", "BEGIN", "restore", "monday.backup", 1)
        with pytest.raises(makoredis.DatabaseError, match="restore of monday"):
            db.get(b"key")
        db.redis().execute_command("MAKO", "RESTORE", "ABANDON")
        assert db.get(b"key") is None


def test_an_embedded_standby_treats_its_program_as_any_client():
    with makoredis.open() as db:
        mark = Mark(b"token", "source:1", "history", "consumer", 0, is_copying=True)
        db.redis().execute_command("MAKO", "STANDBY", "SET", "", wire_encode(mark))
        with pytest.raises(makoredis.DatabaseError, match="no complete copy of source:1"):
            db.get(b"key")
        with pytest.raises(redis.ReadOnlyError):
            db.redis().set("key", 1)


def give_token(world, kind, old, new):
    """Gives a copy's record a token, and returns the command with which its writer shows that."""
    if kind == "standby":
        set_mark(world, old.encode(), new.encode())
        return f"MAKO STANDBY ATTACH {new}"
    if kind == "takeover":
        lists = [
            wire_encode([Takeover(each.encode(), "redis:1", "id", b"", None)]) if each else b"" for each in (old, new)
        ]
        client = world.send(1)
        client.say([b"MAKO", b"STANDBY", b"SETTAKEOVERS", *lists])
        world.until(lambda: replies(client))
    else:
        change(world, f"MAKO RESTORE BEGIN {kind} file 0 checksum {new}")
    return f"MAKO RESTORE ATTACH {new}"


@pytest.mark.parametrize("is_mutated", [False, True])
@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.parametrize("kind", ["restore", "import", "takeover", "standby"])
def test_the_leaders_refuse_what_a_lagging_node_has_admitted_under_an_old_token(monkeypatch, kind, shards, is_mutated):
    if is_mutated:
        monkeypatch.setattr(Floor, "refuses", lambda self, version: False)
    world = led_by_one(shards)
    attach = give_token(world, kind, "", "first")
    writers = [world.send(3, attach) for _ in range(2)]
    world.run(300)
    world.slow[3, 1] = LAG_MS * MS
    for writer, text in zip(writers, ("SET a old", "MSET a old b old")):
        assert replies(writer) == ["OK"]
        writer.say(*requests(text))
    world.run(10)
    change(world, give_token(world, kind, "first", "second"), "MSET a new b new")
    world.run(3 * LAG_MS)
    assert (world.ask(1, "MGET a b") == ["new", "new"]) != is_mutated


def test_a_starting_standby_hides_its_keys_until_it_has_seen_its_position():
    world = led_by_one()
    mark = Mark(b"token", "source:1", "history", "consumer", 0, is_copying=False, recoveries=0)
    world.send(1).say([b"MAKO", b"STANDBY", b"SET", b"", wire_encode(mark)])
    standby = world.node(2).server.standby
    standby.tick = lambda: None  # it has not read the position yet
    world.until(lambda: standby.mark is not None)
    assert "no complete copy" in str(world.ask(2, "LLEN list"))
