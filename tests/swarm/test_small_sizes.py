"""The kinds that lower the sizes of data: `twins`, `searches` and `readers`."""

from contextlib import ExitStack

import pytest

from makoredis.commands import long_ranges
from makoredis.data.frozen_buffers import FrozenBuffer
from tests.sim.cluster.readers import Readers
from tests.swarm.limits import set_limit
from tests.swarm.searches import Searches
from tests.swarm.small_sizes import SIZES
from tests.swarm.twins import Twins

SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.release) for seed in range(1, 11))]


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("kind", [Twins, Searches, Readers])
def test_no_reply_depends_on_sizes(kind, seed):
    kind(seed).run()


def test_every_size_exists():
    with ExitStack() as stack:
        for name, values in SIZES.items():
            set_limit(stack, name, values[0])


@pytest.mark.release
@pytest.mark.parametrize(
    ("kind", "owner", "name", "fault", "problem"),
    [
        (Twins, FrozenBuffer, "note", lambda *_: None, "mixes moments"),
        (Readers, long_ranges.List, "copy", lambda value: value, "of no moment|out of range"),
    ],
)
def test_a_reader_without_its_own_copy_is_noticed(monkeypatch, kind, owner, name, fault, problem):
    monkeypatch.setattr(owner, name, fault)
    with pytest.raises((AssertionError, IndexError), match=problem):
        for seed in range(10):
            kind(seed).run()
