"""Clients of a cluster that are told where to go (`redirect: moved`)."""

from functools import partial
from random import Random
from unittest.mock import Mock

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.group.replica import ShardReplica
from tests.sim.cluster.node import Process
from tests.sim.cluster.world import Client, ShardsWorld, replies


def hops(world: ShardsWorld, process: Process, hops_max: int) -> int:
    """How often a client is sent on that asks this node for a key of the first shard."""
    for count in range(hops_max):
        client = Client(process)
        client.say([b"GET", b"b"])
        world.run(1)
        if not client.replies.startswith(b"-MOVED"):
            return count
        process = world.processes[NodeId(int(client.replies.rpartition(b":")[2]))]
    return hops_max


def hand_over(replica: ShardReplica, target: NodeId) -> None:
    if replica.is_leader and replica.has_lease():
        replica.transfer_leadership(target)


def test_nobody_is_sent_in_circles_during_elections() -> None:
    """Clients follow a few redirections, and then give up."""
    world = ShardsWorld(redirects=True)
    world.message_us = 20_000
    rng = Random(1)
    seen = set()
    for _ in range(60):
        for process in world.processes.values():
            target = rng.choice([id for id in world.processes if id != process.id])
            process.deliver(partial(hand_over, process.node.shards.replicas[ShardId(1)], target))
        for _ in range(rng.randrange(20)):
            world.run(rng.randrange(20))
            seen |= {hops(world, process, 10) for process in world.processes.values()}
    assert 1 in seen and max(seen) <= 2


def test_a_pipeline_for_a_shard_without_a_leader_is_not_cut_step_by_step():
    world = ShardsWorld(redirects=True)
    process = world.leader()
    client = world.send(process.id, *["SET b 1"] * 2000)
    world.until(lambda: client.replies.count(b"OK") == 2000)
    world.isolate(process)
    world.until(lambda: not process.node.shards.leaders.of(1)[0])
    router = process.server.router
    router.start = Mock(wraps=router.start)
    client.say(*[[b"INCR", b"b"]] * 100)
    world.run(5)
    assert 0 < router.start.call_count <= 2
    world.heal()
    world.until(lambda: client.replies.count(b"\n") == 2100)
    assert all(isinstance(each, int) or "MOVED" in str(each) for each in replies(client)[2000:])
