"""A node with readers or listeners is told of each commit at once; without them, nobody pays for that."""

from functools import partial

import pytest

from makoredis.cluster.transactions.freshness import INTEREST_SECONDS, READERS_SECONDS, Freshness
from makoredis.txn.watermark.tracker import Knowledge
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import MS, ShardsWorld, World, replies

DELAY_US_MAX = 4 * MS
"""Messages take 0.1 ms here, and a sync 1 ms at most. The shortest timer on these paths had 5 ms."""
DEPLOYMENTS = {
    "replicas": World,
    "shards": SpreadWorld,
    "placed": lambda: World(size=5, shards=5, replication_factor=3, spreads_leaders=True),
}


def quick(world):
    for process in world.up():
        process.disk_us, process.turn_us = (200, 400), (10, 30)
    return world


def delay_us(world, write, is_shown):
    """From the write's acknowledgement at node 1."""
    writer = world.send(1, write)
    world.until(lambda: replies(writer))
    began = world.clock.now
    world.until(is_shown)
    return world.clock.now - began


def shows(process, key, value):
    shards = process.node.shards
    local = shards.snapshot.local[shards.slots.shard_of(key)]
    return local.space.databases[0].get(key) == value and shards.snapshot.may_read_key(local.shard, 0, key)


def all_have(clients, count):
    return all(len(replies(each)) == count for each in clients)


def longest_delay_of_reads(world, gap_ms):
    shard, delays = world.node(1).node.shards.slots.shard_of(b"k"), []
    for process in world.holders(shard):
        world.ask(process.id, "READONLY", "GET k")
        for number in range(4):
            world.run(gap_ms)
            value = b"%d.%d" % (process.id, number)
            delays.append(delay_us(world, f"SET k {value.decode()}", partial(shows, process, b"k", value)))
    return max(delays)


@pytest.mark.sample(3)
@pytest.mark.parametrize("gap_ms", [20, 3000])
@pytest.mark.parametrize("deployment", DEPLOYMENTS)
def test_a_reader_sees_a_write_at_once(deployment, gap_ms):
    assert longest_delay_of_reads(quick(DEPLOYMENTS[deployment]()), gap_ms) < DELAY_US_MAX


@pytest.mark.sample(3)
@pytest.mark.parametrize("gap_ms", [1, 3000])
@pytest.mark.parametrize("deployment", DEPLOYMENTS)
def test_a_subscriber_gets_a_message_at_once(deployment, gap_ms):
    world = quick(DEPLOYMENTS[deployment]())
    subscribers = [world.send(node, "SUBSCRIBE news") for node in world.members]
    world.until(lambda: all(map(replies, subscribers)))
    for count in range(2, 6):
        world.run(gap_ms)
        assert delay_us(world, "PUBLISH news x", partial(all_have, subscribers, count)) < DELAY_US_MAX


@pytest.mark.parametrize(
    "broken",
    [(Freshness, "register", lambda *arguments: None), (Freshness, "keep_up", lambda *arguments: False)],
    ids=["ignore-interest", "wait-for-the-timer"],
)
def test_a_broken_rule_delays_readers(monkeypatch, broken):
    monkeypatch.setattr(*broken)
    assert longest_delay_of_reads(quick(SpreadWorld()), 20) > DELAY_US_MAX


def read_a_write_that_a_hung_shard_may_lose():
    """Each node holds one shard. Node 1 has a reader, and commits its part of a write before node 2 does."""
    world = ShardsWorld(replication_factor=1)
    shard_of = world.node(1).node.shards.slots.shard_of
    here, lost = (next(key for key in "abc" if world.leader(shard_of(key.encode())).id == node) for node in (1, 2))
    world.ask(1, "READONLY", f"GET {here}")
    world.slow[1, 2] = 10 * MS
    world.send(1, f"MSET {here} 1 {lost} 1")
    keys = world.node(1).group(shard_of(here.encode())).participant.space.databases[0]
    world.until(lambda: keys.get(here.encode()))
    world.node(2).pause()
    world.run(100)
    reader = world.send(1, "READONLY", f"GET {here}")
    world.run(100)
    assert "1" not in replies(reader), "a snapshot shows a write that is not final"


def test_a_snapshot_waits_for_the_shards_that_it_has_asked():
    read_a_write_that_a_hung_shard_may_lose()


def test_a_snapshot_that_does_not_wait_for_the_shards_that_it_has_asked_is_noticed(monkeypatch):
    """The mutation show-at-once."""

    def show_at_once(freshness, ts, sound=Freshness.keep_up):
        has_asked = sound(freshness, ts)
        if has_asked:
            Knowledge.raise_global(freshness.shards.knowledge, ts)
        return has_asked

    monkeypatch.setattr(Freshness, "keep_up", show_at_once)
    with pytest.raises(AssertionError, match="not final"):
        read_a_write_that_a_hung_shard_may_lose()


def entry_count(world):
    return sum(world.leader(shard).group(shard).core.state.log.last_index for shard in (1, 2, 3))


def test_idle_listeners_and_readers_let_the_cluster_quiesce():
    world = SpreadWorld(quiesce_seconds=1.0)
    for node in world.members:
        world.send(node, "SUBSCRIBE news")
        world.ask(node, "READONLY", "GET a")
    world.ask(1, "MSET a 1 b 1")
    world.until(lambda: all(each.node.shards.is_idle() for each in world.up()))
    count = entry_count(world)
    world.run(10_000)
    assert entry_count(world) == count and all(each.node.shards.is_idle() for each in world.up())


def test_reads_at_the_leaders_cause_no_rounds():
    world = SpreadWorld()
    world.ask(1, "READONLY", "GET a")
    world.ask(1, "SET a 1")
    world.run(3000)
    count = entry_count(world)
    for _ in range(100):
        world.ask(2, "GET a", "GET b", "GET c")
    assert entry_count(world) == count


def test_interest_ends_with_the_readers():
    world = World()
    leader, reader = world.leader(), world.follower()
    assert not leader.node.outbox.interested
    world.ask(reader.id, "READONLY", "GET k")
    assert list(leader.node.outbox.interested) == [reader.id]
    world.run(int(1000 * (READERS_SECONDS + INTEREST_SECONDS + 2)))
    assert not leader.node.outbox.interested


def test_the_lag_is_zero_until_the_snapshot_waits():
    world = SpreadWorld()
    world.ask(2, "READONLY", "GET b")
    world.ask(1, "SET b 1")
    world.run(2000)
    assert world.info(2, "snapshot_lag_us") == 0
    world.node(3).pause()
    world.ask(1, "SET b 2")
    world.run(200)
    assert 150 * MS < world.info(2, "snapshot_lag_us") < 400 * MS
