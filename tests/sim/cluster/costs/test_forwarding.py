"""What a lone SET through another node costs in peer messages, with one shard and with three."""

import pytest

from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import World

SETS = 100


def messages_per_set(world: World, node: int) -> float:
    taken = []
    for process in world.up():
        process.disk_us = (100, 1_000)  # only a leader with a fast disk spares a follower
        take = process.node.inbox.take
        process.node.inbox.take = lambda sender, message, take=take: (taken.append(message), take(sender, message))
    world.delay_us = lambda sender, to: 100
    client = world.send(node, "PING")
    world.run(300)
    taken.clear()
    for _ in range(SETS):
        client.replies = b""
        client.say([b"SET", b"a", b"1"])
        while not client.replies:
            world.run_until(world.clock.now + 50)
    return len(taken) / SETS


@pytest.mark.sample(2)
@pytest.mark.parametrize("which", [0, 1])
@pytest.mark.parametrize(("kind", "shard"), [(World, 1), (SpreadWorld, 3)])
def test_the_node_that_forwards_is_the_one_that_acknowledges(kind: type[World], shard: int, which: int) -> None:
    """Request, entry, acknowledgement and result. The rest is periodic, or goes to the spare with several entries."""
    world = kind()
    followers = [process.id for process in world.up() if process is not world.leader(shard)]
    assert 4 <= messages_per_set(world, followers[which]) < 5.5
