"""How often a document has the word, or the stem, that it has most (needs numpy). Few scorers ask for it.

It is counted for those documents that a query has found, and kept for the next one.
"""

from array import array
from collections.abc import Iterable
from typing import Final

import numpy as np

from makoredis.search.arrays import Places, spread
from makoredis.search.text.stretches import Numbers

_LOOK_BITS, _SHARE_BITS = 12, 8
LOOK_MAX: Final = 1 << _LOOK_BITS
"""So many documents are looked at at once."""
_ENTRY: Final = (1 << 63 - _LOOK_BITS - _SHARE_BITS) - 1
"""Entries are told apart by so many bits of their hashes."""


class Peaks:
    """What forms count for, and the peaks that are known.

    Attributes:
        form_max: the last form.
    """

    def __init__(self) -> None:
        self.form_max = 0
        self._entries = array("q")
        """For each form, what it is found by."""
        self._shares = array("q")
        """How much it counts there."""
        self._starts = array("q", (0, 0))
        """By form, where its entries begin, and one more."""
        self._known = np.zeros(0, np.intp)
        """By place; 0: not known."""

    def add_form(self, entries: Iterable[tuple[str, int]]) -> int:
        """A new form.

        Args:
            entries: what it is found by, each with how much it counts there, up to 255.
        """
        for entry, share in entries:
            self._entries.append(hash(entry) & _ENTRY)
            self._shares.append(share)
        self._starts.append(len(self._entries))
        self.form_max += 1
        return self.form_max

    def keep(self, alive: Places, forms: Numbers) -> None:
        """Only these documents and forms stay, and move together."""
        begins, ends = self._bounds(forms)
        rows = spread(begins, ends)
        self._entries = array("q", np.frombuffer(self._entries, np.int64)[rows].tobytes())
        self._shares = array("q", np.frombuffer(self._shares, np.int64)[rows].tobytes())
        self._starts = array("q", np.concatenate(([0, 0], np.cumsum(ends - begins))).tobytes())
        self.form_max = len(forms)
        self._grow(int(alive[-1]) + 1 if len(alive) else 0)
        self._known = self._known[alive]

    def _bounds(self, forms: Numbers) -> tuple[Places, Places]:
        starts = np.frombuffer(self._starts, np.int64)
        return starts[forms], starts[forms.astype(np.intp) + 1]

    def _grow(self, size: int) -> None:
        if size > len(self._known):
            self._known = np.pad(self._known, (0, size - len(self._known)))

    def unknown(self, places: Places, size: int) -> Places:
        """Those of the documents that have to be looked at.

        Args:
            size: how many places there are.
        """
        self._grow(size)
        unknown: Places = places[self._known[places] == 0]
        return unknown

    def look(self, places: Places, forms: Numbers, ranks: Places) -> None:
        """Counts what documents have.

        Args:
            forms: of all of them, one after the other.
            ranks: to which of the documents each belongs.
        """
        begins, ends = self._bounds(forms)
        rows, ranks = spread(begins, ends), np.repeat(ranks, ends - begins)
        if not len(rows):
            return
        entries, shares = np.frombuffer(self._entries, np.int64)[rows], np.frombuffer(self._shares, np.int64)[rows]
        found = (ranks << 63 - _LOOK_BITS) | (entries << _SHARE_BITS) | shares
        found.sort()
        starts = np.flatnonzero(np.diff(found >> _SHARE_BITS, prepend=-1))
        sums = np.add.reduceat(found & ((1 << _SHARE_BITS) - 1), starts)
        ranks = found[starts] >> 63 - _LOOK_BITS
        firsts = np.flatnonzero(np.diff(ranks, prepend=-1))
        self._known[places[ranks[firsts]]] = np.maximum.reduceat(sums, firsts)

    def of(self, places: Places) -> Places:
        """Those of documents that were looked at; 0: they have no words."""
        return self._known[places]
