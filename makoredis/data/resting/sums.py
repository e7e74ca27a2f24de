"""The memory of resting keys, awake and packed. It is read from their records, without a value being expanded."""

from typing import Final

from mypy_extensions import i64

from makoredis.data.resting.page import ENTRY_BYTES, HAS_DEADLINE, HEAD_BYTES, index_end, length_at
from makoredis.data.resting.records import IS_COMPRESSED, is_droppable_at, memory_at
from makoredis.data.sizes import DEADLINE_BYTES, KEY_BYTES, keys_bytes

_RECORD_OVERHEAD_BYTES: Final = 8
_RECORD_OVERHEAD_SHIFT: Final = 5
"""A record's entry and its share of the page's overhead take 8 bytes and 1/32 of its size."""
_SLOT_BYTES: Final = 350
"""A slot with resting keys takes this much for its list of pages, the first page's overhead, and its empty dict."""
_SLOT_SHARE_BYTES: Final = 5
"""`resting_bytes` includes about this much of that for each key."""


def slots_bytes(key_count: int, slots_used: int) -> int:
    """Returns the memory that slots with few resting keys take beyond what is counted for those keys."""
    counted = keys_bytes(key_count, slots_used) - (KEY_BYTES - _SLOT_SHARE_BYTES) * key_count
    return max(0, _SLOT_BYTES * slots_used - counted)


def awake_bytes(name_bytes: i64, value_bytes: i64, has_deadline: bool) -> i64:
    return KEY_BYTES + name_bytes + value_bytes + (DEADLINE_BYTES if has_deadline else 0)


def resting_bytes(record_bytes: i64) -> i64:
    return record_bytes + (record_bytes >> _RECORD_OVERHEAD_SHIFT) + _RECORD_OVERHEAD_BYTES


def saved_at(page: bytes, start: i64, end: i64, value_bytes: i64) -> i64:
    """Returns how much less the key of a record takes than if it were awake, given its value's memory."""
    has_deadline = i64(page[start]) & HAS_DEADLINE != 0
    saved = awake_bytes(i64(page[start + 1]), value_bytes, has_deadline) - resting_bytes(end - start)
    return saved if saved > 0 else 0


class Sums:
    """Adds up the keys of some pages."""

    def __init__(self) -> None:
        self.count: i64 = 0
        self.deadline_count: i64 = 0
        self.compressed_count: i64 = 0
        self.name_bytes: i64 = 0
        self.value_bytes: i64 = 0
        self.saved_bytes: i64 = 0
        self.droppable_bytes: i64 = 0
        self.saved_droppable_bytes: i64 = 0
        """The parts of `value_bytes` and `saved_bytes` that belong to values that `cold-values` may drop."""
        self.largest_bytes: i64 = 0
        """The most memory that one key's name and value take."""

    def add(self, page: bytes) -> None:
        """Raises: ValueError or IndexError if the records do not fit the index."""
        entry: i64 = HEAD_BYTES
        end: i64 = len(page)
        first = index_end(page)
        while entry < first:
            start = end - length_at(page, entry)
            tag, name_bytes, size = i64(page[start]), i64(page[start + 1]), memory_at(page, start, end)
            saved = saved_at(page, start, end, size)
            self.deadline_count += 1 if tag & HAS_DEADLINE else 0
            self.compressed_count += 1 if tag & IS_COMPRESSED else 0
            self.name_bytes += name_bytes
            self.value_bytes += size
            self.saved_bytes += saved
            if is_droppable_at(page, start, size):
                self.droppable_bytes += size
                self.saved_droppable_bytes += saved
            if name_bytes + size > self.largest_bytes:
                self.largest_bytes = name_bytes + size
            entry, end = entry + ENTRY_BYTES, start
        if end != first:
            raise ValueError("the records of a page do not fit its index")
        self.count += i64(page[0])


def sums_of(pages: list[bytes]) -> Sums:
    """Raises: ValueError for a malformed page."""
    sums = Sums()
    try:
        for page in pages:
            sums.add(page)
    except IndexError:
        raise ValueError("a page is cut off") from None
    return sums
