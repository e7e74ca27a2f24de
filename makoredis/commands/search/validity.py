"""For which times an index's reading of each document holds.

A key or a field that expires changes a document without any write. Transactions do not come in the order of their
times, and the writes of a standby's source see no deadlines at all. So a reading has a beginning as well as an end.
Only documents with deadlines are listed, and a query visits only those whose reading does not hold at its time.
"""

from typing import Final

from makoredis.data.access import Access
from makoredis.data.deadlines import Deadlines
from makoredis.data.values import Hash

_ENTRY_BYTES: Final = 150


class Validity:
    """The bounds of the readings of one index, by key."""

    def __init__(self) -> None:
        self._ends = Deadlines()
        """The next deadline of a key or of one of its fields."""
        self._beginnings = Deadlines()
        """When a key was read with a deadline that had passed. The times are negated, so the latest comes first."""

    def __contains__(self, key: bytes) -> bool:
        return key in self._ends.by_name or key in self._beginnings.by_name

    def memory_bytes(self) -> int:
        return _ENTRY_BYTES * (len(self._ends.by_name) + len(self._beginnings.by_name))

    def note_reading(self, access: Access, key: bytes) -> None:
        """Records the bounds of a reading. It has to be called before, because reading may delete what has expired."""
        database, now_ms = access.database, _time_of(access)
        deadlines = [database.deadline(key)]
        value = database.stored(key) if key in database.hash_deadlines.by_name else None
        if isinstance(value, Hash) and value.deadlines is not None:
            deadlines += (value.deadlines.next() or 0, value.deadlines.next_after(now_ms))
        self._ends.put(key, min([each for each in deadlines if each > now_ms], default=0))
        self._beginnings.put(key, -now_ms if any(0 < each <= now_ms for each in deadlines) else 0)

    def take_ended(self, access: Access) -> list[bytes]:
        """Returns and forgets the keys with a deadline that has passed since they were read."""
        return _take(self._ends, _time_of(access))

    def take_premature(self, access: Access) -> list[bytes]:
        """Returns and forgets the keys that were read at a later time, at which something of them had expired."""
        return _take(self._beginnings, -_time_of(access) - 1)


def _time_of(access: Access) -> int:
    """Returns the time up to which deadlines have passed for a transaction; 0 if it sees none."""
    return access.now_ms if access.has_passed(access.now_ms) else 0


def _take(deadlines: Deadlines, until: int) -> list[bytes]:
    keys = deadlines.due(until, len(deadlines.by_name))
    for key in keys:
        deadlines.put(key, 0)
    return keys
