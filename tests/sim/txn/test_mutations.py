"""Every rule of the protocol that is broken on purpose must be noticed; the tables are in tests/sim/README.md."""

import pytest

from tests.sim.txn.mutations import MUTATIONS, focus_of, is_noticed
from tests.sim.txn.run import Simulation

AT_ONCE = [
    "in-place-past-places",
    "pass-places",
    "place-past-locks",
    "run-out-of-order",
    "abort-alone",
    "answer-before-watermark",
    "checkpoint-stragglers",
    "commit-without-effects",
    "in-place-past-locks",
    "in-place-shown-at-once",
    "late-copy-of-gone",
    "late-copy-of-nothing",
    "pass-undecided",
    "regress-watermark",
    "serve-too-early",
    "show-passed",
    "skip-watch",
]
"""Those that the first few seeds notice."""
OF_THE_MODEL = {
    "in-place-late-copies": "connections do not repeat messages, and clients of several nodes are not gathered there",
    "commit-without-effects": "only the model loses commits on purpose; whole servers have a scenario for it",
    "serve-too-early": "a leader of Raft begins when all before its term is chosen, so it closes that alike",
}
"""What does not apply to real cores and disks, and why."""
OF_REAL_CORES = {"log-answers-for-others", "ignore-remote-watermark", "trust-remote-shard"}
"""What the model does not have: replicas that know by themselves what is chosen, and nodes that lack replicas."""
RARE_ON_REAL_CORES = {
    "answer-before-chosen",
    "in-place-pending-read",
    "late-copy",
    "late-copy-of-gone",
    "late-copy-of-nothing",
    "release-pending-read",
}
"""Noticed by few seeds in a hundred or none: a leader has to die, or a copy to arrive, in the milliseconds between two
events."""
FIRST_SEEDS = {
    "in-place-pending-read": 101,
    "run-when-frozen": 17,
    "read-new-keys": 5,
    "apply-stragglers": 4,
    "final-too-high": 4,
    "in-place-late-copies": 4,
    "pass-locks": 3,
    "relabel-watermark": 3,
    "unlock-early": 3,
}
"""Where the first seeds do not notice a mutation."""
FIRST_SEEDS_ON_REAL_CORES = {
    "checkpoint-too-early": 21,
    "forget-what-clients-saw": 25,
    "ignore-remote-watermark": 2,
    "pass-locks": 2,
    "row-past-vote": 108,
    "unlock-early": 2,
}
IN_SCENARIOS = {"invert-timestamps", "invert-by-read", "release-early", "run-uncovered", "commit-in-newer-epoch"}
"""Random runs do not get there; `test_scenarios.py` does."""
SEEDS_MAX = 100


def search(name: str, *, is_cluster: bool = False) -> None:
    """Runs seeds until one notices the mutation. `pytest -s` prints it."""
    first = (FIRST_SEEDS_ON_REAL_CORES if is_cluster else FIRST_SEEDS).get(name, 0)
    for seed in range(first, first + SEEDS_MAX):
        if is_noticed(name, seed, is_cluster=is_cluster):
            print(f"{name}, seed {seed}")
            return
    pytest.fail(f"no seed has noticed {name}")


@pytest.mark.long
@pytest.mark.parametrize("name", sorted(MUTATIONS.keys() - OF_REAL_CORES - IN_SCENARIOS - {*AT_ONCE}))
def test_a_broken_rule_is_noticed(name: str) -> None:
    search(name)


@pytest.mark.long
@pytest.mark.parametrize("name", sorted(MUTATIONS.keys() - OF_THE_MODEL.keys() - RARE_ON_REAL_CORES - IN_SCENARIOS))
def test_a_broken_rule_is_noticed_on_real_cores(name: str) -> None:
    search(name, is_cluster=True)


@pytest.mark.sample(6)
@pytest.mark.parametrize("name", AT_ONCE)
def test_a_broken_rule_is_noticed_at_once(name: str) -> None:
    search(name)


@pytest.mark.parametrize("seed", [7, 13, 18, 20])
def test_missed_commits_do_no_harm_with_the_rule(seed: int) -> None:
    assert not Simulation(seed, focus=focus_of("commit-without-effects")).run()
