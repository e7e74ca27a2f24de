"""A node that has started refuses READONLY reads until it has caught up, and only then is STALE excused."""

from types import SimpleNamespace

import pytest

from makoredis.cluster.transactions.freshness import Freshness
from makoredis.server.execute.snapshot_reads import SnapshotReads
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import MS, ShardsWorld, World, ask, replies
from tests.swarm.remains import await_no_remains
from tests.swarm.test_findings import tell

STALE = b"-STALE this replica lags, or has not heard from a shard's leader, for more than 10000 ms\r\n"


def has_caught_up(process) -> bool:
    """Returns whether a node has caught up with every shard at any time since its last start."""
    return process.node.shards.freshness.at() > 0


def test_a_restarted_node_refuses_reads_until_it_has_heard_every_leader() -> None:
    world = ShardsWorld(spreads_leaders=True)
    world.until(lambda: len({world.leader(shard) for shard in (1, 2, 3)}) == 3)
    unheard, restarted = (each for each in world.up() if each is not world.leader(0))
    world.ask(restarted.id, "SET key old")
    restarted.crash()
    world.ask(unheard.id, "SET key new")
    world.cut((unheard.id, restarted.id))
    restarted.start()
    assert ask(world, restarted, "READONLY / GET key") == b"+OK\r\n" + STALE
    world.heal()
    world.until(lambda: has_caught_up(restarted))
    assert world.ask(restarted.id, "READONLY", "GET key") == "new"


@pytest.mark.parametrize("slow", [1, 2, 3])
def test_a_new_leader_does_not_take_its_checkpoint_for_recent(slow: int) -> None:
    """All nodes are down for longer than `max_staleness_ms`. Then one takes long from its election to a commit."""
    world = SpreadWorld()
    world.ask(1, "SET b old")
    world.run(1500)
    waiting = world.up()
    for process in waiting:
        world.ask(process.id, "SAVE")
    world.ask(1, "SET b new")
    for process in waiting:
        process.crash()
    world.run(11_000)
    for process in waiting:
        process.start()
    world.run(100)
    world.node(slow).disk_us = (150 * MS, 150 * MS)
    readers = []
    while waiting:
        world.until(lambda: any(map(has_caught_up, waiting)))
        for process in list(filter(has_caught_up, waiting)):
            waiting.remove(process)
            readers.append(world.send(process.id, "READONLY", "GET b"))
    world.until(lambda: all(len(replies(each)) == 2 for each in readers))
    assert [replies(each)[1] for each in readers] == ["new"] * 3


def test_a_leader_that_has_hung_shows_nothing_old_and_makes_no_follower_do_so() -> None:
    """It goes on with one of four followers, and leads until it notices that the others are silent."""
    world = World(size=5)
    world.ask(1, "SET b old")
    world.run(300)
    leader = world.leader()
    follower, *others = (each for each in world.up() if each is not leader)
    leader.pause()
    ways = [(each.id, other.id) for each in (leader, follower) for other in others]
    world.cut(*ways, *[way[::-1] for way in ways])
    world.ask(others[0].id, "SET b new")
    world.run(11_000)
    leader.resume()
    world.run(300)
    shown = [ask(world, process, "READONLY / GET b") for process in (leader, follower)]
    assert shown == [b"+OK\r\n" + STALE] * 2


def test_the_random_test_excuses_stale_only_until_the_node_has_caught_up() -> None:
    def story(run, node, other, *_):
        def is_excused_at(asked):
            return run.excuses.applies("STALE", run.driver.now(), SimpleNamespace(node=asked))

        with run.excuses.playing("kill"):
            node.kill()
            node.start()
            assert is_excused_at(node) and not is_excused_at(other)
            run.insist(lambda: has_caught_up(node.process), "it catches up")
            run.driver.sleep(0.01)
            assert not is_excused_at(node)

    tell("lists,nodes=3", story)


def test_stale_is_noticed_afterwards(monkeypatch: pytest.MonkeyPatch) -> None:
    def story(run, *nodes):
        monkeypatch.setattr(SnapshotReads, "is_stale", lambda self: True)
        with run.excuses.playing("partition"):
            run.storm(0)

    with pytest.raises(AssertionError, match="STALE has no cause"):
        tell("lists,nodes=3,crowd,crowd-snapshots", story)


def test_a_node_that_never_catches_up_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    def story(run, *nodes):
        monkeypatch.setattr(Freshness, "at", lambda self: 0.0)
        monkeypatch.setattr("tests.swarm.run.PATIENCE_SECONDS", 1)
        await_no_remains(run)

    with pytest.raises(AssertionError, match="not caught up"):
        tell("lists,nodes=3", story)
