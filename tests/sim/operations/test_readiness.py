"""A node is ready when it has its votes and can serve some shard."""

import pytest

from makoredis.base.ids import NodeId
from makoredis.health.readiness import Readiness
from makoredis.placement.model import Labels
from tests.sim.cluster.placement.test_balancer import Placed
from tests.sim.cluster.system import System
from tests.sim.cluster.world import World


def obstacle(process, readiness=None):
    running, System.current = System.current, process
    try:
        return (readiness or Readiness(process.server)).obstacle()
    finally:
        System.current = running


@pytest.mark.parametrize("factor", [0, 3])
def test_a_new_node_is_not_ready_before_every_shard_has_its_vote(factor):
    world = Placed(3, 6, factor)
    world.kill(world.node(3))
    world.wait(lambda: world.mako("REMOVE 3 NOWAIT") == "OK" and 3 not in world.configuration().members())
    metadata = world.leader(0).group(0).core.state
    world.until(lambda: metadata.log.commit_index >= metadata.membership.index)  # else the ADD is told to try again
    new = world.add_node(Labels(zone="c"))
    assert obstacle(new)
    world.send(1, world.add_command(new.id))
    world.until(lambda: not obstacle(new), 30_000)
    assert [world.voters(shard) for shard in range(7)] == [[1, 2, 4]] * 7


@pytest.mark.parametrize(("size", "factor"), [(3, 0), (3, 3), (4, 3)])
def test_a_node_with_an_emptied_disk_is_ready_only_when_every_shard_has_its_copies_again(size, factor):
    world = Placed(size, 6, factor)
    world.ask(1, "MSET a 1 b 2 c 3")
    emptied = world.node(3)
    emptied.crash()
    emptied.wipe()
    emptied.start()
    assert "is empty" in obstacle(emptied)
    world.until(lambda: not obstacle(emptied), 60_000)
    for shard in world.numbers:
        voters = [each for each in world.holders(shard) if each.id in each.group(shard).core.state.configuration.voters]
        assert len(voters) >= 3


def test_a_shard_without_a_majority_leaves_the_nodes_ready_also_after_a_restart():
    world = Placed(5, 5)
    world.settle()
    metadata = {*world.voters(0)}
    lost = next(
        pair
        for shard in world.numbers
        for pair in [[node for node in world.voters(shard) if node not in sorted(metadata)[:2]][:2]]
        if len(pair) == 2
    )
    for node in lost:
        world.kill(world.node(node))
    world.run(4000)
    assert not world.is_led()
    restarted = world.up()[-1]
    restarted.crash()
    restarted.start()
    world.until(lambda: not any(obstacle(each) for each in world.up()))


def test_healing_takes_no_node_out_of_service():
    world = Placed(4, 4, dead_after_seconds=2)
    world.wait(lambda: not any(obstacle(each) for each in world.up()))
    probes = {each: Readiness(each.server) for each in world.up()[:3]}
    assert not any(obstacle(*probe) for probe in probes.items())
    world.kill(world.node(4))
    world.run(1500)
    while not world.is_led() or 4 in world.replica_counts():  # a transfer leaves a moment without a leader
        world.run(5)
        assert not any(obstacle(*probe) for probe in probes.items())


def test_a_witness_and_an_observer_are_ready_and_a_removed_node_is_not():
    world = World(witnesses=(NodeId(3),))
    observer = world.join(Labels(is_observer=True))
    world.until(lambda: not any(obstacle(each) for each in world.up()))
    assert world.ask(1, f"MAKO REMOVE {observer.id}") == "OK"
    world.until(lambda: obstacle(observer))
