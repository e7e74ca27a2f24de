"""When named things expire: by name, and the earliest first."""

from bisect import bisect_left, insort
from operator import itemgetter
from typing import Final

from makoredis.data.tables import delete

BLOCK_MAX: Final = 1024
"""A longer block of the order is cut in two."""
FIELD_DEADLINE_MAX = 0x0000FFFFFFFFFFFE >> 2
"""The latest that Redis can store for a field of a hash, in milliseconds: the year 4199."""

_last: Final = itemgetter(-1)


class Deadlines:
    """A name has at most one deadline, in milliseconds since the Unix epoch; 0 stands for none.

    `_blocks` has the pairs of deadline and name in ascending order, and no block is empty. So the names that are due
    can be counted without visiting them.
    """

    __slots__ = ("_blocks", "by_name")

    def __init__(self, by_name: dict[bytes, int] | None = None) -> None:
        self.by_name: dict[bytes, int] = {} if by_name is None else by_name
        pairs, step = sorted(zip(self.by_name.values(), self.by_name)), BLOCK_MAX // 2
        self._blocks: list[list[tuple[int, bytes]]] = [pairs[at : at + step] for at in range(0, len(pairs), step)]

    def put(self, name: bytes, deadline_ms: int) -> int:
        """Sets (0: clears) a deadline. Returns the one there was."""
        by_name = self.by_name
        old = by_name.get(name, 0)
        if old == deadline_ms:
            return old
        if old:
            name = self._remove(old, name)  # the object that the dict has
        if deadline_ms:
            by_name[name] = deadline_ms
            self._add(deadline_ms, name)
        else:
            delete(by_name, name)
        return old

    def _add(self, deadline_ms: int, name: bytes) -> None:
        blocks, pair = self._blocks, (deadline_ms, name)
        if len(blocks) == 0:
            blocks.append([pair])
            return
        at = bisect_left(blocks, pair, 0, len(blocks) - 1, key=_last)
        block = blocks[at]
        insort(block, pair)
        if len(block) > BLOCK_MAX:
            blocks[at : at + 1] = [block[: BLOCK_MAX // 2], block[BLOCK_MAX // 2 :]]

    def _remove(self, deadline_ms: int, name: bytes) -> bytes:
        blocks, pair = self._blocks, (deadline_ms, name)
        at = bisect_left(blocks, pair, 0, len(blocks) - 1, key=_last)
        block = blocks[at]
        removed = block.pop(bisect_left(block, pair))
        if len(block) == 0:
            blocks.pop(at)
        return removed[1]

    def next(self) -> int | None:
        """The earliest deadline, None when there is none."""
        return self._blocks[0][0][0] if len(self._blocks) > 0 else None

    def next_after(self, now_ms: int) -> int:
        """Returns the earliest deadline that has not passed, or 0."""
        later = (now_ms + 1, b"")
        at = bisect_left(self._blocks, later, key=_last)
        return self._blocks[at][bisect_left(self._blocks[at], later)][0] if at < len(self._blocks) else 0

    def due_count(self, now_ms: int) -> int:
        """Returns how many deadlines have passed."""
        count = 0
        for block in self._blocks:
            if block[0][0] > now_ms:
                break
            count += len(block) if block[-1][0] <= now_ms else bisect_left(block, (now_ms + 1, b""))
        return count

    def due(self, now_ms: int, count_max: int) -> list[bytes]:
        """Up to `count_max` names whose deadline has passed, earliest first. They stay."""
        names: list[bytes] = []
        for block in self._blocks:
            for deadline_ms, name in block:
                if deadline_ms > now_ms or len(names) >= count_max:
                    return names
                names.append(name)
        return names
