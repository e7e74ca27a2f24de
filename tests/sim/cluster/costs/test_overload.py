"""Many clients loop one transaction on hot keys of three shards: after a fault they get their rate back.

A simulated turn takes no time, so the network is slow instead. What counts is that transactions which run one by one
queue for longer than a coordinator waits, as those of some thousand clients do on a fast network.
"""

from collections.abc import Callable, Iterable
from typing import Any

import pytest

from makoredis.base.ids import ShardId
from makoredis.server.crossshard import contention, scheduler
from makoredis.server.crossshard.member import NAMES_MAX, Group
from makoredis.txn.messages import KeyLock
from tests.sim.cluster.node import Process
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import Client, replies

TRANSFER = [[b"MULTI"], [b"INCR", b"a"], [b"INCR", b"b"], [b"INCR", b"c"], [b"EXEC"]]
COUNT_ALL = "return {redis.call('INCR', 'a'), redis.call('INCR', 'b'), redis.call('INCR', 'c')}"
REPLY_LINES = 8
CLIENTS = 100
"""On each of the nodes 1 and 2."""
QUEUE_MAX = 20
"""Transactions that wait for locks at one leader."""
RATE_MIN = 1400
"""Per second. It is 1,600 to 2,400, depending on how the rounds of the two nodes overlap."""


class LoopingClient(Client):
    """Sends the transaction again as soon as it has the reply."""

    def __init__(self, crowd: "Crowd", process: Process) -> None:
        super().__init__(process)
        self.crowd = crowd
        self.say(*TRANSFER)

    def _note(self, data: bytes) -> None:
        assert b"-" not in data, data
        self.replies += data
        if self.replies.count(b"\n") == REPLY_LINES:
            counts = self.replies.split()[-3:]
            assert len(set(counts)) == 1, counts
            self.replies = b""
            self.crowd.counts.append(int(counts[0][1:]))
            if not self.crowd.is_stopped:
                self.crowd.world.clock.after(100, lambda: self.say(*TRANSFER))


