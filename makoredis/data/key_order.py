"""The keys of one database in byte order, for MAKO RANGE.

A database has no `KeyOrder` until a range of it is read. From then on `Database.put` and `Database.remove` keep it
current, so it follows effects, their inverses, expiry and slot migration alike. It belongs to the database's content:
FLUSHDB, SWAPDB and a snapshot move it or drop it together with the keys.

The keys that exist already are added in steps (`build`), in the order of SCAN, and may change between two steps.
"""

from collections.abc import Callable, Iterator

from sortedcontainers import SortedList

from makoredis.base.ids import SLOT_COUNT
from makoredis.base.record import Wire

Row = tuple[bytes, bytes | None]
"""A key and its value; None if values are not wanted, or it is not a string."""

BUILD_STEP_KEYS = 2000
"""Keys that one request adds to an index: a few milliseconds."""


class KeyRange(Wire):
    """The keys from `start` up to, but not including, `end`, and what is wanted of them."""

    start: bytes
    end: bytes | None
    """None: up to the last key."""
    limit: int | None = None
    is_reversed: bool = False
    has_values: bool = False

    def includes(self, key: bytes) -> bool:
        return self.start <= key and (self.end is None or key < self.end)

    def prefix(self) -> bytes:
        """The longest prefix that every key in the range has."""
        start, end = self.start, self.end
        if end is None:
            length = 0
        else:
            length = next((at for at, (low, high) in enumerate(zip(start, end)) if low != high), len(start))
            if length >= min(len(start), len(end)) or end[length:] != bytes([min(start[length] + 1, 0xFF)]):
                return start[:length]
            length += 1
        return start[: len(start) - len(start[length:].lstrip(b"\xff"))]


class KeyOrder:
    """A sorted list of a database's keys, including those past their deadline."""

    __slots__ = ("_added", "_cursor", "_keys", "_slot")

    def __init__(self) -> None:
        self._keys = SortedList()
        self._added: set[bytes] | None = set()
        """Keys that were created during the build, which must not add them again; None: it is complete."""
        self._slot = 0
        self._cursor = 0
        """Where the build continues: a slot, and a CRC-32 in it."""

    def add(self, key: bytes) -> None:
        """A key was created."""
        self._keys.add(key)
        if self._added is not None:
            self._added.add(key)

    def discard(self, key: bytes) -> None:
        """A key was removed."""
        self._keys.discard(key)

    def build(self, scan_slot: Callable[[int, int, int], tuple[int, list[bytes]]], count: int) -> bool:
        """Adds about `count` more of the database's keys. Returns whether all are there."""
        added = self._added
        if added is None:
            return True
        found: list[bytes] = []
        while self._slot < SLOT_COUNT and len(found) < count:
            self._cursor, keys = scan_slot(self._slot, self._cursor, count - len(found))
            found += keys
            if not self._cursor:
                self._slot += 1
        self._keys.update([key for key in found if key not in added])
        if self._slot == SLOT_COUNT:
            self._added = None
        return self._added is None

    def keys(self, wanted: KeyRange) -> Iterator[bytes]:
        """All keys of a range, in its direction. No key may be created or removed until the iterator is dropped."""
        found: Iterator[bytes] = self._keys.irange(wanted.start, wanted.end, (True, False), wanted.is_reversed)
        return found
