"""Slots move while nodes die and links break, and the random test's oracle finds nothing lost or doubled."""

import pytest

from tests.sim.seeds import few_of
from tests.swarm.plan import draw
from tests.swarm.test_seeds import check

ROWS = "lists,nodes=3,shards=2|3|4,chase=3,reshard,kill,isolate,skew,checkpoint_log_bytes=1500"


@pytest.mark.parametrize("seed", few_of(100, 2))
def test_slots_move_under_faults(seed):
    story = check(draw(seed, "sim", ROWS, is_exact=True)).story
    assert "reshard" in story.partition("\n")[2], story
