"""No reply shows a transaction while one of its shards may still lose it, even on a node that lacks that shard."""

import pytest

from makoredis.cluster.group import replica
from makoredis.txn.entries import decode_payload
from makoredis.txn.watermark.tracker import Knowledge
from tests.sim.cluster.world import MS, World, replies


def ignore_remote_watermark(patch, leader, follower):
    """The follower's `W` covers only the shard that it holds."""

    def advance(self, shard, epoch, ts, usual=Knowledge.advance):
        has_moved = usual(self, shard, epoch, ts)
        if self is follower.node.shards.knowledge and shard == 1:
            self.global_ts = max(self.global_ts, ts)
        return has_moved

    patch.setattr(Knowledge, "advance", advance)


def trust_remote_shard(patch, leader, follower):
    """The leader does not wait for the watermark of the shard that it lacks."""

    def is_durable(self, shard, epoch, ts, usual=Knowledge.is_durable):
        return (self is leader.node.shards.knowledge and shard == 2) or usual(self, shard, epoch, ts)

    patch.setattr(Knowledge, "is_durable", is_durable)


def log_answers_for_others(patch, leader, follower):
    """A follower's log answers a request that depends on another shard."""

    def follow(self, usual=replica.ShardReplica.follow):
        payloads = [decode_payload(entry.payload) for entry in self._chosen if entry.kind == replica._NORMAL]
        wants_more = usual(self)
        if self.knows_early:
            self.early += [each for payload in payloads for each in payload.transactions if each.cross is not None]
        return wants_more

    patch.setattr(replica.ShardReplica, "follow", follow)


def shown_too_early(mutate=None):
    """Stalls shard 2's log under a write to both shards. Returns the clients of shard 1 that have seen that write."""
    world = World(size=6, shards=2, replication_factor=3, spreads_leaders=True)
    world.run(3000)
    leader, follower, stalled = world.leader(1), world.follower(1), world.leader(2).group(2).participant
    assert not leader.has_group(2) and not follower.has_group(2)
    keys = {leader.node.shards.slots.shard_of(key.encode()): key for key in "abcdef"}
    world.message_us = 10 * MS  # followers of a distant leader answer from their own log
    while not follower.group(1).knows_early:
        world.ask(follower.id, f"MSET {keys[1]} old")
    world.run(300)
    with pytest.MonkeyPatch.context() as patch:
        if mutate:
            mutate(patch, leader, follower)
        stalled.has_entry = lambda: False
        world.send(leader.id, f"MSET {keys[1]} new {keys[2]} new")
        world.run(100)
        clients = {"leader": world.send(leader.id, f"GET {keys[1]}")}
        clients["log"] = world.send(follower.id, f"GETSET {keys[1]} new")
        world.run(150)
        clients["snapshot"] = world.send(follower.id, "READONLY", f"GET {keys[1]}")
        world.run(100)
        early = {name for name, client in clients.items() if "new" in replies(client)}
    del stalled.has_entry
    world.until(lambda: replies(clients["leader"]) == replies(clients["log"]) == ["new"])
    return early


def test_replies_wait_for_a_shard_that_their_node_lacks():
    assert not shown_too_early()


@pytest.mark.parametrize(
    ("mutate", "client"),
    [(ignore_remote_watermark, "snapshot"), (trust_remote_shard, "leader"), (log_answers_for_others, "log")],
)
def test_a_mutation_is_noticed(mutate, client):
    assert client in shown_too_early(mutate)
