"""The words of all texts of an index, as numbers (needs numpy).

A *form* is a word as one attribute has it in one language. Forms have numbers from 1 on, and a document is a row of
them, so it costs little to take one. What queries ask for is found in `stretches`, which are made of many documents at
once, before the next query or as soon as there are enough. Small ones become one with those before them.
"""

from array import array
from collections.abc import Iterable, Sequence
from typing import Final

import numpy as np

from makoredis.search.arrays import Floats, Places, spread
from makoredis.search.text.peaks import LOOK_MAX, Peaks
from makoredis.search.text.stretches import Numbers, Stretch

_STRETCH_WORDS: Final = 1 << 18
"""A stretch has no more, as everybody waits while it is made."""
_BETWEEN_VALUES: Final = 99
"""So many words seem to be between two values of one attribute."""
_FEW: Final = 16
"""So many forms are looked up one by one."""
DOCUMENT_BITS: Final = 36
"""A position has its document's place above so many bits."""


class Texts:
    """Shared by the TEXT columns of an index.

    Attributes:
        language: in which the newest document is.
        words: how many all documents that there are have, more for attributes of more weight.
        peaks: how often documents have the words that they have most.
        renamed: after documents moved, by old form the new one; 0: there is none any more.
    """

    def __init__(self) -> None:
        self.language = "english"
        self.words = 0
        self.peaks = Peaks()
        self.renamed: Sequence[int] = ()
        self._forms = array("I")
        """Of all documents; 0 is between two values of one attribute."""
        self._gaps = array("q")
        """Where those are."""
        self._starts = array("q")
        """By place, where a document begins."""
        self._lengths = array("q")
        self._stretches: list[Stretch] = []
        self._sorted = 0
        """So many documents are in stretches."""
        self._sorted_words = 0

    # -- taking

    def begin(self, language: str) -> None:
        """A new document, in the next place."""
        if len(self._forms) - self._sorted_words >= _STRETCH_WORDS:
            self._sort()
        self.language = language
        self._starts.append(len(self._forms))
        self._lengths.append(0)

    def add(self, forms: list[int], weight: int) -> None:
        """The newest document has these, too, each of which counts so often."""
        self._forms.fromlist(forms)
        length = len(forms) * weight
        self._lengths[-1] += length
        self.words += length

    def end_value(self) -> None:
        """The attribute has another value."""
        self._gaps.append(len(self._forms))
        self._forms.append(0)

    def forget(self, place: int) -> None:
        """A document is there no more."""
        self.words -= self._lengths[place]

    def keep(self, alive: Places) -> None:
        """Only these documents stay, and move together. Forms get other numbers."""
        begins, ends = self._bounds(alive)
        forms = np.frombuffer(self._forms, np.uint32)[spread(begins, ends)]
        used = np.unique(forms[forms > 0])
        renamed = np.zeros(self.peaks.form_max + 1, np.uint32)
        renamed[used] = np.arange(1, len(used) + 1)
        self.renamed = renamed.tolist()
        self.peaks.keep(alive, used)
        self._forms = array("I", renamed[forms].tobytes())
        self._gaps = array("q", np.flatnonzero(forms == 0).tobytes())
        self._starts = array("q", np.concatenate(([0], np.cumsum(ends - begins)))[:-1].tobytes())
        self._lengths = array("q", np.frombuffer(self._lengths, np.int64)[alive].tobytes())
        self._stretches, self._sorted, self._sorted_words = [], 0, 0

    def _bounds(self, places: Places) -> tuple[Places, Places]:
        """Where documents begin and end."""
        starts = np.frombuffer(self._starts, np.int64)
        ends = np.where(places + 1 < len(starts), starts.take(places + 1, mode="clip"), len(self._forms))
        return starts[places], ends

    def _sort(self) -> None:
        """Has all words in stretches."""
        first, size = self._sorted, len(self._forms) - self._sorted_words
        self._sorted, self._sorted_words = len(self._starts), len(self._forms)
        if not size:
            return
        while self._stretches and self._stretches[-1].size < 2 * size:
            if self._stretches[-1].size + size > _STRETCH_WORDS:
                break
            stretch = self._stretches.pop()
            first, size = stretch.first, stretch.size + size
        begins, ends = self._bounds(np.arange(first, self._sorted))
        places = np.repeat(np.arange(first, self._sorted, dtype=np.uint32), ends - begins)
        begin = self._sorted_words - size
        self._stretches.append(Stretch(np.frombuffer(self._forms, np.uint32)[begin:], places, first, begin))

    # -- asking

    def stretches(self) -> list[Stretch]:
        """All documents."""
        if self._sorted < len(self._starts):
            self._sort()
        return self._stretches

    def occurrences(self, forms: Sequence[int]) -> tuple[Places, Places]:
        """The documents that have some forms, one for each time, and which of the forms it is.

        What is of one document is in the order of the forms.
        """
        if len(forms) > _FEW:
            wanted = np.array(forms, np.uint32)
            rows = [(stretch, *stretch.rows(wanted)) for stretch in self.stretches()]
            places = np.concatenate([_NOWHERE, *(stretch.places[each] for stretch, each, _ in rows)], dtype=np.intp)
            return places, np.concatenate([_NOWHERE, *(which for _, _, which in rows)])
        found = [stretch.places[stretch.slice(form)] for stretch in self.stretches() for form in forms]
        which = np.array([*range(len(forms))] * len(self._stretches), np.intp)
        return np.concatenate([_NOWHERE, *found], dtype=np.intp), _repeated(which, found)

    def offsets(self, forms: Iterable[int]) -> Places:
        """Where any of some forms is, from the beginning of the first document on, in order."""
        wanted = sorted(set(forms))
        found = [stretch.offsets[stretch.slice(form)] for stretch in self.stretches() for form in wanted]
        begins = np.array([stretch.begin for stretch in self._stretches for _ in wanted], np.intp)
        offsets = np.concatenate([_NOWHERE, *found], dtype=np.intp) + _repeated(begins, found)
        offsets.sort()
        return offsets

    def places_at(self, offsets: Places) -> Places:
        """The documents in which something is."""
        return np.frombuffer(self._starts, np.int64).searchsorted(offsets, side="right") - 1

    def positions(self, forms: Iterable[int]) -> Places:
        """The same, with values of one attribute far from each other, and documents very far."""
        offsets = self.offsets(forms)
        gaps = np.frombuffer(self._gaps, np.int64).searchsorted(offsets)
        positions: Places = offsets + (_BETWEEN_VALUES - 1) * gaps + (self.places_at(offsets) << DOCUMENT_BITS)
        return positions

    def lengths(self, places: Places) -> Floats:
        """How many words documents have."""
        return np.frombuffer(self._lengths, np.int64)[places].astype(np.float64)

    def most(self, places: Places) -> Floats:
        """How often documents have the word, or stem, that they have most."""
        unknown = self.peaks.unknown(places, len(self._starts))
        for start in range(0, len(unknown), LOOK_MAX):
            some = unknown[start : start + LOOK_MAX]
            begins, ends = self._bounds(some)
            forms: Numbers = np.frombuffer(self._forms, np.uint32)[spread(begins, ends)]
            self.peaks.look(some, forms, np.repeat(np.arange(len(some)), ends - begins))
        return self.peaks.of(places).astype(np.float64)

    # -- figures

    def __len__(self) -> int:
        return len(self._forms)

    def memory_bytes(self) -> int:
        """About how much it takes."""
        sizes = [stretch.memory_bytes() for stretch in self._stretches]
        return 4 * len(self._forms) + 16 * len(self._starts) + sum(sizes)


_NOWHERE: Final = np.empty(0, np.intp)


def _repeated(numbers: Places, found: Sequence[Numbers]) -> Places:
    """Each number as often as what was found with it is long."""
    return numbers.repeat(np.array([*map(len, found)], np.intp))