class Crowd:
    """The clients, and the work that their requests cause."""

    def __init__(self, world: SpreadWorld) -> None:
        self.world = world
        self.counts: list[int] = []
        """What each transaction has counted the keys up to."""
        self.is_stopped = False
        self.longest_queue = 0
        self.clients = [LoopingClient(self, world.node(node)) for node in (1, 2) for _ in range(CLIENTS)]

    def run(self, milliseconds: int) -> tuple[float, float]:
        """Returns the requests that were answered per second, and the attempts at two-phase commit per request."""
        answered, attempts = len(self.counts), self._attempts()
        for _ in range(milliseconds // 50):
            self.world.run(50)
            self.longest_queue = max(self.longest_queue, longest_queue(self.world))
        answered = len(self.counts) - answered
        return 1000 * answered / milliseconds, (self._attempts() - attempts) / max(answered, 1)

    def _attempts(self) -> int:
        return sum(self.world.info(node, "coordinated_attempts") for node in (1, 2))

    def stop_and_check(self) -> None:
        """Every request is answered, and has taken effect once."""
        self.is_stopped = True
        self.run(2000)
        assert [client.replies for client in self.clients if client.replies] == []
        assert sorted(self.counts) == list(range(1, len(self.counts) + 1))
        assert self.world.ask(1, "MGET a b c") == [str(len(self.counts))] * 3


def longest_queue(world: SpreadWorld) -> int:
    replicas = [each for node in world.processes.values() if node.is_up for each in node.node.shards.replicas.values()]
    return max([_queued(each.participant) for each in replicas if each.participant], default=0)


def _queued(participant) -> int:
    return len(participant.locks.waiting()) + sum(not place.has_locks for place in participant.order.places)


def kill_a_leader(world: SpreadWorld, crowd: Crowd) -> None:
    world.node(3).crash()
    crowd.run(2000)


def pause_a_leader(world: SpreadWorld, crowd: Crowd) -> None:
    world.node(3).pause()
    crowd.run(2000)
    world.node(3).resume()


def move_a_leader(world: SpreadWorld, crowd: Crowd) -> None:
    replica = world.node(3).node.shards.replicas[ShardId(3)]
    world.node(3).deliver(lambda: replica.transfer_leadership(world.node(1).id))
    crowd.run(500)


def hold_a_lock(world: SpreadWorld, crowd: Crowd) -> None:
    """For longer than a coordinator waits in a queue."""
    locks, wanted = world.participant(1).locks, [KeyLock(0, b"b", True)]
    if not locks.try_lock("somebody", wanted):
        locks.wait("somebody", wanted)
    crowd.run(3000)
    world.node(1).deliver(lambda: world.participant(1).unlock("somebody"))


@pytest.fixture
def world() -> SpreadWorld:
    world = SpreadWorld()
    world.message_us = 20_000
    return world


@pytest.mark.sample(1)
@pytest.mark.parametrize("fault", [kill_a_leader, pause_a_leader, move_a_leader, hold_a_lock])
def test_the_rate_on_hot_keys_returns(world: SpreadWorld, fault: Callable[[SpreadWorld, Crowd], None]) -> None:
    crowd = Crowd(world)
    crowd.run(1000)
    rate_before, _ = crowd.run(1000)
    fault(world, crowd)
    crowd.run(1500)
    rate, attempts = crowd.run(1000)
    assert rate_before >= RATE_MIN and rate >= 0.9 * rate_before
    assert attempts < 0.1
    assert crowd.longest_queue <= QUEUE_MAX
    crowd.stop_and_check()


def test_the_work_per_job_does_not_grow_with_the_backlog(world: SpreadWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    """A group has time for 50 requests. The others leave it, and were sent for nothing: one round at most."""
    node, combining = world.node(1).node, world.node(1).server.scheduler.fetching
    now, run, add = node.now, combining.run, Group.add
    ran, packed = [], []
    monkeypatch.setattr(scheduler, "SECONDS_MAX", 49.5e-6)
    monkeypatch.setattr(node, "now", lambda: now() + 1e-6 * len(ran))
    monkeypatch.setattr(combining, "run", lambda job, scratch: (ran.append(job), run(job, scratch)))
    monkeypatch.setattr(Group, "add", lambda bundle, member: (packed.append(member), add(bundle, member)))
    clients = [world.send(1, ["EVAL", COUNT_ALL, "3", "a", "b", "c"]) for _ in range(1500)]
    world.run(6000)
    assert sorted(last_replies(clients)) == [[count] * 3 for count in range(1, 1501)]
    assert len(packed) <= (NAMES_MAX / 3 / 50) * len(clients)


def test_jobs_that_cannot_share_a_transaction_wait_at_their_node(world: SpreadWorld) -> None:
    """Together they take longer than a coordinator waits in a leader's queue. None is begun twice for that."""
    clients = [world.send(1, "CLIENT NO-TOUCH ON", "MULTI", "INCR a", "INCR b", "INCR c", "EXEC") for _ in range(100)]
    for _ in range(200):
        world.run(50)
        assert longest_queue(world) <= contention.RUNNING_MAX
    assert sorted(last_replies(clients)) == [[count] * 3 for count in range(1, 101)]
    assert world.info(1, "coordinated_attempts") <= 2 * len(clients), "one that meets a lock, and one that waits for it"


def test_a_job_that_waits_for_one_key_is_not_passed_for_ever_by_those_that_wait_for_another(world: SpreadWorld) -> None:
    def send(*keys: str) -> Client:
        return world.send(1, "CLIENT NO-TOUCH ON", "MULTI", *[f"INCR {key}" for key in keys], "EXEC")

    for _ in range(100):
        send("a", "c")
    other = send("{a}other", "c")
    world.run(2000)
    [(_, count)] = last_replies([other])
    assert count <= 3 * contention.RUNNING_MAX


def lose_shard_3(world: SpreadWorld) -> None:
    """Its leader is killed, and the other replicas do not stand for election."""
    for node in (1, 2):
        world.node(node).node.shards.replicas[ShardId(3)].core.tick = lambda elapsed: None
    world.node(3).crash()
    world.run(1000)


def test_jobs_that_wait_for_a_lost_shard_cost_nothing_and_fail_in_time(world: SpreadWorld) -> None:
    lose_shard_3(world)
    world.ask(1, "CONFIG SET request-timeout-ms 3000")
    clients = [world.send(1, "MSET a 1 b 1 c 1") for _ in range(50)]
    world.run(2900)
    assert last_replies(clients) == []
    assert world.info(1, "coordinated_attempts") < 20
    world.run(300)
    assert ["was not executed" in str(reply) for reply in last_replies(clients)] == [True] * 50
    assert world.ask(1, "MGET b c") == [None, None]


def test_hot_keys_of_the_other_shards_keep_their_group_commit_while_a_shard_is_lost(world: SpreadWorld) -> None:
    lose_shard_3(world)
    stuck = [world.send(1, "MSET a 0 b 0 c 0") for _ in range(10)]
    clients = []
    for _ in range(50):
        clients += [world.send(node, "MULTI", "INCR b", "INCR c", "EXEC") for node in (1, 2)]
        world.run(5)
    world.run(700)
    assert sorted(last_replies(clients)) == [[count, count] for count in range(1, 101)]
    assert last_replies(stuck) == []


def last_replies(clients: Iterable[Client]) -> list[Any]:
    return [reply for client in clients for reply in replies(client)[-1:]]
