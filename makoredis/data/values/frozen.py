"""Copy-on-write views of a collection, which a job reads in slices while the collection changes.

A collection refers to its newest view, and each view to the one that was taken before it.
"""

from collections.abc import Callable
from typing import Generic, TypeVar

B = TypeVar("B")


class FrozenBlocks(Generic[B]):
    """A sequence of blocks as it was at one moment. Its owner calls `save` before it changes a block in place."""

    __slots__ = ("_blocks", "_copies", "_copy", "_unread", "earlier")

    def __init__(self, blocks: list[B], copy: Callable[[B], B], earlier: "FrozenBlocks[B] | None") -> None:
        self.earlier = earlier
        self._blocks = blocks[::-1]
        self._copy = copy
        self._unread: set[int] = set(map(id, blocks))
        """Those that are neither read nor copied. `_blocks` keeps their ids from being reused."""
        self._copies: dict[int, B] = {}

    def save(self, block: B) -> None:
        name = id(block)
        if name in self._unread:
            self._unread.remove(name)
            self._copies[name] = self._copy(block)
        if self.earlier is not None:
            self.earlier.save(block)

    def take(self) -> B | None:
        """The next block, to be used before the collection changes again; None at the end."""
        if not self._blocks:
            return None
        block = self._blocks.pop()
        self._unread.discard(id(block))
        return self._copies.pop(id(block), block)


class FrozenItems:
    """A flat list as it was at one moment. Its owner calls `save` before it replaces or removes an item."""

    __slots__ = ("_items", "_length", "_next", "_saved", "earlier")

    def __init__(self, items: list[bytes], earlier: "FrozenItems | None") -> None:
        self.earlier = earlier
        self._items = items
        self._length = len(items)
        self._next = 0
        self._saved: dict[int, bytes] = {}

    def save(self, at: int) -> None:
        if self._next <= at < self._length and at not in self._saved:
            self._saved[at] = self._items[at]
        if self.earlier is not None:
            self.earlier.save(at)

    def take(self, count: int) -> list[bytes] | None:
        """The next items; None at the end."""
        start, stop = self._next, min(self._next + count, self._length)
        if start == stop:
            return None
        self._next = stop
        items, saved = self._items, self._saved
        if not saved:
            return items[start:stop]
        return [saved.pop(at) if at in saved else items[at] for at in range(start, stop)]
