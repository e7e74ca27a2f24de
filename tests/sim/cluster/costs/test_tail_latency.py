"""Scripts over several shards, and scripts that meet their locks, wait for few round trips on hot keys."""

import pytest

from makoredis.server.request import homes
from makoredis.txn.messages import KeyLock, Way
from makoredis.txn.replica.dedup_table import AskedLast
from makoredis.txn.shard.participant import RERUNS_MAX
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import replies

COUNT = ["EVAL", "return redis.call('INCR', KEYS[1])", "3", "a", "b", "c"]


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> SpreadWorld:
    """These tests are about group commits, so no key counts as hot. `test_loans.py` has the others."""
    monkeypatch.setattr(homes, "HOT_COUNT", 10**9)
    return SpreadWorld()


def lock(world: SpreadWorld, key: str) -> None:
    """Locks a key of shard 3, under its own name."""
    assert world.participant(3).locks.try_lock(key, [KeyLock(0, key.encode(), True)])


def count_unnamed(*keys: str) -> list[str]:
    script = "local n = redis.call('INCR', KEYS[1]) for _, key in ipairs(ARGV) do n = n + redis.call('INCR', key) end"
    return ["EVAL", script + " return n", "1", "a", *keys]


def slow_down(world: SpreadWorld, monkeypatch: pytest.MonkeyPatch, seconds: float) -> None:
    """Each run in a workspace of node 1 takes so long, as far as its group can tell."""
    node, scheduler = world.node(1).node, world.node(1).server.scheduler
    now, run, run_group, ran = node.now, scheduler.fetching.run, scheduler._run, []
    monkeypatch.setattr(node, "now", lambda: now() + seconds * len(ran))
    monkeypatch.setattr(scheduler.fetching, "run", lambda *arguments: (ran.append(1), run(*arguments)))
    monkeypatch.setattr(scheduler, "_run", lambda *arguments: (run_group(*arguments), ran.clear()))


@pytest.mark.parametrize("node", [1, 3])
def test_a_script_waits_at_its_leader_for_an_unnamed_key(world: SpreadWorld, node: int) -> None:
    lock(world, "{a}0")
    client = world.send(node, count_unnamed("{a}0"))
    world.run(50)
    assert not replies(client) and world.ask(2, "GET a") is None
    world.participant(3).unlock("{a}0")
    world.run(200)
    assert replies(client) == [2] and world.info(node, "coordinated_attempts") == 0
    assert "cmdstat_incr:calls=2," in "".join(world.ask(each, "INFO commandstats") for each in (1, 3))


def test_it_runs_before_the_next_holder_gets_its_other_keys(world: SpreadWorld) -> None:
    lock(world, "a")
    client = world.send(3, count_unnamed("{a}0"))
    world.run(50)
    world.participant(3).locks.wait("next", [KeyLock(0, b"a", True), KeyLock(0, b"{a}0", True)])
    world.participant(3).unlock("a")
    world.run(200)
    assert replies(client) == [2] and "next" in world.participant(3).locks


@pytest.mark.parametrize(("count", "takes_locks"), [(12, False), (RERUNS_MAX + 1, True)])
def test_only_a_script_that_keeps_meeting_locks_takes_its_own(world: SpreadWorld, count, takes_locks) -> None:
    """TPC-C's Stock-Level reads 200 unnamed keys, of which some are always lent."""
    keys = [f"{{a}}{number}" for number in range(count)]
    for key in keys:
        lock(world, key)
    client = world.send(1, count_unnamed(*keys))
    for key in keys:
        world.run(100)
        world.participant(3).unlock(key)
    world.run(200)
    assert replies(client) == [len(keys) + 1] and (world.info(1, "coordinated_attempts") > 0) == takes_locks


def test_a_group_runs_for_as_long_as_it_has_waited(world: SpreadWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    slow_down(world, monkeypatch, 0.002)
    lock(world, "a")
    clients = [world.send(1, COUNT) for _ in range(20)]
    world.run(45)  # after one heartbeat interval a group splits, so that those who need no locked key go on
    world.participant(3).unlock("a")
    world.send(3, "PING")  # the lock passes on in the node's next turn
    world.run(300)
    assert all(map(replies, clients)) and world.info(1, "bundles_committed") == 1


def test_requests_without_time_in_a_round_keep_their_place(world: SpreadWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    slow_down(world, monkeypatch, 0.03)
    lock(world, "a")
    clients = [world.send(1, COUNT) for _ in range(10)]
    world.run(50)
    clients += [world.send(1, COUNT) for _ in range(10)]
    world.run(50)
    world.participant(3).unlock("a")
    world.run(1000)
    assert [replies(client) for client in clients] == [[count] for count in range(1, 21)]


@pytest.mark.parametrize("nodes", [(1,), (1, 2)])
def test_rounds_are_queued_only_if_other_nodes_want_their_keys(world: SpreadWorld, nodes: tuple) -> None:
    world.delay_us = lambda sender, to: 1000
    coordinator, ordered, clients = world.node(1).node.shards.coordinator, [], []
    attempt = coordinator._start
    coordinator._start = lambda each, blocked: (ordered.append(each.way is Way.QUEUE), attempt(each, blocked))
    for _ in range(100):
        clients += [world.send(node, COUNT) for node in nodes]
        world.run(1)
    world.run(200)
    assert sorted(map(replies, clients)) == [[count + 1] for count in range(len(clients))]
    # A round that has met nobody lets the next one try again. That is no retry: a failed try goes on as a queued one.
    assert any(ordered) == (len(nodes) > 1) and coordinator.attempts == coordinator.begun


@pytest.mark.parametrize("is_checked", [True, False])
def test_an_attempt_that_waits_for_an_unnamed_key_does_not_run_behind_a_later_one(
    world: SpreadWorld, monkeypatch: pytest.MonkeyPatch, is_checked: bool
) -> None:
    """The retry needs no locked key and changes nothing, so the deduplication table does not have it."""
    if not is_checked:  # the mutation rerun-late-copy
        monkeypatch.setattr(AskedLast, "is_last", lambda *arguments: True)
    lock(world, "{a}0")
    client = world.send(1, ["EVAL", "return redis.call('GET', KEYS[1]) or redis.call('INCR', '{a}0')", "1", "a"])
    world.run(50)
    world.ask(2, "SET a there")
    world.node(1).server.requests.peer_connected(3)
    world.run(200)
    assert replies(client) == ["there"]
    world.ask(2, "DEL a")
    world.participant(3).unlock("{a}0")
    assert (world.ask(2, "GET {a}0") is None) == is_checked
