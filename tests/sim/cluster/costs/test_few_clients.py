"""What a cluster does for a lone client, and for a few reads a second, counted in messages and ticks."""

from collections import Counter
from statistics import mean

import pytest

from makoredis.cluster.inbox import Inbox
from makoredis.cluster.net.messages import Consensus
from makoredis.cluster.node import Node
from makoredis.consensus.messages import decode_message
from tests.sim.cluster.world import MS, World, replies


@pytest.fixture
def counts(monkeypatch):
    """Counts ticks, and the messages of each kind and of each shard."""
    found, peer_message, tick = Counter(), Inbox.peer_message, Node.tick

    def count_message(inbox, sender, message, borrowed=()):
        found["messages"] += 1
        if type(message) is Consensus:
            inner = decode_message(message.encoded)
            found["rounds" if getattr(inner, "round", 0) else (type(inner).__name__, message.shard)] += 1
        peer_message(inbox, sender, message, borrowed)

    monkeypatch.setattr(Inbox, "peer_message", count_message)
    monkeypatch.setattr(Node, "tick", lambda node: (found.update(["ticks"]), tick(node)))
    return found


def one_by_one(world, client, line, count):
    for _ in range(count):
        done = len(replies(client))
        client.say(line.encode().split())
        while len(replies(client)) == done:
            world.run_until(world.clock.now + 20)


def read_for(world, seconds):
    for _ in range(5 * seconds):
        world.ask(world.leader().id, "GET a")
        world.run(200)


def test_a_lone_set_takes_one_request_and_one_response(counts):
    world = World()
    client = world.send(world.leader().id, "PING")
    world.run(500)
    counts.clear()
    one_by_one(world, client, "INCR a", 200)
    assert counts["messages"] < 2.3 * 200
    world.run(12)
    assert [each.node.shards.replicas[1].applied_index for each in world.up()] == [
        world.leader().node.shards.replicas[1].applied_index
    ] * 3


def test_writes_to_one_shard_cause_few_messages_in_the_others(counts):
    world = World(shards=3, spreads_leaders=True)
    world.run(3000)
    shard = world.node(1).node.shards.slots.shard_of(b"a")
    client = world.send(world.leader(shard).id, "PING")
    world.run(10)
    counts.clear()
    one_by_one(world, client, "INCR a", 300)
    others = sum(count for kind, count in counts.items() if type(kind) is tuple and kind[1] != shard)
    assert others <= 2 * 12, "they only follow its watermark once a second"
    assert counts["AppendRequest", shard] < 1.2 * 300


def test_a_few_reads_cost_few_ticks_and_no_round_trip(counts):
    world = World(quiesce_seconds=2.0)
    read_for(world, 5)
    counts.clear()
    for _ in range(50):
        assert world.leader().node.shards.replicas[1].core.lease_valid(is_use=False)
        world.ask(world.leader().id, "GET a")
        world.run(200)
    assert counts["ticks"] <= 3 * 13 and counts["rounds"] <= 4 * 16 * 10


def test_a_key_expires_on_time_on_a_quiet_node():
    world = World(quiesce_seconds=2.0)
    world.ask(world.leader().id, "SET k v PX 4000")
    read_for(world, 4)
    world.run(150)
    assert world.leader().node.shards.snapshot.local[1].space.key_count() == 0


def shortest_timeout_ms(seed, quiesce_seconds):
    """Returns when the first follower of a frozen leader may campaign. The random rest of a timeout is left out."""
    world = World(seed, quiesce_seconds=quiesce_seconds)
    read_for(world, 3)
    world.run(seed * 37 % 100)
    old, began = world.leader(), world.clock.now
    old.pause()
    states = [each.node.shards.groups[1].core.state for each in world.up() if each is not old]
    while max(state.election_elapsed for state in states) < states[0].config.election_ticks - 1:
        world.run(2)
    return (world.clock.now - began) / MS + 1000 * old.settings.tick_seconds


def test_a_quiet_cluster_notices_a_frozen_leader_as_soon_as_a_busy_one():
    quiet, busy = (mean(shortest_timeout_ms(seed, seconds) for seed in range(12)) for seconds in (2.0, 0.0))
    assert abs(quiet - busy) < 50, "one tick"
