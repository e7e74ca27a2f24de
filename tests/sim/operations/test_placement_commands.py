"""MAKO REMOVE, SET and PLAN."""

import pytest

from makoredis.admin.ctl.balancing import outage_lines
from tests.sim.cluster.placement.test_balancer import Placed, Writer
from tests.sim.cluster.world import World, in_turn, replies


def status(world, node=1):
    return world.ask(node, "HELLO 3", "MAKO STATUS")


@pytest.mark.parametrize("factor", [0, 3])
@pytest.mark.parametrize("through", [1, 3])
def test_nodes_may_be_stopped_as_soon_as_their_removal_is_answered(factor, through):
    world = Placed(3, 2, factor)
    world.ask(1, "MSET a 1 b 2")
    for node in (3, 2):
        client = world.send(min(through, node), f"MAKO REMOVE {node}")
        world.until(lambda client=client: client.replies)
        assert replies(client) == ["OK"]
        world.kill(world.node(node))
    assert world.ask(1, "MSET a 3 b 4", "MGET a b") == ["3", "4"]
    assert not status(world)["is_changing"]


def test_a_removal_shows_as_a_change_until_it_ends_or_is_cancelled():
    world = Placed(4, 4)
    world.slow.update({(sender, to): 40_000 for sender in range(1, 5) for to in range(1, 5)})
    client = world.send(1, "MAKO REMOVE 4")
    world.wait(lambda: (found := status(world))["nodes"][3]["leaving"] and found["is_committed"])
    assert status(world)["is_changing"] and not client.replies
    assert world.mako(world.add_command(4).removeprefix("MAKO ")) == "OK"
    world.until(lambda: client.replies)
    assert str(*replies(client)) == "ERR the removal of node 4 was cancelled"


def test_a_removal_that_loses_its_leader_does_not_claim_to_have_had_no_effect():
    world = Placed(4, 4)
    world.ask(4, "CONFIG SET request-timeout-ms 1000")
    client = world.send(4, "MAKO REMOVE 3")
    world.until(lambda: world.planned())
    world.isolate(world.node(4))
    world.until(lambda: client.replies)
    assert client.replies.startswith(b"-UNKNOWN")


def test_nowait_returns_while_the_node_is_a_member():
    world = Placed(4, 4)
    assert "syntax" in str(world.mako("REMOVE 4 PROGRESS"))
    assert world.mako("REMOVE 4 NOWAIT") == "OK"
    assert 4 in world.configuration().members()
    world.wait(lambda: 4 not in world.configuration().members())


@pytest.mark.sample(1)
@pytest.mark.parametrize("first", [0, 3])
def test_the_factor_changes_in_a_running_cluster_and_survives_restarts(first):
    world = Placed(4, 2, first)
    writer = Writer(world, 1)
    for factor in (2, 4, 0, 3, 2):
        assert world.mako(f"SET replication_factor {factor}") == "OK"
        world.wait(lambda factor=factor: [len(world.voters(shard)) for shard in (1, 2)] == [factor or 4] * 2)
        world.settle()
    writer.check()
    for process in world.up():
        process.crash()
        process.start()
    world.run(4000)
    assert [len(world.voters(shard)) for shard in (1, 2)] == [2, 2]
    assert world.mako("UNSET replication_factor") == "OK"
    world.wait(lambda: [len(world.voters(shard)) for shard in (1, 2)] == [first or 4] * 2)


@pytest.mark.parametrize("factor", [0, 3])
def test_leaders_follow_the_region_and_the_node_that_are_set(factor):
    world = Placed(4, 3, factor, in_turn(4, region=["east", "west"]))
    assert world.mako("SET leader_region west") == "OK"
    world.wait(lambda: {*world.leader_counts()} <= {2, 4})
    assert world.mako("SET preferred_leader 3") == "OK"
    world.wait(lambda: world.leader_counts() == {3: 3})
    assert world.mako("SET preferred_leader 0") == "OK"
    world.wait(lambda: {*world.leader_counts()} <= {2, 4})
    assert status(world)["placement"]["overridden"] == ["leader_region", "preferred_leader"]


def test_values_that_do_not_fit_change_nothing():
    world = Placed(3, 1, labels=in_turn(3, machine="aab"))
    before = world.configuration()
    for words, text in {
        "shards 3": "is not one of: replication_factor,",
        "replication_factor 10": "is not an integer from 0 to 9",
        "replication_factor 0": "need a replication factor",
        "dead_after_ms soon": "dead_after_ms: 'soon'",
        "leader_region mars": "no node that can lead has region 'mars'",
        "preferred_leader 9": "node 9 cannot lead; these can: 1, 2, 3",
        "preferred_leader n1": "is not the id of a node",
    }.items():
        assert text in str(world.mako(f"SET {words}"))
    assert world.configuration() == before


def test_the_plan_says_what_becomes_of_a_dead_node_and_when():
    world = Placed(4, 4)
    world.settle()
    world.kill(world.node(4))
    world.wait(lambda: [each for each in world.mako("PLAN")["down"] if each["down_ms"] > 2000])
    world.wait(lambda: not world.mako("PLAN")["leaderless"])  # a split vote takes longer
    plan = world.mako("PLAN")
    (down,) = plan["down"]
    assert down["down_ms"] + down["dead_in_ms"] == 300_000
    first, *steps = outage_lines(plan)
    assert first.startswith("node 4 has been down for 2 s, and counts as dead in 298 s")
    assert sum("remove the replica on node 4" in line for line in steps) == len(down["shards"]) > 0
    assert world.mako("SET dead_after_ms 3s") == "OK"
    world.wait(lambda: 4 not in world.replica_counts())
    assert [*outage_lines(world.mako("PLAN"))][-1].endswith("counts as dead")


@pytest.mark.parametrize(("factor", "text"), [(0, "nothing is rebuilt"), (3, "no other node can take them")])
def test_the_plan_says_when_nothing_will_happen(factor, text):
    world = World(replication_factor=factor)
    world.kill(world.follower())
    world.run(4000)
    assert text in [*outage_lines(world.ask(world.leader().id, "HELLO 3", "MAKO PLAN"))][-1]
