"""A void transaction stays void for a replica that reads it after its peers have forgotten the end of its epoch."""

import pytest

from makoredis.txn.watermark import tracker
from tests.sim.cluster.world import World


def move_leader(world, shard, to):
    world.transfer(to, shard)
    world.until(to.group(shard).is_settled)
    world.run(300)


@pytest.mark.parametrize("order", [(1, 2), (2, 1)], ids=str)
def test_a_node_that_returns_after_many_leaderships_applies_no_void_transaction(order, monkeypatch):
    monkeypatch.setattr(tracker, "FACTS_MAX", 3)
    monkeypatch.setattr(tracker, "FACTS_KEEP_US", 1_000_000)
    world = World(shards=2, spreads_leaders=True)
    world.run(3000)
    away, first = world.leader(2), world.leader(1)
    others = [each for each in world.up() if each is not away]
    keys = {away.node.shards.slots.shard_of(key.encode()): key for key in "abcdef"}
    assert world.ask(away.id, f"MSET {keys[1]} old {keys[2]} old") == "OK"

    away.group(2).participant.has_entry = lambda: False  # its part never reaches the log
    world.send(away.id, f"MSET {keys[1]} void {keys[2]} void")
    world.run(100)
    away.crash()
    world.until(lambda: first.group(1).participant.voided_count)
    for _ in range(12):
        move_leader(world, 2, world.follower(2))
    world.run(2000)
    world.ask(first.id, f"MSET {{{keys[1]}}}later 1 {{{keys[2]}}}later 1")  # an idle watermark stands still
    world.run(1000)
    assert all(len(each.node.shards.knowledge.closed[2]) == 3 for each in others)

    away.start()
    for shard in (1, 2):  # announcements overtake the logs
        away.group(shard).step = lambda sender, message: None
    for shard in order:
        world.run(1000)
        del away.group(shard).step
    world.run(5000)
    assert away.node.shards.snapshot.has(1) and len(away.node.shards.knowledge.closed[2]) == 3
    assert world.ask(away.id, "READONLY", f"MGET {keys[1]} {keys[2]}") == ["old", "old"]
