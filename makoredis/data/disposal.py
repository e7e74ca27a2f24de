"""Frees large values in small steps, like Redis's lazy freeing. At once, a million elements take 0.1 s or more.

A removed value may still be in use: by an inverse, by a checkpoint, under another key. So it is taken apart only when
this queue holds the last reference to it, and the same goes for every container inside it.
"""

from collections import deque
from gc import get_referents
from sys import getrefcount
from typing import Any, Final

from makoredis.data.values import Hash, Set, SortedSet

LENGTH_MIN: Final = 16_384
"""A value with fewer elements is freed at once."""
WAITING_MAX = 16
"""With more values in the queue the oldest is let go, so that memory is freed as fast as it is abandoned."""
STEP_ITEMS = 1024
_LAST_REFERENCE = 2
"""What `getrefcount` says of an object that only a container holds."""
_LEAVES = frozenset({bytes, int, float, str, bool, type(None)})


def _count_of_a_local() -> int:
    """The same for a local variable, which Python 3.14 passes without a reference of its own."""
    piece: list[object] = []
    return getrefcount(piece)


_ONLY_LOCAL = _count_of_a_local()


class Disposal:
    """Of one shard."""

    def __init__(self) -> None:
        self._waiting: deque[object] = deque(maxlen=WAITING_MAX)
        self._pieces: list[Any] = []
        """Of the value that is being taken apart."""

    def add(self, value: object) -> None:
        """A value has left a key, or all keys have left a database."""
        if not any(each is value for each in self._waiting):
            self._waiting.append(value)

    def has_work(self) -> bool:
        """Whether there is something to free now."""
        return bool(self._pieces) or self._take_unused()

    def step(self) -> bool:
        """Frees a bounded number of objects. Returns False if there is nothing to free now."""
        if not self.has_work():
            return False
        piece = self._pieces.pop()
        if getrefcount(piece) > _ONLY_LOCAL:
            return True
        if type(piece) is list:
            items = piece[-STEP_ITEMS:]
            del piece[-STEP_ITEMS:]
        elif type(piece) is dict:
            items = [piece.popitem()[1] for _ in range(min(len(piece), STEP_ITEMS))]
        elif type(piece) in (Hash, Set, SortedSet):
            items, piece = piece.containers(), None
        else:
            items, piece = get_referents(piece), None
        if piece:
            self._pieces.append(piece)
        self._pieces += {id(item): item for item in items if type(item) not in _LEAVES}.values()
        return True

    def _take_unused(self) -> bool:
        for at in range(len(self._waiting)):
            if getrefcount(self._waiting[at]) == _LAST_REFERENCE:
                self._pieces.append(self._waiting[at])
                del self._waiting[at]
                return True
        return False
