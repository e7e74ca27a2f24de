"""A failed node costs the others one election, and no more if it keeps failing."""

from random import Random

import pytest

from makoredis.cluster.membership.connectivity import AVOID_SECONDS, FLAP_SECONDS
from makoredis.consensus.core import ElectionRule
from tests.sim.cluster import deployments
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import MS, World, replies

WRITE = "MSET a 1 b 2 c 3"
DEPLOYMENTS = {
    "raft": {},
    "paxos": {"election_rule": ElectionRule.PAXOS},
    "witness": {"witnesses": (3,)},
    "five voters": {"size": 5},
    "shards": {"shards": 3, "spreads_leaders": True},
    "quiet": {"quiesce_seconds": 1.0},
}


def waited_ms(world, node, request=WRITE):
    client = world.send(node.id, request)
    world.until(lambda: client.replies)
    assert replies(client) == ["OK"]
    return client.waited_ms()


@pytest.mark.parametrize("kills", [4, pytest.param(100, marks=pytest.mark.release)])
@pytest.mark.parametrize("name", DEPLOYMENTS)
def test_a_write_waits_for_one_election(name, kills):
    world, rng = World(kills, **DEPLOYMENTS[name]), Random(name)
    world.message_us = MS
    for _ in range(kills):
        world.run(rng.randint(1300, 2500))
        old = world.leader()
        survivor = rng.choice([each for each in deployments.servers(world) if each is not old])
        for _ in range(rng.randrange(2)):
            world.send(survivor.id, WRITE)
        world.run_until(world.clock.now + rng.randrange(5 * MS))
        old.crash() if rng.random() < 0.5 else old.pause()
        assert waited_ms(world, survivor) < 900
        old.resume() if old.is_up else old.start()


def fail(world, node, how, milliseconds):
    """Takes a node away for this long, and returns whether it leads within the next six seconds."""
    {"hang": node.pause, "crash": node.crash, "isolation": lambda: world.isolate(node)}[how]()
    world.run(milliseconds)
    world.heal()
    node.resume() if node.is_up else node.start()
    world.run(6000)
    return any(group.is_leader for group in node.node.shards.groups.values())


@pytest.mark.parametrize(("how", "away_ms"), [("hang", 900), ("hang", 2500), ("crash", 900), ("isolation", 2500)])
def test_a_node_that_keeps_failing_leads_again_only_when_it_has_stayed(how, away_ms):
    world = SpreadWorld()
    node = world.node(1)
    assert [fail(world, node, how, away_ms) for _ in range(4)] == [True, False, False, False]
    world.until(lambda: node.group(1).is_leader, int(1000 * AVOID_SECONDS) - 2000)


def test_a_failure_is_forgotten():
    world = SpreadWorld(quiesce_seconds=1.0)
    assert fail(world, world.node(1), "crash", 1500)
    world.run(int(1000 * FLAP_SECONDS))
    assert fail(world, world.node(1), "crash", 1500)


def test_a_leader_that_hands_over_has_not_failed():
    world = SpreadWorld()
    for _ in range(3):
        world.transfer(world.node(2))
        world.until(lambda: world.node(2).group(1).is_leader)
        world.until(lambda: world.node(1).group(1).is_leader, 3000)


@pytest.mark.parametrize("shape", ["five nodes", "an observer"])
def test_a_deaf_node_does_not_keep_holding_up_the_transactions_of_others(shape):
    world = deployments.begin(1, 3, deployments.LAYOUTS[shape] | {"spreads_leaders": True}, 1)
    deaf, healthy = world.node(4), world.node(1)
    world.cut(*[(each, deaf.id) for each in deaf.peers()], is_noticed=False)
    world.send(deaf.id, "MSET {a}x 1 {b}x 2 {c}x 3")
    world.run(3000)
    for _ in range(5):
        assert waited_ms(world, healthy) < 50
        world.run(70)


@pytest.mark.parametrize("write", [WRITE, "SET a 1"])
def test_a_node_without_a_replica_wakes_a_quiesced_shard_whose_leader_has_hung_for_a_while(write):
    world = World(1, shards=3, size=5, replication_factor=3, spreads_leaders=True, quiesce_seconds=1.0)
    world.run(8000)
    holders = [each for each in world.up() if 3 in each.node.shards.groups]
    next(each for each in holders if each.group(3).is_leader).pause()
    world.run(2400)
    assert waited_ms(world, next(each for each in world.up() if each not in holders), write) < 900


@pytest.mark.parametrize("request_", ["BLPOP b 1", "BZPOPMIN a b 1", "XREAD BLOCK 1000 STREAMS b $"])
def test_the_timeout_of_a_blocking_command_includes_the_failover(request_):
    world = SpreadWorld()
    world.node(1).pause()
    client = world.send(2, request_)
    world.until(lambda: client.replies)
    assert replies(client) == [None] and 999 <= client.waited_ms() < 1100
