"""A new leader keeps its predecessors' promises, and its clock is not ahead of real time."""

import pytest

from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.group.succession import Succession
from makoredis.txn.shard.commit.voting import Voting
from tests.sim.cluster.node import EPOCH_US
from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import MS, replies
from tests.sim.seeds import few_of

TICKS_US = 100
"""A simulated turn takes no time, so its timestamps count up beyond the wall clock."""
SKEW_MS = 750
"""This is longer than an election takes."""
READ = ["EVAL_RO", "return redis.call('MGET', unpack(KEYS))", "2", "b", "c"]
"""This read locks its keys on shards 1 and 2, and logs nothing."""


class Promises(SpreadWorld):
    """The world records the timestamps that leaders promise, and those at which their successors start."""

    def __init__(self, patch, seed=1, skew_ms=SKEW_MS):
        self.promises, self.starts = [], []

        def tell_released(voting, message, usual=Voting.tell_released):
            self.promises.append((voting.state.shard, voting.state.epoch, message.ts))
            usual(voting, message)

        def recover(replica, usual=ShardReplica._recover):
            leader = usual(replica)
            self.starts.append((replica.shard, leader.epoch, leader.clock.last, EPOCH_US + self.clock.now))
            return leader

        patch.setattr(Voting, "tell_released", tell_released)
        patch.setattr(ShardReplica, "_recover", recover)
        super().__init__(seed, max_clock_offset_ms=2 * skew_ms + 10)

    def read(self, node):
        count, client = len(self.promises), self.send(node, READ)
        self.until(lambda: replies(client) and len(self.promises) >= count + 2)

    def is_promise_broken(self):
        return any(
            shard == earlier_shard and earlier_epoch < epoch and promised_ts > ts + TICKS_US
            for shard, epoch, ts, _ in self.starts
            for earlier_shard, earlier_epoch, promised_ts in self.promises
        )


@pytest.mark.parametrize("seed", few_of(40, 1))
def test_random_changes_of_leaders(seed, monkeypatch):
    world = Promises(monkeypatch, seed, skew_ms=25)
    for _ in range(8):
        for process in world.up():
            process.skew_us = world.rng.randint(-25 * MS, 25 * MS)
        world.read(world.rng.choice(world.members))
        shard = world.rng.choice((1, 2))
        if world.rng.random() < 0.5:
            world.transfer(world.follower(shard), shard)
        else:
            (leader := world.leader(shard)).crash()
            world.until(world.is_led)
            leader.start()
        world.run(300)
        world.until(world.is_led)
    assert not world.is_promise_broken()
    assert all(ts <= now_us + 25 * MS + TICKS_US for _, _, ts, now_us in world.starts)


def read_and_lose_leader(*, is_crash):
    """Replaces a leader whose clock is fast. Returns whether its promise was kept, and the time of the change in ms."""
    with pytest.MonkeyPatch.context() as patch:
        world = Promises(patch)
        world.node(1).skew_us = 2 * SKEW_MS * MS
        world.read(3)
        began_us, count = world.clock.now, len(world.starts)
        world.node(1).crash() if is_crash else world.transfer(world.node(3))
        world.until(lambda: any(shard == 1 for shard, *_ in world.starts[count:]))
    return not world.is_promise_broken(), (world.clock.now - began_us) / MS


def test_a_transfer_passes_the_clock_on_and_does_not_wait(monkeypatch):
    is_kept, took_ms = read_and_lose_leader(is_crash=False)
    assert is_kept and took_ms < 75
    monkeypatch.setattr(Succession, "clock_ts", lambda self: 0)
    assert not read_and_lose_leader(is_crash=False)[0]


def test_after_a_crash_the_election_counts_towards_the_wait(monkeypatch):
    is_kept, took_ms = read_and_lose_leader(is_crash=True)
    assert is_kept
    monkeypatch.setattr(Succession, "hear", lambda *_: None)  # all reports are lost
    assert read_and_lose_leader(is_crash=True)[1] > took_ms
    monkeypatch.setattr(Succession, "due_us", lambda *_: 0)
    assert not read_and_lose_leader(is_crash=True)[0]
