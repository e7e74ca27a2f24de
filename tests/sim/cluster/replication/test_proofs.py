"""Nodes that prove a secret reconnect after faults that interrupt their handshakes."""

import pytest

from tests.sim.cluster.world import World


@pytest.mark.parametrize("seed", range(3))
def test_interrupted_handshakes_are_repeated(seed):
    world = World(seed, secret=b"shared")
    for count in range(1, 5):
        process = world.rng.choice(world.up())
        process.crash()
        process.start()
        world.run(world.rng.randrange(4))
        world.isolate(world.rng.choice(world.up()))
        world.run(world.rng.randrange(300))
        world.heal()
        world.until(lambda: all(len(each.node.transport.connected()) == 2 for each in world.up()))
        assert world.ask(process.id, "INCR count") == count


def test_a_node_with_another_secret_is_left_out():
    world = World(secret=b"shared")
    stranger = world.add_node(secret=b"guessed")
    world.run(3000)
    assert not stranger.node.transport.connected() and not stranger.node.transport.callers.hellos
    assert not any(stranger.id in each.node.transport.callers.hellos for each in world.up())
