"""Setting the machines' clocks makes no transaction, lock or snapshot wait longer."""

import pytest

from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import replies, requests

MINUTES_US = 600_000_000
SOON_MS = 2000
BLOCK = ("MULTI", "RPUSH b 7", "RPUSH c 7", "EXEC")
"""This block writes to shards 1 and 2."""


def set_clocks(world, by_us):
    for process in world.up():
        process.skew_us += by_us


@pytest.mark.sample(2)
@pytest.mark.parametrize("by_us", [-MINUTES_US, MINUTES_US])
@pytest.mark.parametrize("way", [(3, 1), (1, 3)], ids=["requests", "responses"])
def test_what_is_lost_on_the_network_is_sent_again(by_us, way):
    world = SpreadWorld()
    world.cut(way)
    client = world.send(3, *BLOCK)
    world.run(20)
    assert len(replies(client)) < len(BLOCK)
    set_clocks(world, by_us)
    world.heal()
    world.run(SOON_MS)
    assert replies(client)[-1] == [1, 1]


def test_no_lock_stays_of_a_coordinator_that_is_gone():
    world = SpreadWorld()
    participant = world.participant(1)
    world.send(3, ["EVAL", "return redis.call('MSET', KEYS[1], 1, KEYS[2], 1)", "2", "b", "c"])
    world.until(lambda: participant.prepared)
    world.node(3).crash()
    set_clocks(world, -MINUTES_US)
    world.run(SOON_MS)
    assert not participant.prepared and not participant.locks


def test_idle_shards_follow_the_others():
    world = SpreadWorld()
    world.ask(1, *BLOCK)
    world.run(SOON_MS)
    set_clocks(world, -MINUTES_US)
    assert world.ask(1, "RPUSH b 8") == 2
    ts = world.participant(1).clock.last
    world.run(SOON_MS)
    assert all(process.node.shards.snapshot.ts >= ts for process in world.up())


def test_every_node_hears_of_every_shard_though_nothing_happens():
    """Otherwise READONLY sessions would get STALE after a while."""
    world = SpreadWorld(max_staleness_seconds=1.0)
    world.run(3000)
    assert all(world.ask(node, "READONLY", "MGET a b c") == [None] * 3 for node in world.members)


@pytest.mark.parametrize("by_us", [0, -MINUTES_US])
def test_watch_holds_over_a_change_of_leaders(by_us):
    """That includes timestamps that are ahead of all clocks, because these were set back."""
    world = SpreadWorld()
    world.ask(1, *BLOCK)
    set_clocks(world, by_us)
    world.run(SOON_MS)
    for _ in range(10):  # these reads take timestamps, and log nothing
        world.ask(3, ["EVAL_RO", "return redis.call('MGET', unpack(KEYS))", "2", "{b}1", "{c}1"])
    watcher = world.send(2, "WATCH b")
    world.until(lambda: replies(watcher))
    world.transfer(world.node(3))
    world.until(world.node(3).group(1).is_settled)
    assert world.ask(3, "RPUSH b 8") == 2
    watcher.say(*requests("MULTI / RPUSH b 9 / EXEC"))
    world.run(500)
    assert replies(watcher) == ["OK", "OK", "QUEUED", None]
