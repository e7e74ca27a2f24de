"""Seeds of `make sim` that have found a defect."""

import pytest

from tests.sim.run import run

FOUND = {
    "a READONLY DBSIZE left out a closing shard": ("resizing", 2008),
    "a restarted node dropped the commands of a client that had shut down its side": ("placed-foretold", 2004),
    "a new metadata leader founded a shard on dead nodes": ("placed-replicas", 3006),
}


@pytest.mark.parametrize(("kind", "seed"), FOUND.values(), ids=FOUND)
def test_the_seed_passes(kind: str, seed: int) -> None:
    outcome = run(seed, kind)
    assert not outcome.problems, outcome.story
