"""A damaged node reports, and the metadata leader replaces its replicas: stories on the simulated network."""

from contextlib import closing
from dataclasses import replace
from random import Random

import pytest

from makoredis.cluster.balancer import repairs
from makoredis.cluster.topology.members import placement_of
from makoredis.consensus.core import ElectionRule
from makoredis.storage.directory import DataDirectory, successor_of
from tests.sim.cluster.damage.test_identity import KEYS, empty, write_keys
from tests.sim.cluster.starting import Start
from tests.sim.cluster.world import World
from tests.sim.rows import Rows

DEPLOYMENTS = {
    "one shard": {},
    "paxos": {"shards": 2, "election_rule": ElectionRule.PAXOS},
    "factor": {"shards": 2, "replication_factor": 3},
    "spare node": {"size": 4, "shards": 2, "replication_factor": 3},
}


def report(process):
    process.deliver(lambda: process.node.repairs.report("a bit is flipped"))


def discard(process):
    """Does what the node's process does once it is removed, up to the start."""
    process.crash()
    with closing(DataDirectory(process.folder)) as directory:
        directory.put_store_aside(successor_of(directory.read_identity()))
    process.rows = Rows(f"node {process.id}")


def problems(process):
    return "; ".join(process.node.repairs.problems())


def fewest_voters(world):
    groups = [group for each in world.up() for group in each.node.shards.groups.values() if group.is_leader]
    return min((len(group.core.state.configuration.voters) for group in groups), default=3)


def step(world):
    """Lets time pass, and returns whether every repair is over. No group ever loses two voters."""
    world.run(100)
    assert fewest_voters(world) >= 2
    for process in world.up():
        if process.node.repairs.is_removed:
            process.crash()
            Start(process, damage=process.node.repairs.damage.reason)
    return not any(map(problems, world.up()))


def finish(world):
    world.run(500)
    assert any(step(world) for _ in range(600)), [problems(each) for each in world.up()]
    assert fewest_voters(world) == 3
    assert not any(each.node.store.identity.damage for each in world.up())
    assert world.ask(1, ["MGET", *KEYS]) == KEYS


@pytest.mark.parametrize("name", DEPLOYMENTS)
def test_two_damaged_nodes_are_repaired_one_after_the_other(name):
    world = World(**DEPLOYMENTS[name])
    write_keys(world, 1)
    damaged = [world.leader(), world.follower()]
    before = {each.node.identity.directory_id for each in damaged}
    for process in damaged:
        report(process)
    finish(world)
    assert before.isdisjoint(each.node.identity.directory_id for each in damaged)


def test_mutation_without_the_obstacles_a_group_loses_two_voters(monkeypatch):
    monkeypatch.setattr(repairs, "repair_obstacle", lambda *arguments: "")
    world = World()
    report(world.node(2)), report(world.node(3))
    world.until(lambda: fewest_voters(world) < 2)


def test_a_damaged_node_keeps_its_vote_while_another_is_down_and_remembers_after_a_restart():
    world = World()
    write_keys(world, 1)
    damaged, absent = world.leader(), world.follower()
    absent.crash()
    report(damaged)
    world.until(lambda: "would have no majority" in problems(damaged))
    assert world.leader() is not damaged
    damaged.crash(), damaged.start()
    world.run(5000)
    assert fewest_voters(world) == 3 and world.leader() is not damaged
    assert world.ask(damaged.id, "SET still served") == "OK"
    absent.start()
    finish(world)


def test_no_node_is_repaired_from_damaged_copies():
    world = World()
    for process in world.up():
        report(process)
    world.until(lambda: problems(world.node(1)).count("no undamaged node") == 3)
    world.run(3000)
    assert fewest_voters(world) == 3 and world.ask(1, "SET still served") == "OK"


def test_a_repair_waits_for_room():
    world = World()
    write_keys(world, 1)
    damaged = world.follower()
    (damaged.folder / "db" / "000001.ldb").write_bytes(bytes(6 << 20))
    free_bytes, damaged.free_bytes = damaged.free_bytes, 4 << 20
    report(damaged)
    world.until(lambda: "no room" in problems(world.leader()))
    assert fewest_voters(world) == 3 and any("free 9 MB" in line for line in damaged.lines)
    damaged.free_bytes = free_bytes
    finish(world)


@pytest.mark.parametrize("returns", [True, False])
def test_a_node_that_dies_after_its_removal_is_missed(returns):
    world = World()
    write_keys(world, 1)
    damaged = world.node(3)
    report(damaged)
    world.until(lambda: damaged.node.repairs.is_removed)
    damaged.crash()
    for process in world.up():
        process.crash(), process.start()
    world.run(3000)
    assert all("node 3 is being repaired, and is down" in problems(each) for each in world.up())
    if returns:
        damaged.start()
        finish(world)
    else:
        assert world.ask(1, "MAKO REMOVE 3") == "OK"
        world.until(lambda: not any(map(problems, world.up())))


def test_a_node_that_has_lost_its_disk_is_missed_too():
    world = World()
    write_keys(world, 1)
    empty(world.node(3))
    world.until(lambda: placement_of(world.node(1).node.shards.cluster()).repairs)
    world.node(3).crash()
    world.until(lambda: 3 not in world.node(1).node.shards.cluster().members())
    assert "node 3 is being repaired, and is down" in problems(world.node(1))
    world.node(3).start()
    finish(world)


@pytest.mark.sample(4)
@pytest.mark.parametrize("name", DEPLOYMENTS)
@pytest.mark.parametrize("fault", [empty, report])
def test_a_removed_node_returns_although_its_file_does_not_name_the_metadata_leader(name, fault):
    """No file names a further worker, or a node that has joined."""
    world = World(**DEPLOYMENTS[name])
    write_keys(world, 1)
    removed = world.node(3)
    fault(removed)
    world.until(lambda: placement_of(world.node(1).node.shards.cluster()).repairs)
    removed.crash()
    world.until(lambda: 3 not in world.node(1).node.shards.cluster().members())
    world.run(10_000)
    if fault is report:
        discard(removed)
    leader = world.node(1).node.metadata.leader
    addresses = {node: address for node, address in removed.settings.addresses.items() if node != leader}
    removed.settings = replace(removed.settings, addresses=addresses, members=())
    removed.start()
    finish(world)


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 7))])
def test_a_repair_outlasts_crashes(seed):
    rng = Random(seed)
    world = World(seed, **rng.choice(list(DEPLOYMENTS.values())))
    write_keys(world, 1)
    for process in rng.sample(world.up(), 2):
        report(process)
    world.until(lambda: placement_of(world.node(1).node.shards.cluster()).repairs)
    for _ in range(6):
        victim = rng.choice(world.up())
        victim.crash()
        for _ in range(rng.randrange(15)):
            step(world)
        victim.start()
        for _ in range(rng.randrange(25)):
            step(world)
    finish(world)
