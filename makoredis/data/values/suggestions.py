"""Texts with scores that complete what somebody has begun to type (FT.SUGADD).

Upper and lower case make no difference to what completes what. The texts are also kept in that order.
"""

import math
from bisect import bisect_left, insort
from collections.abc import Iterator
from heapq import nlargest
from struct import Struct
from typing import TYPE_CHECKING, Final, Self

from makoredis.base.record import record
from makoredis.data.tables import is_due, shrink
from makoredis.data.values.module import ModuleValue

if TYPE_CHECKING:
    from makoredis.data.rdb_io.module import ModuleReader, ModuleWriter

TEXT_LENGTH_MAX: Final = 255
_SINGLE: Final = Struct("<f")
_SCORE_OF_THE_SAME: Final = 2.0**31
"""That of a text which is just what was typed."""
_TRIMMED_BELOW: Final = 0.1
"""Of the best score so far."""
_LAST: Final = "\U0010ffff"

Entry = tuple[float, bytes]
"""Score and payload."""


@record
class Suggestion:
    text: bytes
    score: float
    payload: bytes


def single(value: float) -> float:
    """As precise as scores are: in four bytes."""
    try:
        found: float = _SINGLE.unpack(_SINGLE.pack(value))[0]
    except OverflowError:
        return math.copysign(math.inf, value)
    return found


def fold(text: bytes) -> str:
    """The same for texts that differ in upper and lower case alone, and with as many characters."""
    decoded = text.decode(errors="surrogateescape")
    folded = decoded.casefold()
    return folded if len(folded) == len(decoded) else "".join([each.casefold()[:1] for each in decoded])


class Suggestions(ModuleValue):
    """By text, a score and a payload."""

    __slots__ = ("_ordered", "entries", "payload_bytes")

    name = b"trietype0"
    version = 1

    def __init__(self) -> None:
        self.entries: dict[bytes, Entry] = {}
        self.payload_bytes = 0
        """The length of all payloads, and twice that of all texts."""
        self._ordered: list[tuple[str, bytes]] = []
        """Folded texts and texts, in order."""

    def put(self, text: bytes, entry: Entry) -> Entry | None:
        """Returns: what there was of it."""
        if text not in self.entries:
            insort(self._ordered, (fold(text), text))
        return self._put_entry(text, entry)

    def _put_entry(self, text: bytes, entry: Entry) -> Entry | None:
        old = self.entries.get(text)
        self.entries[text] = entry
        self.payload_bytes += len(entry[1]) + (2 * len(text) if old is None else -len(old[1]))
        return old

    def remove(self, text: bytes) -> Entry:
        """Removes a text that is there. Returns: what there was of it."""
        self._ordered.pop(bisect_left(self._ordered, (fold(text), text)))
        self.payload_bytes -= 2 * len(text) + len(self.entries[text][1])
        entry = self.entries.pop(text)
        if is_due(len(self.entries)):
            shrink(self.entries)
        return entry

    # -- asking

    def complete(self, typed: bytes, count: int, *, is_fuzzy: bool, is_trimmed: bool) -> list[Suggestion]:
        """The best texts that begin with what was typed.

        Args:
            is_fuzzy: they may also begin with something that differs by one character.
            is_trimmed: leaves out those that are much worse than the best one.
        """
        begun, size = fold(typed), len(typed)
        scored = (
            (self._score(folded, text, begun, size, is_fuzzy), text)
            for low, high in self._ranges(begun, is_fuzzy)
            for folded, text in self._ordered[low:high]
        )
        best = nlargest(count, scored, key=lambda pair: pair[0])
        if is_trimmed and best:
            best = [pair for pair in best if pair[0] >= best[0][0] * _TRIMMED_BELOW]
        return [Suggestion(text, score, self.entries[text][1]) for score, text in best]

    def _score(self, folded: str, text: bytes, begun: str, size: int, is_fuzzy: bool) -> float:
        """The closer a text is to what was typed, and the shorter, the better."""
        score = self.entries[text][0]
        if begun == folded and len(text) == size and text.decode(errors="surrogateescape") == begun:
            score = _SCORE_OF_THE_SAME
        if is_fuzzy and not folded.startswith(begun):
            score = single(score * math.exp(-2))
        return single(score / math.sqrt(1 + abs(len(folded) - size)))

    def _ranges(self, begun: str, is_fuzzy: bool) -> list[tuple[int, int]]:
        """Where the texts are that begin so, without overlaps."""
        if not is_fuzzy:
            return [self._range(begun)]
        ranges: list[tuple[int, int]] = []
        for low, high in sorted({self._range(each) for each in self._variants(begun)}):
            if ranges and low < ranges[-1][1]:
                ranges[-1] = ranges[-1][0], max(high, ranges[-1][1])
            elif low < high:
                ranges.append((low, high))
        return ranges

    def _range(self, begun: str) -> tuple[int, int]:
        low = bisect_left(self._ordered, (begun,))
        stem = begun.rstrip(_LAST)  # that character has no successor
        if not stem:
            return low, len(self._ordered)
        return low, bisect_left(self._ordered, (stem[:-1] + chr(ord(stem[-1]) + 1),), low)

    def _variants(self, begun: str) -> Iterator[str]:
        """Beginnings that differ by at most one character, of those that texts have."""
        yield begun
        for place in range(len(begun)):
            kept, rest = begun[:place], begun[place + 1 :]
            yield kept + rest
            for letter in self._letters_behind(kept):
                yield kept + letter + rest
                yield kept + letter + begun[place:]

    def _letters_behind(self, begun: str) -> Iterator[str]:
        """The characters that follow a beginning in some text."""
        low, high = self._range(begun)
        while low < high:
            folded = self._ordered[low][0]
            if len(folded) == len(begun):
                low += 1
                continue
            letter = folded[len(begun)]
            yield letter
            low = self._range(begun + letter)[1]

    def __len__(self) -> int:
        return len(self.entries)

    def memory_bytes(self) -> int:
        """About 200 bytes for each text, and its length."""
        return 100 + 200 * len(self) + self.payload_bytes

    def counted_bytes(self) -> int:
        """This includes the ordered list."""
        return 200 + 280 * len(self) + self.payload_bytes

    # -- writing

    def save(self, writer: "ModuleWriter") -> None:
        for _ in _save_entries(writer, dict(sorted(self.entries.items()))):
            continue

    def save_in_steps(self, writer: "ModuleWriter") -> Iterator[None]:
        """Unsorted, which every reader takes."""
        return _save_entries(writer, self.entries.copy())

    @classmethod
    def load(cls, reader: "ModuleReader", version: int) -> Self:
        if version > cls.version:
            raise reader.reader.fail("suggestions in a form that is not known")
        found = cls()
        for _ in range(reader.unsigned()):
            text, score = reader.string()[:-1], single(reader.double())
            found._put_entry(text, (score, reader.string()[:-1] if version else b""))
        found._ordered = sorted([(fold(text), text) for text in found.entries])
        return found


def _save_entries(writer: "ModuleWriter", entries: dict[bytes, Entry]) -> Iterator[None]:
    writer.unsigned(len(entries))
    for text, (score, payload) in entries.items():
        writer.string(text + b"\0")
        writer.double(score)
        writer.string(payload + b"\0")
        yield
