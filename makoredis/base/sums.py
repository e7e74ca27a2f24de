"""Adds floats as Redis's modules do."""

from collections.abc import Iterable
from functools import reduce
from operator import add


def plain_sum(values: Iterable[float], start: float = 0.0) -> float:
    """Returns the sum, rounded after each addition.

    The built-in `sum` compensates for rounding errors, so its result depends on how many values it gets at once.
    """
    return reduce(add, values, start)
