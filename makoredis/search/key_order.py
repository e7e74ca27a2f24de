"""The documents of an index in the order of their keys (needs numpy).

Replicas read documents in different orders, so only the keys can break ties alike on all of them. Shorter keys come
first. So `doc:9` precedes `doc:10`, and numbered documents are in the order in which they are usually written.
"""

from bisect import bisect_right
from typing import Final

import numpy as np

from makoredis.search.arrays import Places

_BATCH: Final = 512
"""This many new places are sorted in together, which copies the whole order."""
_FEW_SHARE: Final = 256
"""Sorting fewer than one in this many places is faster than a pass over the whole order."""


class KeyOrder:
    """Holds the first places of an index, dead ones too, sorted by their keys."""

    def __init__(self, keys: list[bytes]) -> None:
        """
        Args:
            keys: by place; the index appends to it.
        """
        self._keys = keys
        self._order: Places = np.empty(0, np.intp)

    def _key(self, place: int) -> tuple[int, bytes]:
        key = self._keys[place]
        return len(key), key

    def follow(self, count_min: int = _BATCH) -> None:
        """Sorts the new places in, if there are this many."""
        if len(self._keys) - len(self._order) >= count_min:
            new, order = sorted(range(len(self._order), len(self._keys)), key=self._key), self._order.data
            before = [bisect_right(order, self._key(place), key=self._key) for place in new]
            self._order = np.insert(self._order, before, new)

    def renumber(self, places: Places, keys: list[bytes]) -> None:
        """Follows `Column.renumber`."""
        moved = places[self._order]
        self._order, self._keys = moved[moved >= 0], keys

    def sorted(self, places: Places) -> Places:
        """Returns some different places in this order."""
        if len(places) * _FEW_SHARE < len(self._keys):
            return np.array(sorted(places.tolist(), key=self._key), np.intp)
        self.follow(1)
        is_meant = np.zeros(len(self._keys), np.bool_)
        is_meant[places] = True
        found: Places = self._order[is_meant[self._order]]
        return found
