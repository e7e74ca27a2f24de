"""The kinds of `make sim` that draw their deployment. The default run has one seed of each, the release check more."""

import pytest

from tests.sim.cluster.confirmations import Confirmations
from tests.sim.cluster.conversations import Conversations
from tests.sim.cluster.expenses import Expenses
from tests.sim.cluster.hardships import ORDER, Hardships
from tests.sim.cluster.laggards import Laggards

SEEDS = [1, *(pytest.param(seed, marks=pytest.mark.release) for seed in range(2, 2 + len(ORDER)))]


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("kind", [Hardships, Laggards, Expenses, Conversations, Confirmations])
def test_a_seed_finds_nothing_wrong(kind, seed):
    kind(seed).run()
