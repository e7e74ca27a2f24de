"""A witness stores no data, so WAIT, WAITAOF and `connected_slaves` do not count it."""

import pytest

from tests.sim.cluster.world import World


@pytest.mark.parametrize("copies", [0, 1])
def test_only_copies_of_the_data_are_counted(copies):
    world = World(witnesses=(1,))
    leader = world.leader().id
    if not copies:
        world.kill(world.node(5 - leader))
        world.run(3000)
    for node in (leader, 1):
        for wanted in (1, 2):
            assert world.ask(node, "SET k v", f"WAIT {wanted} 300") == copies
            assert world.ask(node, "SET k v", f"WAITAOF 0 {wanted} 300")[1] == copies
    assert f"connected_slaves:{copies}\r\n" in world.ask(leader, "INFO replication")
