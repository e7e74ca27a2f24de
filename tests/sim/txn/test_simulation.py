"""Transactions over several shards under faults. A failure names the command that repeats it."""

from collections.abc import Mapping
from typing import Any

import pytest

from makoredis.consensus.core import ElectionRule
from tests.sim.seeds import few_of
from tests.sim.txn.checkers import check
from tests.sim.txn.run import PLACED, Simulation
from tests.sim.txn.workload import Event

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


X, Y = "0:x", "1:y"


@pytest.mark.parametrize(
    ("name", "events"),
    [
        ("G1a", [Event(0, [["append", X, 1]], 1, 2, True), Event(1, [["r", X, [1]]], 3, 4)]),
        (
            "G1b",
            [
                Event(0, [["append", X, 1], ["append", X, 2]], 1, 9),
                Event(1, [["r", X, [1]]], 1, 9),
                Event(2, [["r", X, [1, 2]]], 1, 9),
            ],
        ),
        (
            "G0",
            [
                Event(0, [["append", X, 1], ["append", Y, 1]], 1, 9),
                Event(1, [["append", X, 2], ["append", Y, 2]], 1, 9),
                Event(2, [["r", X, [1, 2]]], 1, 9),
                Event(3, [["r", Y, [2, 1]]], 1, 9),
            ],
        ),
        (
            "G1c",
            [Event(0, [["append", X, 1], ["r", Y, [1]]], 1, 9), Event(1, [["append", Y, 1], ["r", X, [1]]], 1, 9)],
        ),
        (
            "G-single",
            [
                Event(0, [["append", X, 1], ["append", Y, 1]], 1, 9),
                Event(1, [["r", X, [1]], ["r", Y, []]], 1, 9),
                Event(2, [["r", Y, [1]]], 1, 9),
            ],
        ),
        (
            "G2-item",
            [
                Event(0, [["append", X, 1], ["r", Y, []]], 1, 9),
                Event(1, [["append", Y, 1], ["r", X, []]], 1, 9),
                Event(2, [["r", X, [1]], ["r", Y, [1]]], 10, 11),
            ],
        ),
        (
            "real-time",
            [Event(0, [["append", X, 1]], 1, 2), Event(1, [["r", X, []]], 3, 4), Event(2, [["r", X, [1]]], 5, 6)],
        ),
        ("lost", [Event(0, [["append", X, 1]], 1, 2), Event(1, [["r", X, []]], 3, 4)]),
        ("incompatible", [Event(0, [["r", X, [1, 2]]], 1, 2), Event(1, [["r", X, [2]]], 3, 4)]),
        ("duplicate", [Event(0, [["append", X, 1]], 1, 2), Event(1, [["r", X, [1, 1]]], 3, 4)]),
        ("garbage", [Event(1, [["r", X, [1]]], 3, 4)]),
    ],
)
def test_the_checker_names_each_anomaly(name: str, events: list[Event]) -> None:
    assert any(problem.startswith(name) for problem in check(events)), check(events)


def test_the_checker_wants_a_snapshot_to_have_what_a_session_did_before_that_which_it_shows() -> None:
    """However much clocks differ; what other sessions did before may be missing."""
    one, two = Event(0, [["append", X, 1]], 1, 2), Event(0, [["append", Y, 1]], 3, 4)
    later = Event(1, [["r", X, [1]], ["r", Y, [1]]], 5, 6)
    snapshot = Event(2, [["r", X, []], ["r", Y, [1]]], 5, 6, is_stale=True)
    assert any(problem.startswith("real-time") for problem in check([one, two, later, snapshot], skew_us=100))
    one.process = 3
    assert check([one, two, later, snapshot], skew_us=100) == []


def test_the_checker_lets_what_a_session_did_not_see_yet_be_older_than_what_it_had_written() -> None:
    """A read has no timestamp that others' later writes would have to exceed, and clocks differ."""
    events = [
        Event(0, [["append", X, 1]], 1, 2),
        Event(0, [["r", Y, []]], 3, 4),
        Event(1, [["append", Y, 1]], 5, 6),
        Event(2, [["r", X, []], ["r", Y, [1]]], 7, 8, is_stale=True),
        Event(3, [["r", X, [1]], ["r", Y, [1]]], 9, 10),
    ]
    assert check(events, skew_us=100) == []
    assert any(problem.startswith("real-time") for problem in check(events, skew_us=0))
    events[1].operations.append(["append", Y, 2])
    events[2].operations = [["append", Y, 3]]
    events[3].operations[1] = events[4].operations[1] = ["r", Y, [2, 3]]
    assert any(problem.startswith("real-time") for problem in check(events, skew_us=100))


def test_the_checker_accepts_a_serial_history() -> None:
    events = [Event(0, [["append", X, 1], ["r", Y, []]], 1, 2), Event(1, [["r", X, [1]], ["append", Y, 5]], 3, 4)]
    assert check([*events, Event(2, [["r", Y, [5]]], 3, 4)]) == []
