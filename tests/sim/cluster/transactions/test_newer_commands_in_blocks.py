"""The commands of Redis 8.8 in the lists of commands that use the time, and that a full disk allows."""

import pytest

from makoredis.cluster.group.full_disk import DISK_LOW_TEXT, refusal_for
from makoredis.commands.table import TABLE
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import MS


@pytest.mark.parametrize("watch", [[], ["WATCH {c}1"]], ids=["independent", "locking"])
def test_increx_sets_one_deadline_on_all_shards_of_a_block(watch):
    world = SpreadWorld()
    world.node(3).skew_us = 150 * MS
    world.ask(1, *watch, "MULTI", "INCREX a PX 9000", "INCREX c PX 9000", "EXEC")
    assert world.ask(1, "PEXPIRETIME a") == world.ask(1, "PEXPIRETIME c") > 0


def test_a_full_disk_allows_deleting_the_elements_of_an_array():
    assert not refusal_for(DISK_LOW_TEXT, [TABLE["ARDEL"], TABLE["ARDELRANGE"]])
    assert refusal_for(DISK_LOW_TEXT, [TABLE["ARSET"]])
