"""Seeds of `make sim` that have found a defect, and short stories that show the same."""

import pytest

from makoredis.cluster.topology.members import placement_of
from makoredis.placement.model import Labels
from tests.sim.cluster.placement.test_balancer import Placed
from tests.sim.cluster.world import MS, World, replies
from tests.sim.run import run

FOUND = {
    "a READONLY DBSIZE left out a closing shard": ("resizing", 2008),
    "a restarted node dropped the commands of a client that had shut down its side": ("placed-foretold", 2004),
    "a new metadata leader founded a shard on dead nodes": ("placed-replicas", 3006),
    "a restarted node served nobody after a failed leadership transfer": ("listening", 7011),
    "abandoned attempts in a lock queue blocked a shard for ten seconds each": ("crowd", 20003),
    "a demoted voter got its vote back without having answered since": ("placed-replicas", 20002),
    "the checker read the replicas during a slot migration": ("listening", 727941635),
    "a checkpoint waited for ever for the timestamp of a rollback": ("lost-majority", 727940342),
    "an emptied node kept the cluster id of a stranger": ("mistakes", 727941525),
    "a transaction that an intact shard's failover had voided was listed as partial": ("lost-majority", 367655610),
    "the checker took every member of a partial group commit for partial": ("lost-majority", 654664424),
}


@pytest.mark.long
@pytest.mark.parametrize(("kind", "seed"), FOUND.values(), ids=FOUND)
def test_the_seed_passes(kind: str, seed: int) -> None:
    outcome = run(seed, kind)
    assert not outcome.problems, outcome.story


def test_no_replica_is_dropped_while_a_new_member_has_yet_to_report() -> None:
    world = Placed(3, 1)
    new = world.add_node(Labels(zone="c"))
    new.crash()
    assert world.ask(1, world.add_command(new.id)) == "OK"
    assert "node 4 was added and has not reported" in str(world.ask(1, "MAKO REMOVE 3"))
    new.start()
    world.settle()
    assert world.mako("REMOVE 3") == "OK"
    world.wait(lambda: world.voters(0) == world.voters(1) == [1, 2, 4])


@pytest.mark.parametrize("waiting", ["PING", "FUNCTION LIST", "SAVE"])
def test_a_restarted_node_finishes_the_commands_of_a_client_that_has_shut_down_its_side(waiting: str) -> None:
    world = World()
    process = world.follower()
    process.crash()
    process.start()
    client = world.send(process.id, "INCR n", waiting, "INCR n")
    client.say()
    world.until(lambda: client.session.closed_reason)
    assert replies(client)[::2] == [1, 2]


def test_a_new_metadata_leader_founds_no_shard_on_a_dead_node() -> None:
    world = Placed(4, 1)
    dead = world.stranger()
    world.kill(dead)
    successor = next(each for each in world.up() if each is not world.leader(0))
    world.run(1000)
    world.transfer(successor, 1)
    world.until(successor.group(0).is_settled)
    assert world.ask(successor.id, "MAKO ADDSHARD 2") == "OK"
    assert dead.id not in placement_of(world.configuration()).replicas[2]


def test_a_snapshot_counts_the_keys_of_a_closing_shard() -> None:
    """Node 3 hears at once that shard 2 is closing, and late that its keys are in shard 1."""
    world = World(shards=2, spreads_leaders=True)
    world.until(lambda: world.node(1).group(1).is_settled() and world.node(2).group(2).is_settled())
    if not world.node(2).group(0).is_leader:
        world.transfer(world.node(2), 0)
    assert world.ask(1, "MSET a 1 b 2 c 3") == "OK"
    client = world.send(3, "READONLY")
    world.run(300)
    world.slow[1, 3] = 300 * MS
    world.send(2, "MAKO REMOVESHARD 2")
    for _ in range(50):
        client.say([b"DBSIZE"])
        world.run(20)
    assert world.node(3).node.shards.slots.shards == (1,)
    assert {*replies(client)[1:]} == {3}
