"""MAKO REMOVE keeps a shard's last undamaged replica."""

import pytest

from makoredis.cluster.balancer.damage import Damage
from tests.sim.cluster.damage.test_repairs import report
from tests.sim.cluster.world import World


@pytest.mark.parametrize(("factor", "is_down"), [(0, False), (0, True), (3, True)])
def test_the_last_undamaged_node_is_not_removed(monkeypatch, factor, is_down):
    monkeypatch.setattr(Damage, "missing_bytes", lambda _: 1)  # the repairs wait for room
    world = World(replication_factor=factor)
    world.ask(1, "SET a 1")
    if is_down:
        world.node(1).crash()
        world.run(3000)
    report(world.node(2)), report(world.node(3))
    world.run(2000)
    assert "last undamaged replica of shard 1" in str(world.ask(2, "MAKO REMOVE 1"))
    if not is_down:
        assert world.ask(2, "MAKO REMOVE 3") == "OK"
