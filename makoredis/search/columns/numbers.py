"""NUMERIC (needs numpy)."""

from array import array
from collections.abc import Sequence
from typing import Final

import numpy as np

from makoredis.search.arrays import Floats, Mask, Places
from makoredis.search.columns.rows import renumbered, seen


def is_between(values: Floats, low: float, high: float, excludes_low: bool, excludes_high: bool) -> Mask:
    """Which numbers are within these bounds."""
    found: Mask = values > low if excludes_low else values >= low
    found &= values < high if excludes_high else values <= high
    return found


_RUN: Final = 1 << 15
"""So many rows at a time are sorted, which takes some 2 ms."""


class Numbers:
    """Places and values side by side, and most of them also in the order of their values.

    Attributes:
        has_several: whether a document may have more than one.
    """

    def __init__(self) -> None:
        self.has_several = False
        self._places = array("q")
        self._values = array("d")
        self._by_place = np.empty(0)
        """Of the first so many rows, for who sorts by them; all others are read when they are asked for."""
        self._rows_seen = 0
        self._runs: list[tuple[Floats, Places]] = []
        """The same, sorted by value; each has `_RUN` rows."""

    def put(self, place: int, values: Sequence[float]) -> None:
        self.has_several = self.has_several or len(values) > 1
        for value in values:
            self._places.append(place)
            self._values.append(value)
        self._sort()

    def _sort(self) -> None:
        """Has as many rows as possible in runs."""
        while len(self._places) >= (len(self._runs) + 1) * _RUN:
            rows = slice(len(self._runs) * _RUN, (len(self._runs) + 1) * _RUN)
            values = np.frombuffer(self._values)[rows]
            order = values.argsort()
            self._runs.append((values[order], seen(self._places)[rows][order]))

    def renumber(self, places: Places) -> None:
        self._places, stays = renumbered(self._places, places)
        self._values = array("d", np.frombuffer(self._values)[stays].tobytes())
        self._by_place, self._rows_seen = np.empty(0), 0
        self._runs = []
        self._sort()

    def memory_bytes(self) -> int:
        return 16 * (len(self._places) + len(self._runs) * _RUN) + self._by_place.nbytes

    def __len__(self) -> int:
        return len(self._places)

    def between(self, low: float, high: float, excludes_low: bool = False, excludes_high: bool = False) -> list[Places]:
        """Where there is a number within these bounds: places in no order, in a few arrays."""
        rest = len(self._runs) * _RUN
        values = np.frombuffer(self._values)[rest:]
        found = [seen(self._places)[rest:][is_between(values, low, high, excludes_low, excludes_high)]]
        for values, places in self._runs:
            begin = values.searchsorted(low, "right" if excludes_low else "left")
            end = values.searchsorted(high, "left" if excludes_high else "right")
            found.append(places[begin:end])
        return found

    def by_place(self, size: int) -> Floats:
        """The first number of each document; NaN where there is none. Not to be changed.

        Args:
            size: that of the index.
        """
        if size > len(self._by_place):
            self._by_place = np.pad(self._by_place, (0, 2 * size - len(self._by_place)), constant_values=np.nan)
        if self._rows_seen < len(self._places):
            new = seen(self._places)[self._rows_seen :]
            self._by_place[new[::-1]] = np.frombuffer(self._values)[self._rows_seen :][::-1]
            self._rows_seen = len(self._places)
        return self._by_place[:size]
