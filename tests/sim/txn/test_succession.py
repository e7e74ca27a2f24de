"""A new leader keeps its predecessors' promises, and its clock is not ahead of real time."""

from typing import Any

import pytest

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.group.succession import Succession
from makoredis.txn.messages import Commit
from makoredis.txn.shard.commit.voting import Voting
from makoredis.txn.shard.participant import Participant
from tests.sim.txn.cluster import ClusterWorld, Replica
from tests.sim.txn.machines import Machines
from tests.sim.txn.run import Simulation
from tests.sim.txn.test_clocks_set import leader_and_other
from tests.sim.txn.workload import parts_of
from tests.sim.txn.world import EPOCH_US, Options

TICKS_US = 100
"""A simulated turn takes no time, so its timestamps count up beyond the wall clock."""
SKEW_US = 150_000
"""More than an election takes."""


def problems_of(seed: int, focus: dict[str, Any]) -> list[str]:
    promises: list[tuple[int, int, int]] = []
    starts: list[tuple[int, int, int, int]] = []
    tell_released, recover = Voting.tell_released, Replica._recover

    def released(self: Voting, message: Commit) -> None:
        promises.append((self.state.shard, self.state.epoch, message.ts))
        tell_released(self, message)

    def recovered(self: Replica) -> Participant:
        leader = recover(self)
        starts.append((self.shard, leader.epoch, leader.clock.last, EPOCH_US + simulation.world.now_us))
        return leader

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Voting, "tell_released", released)
        patch.setattr(Replica, "_recover", recovered)
        simulation = Simulation(seed, is_cluster=True, focus={"shards": 2, **focus})
        problems = simulation.run()
    for shard, epoch, ts, now_us in starts:
        if any(each[0] == shard and each[1] < epoch and each[2] > ts + TICKS_US for each in promises):
            problems.append("broken promise")
        if ts > now_us + simulation.options.skew_us + TICKS_US:
            problems.append("ahead of all clocks")
    return problems


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 40))])
def test_random_faults(seed: int) -> None:
    assert not problems_of(seed, {"skew_us": 25_000, "hand_over_every_us": 100_000})


def read_and_lose_leader(*, is_crash: bool) -> tuple[int, int]:
    """A leader with a fast clock promises until it is replaced. Returns by how much its successor's clock starts above
    the last promise, and how long after that promise."""
    world = ClusterWorld(1, Options(shards=2, skew_us=SKEW_US), Machines())
    for node in world.nodes:
        node.skew_us = -SKEW_US
    world.run_until(1_500_000)
    leader, other = leader_and_other(world, 1)
    leader.skew_us = SKEW_US
    answers: list[Any] = []
    world.tickets[1] = answers.append
    other.begin(1, parts_of([["r", "1:k", None], ["r", "2:k", None]], {}), is_read_only=True, is_independent=False)
    while not answers:
        world.run_until(world.now_us + 100)
    promised_us = world.now_us
    if is_crash:
        leader.crash()
    else:
        leader.shards.stir()
        leader.deliver(lambda: leader.shards.replicas[ShardId(1)].transfer_leadership(NodeId(other.id)))
    while not (new := [node for node in world.nodes if node is not leader and 1 in node.participants]):
        world.run_until(world.now_us + 100)
    return new[0].participants[1].clock.last - answers[0].ts, world.now_us - promised_us


def test_a_transfer_passes_the_clock_on_and_does_not_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    above_us, took_us = read_and_lose_leader(is_crash=False)
    assert above_us >= 0 and took_us < SKEW_US / 2
    monkeypatch.setattr(Succession, "clock_ts", lambda self: 0)
    assert read_and_lose_leader(is_crash=False)[0] < 0


def test_after_a_crash_the_election_counts_towards_the_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    above_us, took_us = read_and_lose_leader(is_crash=True)
    assert above_us >= 0
    monkeypatch.setattr(Succession, "hear", lambda *_: None)  # all reports are lost
    assert read_and_lose_leader(is_crash=True)[1] > took_us
    monkeypatch.setattr(Succession, "due_us", lambda *_: 0)
    assert read_and_lose_leader(is_crash=True)[0] < 0
