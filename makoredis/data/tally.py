"""The memory of one database's values, kept through every change (docs/adr/0150).

A value that is about to change in place leaves the sums, and returns when another one is about to. So no effect has to
report when it is done. Reads and checkpoints change which pages are in memory, so paged values are added up on demand.
"""

from typing import Final

from makoredis.data.label_index import LabelIndex
from makoredis.data.resting.records import is_droppable_at, memory_at
from makoredis.data.resting.sums import Sums
from makoredis.data.sizes import can_be_cold, is_droppable, keys_bytes, memory_bytes
from makoredis.data.slot_array import DENSE_FROM
from makoredis.data.tables import NO_ENTRIES, delete
from makoredis.data.values import Hash, List, Stream, TimeSeries, Value

RESIDENT_BYTES_MIN: Final = 64 << 10
"""Less of a paged value is not worth a write."""


def database_bytes(slots_used: int) -> int:
    """The memory of a used database's tables beside its slots (`SlotArray`)."""
    return 600 + 68 * min(slots_used, DENSE_FROM)


def _has_field_deadlines(value: Value | None) -> bool:
    return isinstance(value, Hash) and value.deadlines is not None and len(value.deadlines.by_name) > 0


class Tally:
    """The sums of one database. It keeps `name_bytes` itself."""

    def __init__(self) -> None:
        self.name_bytes = 0
        self.index_bytes = 0
        self.indexed_count = 1
        """The memory of the search indexes, and how many keys there were when it was taken."""
        self._volatile_hashes = 0
        self._pinned_bytes = 0
        self._droppable_bytes = 0
        """With `_pinned_bytes`, all values except `_edited` and `_paged`."""
        self._edited: Value | None = None
        self._edited_bytes = 0
        """What that value took before its latest change."""
        self._paged: dict[bytes, List | Stream] = NO_ENTRIES
        self.series: dict[bytes, TimeSeries] = NO_ENTRIES
        """The time series, so that a query by labels passes over no other keys. They are never cold."""
        self.labels: LabelIndex | None = None
        """The labels of `series`, from the first one on."""

    def add(self, key: bytes, value: Value) -> None:
        if isinstance(value, (List, Stream)) and value.is_paged:
            self._paged = self._paged or {}
            self._paged[key] = value
        elif type(value) is TimeSeries:
            self.series = self.series or {}
            self.series[key] = value
            self.relabel(key, value.settings.labels)
        self._count(value, 1)

    def relabel(self, key: bytes, labels: list[tuple[bytes, bytes]]) -> None:
        """Notes the labels that a time series has from now on."""
        index = self.labels = self.labels or LabelIndex()
        index.put(key, labels)

    def add_packed(self, sums: Sums) -> None:
        """Counts the names and values of pages that were loaded whole."""
        self.name_bytes += sums.name_bytes
        self._pinned_bytes += sums.value_bytes - sums.droppable_bytes
        self._droppable_bytes += sums.droppable_bytes

    def remove_record(self, record: bytes) -> None:
        """Does the same as `remove` for a resting value, without expanding it."""
        size = memory_at(record, 0, len(record))
        if is_droppable_at(record, 0, size):
            self._droppable_bytes -= int(size)
        else:
            self._pinned_bytes -= int(size)

    def remove(self, key: bytes, value: Value) -> None:
        if value is self._edited:
            self._edited = None
        else:
            self._count(value, -1)
        if len(self._paged) > 0:
            self._paged.pop(key, None)
        if type(value) is TimeSeries:
            delete(self.series, key)
            self.relabel(key, [])

    def will_change(self, value: Value) -> None:
        if self._edited is value:
            self._edited_bytes = memory_bytes(value)
        else:
            self.settle()
            self._edited, self._edited_bytes = value, self._count(value, -1)

    def settle(self) -> None:
        """Counts the value again that was changed last."""
        if self._edited is not None:
            self._count(self._edited, 1)
            self._edited = None

    def grown_bytes(self) -> int:
        """The memory of the value that was changed last, if that change made it larger and it cannot have pages."""
        edited = self._edited
        if edited is None or isinstance(edited, (List, Stream)):
            return 0
        size = memory_bytes(edited)
        return size if size > self._edited_bytes and can_be_cold(edited) else 0

    def _count(self, value: Value, sign: int) -> int:
        if isinstance(value, (List, Stream)) and value.is_paged:
            return 0
        size = memory_bytes(value)
        if is_droppable(value, size):
            self._droppable_bytes += size if sign > 0 else -size
        else:
            self._pinned_bytes += size if sign > 0 else -size
            if _has_field_deadlines(value):
                self._volatile_hashes += sign
        return size

    def volatile_hash_count(self) -> int:
        """Returns how many hashes have a field with a deadline."""
        return self._volatile_hashes + int(_has_field_deadlines(self._edited))

    def changes_unseen(self) -> bool:
        """Returns whether `counts` may change without an effect."""
        return len(self._paged) > 0 or self.index_bytes > 0

    def counts(self, key_count: int, slots_used: int) -> tuple[int, int]:
        """See `Database.counts`. Indexes learn of deletions later, so every deleted key frees its share of them."""
        pinned, droppable, edited = self._pinned_bytes, self._droppable_bytes, self._edited
        pinned += self.name_bytes + keys_bytes(key_count, slots_used)
        pinned += self.index_bytes * min(key_count, self.indexed_count) // self.indexed_count
        if edited is not None and not (isinstance(edited, (List, Stream)) and edited.is_paged):
            size = memory_bytes(edited)
            pinned, droppable = (pinned, droppable + size) if is_droppable(edited, size) else (pinned + size, droppable)
        for value in self._paged.values():
            size = value.resident_bytes if value.resident_bytes >= RESIDENT_BYTES_MIN else 0
            pinned, droppable = pinned + memory_bytes(value) - size, droppable + size
        return pinned, droppable
