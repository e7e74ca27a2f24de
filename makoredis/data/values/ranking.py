"""Members in the order of (score, member), cut into blocks, with counting in O(log n).

Each block is two parallel sequences, scores and members, so a place is found with `bisect` and no pair objects exist:
16 to 20 bytes per member on top of the objects themselves, none of which the cyclic collector sees. Measured against a
SortedList of pairs with a million members (CPython 3.11): as fast to fill, a rank in less than half the time, and 50
bytes less per member. Scores are in arrays, not lists, because what takes time among a million members is waiting for
memory: each float object that is compared lies elsewhere. That halves the time to find a place.

`BlockLengths` turns a place into a rank and back. It is made when first needed, and kept up to date from then on.

Invariants:
* No block is empty, except the only one of an empty ranking.
* `_last_scores[i]`, `_last_members[i]` are the last pair of block i.
"""

from array import array
from bisect import bisect_left, bisect_right
from copy import copy
from typing import Any, Final

from makoredis.data.values.block_lengths import BlockLengths
from makoredis.data.values.frozen import FrozenBlocks

BLOCK_MAX: Final = 1024
"""A block longer than this is cut in two. Half and double as long are within 10 % of it in speed."""


class Ranking:
    """Pairs of score and member, ascending. A pair stands in it at most once; NaN is no score."""

    __slots__ = ("_last_members", "_last_scores", "_lengths", "_members", "_scores", "_size", "frozen")

    def __init__(self, scores: list[float], members: list[bytes]) -> None:
        """Takes over two parallel lists, already in order."""
        step = BLOCK_MAX // 2
        starts = range(0, len(scores), step) or (0,)
        self._scores = [array("d", scores[at : at + step]) for at in starts]
        self._members = [members[at : at + step] for at in starts]
        self._last_scores = array("d", [block[-1] for block in self._scores if block])
        self._last_members = [block[-1] for block in self._members if block]
        self._size = len(scores)
        self._lengths: BlockLengths | None = None
        self.frozen: FrozenBlocks[Any] | None = None
        """As a checkpoint reads it: the members of each block, then its scores."""

    def __len__(self) -> int:
        return self._size

    def freeze(self) -> FrozenBlocks[Any]:
        """Sets and returns `frozen`."""
        blocks: list[Any] = [None] * (2 * len(self._members))
        blocks[::2] = self._members
        blocks[1::2] = self._scores
        frozen: FrozenBlocks[Any] = FrozenBlocks(blocks, copy, self.frozen)
        self.frozen = frozen
        return frozen

    # -- changing

    def _save(self, at: int) -> None:
        """To be called before a block is changed."""
        if self.frozen is not None:
            self.frozen.save(self._members[at])
            self.frozen.save(self._scores[at])

    def extend(self, scores: list[float], members: list[bytes]) -> None:
        """Adds pairs, in order, that come after all that are there."""
        if not self._size:
            self._scores, self._members = [], []
        step = BLOCK_MAX // 2
        for at in range(0, len(scores), step):
            self._scores.append(array("d", scores[at : at + step]))
            self._members.append(members[at : at + step])
            self._last_scores.append(self._scores[-1][-1])
            self._last_members.append(self._members[-1][-1])
        self._size += len(scores)
        self._lengths = None

    def add(self, score: float, member: bytes) -> None:
        """Adds a pair that is not there."""
        at, place = self._find(score, member)
        last_scores = self._last_scores
        if at == len(last_scores):
            if at:
                at -= 1
                place = len(self._scores[at])
                last_scores[at], self._last_members[at] = score, member
            else:
                last_scores.append(score)
                self._last_members.append(member)
        self._save(at)
        scores = self._scores[at]
        scores.insert(place, score)
        self._members[at].insert(place, member)
        self._size += 1
        if len(scores) > BLOCK_MAX:
            self._cut(at)
        elif self._lengths is not None:
            self._lengths.add(at, 1)

    def remove(self, score: float, member: bytes) -> None:
        """Removes a pair that is there."""
        at, place = self._find(score, member)
        scores, members = self._scores[at], self._members[at]
        assert members[place] == member
        self._save(at)
        del scores[place]
        members.pop(place)  # since Python 3.14, `del` never shrinks a list
        self._size -= 1
        if not scores:
            self._drop(at)
            return
        if place == len(scores):
            self._last_scores[at], self._last_members[at] = scores[-1], members[-1]
        if self._lengths is not None:
            self._lengths.add(at, -1)

    def remove_range(self, start: int, stop: int) -> list[tuple[bytes, float]]:
        """Removes the ranks `start` ≤ rank < `stop`, both within the size. Returns what they held."""
        at, place = self._locate(start)
        removed: list[tuple[bytes, float]] = []
        missing = stop - start
        while missing:
            scores, members = self._scores[at], self._members[at]
            end = min(place + missing, len(scores))
            removed += zip(members[place:end], scores[place:end])
            self._save(at)
            del scores[place:end]
            del members[place:end]
            missing -= end - place
            self._size -= end - place
            if not scores:
                self._drop(at)
                continue
            if place == len(scores):
                self._last_scores[at], self._last_members[at] = scores[-1], members[-1]
            if self._lengths is not None:
                self._lengths.add(at, place - end)
            at += 1
            place = 0
        return removed

    def _cut(self, at: int) -> None:
        """Cuts a block in two halves."""
        scores, members = self._scores[at], self._members[at]
        half = len(scores) // 2
        self._scores.insert(at + 1, scores[half:])
        self._members.insert(at + 1, members[half:])
        del scores[half:]
        del members[half:]
        self._last_scores.insert(at, scores[-1])
        self._last_members.insert(at, members[-1])
        if self._lengths is not None:
            self._lengths.replace(at, at + 1, [half, len(self._scores[at + 1])])

    def _drop(self, at: int) -> None:
        """Removes an empty block, unless it is the only one."""
        del self._last_scores[at]
        self._last_members.pop(at)
        if self._last_scores:
            self._scores.pop(at)
            self._members.pop(at)
        if len(self._members) == 1:
            self._lengths = None
        elif self._lengths is not None:
            self._lengths.replace(at, at + 1, [])

    # -- finding

    def _find(self, score: float, member: bytes) -> tuple[int, int]:
        """Block and place in it of the first pair not below this one; the number of blocks if there is none."""
        last_scores = self._last_scores
        at = bisect_left(last_scores, score)
        if at == len(last_scores):
            return at, 0
        if last_scores[at] == score:
            at = bisect_left(self._last_members, member, at, bisect_right(last_scores, score, at))
            if at == len(last_scores):
                return at, 0
        scores = self._scores[at]
        place = bisect_left(scores, score)
        if place < len(scores) and scores[place] == score:
            place = bisect_left(self._members[at], member, place, bisect_right(scores, score, place))
        return at, place

    def rank(self, score: float, member: bytes) -> int:
        """How many pairs are below this one."""
        at, place = self._find(score, member)
        return self._before(at) + place

    def rank_of_score(self, score: float, is_after: bool) -> int:
        """How many members have a lower score; with `is_after`, a lower or equal one."""
        bisect = bisect_right if is_after else bisect_left
        at = bisect(self._last_scores, score)
        if at == len(self._last_scores):
            return self._size
        return self._before(at) + bisect(self._scores[at], score)

    def rank_of_member(self, member: bytes, is_after: bool) -> int:
        """How many members sort before this one (or are it, with `is_after`), when all have the same score."""
        bisect = bisect_right if is_after else bisect_left
        at = bisect(self._last_members, member)
        if at == len(self._last_members):
            return self._size
        return self._before(at) + bisect(self._members[at], member)

    # -- reading

    def members(self, start: int, stop: int) -> list[bytes]:
        """The members of ranks `start` ≤ rank < `stop`; both within the size."""
        at, place = self._locate(start)
        found = self._members[at][place : place + stop - start]
        while len(found) < stop - start:
            at += 1
            found += self._members[at][: stop - start - len(found)]
        return found

    def scores(self, start: int, stop: int) -> list[float]:
        """The scores of ranks `start` ≤ rank < `stop`; both within the size."""
        at, place = self._locate(start)
        found = self._scores[at][place : place + stop - start]
        while len(found) < stop - start:
            at += 1
            found += self._scores[at][: stop - start - len(found)]
        return found.tolist()

    # -- counting

    def _locate(self, rank: int) -> tuple[int, int]:
        """Block and place in it of a rank."""
        if rank < len(self._members[0]):
            return 0, rank
        from_end = self._size - rank
        if from_end <= len(self._members[-1]):
            return len(self._members) - 1, len(self._members[-1]) - from_end
        return self._counted().locate(rank)

    def _before(self, at: int) -> int:
        """How many members the blocks before this one hold."""
        if at == 0:
            return 0
        if at == len(self._last_scores):
            return self._size
        return self._counted().before(at)

    def _counted(self) -> BlockLengths:
        if self._lengths is None:
            self._lengths = BlockLengths([len(block) for block in self._members])
        return self._lengths
