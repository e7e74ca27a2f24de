"""The arrays in which an index and its queries hold documents, by place (needs numpy)."""

from typing import TypeAlias

import numpy as np
from numpy.typing import NDArray

Mask: TypeAlias = NDArray[np.bool_]
Floats: TypeAlias = NDArray[np.float64]
Places: TypeAlias = NDArray[np.intp]


def firsts(ordered: Places) -> Places:
    """Where the first of each of some numbers is that are in order."""
    is_first = np.ones(len(ordered), np.bool_)
    np.not_equal(ordered[1:], ordered[:-1], out=is_first[1:])
    return is_first.nonzero()[0]


def spread(begins: Places, ends: Places) -> Places:
    """All numbers of several ranges, one range after the other."""
    if len(begins) == 1:
        return np.arange(begins[0], ends[0])
    sizes = ends - begins
    found: Places = np.arange(sizes.sum()) + np.repeat(begins - np.cumsum(sizes) + sizes, sizes)
    return found
