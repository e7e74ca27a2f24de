"""A reader of the log, such as an archiver, gets no password from it."""

import pytest

from makoredis.base.record import wire_encode
from makoredis.server.settings.model import decode_settings
from makoredis.server.transfer import archives
from makoredis.server.transfer.archives import ReadRequest
from makoredis.txn.entries import decode_payload
from tests.sim.cluster.world import World

SECRET = "correct-horse"
LOGIN = f"AUTH {SECRET}"
INPUTS = {
    "a user is added": [LOGIN, "ACL SETUSER app on >other-horse +get"],
    "a parameter is set": [LOGIN, "CONFIG SET maxmemory 1gb"],
    "a block reads it": [LOGIN, "MULTI", "SET a 1", "CONFIG GET requirepass", "SET b 1", "EXEC"],
    "a block sets it": [LOGIN, "MULTI", "SET a 1", "CONFIG SET masterauth other-horse", "CONFIG GET *", "EXEC"],
    "a pipeline reads it": [LOGIN, "SET a 1", "CONFIG GET requirepass", "INCR b"],
    "a block with a key reads it": [LOGIN, "MULTI", "MAKO ONCE k", "SET a 1", "CONFIG GET requirepass", "EXEC"],
    "a node joins": [LOGIN, "MAKO JOIN OFFER", "MAKO JOIN ROSTER"],
}


def read_log(process, shard):
    entries = process.server.archives._read(ReadRequest("", shard, process.group(shard).log.base_index, 0))
    assert not entries.has_more
    return [payload for _, payload in entries.payloads]


@pytest.mark.sample(7)
@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.parametrize("name", INPUTS)
def test_no_entry_has_a_password(name, shards):
    world = World(shards=shards)
    assert world.ask(1, f"CONFIG SET requirepass {SECRET}") == "OK"
    world.ask(world.follower().id, *INPUTS[name])
    world.run(200)
    for shard in range(shards + 1):
        assert not any(b"horse" in payload for payload in read_log(world.node(1), shard)), "a horse is in the log"


def test_the_entry_itself_has_the_password(monkeypatch):
    monkeypatch.setattr(archives, "without_secrets", bytes)
    with pytest.raises(AssertionError, match="horse"):
        test_no_entry_has_a_password("a user is added", 1)


def test_the_users_stay_in_the_log():
    world = World()
    world.ask(1, f"CONFIG SET requirepass {SECRET}", LOGIN, "ACL SETUSER app on >other-horse +get")
    effects = [record.effects for each in read_log(world.leader(0), 0) for record in decode_payload(each).transactions]
    settings = decode_settings([each for each in effects if each][-1][0].value)
    assert set(settings.entries) == {b"user default", b"user app"} and b"+get" in wire_encode(settings)
    assert world.ask(2, LOGIN, "CONFIG GET requirepass") == ["requirepass", SECRET]
