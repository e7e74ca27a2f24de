"""VECTOR (needs numpy).

All vectors lie in one buffer, and a search goes over all that may be meant: it finds exactly the nearest, whatever the
algorithm was called, and filters cost nothing but save time. Some rows at a time become floats, as they stay in the
processor's cache then.

Distances are those of Redis: L2 is the square of the Euclidean one, IP and COSINE are 1 less the product.
"""

from array import array
from collections.abc import Sequence
from typing import Final

import numpy as np

from makoredis.search.arrays import Floats, Places, firsts, spread
from makoredis.search.columns.elements import Rows, floats, is_whole, rows_of, stored
from makoredis.search.columns.rows import renumbered, seen
from makoredis.search.definition import VectorForm

_COMPONENTS_AT_ONCE: Final = 1 << 16

np.seterr(all="ignore")  # vectors may hold anything: that is their owner's business, and no warning's


class Vectors:
    """Places and vectors side by side.

    Attributes:
        form: what the vectors are.
    """

    def __init__(self, form: VectorForm) -> None:
        self.form = form
        self._places = array("q")
        self._content = bytearray()
        self._normalized = 0
        """So many vectors have a length of 1 already. New ones get it when somebody searches, all at once."""

    def put(self, place: int, values: Sequence[bytes]) -> None:
        for vector in values:
            self._places.append(place)
            self._content += vector

    def renumber(self, places: Places) -> None:
        if not self._places:  # an older definition may have a dimension that numpy refuses
            return
        self._normalize()
        self._places, stays = renumbered(self._places, places)
        self._content = bytearray(rows_of(self.form, self._content)[stays].tobytes())
        self._normalized = len(self._places)

    def memory_bytes(self) -> int:
        return 8 * len(self._places) + len(self._content)

    def __len__(self) -> int:
        return len(self._places)

    def distances(self, vector: bytes, among: Places) -> tuple[Places, Floats]:
        """Those of some documents that have vectors, in order, and how far each is from another vector."""
        self._normalize()
        places = seen(self._places)
        rows = rows_of(self.form, self._content)
        query = floats(self.form, rows_of(self.form, vector))
        if self._has_units:  # of as many digits as those it is compared with
            query = floats(self.form, stored(self.form, _unit(query)))
        chosen = _rows_of(places, among)
        found = np.empty(len(chosen), query.dtype)
        step = max(_COMPONENTS_AT_ONCE // self.form.dimension, 1)
        for start in range(0, len(chosen), step):
            some = chosen[start : start + step]
            is_gapless = some[-1] - some[0] == len(some) - 1
            part = floats(self.form, rows[some[0] : some[-1] + 1] if is_gapless else rows[some])
            found[start : start + step] = self._compare(part, query[0])
        found[np.isnan(found)] = np.inf
        return _nearest_of_each(places[chosen], found)

    @property
    def _has_units(self) -> bool:
        """Whether vectors have a length of 1. Integers stay as they are."""
        return self.form.metric == b"COSINE" and not is_whole(self.form)

    def _compare(self, part: Rows, query: Rows) -> Rows:
        if self.form.metric == b"L2":
            part = part - query
            squares: Rows = np.vecdot(part, part)
            return squares
        products: Rows = part @ query
        if self.form.metric == b"COSINE" and not self._has_units:
            products = products / (_lengths(part) * _lengths(query))
        return 1 - products

    def _normalize(self) -> None:
        if self._has_units and self._normalized < len(self._places):
            rows = rows_of(self.form, self._content)
            rows[self._normalized :] = stored(self.form, _unit(floats(self.form, rows[self._normalized :])))
        self._normalized = len(self._places)


def _rows_of(places: Places, among: Places) -> Places:
    """Where some documents are, which are in order, as all places are."""
    if len(among) < len(places) >> 4:
        return spread(places.searchsorted(among), places.searchsorted(among, side="right"))
    if not len(places) or not len(among):
        return places[:0]
    is_meant = np.zeros(max(places[-1], among[-1]) + 1, np.bool_)
    is_meant[among] = True
    return np.flatnonzero(is_meant[places])


def _lengths(rows: Rows) -> Rows:
    lengths: Rows = np.sqrt(np.vecdot(rows, rows, dtype=np.float64)).astype(rows.dtype)
    return lengths


def _unit(rows: Rows) -> Rows:
    unit: Rows = rows / _lengths(rows)[:, None]
    return unit


def _nearest_of_each(places: Places, found: Floats) -> tuple[Places, Floats]:
    """Where a document has several vectors, the nearest counts."""
    starts = firsts(places)
    if len(starts) == len(places):
        return places, found
    return places[starts], np.minimum.reduceat(found, starts)
