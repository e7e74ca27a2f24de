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
IN_SCENARIOS = {"invert-timestamps", "invert-by-read", "release-early", "run-uncovered", "commit-in-newer-epoch"}
"""Random runs do not get there; `test_scenarios.py` does."""
SEEDS_MAX = 100


def search(name: str) -> None:
    """Runs seeds until one notices the mutation. `pytest -s` prints it."""
    first = FIRST_SEEDS.get(name, 0)
    for seed in range(first, first + SEEDS_MAX):
        if is_noticed(name, seed):
            print(f"{name}, seed {seed}")
            return
    pytest.fail(f"no seed has noticed {name}")


@pytest.mark.long
@pytest.mark.parametrize("name", sorted(MUTATIONS.keys() - IN_SCENARIOS - {*AT_ONCE}))
def test_a_broken_rule_is_noticed(name: str) -> None:
    search(name)


@pytest.mark.sample(6)
@pytest.mark.parametrize("name", AT_ONCE)
def test_a_broken_rule_is_noticed_at_once(name: str) -> None:
    search(name)


@pytest.mark.parametrize("seed", [7, 13, 18, 20])
def test_missed_commits_do_no_harm_with_the_rule(seed: int) -> None:
    assert not Simulation(seed, focus=focus_of("commit-without-effects")).run()
