"""Transactions over several shards under faults. A failure names the command that repeats it."""

from collections.abc import Mapping
from typing import Any

import pytest

from tests.sim.seeds import few_of
from tests.sim.txn.run import Simulation

FOUND = (
    1145,  # a checkpoint had the answer to a request that was lost with its leader
    400975,  # a leader that had not heard of its successor wrote a checkpoint of what was in nobody's log
)
"""Seeds of the model that failed once, when clients did not end their sessions."""


def run(seed: int, focus: Mapping[str, Any] | None = None) -> None:
    problems = Simulation(seed, focus=focus).run()
    more = f" --shards {focus['shards']}" if focus and "shards" in focus else ""
    repeat = f"repeat with: make sim SEED={seed} ARGS='--kind model{more}'\n"
    assert not problems, repeat + "\n".join(problems[:3])


@pytest.mark.sample(4)
@pytest.mark.parametrize("seed", range(6))
def test_faults(seed: int) -> None:
    run(seed)


@pytest.mark.parametrize("seed", FOUND)
def test_what_was_found(seed: int) -> None:
    run(seed, focus={"hang_up": 0.0, "others": 0})


@pytest.mark.parametrize("seed", few_of(3, 1))
def test_six_shards(seed: int) -> None:
    run(seed, {"shards": 6})


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6, 1000))
def test_many_faults(seed: int) -> None:
    run(seed)


def test_the_same_seed_is_the_same_run() -> None:
    one, other = Simulation(3), Simulation(3)
    one.run()
    other.run()
    assert one.history.jsonl() == other.history.jsonl()
