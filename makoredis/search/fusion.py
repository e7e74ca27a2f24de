"""Two orders of documents become one: how well a text fits, and how near a vector is (needs numpy).

Only the first ones of each count, a window of them. Either it matters at which rank a document is (reciprocal rank
fusion), or what it is worth, each with its weight.
"""

from collections.abc import Callable
from typing import Final

import numpy as np

from makoredis.base.record import record
from makoredis.search.arrays import Floats
from makoredis.search.sorting import smallest


@record
class Fusion:
    """How it is done.

    Attributes:
        window: so many of each order count.
        constant: the greater, the less it matters whether a document is first or second.
        weights: those of text and vector; None: ranks count.
    """

    window: int = 20
    constant: float = 60.0
    weights: tuple[float, float] | None = None


def among_first(keys: Floats, count: int) -> Floats:
    """The smallest of some numbers, and NaN in the place of all others."""
    ranked = np.full(len(keys), np.nan)
    known = np.flatnonzero(~np.isnan(keys))
    chosen = known[smallest(keys[known], count)]
    ranked[chosen] = keys[chosen]
    return ranked


def ranks(keys: Floats) -> Floats:
    """From 1 on for the smallest; NaN stays."""
    found = np.full(len(keys), np.nan)
    known = np.flatnonzero(~np.isnan(keys))
    found[known[np.argsort(keys[known], kind="stable")]] = np.arange(1, len(known) + 1)
    return found


def similarities(distances: Floats, metric: bytes) -> Floats:
    """What vectors are worth that are so far away. For inner products it is the more the farther, as in Redis."""
    return _SIMILARITIES[metric](distances)


_SIMILARITIES: Final[dict[bytes, Callable[[Floats], Floats]]] = {
    b"L2": lambda distances: 1 / (1 + distances),
    b"IP": lambda distances: (1 + distances) / 2,
    b"COSINE": lambda distances: (2 - distances) / 2,
}


def fuse(fusion: Fusion, texts: Floats, distances: Floats, metric: bytes) -> Floats:
    """What each document is worth.

    Args:
        texts: how well they fit; NaN: not among the first ones.
        distances: how far their vectors are away, likewise.
    """
    if fusion.weights is None:
        parts = [1 / (fusion.constant + ranks(keys)) for keys in (-texts, distances)]
    else:
        parts = [fusion.weights[0] * texts, fusion.weights[1] * similarities(distances, metric)]
    return np.nan_to_num(parts[0]) + np.nan_to_num(parts[1])
