"""A checkpoint uses the time between ticks while nobody else needs it. A simulated step captures some 20 keys."""

import pytest

from tests.sim.cluster.world import Client, World

KEYS = 2000


@pytest.fixture
def world():
    world = World(size=1)
    world.ask(1, ["MSET", *(word for number in range(KEYS) for word in (f"key{number}", "value"))])
    world.ask(1, "BGSAVE")
    return world


def test_a_quiet_node_does_not_wait_for_ticks(world):
    world.run(1000)
    assert not world.node(1).node.keepers.is_busy()


def test_clients_come_first(world):
    client = Client(world.node(1))
    for _ in range(1000):
        client.say([b"GET", b"key1"])
        world.run(1)
    assert any(each.is_capturing() for each in world.node(1).node.keepers.checkpointers())
