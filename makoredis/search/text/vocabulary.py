"""The different words of a column (needs numpy), to be found by what they look like.

Words come one by one, but a `Lexicon` never changes. So new ones are gathered in small ones, which are made one with
those before them as soon as they are as large: each word moves a few times at most.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator
from heapq import merge
from itertools import islice
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from makoredis.base.errors import ClientError
from makoredis.search.text.entries import SIGNS

_ENDS: Final = "\n"
"""Between words; none of them has it."""


_FOUND_MAX: Final = 100


class Look(NamedTuple):
    """What is asked of a lexicon: one of its methods, and with what."""

    method: Callable[..., Iterator[str]]
    arguments: tuple[str | int, ...]
    words_max: int
    """How many words are wanted; those behind them are not looked for."""
    finds_stems: bool = True


class Lexicon:
    """Words in their order.

    Attributes:
        words: all of them, sorted.
    """

    def __init__(self, words: list[str]) -> None:
        self.words = words
        self._joined = ""
        self._encoded = b""
        self._letters: dict[int, tuple[list[int], NDArray[np.uint32]]] = {}

    def __contains__(self, word: str) -> bool:
        place = bisect_left(self.words, word)
        return place < len(self.words) and self.words[place] == word

    def beginning(self, text: str) -> Iterator[str]:
        """Words that begin with a text."""
        for place in range(bisect_left(self.words, text), len(self.words)):
            if not self.words[place].startswith(text):
                return
            yield self.words[place]

    def containing(self, text: str, is_end: bool) -> Iterator[str]:
        """Words that have a text somewhere, or end with it."""
        if not text or _ENDS in text:
            return
        joined = self._join()
        sought = text + _ENDS if is_end else text
        found = joined.find(sought)
        while found >= 0:
            end = joined.index(_ENDS, found)
            yield joined[joined.rindex(_ENDS, 0, found) + 1 : end]
            found = joined.find(sought, end)

    def like(self, pattern: str) -> Iterator[str]:
        """Words that a pattern of `*` and `?` means; none if it is not UTF-8. Raises: ClientError."""
        import re2  # needs no more time than there are letters, whatever the pattern

        if any("\ud800" <= each <= "\udfff" for each in pattern):
            return
        if not self._encoded:
            self._encoded = self._join().encode(errors="surrogateescape")
        escaped = "".join({"*": r"[^\n]*", "?": r"[^\n]"}.get(each, re2.escape(each)) for each in pattern)
        try:
            expression = re2.compile(f"(?m)^{escaped}$".encode())
        except re2.error:
            raise ClientError("ERR the wildcard pattern is too long") from None
        for match in expression.finditer(self._encoded):
            if match[0]:  # there is nothing before the first end
                yield match[0].decode(errors="surrogateescape")

    def near(self, text: str, distance: int) -> Iterator[str]:
        """Words that so many edits or fewer make a text of: letters inserted, left out or exchanged.

        The last letter of a word may be one too many, if it does not lead away from the text (as Redis has it).
        """
        found: list[int] = []
        sought = np.frombuffer(text.encode("utf-32-le", "surrogatepass"), np.uint32)
        for length, (places, letters) in self._by_length().items():
            if -distance <= length - len(text) <= distance + 1:
                found.extend(places[each] for each in np.flatnonzero(_is_near(sought, letters, distance)))
        return (self.words[place] for place in sorted(found))

    def _join(self) -> str:
        """All words, each with an end, in one text."""
        if not self._joined:
            self._joined = _ENDS + _ENDS.join(self.words) + _ENDS
        return self._joined

    def _by_length(self) -> dict[int, tuple[list[int], NDArray[np.uint32]]]:
        """By length, where the words are, and their letters: a row for all first ones, one for all second ones…"""
        if not self._letters:
            places: dict[int, list[int]] = {}
            for place, word in enumerate(self.words):
                places.setdefault(len(word), []).append(place)
            for length, each in places.items():
                text = "".join([self.words[place] for place in each]).encode("utf-32-le", "surrogatepass")
                letters = np.frombuffer(text, np.uint32).reshape(len(each), length)
                self._letters[length] = each, np.ascontiguousarray(letters.T)
        return self._letters


def _is_near(sought: NDArray[np.uint32], letters: NDArray[np.uint32], distance: int) -> NDArray[np.bool_]:
    """Whether many words of one length are so few edits from another (Levenshtein's distance).

    Only the cells within `distance` of the diagonal are computed, because all others exceed it.
    """
    length, count = letters.shape
    kind = np.min_scalar_type(length + len(sought) + distance + 2)
    far = np.full(count, distance + 1, kind)
    above = {row: np.full(count, row, kind) for row in range(min(length, distance) + 1)}
    least = above.get(length, far)
    """How far whole words are at least from some beginning of what is sought."""
    for column, letter in enumerate(sought, 1):
        here = {0: np.full(count, column, kind)}
        for row in range(max(1, column - distance), min(length, column + distance) + 1):
            changed = above.get(row - 1, far) + (letters[row - 1] != letter)
            here[row] = np.minimum(changed, np.minimum(above.get(row, far), here.get(row - 1, far)) + 1)
        above, least = here, np.minimum(least, here.get(length, far))
    whole, shorter = above.get(length, far), above.get(length - 1, far)
    near: NDArray[np.bool_] = (whole <= distance) | (shorter <= distance) & (least <= distance)
    return near


class Vocabulary:
    """All words, to which more come."""

    def __init__(self) -> None:
        self._new: list[str] = []
        self._lexicons: list[Lexicon] = []
        self._found: dict[Look, list[str]] = {}
        """What was looked for since the last word came."""

    def add(self, word: str) -> None:
        """Takes a word that is not there yet."""
        self._new.append(word)

    def lexicons(self) -> list[Lexicon]:
        """Words that are all there, a few lexicons."""
        if self._new:
            words, self._new = sorted(self._new), []
            while self._lexicons and len(self._lexicons[-1].words) < 2 * len(words):
                words = sorted(self._lexicons.pop().words + words)
            self._lexicons.append(Lexicon(words))
            self._found = {}
        return self._lexicons

    def first(self, look: Look) -> list[str]:
        """The first of the words that are looked for, in order."""
        lexicons = self.lexicons()
        found = self._found.get(look)
        if found is None:
            if len(self._found) == _FOUND_MAX:
                self._found = {}
            words = merge(*(look.method(each, *look.arguments) for each in lexicons))
            if not look.finds_stems:
                words = (word for word in words if word[0] not in SIGNS)
            found = list(islice(words, look.words_max))
            self._found[look] = found
        return found
