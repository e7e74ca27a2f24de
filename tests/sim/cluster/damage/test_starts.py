"""Simulated nodes carry out the outcomes of a start that need other nodes, by the real command line."""

import pytest

from makoredis.base.errors import Fatal
from makoredis.boot.setup.decision import Outcome
from makoredis.storage.directory import intent_files
from tests.sim.cluster.damage.test_identity import KEYS, write_keys
from tests.sim.cluster.starting import Start, join
from tests.sim.cluster.world import World


def await_data(world, process):
    def has_all():
        space = process.is_up and process.has_group() and process.node.shards.snapshot.local[1].space
        return space and all(space.by_id[0].get(key.encode()) for key in KEYS)

    world.until(has_all, 60_000)
    world.until(lambda: all(process.id in each.group(0).core.state.configuration.voters for each in world.up()))
    assert not intent_files(process.folder)


def forget_identities(monkeypatch):
    """No directory proves to the planner whose it is, as if its identity were damaged."""
    monkeypatch.setattr("makoredis.storage.directory.repairable_identity", lambda path: None)


def test_a_node_joins():
    world = World(size=2)
    write_keys(world, 1)
    start = join(world.new_node(), world.follower(0))
    await_data(world, start.process)
    assert start.outcome is Outcome.JOIN and start.process.settings.has_joined


@pytest.mark.sample(2)
@pytest.mark.parametrize("is_interrupted", [False, True])
@pytest.mark.parametrize("outcome", [Outcome.REPAIR, Outcome.REPLACE])
def test_a_node_is_started_for_a_repair(outcome, is_interrupted, monkeypatch):
    if outcome is Outcome.REPLACE:
        forget_identities(monkeypatch)
    world = World()
    write_keys(world, 1)
    process = world.leader()
    before = process.node.identity.directory_id
    process.crash()
    start = Start(process, "--repair")
    if is_interrupted:
        world.run(50)
        start.remove()
        with pytest.raises(Fatal, match="--repair was interrupted"):
            process.start()
        start = Start(process)
    await_data(world, process)
    assert start.outcome is outcome and process.node.identity.directory_id != before


def test_a_replacement_without_the_planner_keeps_the_only_copy(monkeypatch):
    forget_identities(monkeypatch)
    world = World(shards=3, replication_factor=1)
    write_keys(world, 1)
    process = world.follower(0)
    before = process.node.identity.directory_id
    process.crash()
    start = Start(process, "--repair")
    world.until(lambda: not start.is_running, 120_000)
    assert "has no leader; nothing was changed here" in str(start.refusal)
    process.start()
    assert process.node.identity.directory_id == before
    write_keys(world, 1)


def test_a_repair_without_a_majority_is_refused_and_changes_nothing():
    world = World()
    write_keys(world, 1)
    process, absent = world.node(1), world.node(2)
    before = process.node.identity.directory_id
    process.crash(), absent.crash()
    start = Start(process, "--repair")
    world.until(lambda: not start.is_running, 120_000)
    assert "nothing was changed here" in str(start.refusal)
    process.start()
    await_data(world, process)
    assert process.node.identity.directory_id == before
