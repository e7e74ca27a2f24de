"""`CONFIG SET shows-cluster` holds for all nodes."""

from tests.sim.cluster.world import World


def test_all_nodes_show_the_same():
    world = World()
    assert world.ask(1, "CONFIG SET shows-cluster no") == "OK"
    assert [world.ask(node, "CONFIG GET shows-cluster") for node in (1, 2, 3)] == [["shows-cluster", "no"]] * 3
