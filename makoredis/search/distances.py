"""How far a query's words are from each other in a document, for scorers that ask (needs numpy)."""

import numpy as np

from makoredis.search.arrays import Floats, Places
from makoredis.search.evidence import Evidence, Leaf
from makoredis.search.index import SearchIndex
from makoredis.search.matching.expansion import forms_of
from makoredis.search.text.texts import DOCUMENT_BITS

_FAR = 1 << DOCUMENT_BITS


def distances(index: SearchIndex, evidence: Evidence, places: Places) -> Floats:
    """By document, the distance between what speaks for it, 1 or more."""
    if isinstance(evidence, Leaf) or evidence.kind == "either":
        return np.ones(len(places))
    parts = [_Part(index, part, places) for part in evidence.parts]
    squares = np.zeros(len(places))
    for number, part in enumerate(parts):
        awaits = part.has  # the next thing that they have
        for other in parts[number + 1 :]:
            if (awaits & other.has).any():
                squares += np.where(awaits & other.has, part.distances(other), 0) ** 2
            awaits = awaits & ~other.has
    count = np.sum([part.has for part in evidence.parts], axis=0)
    far: Floats = np.where(squares > 0, np.sqrt(squares) // 1, np.maximum(1, count - 1))
    return far


class _Part:
    """Where documents have something.

    Attributes:
        has: whether they have it, and it is a word.
    """

    def __init__(self, index: SearchIndex, evidence: Evidence, places: Places) -> None:
        ranks = np.full(index.size, -1, np.intp)
        ranks[places[evidence.has]] = np.flatnonzero(evidence.has)
        positions = index.texts.positions(_forms(index, evidence))
        ranks = ranks[positions >> DOCUMENT_BITS]
        self._ranks, self._positions = ranks[ranks >= 0], positions[ranks >= 0]
        self.has = np.zeros(len(places), np.bool_)
        self.has[self._ranks] = True

    def distances(self, other: "_Part") -> Places:
        """By document, between the two places that are nearest."""
        here, there = self._positions, other._positions
        at = there.searchsorted(here)
        before, behind = there.take(at - 1, mode="clip"), there.take(at, mode="clip")
        nearest = np.full(len(self.has), _FAR)
        np.minimum.at(nearest, self._ranks, np.minimum(np.abs(here - before), np.abs(behind - here)))
        return nearest


def _forms(index: SearchIndex, evidence: Evidence) -> list[int]:
    """What texts have for it."""
    if isinstance(evidence, Leaf):
        return forms_of(index, evidence.names, evidence.fields) if evidence.kind == "word" else []
    return [form for part in evidence.parts for form in _forms(index, part)]
