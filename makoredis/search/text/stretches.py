"""Where words are in the texts of documents that follow each other, by word (needs numpy)."""

from array import array
from bisect import bisect_left
from typing import Final

import numpy as np
from numpy.typing import NDArray

from makoredis.search.arrays import Places, spread

Numbers = NDArray[np.uint32]

_LAST: Final = np.uint32(2**32 - 1)
"""Behind all words, so that there is one wherever something is looked for."""
_NOTHING: Final = slice(0, 0)


class Stretch:
    """Some texts whose words are numbers, made once.

    Attributes:
        first: the place of the first document.
        begin: how many words are before it.
        size: how many words it has.
        places: by occurrence, in the order of words, which document it is in.
        offsets: how many words are before it, from `begin` on.
    """

    def __init__(self, words: Numbers, places: Numbers, first: int, begin: int) -> None:
        """
        Args:
            words: in order.
            places: the document of each.
        """
        self.first, self.begin, self.size = first, begin, len(words)
        order = words.astype(np.uint64) << np.uint64(32) | np.arange(len(words), dtype=np.uint64)
        order.sort()
        ordered = (order >> np.uint64(32)).astype(np.uint32)
        starts = np.flatnonzero(np.diff(ordered, prepend=_LAST))
        self.offsets = order.astype(np.uint32)
        self.places = places[self.offsets]
        self._words = array("I", np.append(ordered[starts], _LAST).tobytes())
        self._starts = array("I", np.append(starts, len(words)).astype(np.uint32).tobytes())

    def slice(self, word: int) -> slice:
        """Where the occurrences of a word are in here."""
        at = bisect_left(self._words, word)
        return slice(self._starts[at], self._starts[at + 1]) if self._words[at] == word else _NOTHING

    def rows(self, words: Numbers) -> tuple[Places, Places]:
        """The same for many words at once, and which of them is in each row."""
        known_words, starts = np.frombuffer(self._words, np.uint32), np.frombuffer(self._starts, np.uint32)
        at = known_words.searchsorted(words)
        known = np.flatnonzero(known_words[at] == words)
        begins, ends = starts[at[known]].astype(np.intp), starts[at[known] + 1].astype(np.intp)
        return spread(begins, ends), known.repeat(ends - begins)

    def memory_bytes(self) -> int:
        """About how much it takes."""
        return 8 * (self.size + len(self._words))
