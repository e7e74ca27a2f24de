"""Transactions over several shards under faults. A failure names the command that repeats it."""

from collections.abc import Mapping
from typing import Any

import pytest

from makoredis.consensus.core import ElectionRule
from tests.sim.seeds import few_of
from tests.sim.txn.run import PLACED, Simulation

RAFT = {"election_rule": ElectionRule.RAFT}
"""The seeds below were found before they chose the protocol."""
FOUND = (
    1145,  # a checkpoint had the answer to a request that was lost with its leader
    400975,  # a leader that had not heard of its successor wrote a checkpoint of what was in nobody's log
)
"""Seeds of the model that failed once, when clients did not end their sessions."""
FOUND_ON_REAL_CORES = (
    20016,  # who waits less than voting takes never comes to an end: in the calm all have to be patient
    50002,  # a lease was void for a term after a hand-over that failed, and nothing else answered reads
)
"""The same of the clusters, when they had no checkpoints either."""


FOUND_WITH_CHECKPOINTS = (
    920000,  # after a snapshot of its leader, a shard showed less than the others of its node
    950142,  # so did one whose leader, started again, knew how far `W` was, and not which watermarks had made it
    1400212,  # who was stopped for a while believed that its leaders had just said what they had said before
)
"""Of the clusters, since they have checkpoints."""
FOUND_WITH_OTHERS = (
    9100127,  # a checkpoint waited for entries that only a follower could have chosen which waited for that checkpoint
)
"""The same, with clients of registers and of the ring."""


def run(seed: int, kind: str = "model", focus: Mapping[str, Any] | None = None) -> None:
    problems = Simulation(seed, is_cluster=kind == "cluster", focus=focus).run()
    more = f" --shards {focus['shards']}" if focus and "shards" in focus else ""
    repeat = f"repeat with: make sim SEED={seed} ARGS='--kind {kind}{more}'\n"
    assert not problems, repeat + "\n".join(problems[:3])


@pytest.mark.sample(4)
@pytest.mark.parametrize("seed", range(6))
def test_faults(seed: int) -> None:
    run(seed)


@pytest.mark.parametrize("seed", FOUND)
def test_what_was_found(seed: int) -> None:
    run(seed, focus={"hang_up": 0.0, "others": 0})


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", FOUND_ON_REAL_CORES)
def test_what_was_found_on_real_cores(seed: int) -> None:
    run(seed, "cluster", {"hang_up": 0.0, "checkpoints": 0.0, "others": 0, **RAFT})


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", FOUND_WITH_CHECKPOINTS)
def test_what_was_found_with_checkpoints(seed: int) -> None:
    run(seed, "cluster", {"others": 0, **RAFT})


@pytest.mark.parametrize("seed", FOUND_WITH_OTHERS)
def test_what_was_found_with_others(seed: int) -> None:
    run(seed, "cluster", RAFT)


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", range(2))
def test_faults_of_real_cores_and_disks(seed: int) -> None:
    run(seed, "cluster")


@pytest.mark.sample(1)
@pytest.mark.parametrize("kind", ["model", "cluster"])
@pytest.mark.parametrize("seed", few_of(3, 1))
def test_six_shards(seed: int, kind: str) -> None:
    run(seed, kind, {"shards": 6})


@pytest.mark.parametrize("seed", few_of(200, 1))
def test_nodes_that_lack_replicas(seed: int) -> None:
    problems = Simulation(seed, is_cluster=True, focus=PLACED).run()
    assert not problems, f"repeat with: python -m tests.sim.txn.run {seed} --cluster --placed\n{problems[0]}"


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2, 300))
def test_many_faults_of_real_cores_and_disks(seed: int) -> None:
    run(seed, "cluster")


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6, 1000))
def test_many_faults(seed: int) -> None:
    run(seed)


def test_the_same_seed_is_the_same_run() -> None:
    one, other = Simulation(3), Simulation(3)
    one.run()
    other.run()
    assert one.history.jsonl() == other.history.jsonl()
