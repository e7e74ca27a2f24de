"""The names that a database has at one moment, listed slot by slot while it changes."""

from collections.abc import Callable, Iterable, Iterator


class Listing:
    """Gives every key that was there at the start, even one that is removed before its turn, and perhaps newer ones."""

    __slots__ = ("_keys_of", "_next", "_removed")

    def __init__(self, keys_of: Callable[[int], Iterator[bytes]]) -> None:
        """
        Args:
            keys_of: returns the keys of a slot, also after the database has been emptied.
        """
        self._keys_of = keys_of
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
            keys = list(self._keys_of(number))
            if number in self._removed:
                yield from self._removed.pop(number) | dict.fromkeys(keys)
            else:
                yield from keys
