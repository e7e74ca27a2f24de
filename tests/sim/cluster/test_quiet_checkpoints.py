"""A checkpoint uses the time between ticks while nobody else needs it. A simulated step captures some 20 keys."""

import pytest

from makoredis.cluster.state.rota import TURN_US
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


def slices_under_load(world, milliseconds):
    """Node, time and allowed seconds of each slice of capturing, while a client writes a thousand times a second."""
    found, client = [], Client(world.leader())

    def load(count):
        for _ in range(count):
            client.say([b"SET", b"key1", b"other"])
            world.run(1)

    def spy(process, pace):
        start = pace.start

        def noted(share):
            found.append((process.id, process.wall_us(), share * pace.seconds))
            return start(share)

        pace.start = noted

    load(300)
    for process in world.up():
        checkpointer = process.node.keepers.of[1].checkpointer
        spy(process, checkpointer.pace)
        checkpointer.state().written.lose_changed()
        checkpointer.request()
    load(milliseconds)
    return found


def test_clients_come_first(world):
    world.until(lambda: not world.node(1).node.keepers.is_busy())
    slices = slices_under_load(world, 150)
    assert len(slices) > 10 and max(seconds for _, _, seconds in slices) <= 0.008
    elapsed = (slices[-1][1] - slices[0][1]) / 1e6
    assert sum(seconds for _, _, seconds in slices[1:]) <= 0.26 * elapsed, "a slice takes no simulated time"


def test_replicas_take_turns():
    world = World(size=3)
    world.ask(1, ["MSET", *(word for number in range(KEYS) for word in (f"key{number}", "value"))])
    slices = slices_under_load(world, 1500)
    by_turn = {}
    for node, wall_us, _ in slices:
        by_turn.setdefault(wall_us // TURN_US, set()).add(node)
    assert all(len(nodes) == 1 for nodes in by_turn.values())
    assert set().union(*by_turn.values()) == {1, 2, 3}
