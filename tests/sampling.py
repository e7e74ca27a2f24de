"""Chooses which cases of a test with `@pytest.mark.sample(n)` run by default. The release check runs the others."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence

import pytest

MARKER = "sample(n): the default run has n of this test's cases, and the others are marked release"
_LEFT_OUT = ("long", "release")


def choose(cases: Sequence[Mapping[str, object]], count: int) -> set[int]:
    """Returns the positions of `count` cases. Each has the values that the cases chosen before have used least.

    A tie goes to the later case, because most lists end with the largest deployment.
    """
    # Values need not be hashable. The cases of one test share their objects.
    values = [[(name, id(value)) for name, value in case.items()] for case in cases]
    uses, left = Counter[tuple[str, int]](), list(reversed(range(len(cases))))
    for _ in range(min(count, len(cases))):
        best = min(left, key=lambda at: sum(uses[value] for value in values[at]))
        left.remove(best)
        uses.update(values[best])
    return set(range(len(cases))) - set(left)


def mark_the_rest(items: Iterable[pytest.Item]) -> None:
    """Marks the cases that are not chosen as `release`. Cases that are already left out do not count."""
    tests = defaultdict(list)
    for item in items:
        if (marker := item.get_closest_marker("sample")) and not any(map(item.get_closest_marker, _LEFT_OUT)):
            tests[item.nodeid.partition("[")[0], marker.args[0]].append(item)
    for (_, count), cases in tests.items():
        chosen = choose([item.callspec.params for item in cases], count)
        for at, item in enumerate(cases):
            if at not in chosen:
                item.add_marker(pytest.mark.release)
