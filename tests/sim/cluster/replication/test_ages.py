"""A step of the wall clock changes no age of a hold, a save or a refusal."""

import pytest

from makoredis.base.record import wire_encode
from makoredis.cluster.log.hold import Hold
from makoredis.server.transfer.archives import HoldRequest
from tests.sim.cluster.world import Client, World


@pytest.mark.parametrize("skew_us", [3600 * 10**6, -3600 * 10**6])
def test_ages_pass_at_their_own_pace(skew_us):
    world = World(1)
    process, hold = world.node(1), Hold(1 << 20, is_consumer=True, lifetime_us=4 * 10**6)
    world.ask(1, ["CONFIG", "SET", "save", "4 1"], "SAVE", "SET key 1", "AUTH nobody wrong")
    Client(process).say([b"MAKO", b"ARCHIVE", b"HOLD", wire_encode(HoldRequest("", "reader", hold, "reader"))])
    world.run(100)
    process.skew_us = skew_us
    for remains in (True, False):
        world.run(3000)
        assert process.server.archives.info()["feed_consumers"] == remains
        assert bool(process.server.saves.info()["rdb_changes_since_last_save"]) == remains
    (entry,) = world.ask(1, "AUTH nobody wrong", "ACL LOG")
    assert entry[:2] == ["count", 2]
