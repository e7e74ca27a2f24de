"""Gives an exported vector set the links that Redis follows in a search.

The graph is a navigable small world of one layer (Malkov and others, 2014). Each element is linked to the nearest of
those before it, so the graph is connected, and the first elements' links are long.
"""

from collections.abc import Iterator, Sequence

import numpy as np

from makoredis.data.rdb.module import ModuleWriter
from makoredis.data.values.vector_set import VectorSet
from makoredis.data.vectors import restored

_ROWS_AT_ONCE = 64
_LINKS_MIN, _LINKS_MAX = 16, 256
_FULL_FACTOR = 4
"""An element with so many times the usual links gets no more, because Redis refuses very long lists."""


class LinkedVectorSet(VectorSet):
    """This view of a vector set is only for saving it. Making it compares all pairs of elements."""

    __slots__ = ("_neighbours",)

    def __init__(self, value: VectorSet) -> None:
        for name in VectorSet.__slots__:
            setattr(self, name, getattr(value, name))
        self._neighbours = _neighbours_of(value)

    def neighbours(self, row: int) -> Sequence[int]:
        return self._neighbours[row]

    def save_in_steps(self, writer: ModuleWriter) -> Iterator[None]:
        return self._save_steps(writer)


def _neighbours_of(value: VectorSet) -> list[list[int]]:
    units = np.empty((len(value), value.form.dimension), np.float32)
    for row in range(len(value)):
        vector = restored(value, row).astype(np.float64)
        units[row] = np.nan_to_num(vector / np.linalg.norm(vector))
    links, degrees = min(max(value.form.links, _LINKS_MIN), _LINKS_MAX), np.zeros(len(value), np.int32)
    neighbours: list[list[int]] = [[] for _ in range(len(value))]
    for start in range(0, len(value), _ROWS_AT_ONCE):
        end = start + _ROWS_AT_ONCE
        for row, cosines in enumerate(units[start:end] @ units[:end].T, start):
            free = np.flatnonzero(degrees[:row] < _FULL_FACTOR * links)
            nearest = free if len(free) <= links else free[np.argpartition(cosines[free], -links)[-links:]]
            degrees[nearest] += 1
            degrees[row] = len(nearest)
            neighbours[row] = nearest.tolist()
            for other in neighbours[row]:
                neighbours[other].append(row)
    return neighbours
