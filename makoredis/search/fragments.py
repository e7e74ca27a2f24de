"""HIGHLIGHT and SUMMARIZE: where a text has a query's words, and the pieces around them (needs numpy).

Words that are near each other make a piece. Those pieces are the best that have many different words, rare ones above
all. Lengths are in bytes, and where a piece is cut is Redis's choice, to the byte.
"""

import re
from collections.abc import Iterator, Sequence
from math import log2
from typing import Final

import numpy as np

from makoredis.base.record import record
from makoredis.search.index import SearchIndex
from makoredis.search.matching.expansion import entries_of, is_words
from makoredis.search.query import nodes
from makoredis.search.query.nodes import Node
from makoredis.search.text.column import TextColumn
from makoredis.search.words import SEPARATORS, words_with_places

_GAP_MAX: Final = 8
"""Words that are further from each other are in different pieces."""
_WORD_BYTES: Final = 6
"""Thought to be usual."""
_BLANKS: Final = re.compile(rb"[ \t\n\v\f\r]+")
_SEPARATORS: Final = frozenset(SEPARATORS.encode())


@record
class Summary:
    """What is to be seen of a text: so many pieces of so many words."""

    words: int = 20
    pieces: int = 3
    separator: bytes = b"... "


@record
class _Match:
    """A word of a text that the query means."""

    position: int
    start: int
    end: int
    entry: str


class _Piece:
    """Matches near each other, and how many words are between them."""

    def __init__(self, first: _Match) -> None:
        self.matches = [first]
        self.others = 0

    def add(self, match: _Match, between: int) -> None:
        self.matches.append(match)
        self.others += between

    @property
    def start(self) -> int:
        return self.matches[0].start

    @property
    def end(self) -> int:
        return self.matches[-1].end


class Marker:
    """Shows texts with the words of one query."""

    def __init__(self, index: SearchIndex, node: Node) -> None:
        self._index = index
        self._rarities = dict.fromkeys(_entries(index, node), 0.0)
        """By entry, in the order in which the query names them."""
        alive, total = index.everything(), len(index) + 1
        for entry in self._rarities:
            found = np.zeros(index.size, np.bool_)
            for column in index.columns:
                if isinstance(column, TextColumn):
                    found[column.places(entry)] = True
            documents = max(1, int(np.count_nonzero(found & alive)))
            self._rarities[entry] = log2(1 + total / documents) // 1

    def show(
        self,
        name: bytes,
        text: bytes,
        language: str,
        tags: tuple[bytes, bytes] | None = None,
        summary: Summary | None = None,
    ) -> bytes:
        """What is to be seen of a document's attribute.

        Args:
            tags: what is around the query's words; None: nothing.
            summary: None: the whole text is to be seen.
        """
        number = self._index.numbers.get(name)
        column = None if number is None else self._index.columns[number]
        pieces = _pieces(self._matches(column, text, language)) if isinstance(column, TextColumn) else []
        if not pieces:
            return text if summary is None or tags is not None else _beginning(text, summary)
        if summary is None:
            return _tagged(text, 0, len(text), [match for piece in pieces for match in piece.matches], tags)
        return _summary(text, self._best(pieces, summary.pieces), tags, summary)

    def _matches(self, column: TextColumn, text: bytes, language: str) -> Iterator[_Match | None]:
        """A text's words; None for those that the query does not mean."""
        decoded = text.decode(errors="surrogateescape")
        position = before = byte = 0
        for word, start, _ in words_with_places(decoded):
            if not column.counts_word(word):
                continue
            position += 1
            entries = {word, *column.entries_of(word, language)}
            entry = next((each for each in self._rarities if each in entries), None)
            if entry is None:
                yield None
                continue
            byte += len(decoded[before:start].encode(errors="surrogateescape"))
            before = start
            length = next((at for at in range(byte, len(text)) if text[at] in _SEPARATORS), len(text)) - byte
            yield _Match(position, byte, byte + length, entry)

    def _best(self, pieces: list[_Piece], count: int) -> list[_Piece]:
        """The best of them, in the order of the text."""

        def score(piece: _Piece) -> float:
            return sum(self._rarities[entry] for entry in {match.entry for match in piece.matches})

        return sorted(sorted(pieces, key=score, reverse=True)[:count], key=lambda piece: piece.start)


def _entries(index: SearchIndex, node: Node) -> Iterator[str]:
    """What a query's words are found by, those that must not be there aside."""
    if is_words(node):
        yield from entries_of(index, node)
    elif isinstance(node, nodes.Phrase):
        yield from (word.text for word in node.words)
    elif isinstance(node, nodes.Intersection | nodes.Union):
        for each in node.nodes:
            yield from _entries(index, each)
    elif isinstance(node, nodes.Optional | nodes.Nearest):
        yield from _entries(index, node.node)


def _pieces(words: Iterator[_Match | None]) -> list[_Piece]:
    pieces: list[_Piece] = []
    between = 0
    for match in words:
        if match is None:
            between += 1
            continue
        if pieces and match.position - pieces[-1].matches[-1].position <= _GAP_MAX:
            pieces[-1].add(match, between)
        else:
            pieces.append(_Piece(match))
        between = 0
    return pieces


def _tagged(text: bytes, start: int, end: int, matches: Sequence[_Match], tags: tuple[bytes, bytes] | None) -> bytes:
    """A part of a text, with tags around the query's words."""
    opening, closing = tags or (b"", b"")
    parts = []
    for match in matches:
        parts += [text[start : match.start], opening, text[match.start : match.end], closing]
        start = match.end
    return b"".join([*parts, text[start:end]])


def _summary(text: bytes, pieces: list[_Piece], tags: tuple[bytes, bytes] | None, summary: Summary) -> bytes:
    parts = []
    for number, piece in enumerate(pieces):
        low = pieces[number - 1].end if number else 0
        high = pieces[number + 1].start if number + 1 < len(pieces) else len(text) - 1
        start, end = _surroundings(text, piece, low, high, summary.words)
        parts += [_BLANKS.sub(b" ", _tagged(text, start, end, piece.matches, tags)), summary.separator]
    return b"".join(parts)


def _surroundings(text: bytes, piece: _Piece, low: int, high: int, words: int) -> tuple[int, int]:
    """From where to where a piece is shown, if it is to have so many words beside those that match."""
    if words <= piece.others:
        return piece.start, piece.end
    around = (words - piece.others) // 2 * _WORD_BYTES
    start, end = max(piece.start - around, low), min(piece.end + around, high)
    while start < piece.start and text[start] not in _SEPARATORS:
        start += 1
    while start < piece.start and text[start] in _SEPARATORS:
        start += 1
    while end > piece.end and text[end] not in _SEPARATORS:
        end -= 1
    while end > piece.end and text[end] in _SEPARATORS:
        end -= 1
    return start, end + 1


def _beginning(text: bytes, summary: Summary) -> bytes:
    """What is shown of a text that has none of the words. Its last word may be cut, so it is left out."""
    size = _WORD_BYTES * (summary.words * summary.pieces + 1)
    shown = _BLANKS.sub(b" ", text[:size])
    return shown[: max(0, *map(shown.rfind, _SEPARATORS)) + 1].rstrip()
