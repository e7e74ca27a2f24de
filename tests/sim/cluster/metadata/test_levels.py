"""Feature levels: stories on the simulated network. The preset `upgrades` adds faults."""

from dataclasses import replace
from typing import Any

import pytest

from makoredis.base.errors import ClientError, Fatal
from makoredis.cluster.identity.levels import Levels
from makoredis.cluster.net.messages import Consensus
from makoredis.cluster.topology.members import notes_of
from tests.sim.cluster.upgrades import NEW, OLD, use
from tests.sim.cluster.world import Network, World, in_turn
from tests.swarm.connection import ask
from tests.swarm.test_findings import tell


def levels(world: Network) -> set[int]:
    return {process.node.levels.active for process in world.up()}


def status(world: World, node: int) -> dict[str, Any]:
    flat = world.ask(node, "MAKO STATUS LOCAL")
    return dict(zip(flat[::2], flat[1::2]))


def upgrade(world: World, *nodes: int) -> None:
    for node in nodes:
        use(world.node(node), NEW)
        world.run(3000)


def test_a_new_cluster_has_its_highest_level_before_it_answers() -> None:
    world = Network(1, 3, level_max=NEW)
    for process in world.processes.values():
        process.start()
    while not all(process.node.identity.is_admitted for process in world.up()):
        world.clock.run_next()
        assert all(each.node.levels.active == NEW for each in world.up() if each.node.identity.is_admitted)


def test_an_empty_node_does_not_take_its_own_level_for_the_clusters():
    world = Network(1, 3, level_max=NEW)
    world.node(1).start()
    with pytest.raises(ClientError, match=r"^TRYAGAIN"):
        world.node(1).node.levels.require(NEW, "NOVELTY")


def test_founders_with_different_programs_take_the_lower_level() -> None:
    world = Network(1, 3, level_max=NEW)
    world.node(3).settings = replace(world.node(3).settings, level_max=OLD)
    for process in world.processes.values():
        process.start()
    world.run_until(5_000_000)
    assert world.is_led() and levels(world) == {OLD}


def test_finalize_names_what_holds_it_up_and_can_be_repeated() -> None:
    world = World(shards=2, level_max=OLD)
    assert world.ask(1, "MAKO FINALIZE") == "OK" and not status(world, 1)["warnings"]
    upgrade(world, 1)
    world.node(3).crash()
    world.run(5000)
    refusal = str(world.ask(2, "MAKO FINALIZE"))
    assert "node 2 runs" in refusal and "node 3 is down" in refusal and "node 1" not in refusal
    assert "upgrade nodes 2, 3" in status(world, 1)["warnings"][0] and not status(world, 1)["is_finalize_pending"]

    upgrade(world, 3, 2)
    assert levels(world) == {OLD} and status(world, 2)["is_finalize_pending"]
    with pytest.raises(ClientError, match=rf"ERR NOVELTY needs feature level {NEW}.*`makoctl finalize`"):
        world.node(1).node.levels.require(NEW, "NOVELTY")

    assert world.ask(3, "MAKO FINALIZE") == "OK"
    world.until(lambda: levels(world) == {NEW}, 1000)
    world.node(1).node.levels.require(NEW, "NOVELTY")
    before = status(world, 1)
    assert world.ask(1, "MAKO FINALIZE") == "OK"
    assert status(world, 1)["configuration_index"] == before["configuration_index"]
    assert (before["feature_level"], before["is_finalize_pending"], before["warnings"]) == (NEW, 0, [])


def test_a_quiesced_cluster_finalizes() -> None:
    world = World(shards=2, level_max=OLD, quiesce_seconds=1.0)
    upgrade(world, 1, 2, 3)
    world.run(20_000)
    assert all(process.node.is_quiesced() for process in world.up())
    assert world.ask(2, "MAKO FINALIZE") == "OK"
    world.until(lambda: levels(world) == {NEW}, 1000)


def test_a_dead_member_holds_it_up_until_it_is_removed() -> None:
    world = World(size=4, level_max=OLD)
    upgrade(world, 1, 2, 3, 4)
    world.kill(world.node(4))
    world.run(3000)
    assert "node 4 is down" in str(world.ask(1, "MAKO FINALIZE"))
    assert world.ask(1, "MAKO REMOVE 4") == "OK" and world.ask(1, "MAKO FINALIZE") == "OK"
    world.until(lambda: levels(world) == {NEW})


def test_a_node_that_goes_back_as_the_level_rises_is_stopped() -> None:
    world = World(level_max=OLD)
    upgrade(world, 1, 2, 3)
    leader, late = world.leader(0), world.follower(0)
    world.send(leader.id, "MAKO FINALIZE")
    world.until(lambda: notes_of(leader.group(0).core.state.configuration).level == NEW)
    use(late, OLD)
    with pytest.raises(Fatal, match=f"the cluster is at feature level {NEW}"):
        world.run(3000)
    assert late.node.store.identity.level == OLD
    upgrade(world, late.id)
    assert levels(world) == {NEW}


def test_an_added_node_takes_the_level_or_is_refused() -> None:
    world = World(level_max=NEW)
    added = world.join()
    world.until(lambda: added.node.identity.is_admitted)
    assert levels(world) == {NEW}
    with pytest.raises(Fatal, match=f"the cluster is at feature level {NEW}"):
        world.join(level_max=OLD)
        world.run(3000)


def test_a_node_that_loses_its_disk_gets_the_level_again() -> None:
    world = World(level_max=NEW)
    process = world.node(3)
    process.crash(), process.wipe(), process.start()
    world.until(lambda: process.node.identity.is_admitted)
    assert levels(world) == {NEW}


def test_a_standalone_node_needs_no_operator() -> None:
    world = World(size=1, level_max=OLD)
    use(world.node(1), NEW)
    assert levels(world) == {NEW}
    assert world.ask(1, "MAKO FINALIZE") == "OK"


def test_the_workers_of_one_server_need_no_operator() -> None:
    world = World(shards=2, level_max=OLD, labels=in_turn(3, machine=["one"]), replication_factor=1)
    upgrade(world, 1, 2)
    assert levels(world) == {OLD}
    upgrade(world, 3)
    assert levels(world) == {NEW}


def finalize_past_a_late_metadata_replica(run, first, second, late):
    for node in run.nodes():
        node.kill()
        node.is_old = False
    run.await_health()
    run.insist(lambda: run.ctl(run.rng, "transfer", first.id, "--shard", "all").status == 0, "one node leads")
    receivers = late.process.node.inbox.receivers
    receivers[Consensus] = lambda sender, message, step=receivers[Consensus]: message.shard and step(sender, message)
    run.driver.may_be_finalized = True
    ask(first, "MAKO FINALIZE")
    run.driver.sleep(0.3)


def test_a_level_arrives_before_anything_of_it():
    tell("lists,nodes=3,old-release,prefer_spread_leaders=False", finalize_past_a_late_metadata_replica)


def test_mutation_a_level_that_only_the_log_carries_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Levels, "refusal", lambda self, hello: None)
    with pytest.raises(AssertionError, match="a new form has reached node"):
        test_a_level_arrives_before_anything_of_it()
