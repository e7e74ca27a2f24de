"""Chooses the seeds of tests. A change of the sources changes what a seed does, so no test may need a lucky one."""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import Any

import pytest

SPARE_SEEDS = 8
"""A test fails if it still lacks its coverage after so many further seeds."""


def few_of(total: int, default: int) -> list[Any]:
    """Returns so many seeds as parameters. Those after the first `default` ones are marked `long`."""
    return [*range(default), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(default, total))]


def cover(run: Callable[[int], Mapping[str, int]], seeds: Iterable[int], wanted: Mapping[str, int]) -> None:
    """Runs all these seeds, and then the next ones until the counts that `run` returns add up to the wanted ones."""
    counts, given = Counter[str](), list(seeds)
    for at, seed in enumerate([*given, *range(max(given) + 1, max(given) + 1 + SPARE_SEEDS)], 1):
        print("seed", seed)
        counts.update(run(seed))
        if at >= len(given) and counts >= Counter(wanted):
            print(dict(counts))
            return
    raise AssertionError(f"too little has happened: {dict(counts)}, and not {wanted}")
