"""How often documents have a word (needs numpy): what finds them, and what tells how well they fit."""

from collections.abc import Sequence
from typing import Final

import numpy as np

from makoredis.search.arrays import Floats, Mask, Places, firsts
from makoredis.search.text.texts import Texts

_NOWHERE: Final = np.zeros(0, np.intp)
_NOTHING: Final = np.zeros(0, np.float64)


class Counts:
    """What some forms count together, in each document.

    Attributes:
        places: the documents that have any of them, in order, dead ones too; None: they are many.
    """

    def __init__(self, texts: Texts, forms: Sequence[tuple[int, int]], size: int, few_max: int) -> None:
        """
        Args:
            forms: each with how much it counts.
            size: that of the index.
            few_max: with more documents they are counted for all that there are.
        """
        self.places: Places | None = _NOWHERE
        self._counts: Floats = _NOTHING
        if not forms:
            return
        places, which = texts.occurrences([form for form, _ in forms])
        shares = np.array([share for _, share in forms], np.float64)[which]
        if len(places) > few_max:
            self.places, self._counts = None, np.bincount(places, shares, size).astype(np.float64, copy=False)
        else:
            order = places.argsort(kind="stable")  # which is quick, as most are in order already
            places = places[order]
            starts = firsts(places)
            self.places, self._counts = places[starts], np.add.reduceat(shares[order], starts)

    def mask(self, size: int) -> Mask:
        """The documents that have any of the forms."""
        if self.places is None:
            return self._counts > 0
        mask = np.zeros(size, np.bool_)
        mask[self.places] = True
        return mask

    def of(self, places: Places) -> Floats:
        """What they count in some documents. Not to be changed."""
        if self.places is None:
            return self._counts[places]
        if not len(self.places):
            return np.zeros(len(places))
        if len(places) == len(self.places) and (places == self.places).all():
            return self._counts  # they are all that a query of one word has found
        at = self.places.searchsorted(places)
        counts: Floats = self._counts.take(at, mode="clip") * (self.places.take(at, mode="clip") == places)
        return counts

    def living(self, alive: Mask) -> int:
        """How many living documents have any of them."""
        has = self._counts > 0 if self.places is None else None
        return int(np.count_nonzero(alive[self.places] if has is None else has & alive))

    def __bool__(self) -> bool:
        """Whether any document has any of them, or had it before it was gone."""
        return self.places is None or len(self.places) > 0
