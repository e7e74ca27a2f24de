"""`CONFIG SET shows-cluster` holds for all nodes, or is refused."""

import pytest

from makoredis.base.levels import SHOWN_CLUSTER
from tests.sim.cluster.world import World


@pytest.mark.parametrize(
    ("level", "reply", "value"), [(SHOWN_CLUSTER - 1, "needs feature level 9", "auto"), (SHOWN_CLUSTER, "OK", "no")]
)
def test_all_nodes_show_the_same(level, reply, value):
    world = World(level_max=level)
    assert reply in str(world.ask(1, "CONFIG SET shows-cluster no"))
    assert [world.ask(node, "CONFIG GET shows-cluster") for node in (1, 2, 3)] == [["shows-cluster", value]] * 3
