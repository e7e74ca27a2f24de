"""A leader is ready while a majority answers it, whether or not it has leases."""

import pytest

from makoredis.server.info.cluster import unserved_groups
from tests.sim.cluster.world import World


@pytest.mark.parametrize("lease_reads", [True, False])
def test_a_busy_leader_is_ready_until_it_loses_its_majority(lease_reads):
    world = World(lease_reads=lease_reads)
    leader = world.leader()
    assert world.ask(leader.id, "SET k v") == "OK" and not unserved_groups(leader.server)
    world.isolate(leader)
    world.run(600)
    assert 1 in unserved_groups(leader.server)
