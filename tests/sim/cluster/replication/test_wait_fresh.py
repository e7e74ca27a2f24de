"""A replica that WAIT has counted shows the write to its READONLY clients."""

import pytest

from makoredis.cluster.transactions.freshness import Freshness
from tests.sim.cluster.world import Client, ShardsWorld, World, replies


def stale_reads(world, writer, count):
    """Reads at every node in the very moment in which WAIT is answered."""
    stale, readers = [], [Client(process, [[b"READONLY"]]) for process in world.up()]
    for number in range(6):
        world.run(300)
        client = world.send(writer, f"SET key:{number} new", f"WAIT {count} 0")
        world.until(lambda client=client: len(replies(client)) == 2)
        assert replies(client)[1] >= count
        for reader in readers:
            reader.say([b"GET", b"key:%d" % number])
        world.run(50)
        stale += [(number, reader.process.id) for reader in readers if replies(reader)[-1] != "new"]
    return stale


@pytest.mark.sample(3)
@pytest.mark.parametrize("writer", [1, 2])
@pytest.mark.parametrize(("size", "shards"), [(3, 1), (3, 3), (2, 2)])
def test_readers_see_the_write(size, shards, writer):
    assert not stale_reads(World(size=size, shards=shards), writer, size - 1)


def test_without_the_read_floor_they_do_not(monkeypatch):
    monkeypatch.setattr(Freshness, "raise_floors", lambda freshness, ts: None)
    monkeypatch.setattr(Freshness, "fresh_count", lambda freshness, ts: 2)
    assert stale_reads(ShardsWorld(), 1, 2)


def test_it_does_not_wait_for_a_shard_that_is_down():
    world = World(size=6, shards=2, replication_factor=3)
    used = world.node(1).node.shards.slots.shard_of(b"key")
    writer, others = world.leader(used), {each.id for each in world.holders(used)}
    for process in [each for each in world.holders(3 - used) if each.id not in others][:2]:
        process.crash()
    world.run(4000)
    assert not any(each.group(3 - used).is_leader for each in world.holders(3 - used))
    client = world.send(writer.id, "SET key new", "WAIT 1 0")
    world.run(20)
    assert replies(client) == ["OK", 1]
