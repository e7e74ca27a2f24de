"""The mark of an unfinished copy hides the keys from every client, and can be removed."""

from types import SimpleNamespace

import pytest
import redis

import makoredis
from makoredis.base.record import wire_encode
from makoredis.copying.loader.copy_mark import CopyMark
from makoredis.server.state.takeovers import Takeover
from makoredis.server.transfer.standby import Mark
from tests.sim.cluster.world import World


@pytest.mark.parametrize("by_tool", [False, True])
def test_a_mark_that_a_standby_has_copied_can_be_removed(by_tool):
    world = World()
    records = wire_encode([Takeover(b"", "monday.backup", "", b"", None, kind="restore", hides_keys=True)])
    world.send(1).say([b"MAKO", b"STANDBY", b"SETTAKEOVERS", b"", records])
    world.run(500)
    assert "LOADING the restore of monday.backup" in str(world.ask(2, "GET key"))
    if by_tool:
        facts = world.ask(2, "MAKO RESTORE")
        target = SimpleNamespace(facts=dict(zip(facts[::2], facts[1::2])))
        target.ask = lambda *words: world.ask(2, [word.decode() for word in words])
        CopyMark(target, "restore", "tuesday.backup").clear(ends_others=True)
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
