"""The names that a database has at one moment, listed slot by slot while it changes."""

from collections.abc import Iterable, Iterator
from typing import Any


class Listing:
    """Gives every key that was there at the start, even one that is removed before its turn, and perhaps newer ones."""

    __slots__ = ("_next", "_removed", "_slots")

    def __init__(self, slots: Any) -> None:
        """
        Args:
            slots: `Database.slots`. They keep their keys when the database is emptied, as it gets new ones.
        """
        self._slots = slots
        self._next = 0
        self._removed: dict[int, dict[bytes, None]] = {}

    def note_removed(self, number: int, key: bytes) -> None:
        """A key has been removed from a slot."""
        if number >= self._next:
            self._removed.setdefault(number, {})[key] = None

    def keys(self, numbers: Iterable[int]) -> Iterator[bytes]:
        """Those of these slots, ascending."""
        for number in numbers:
            self._next = number + 1
            slot = self._slots[number]
            if number in self._removed:
                yield from self._removed.pop(number) | dict.fromkeys(slot)
            elif slot:
                yield from list(slot)
