"""The pages of one database, by slot and by deadline.

Each page of a slot has a range of CRC-32s, as a bucket of a `ScanDict` has. So SCAN's cursor, a position, stays valid
while pages are split and joined.

Invariants:
* No page is empty, and no slot is without pages.
* `_due` has exactly one number for each page with a deadline.
"""

from array import array
from bisect import bisect_right
from collections.abc import Iterator
from random import Random
from typing import Any, Final
from zlib import crc32

from mypy_extensions import i64
from sortedcontainers import SortedList

from makoredis.base.ids import SLOT_COUNT
from makoredis.data.resting import page as pages
from makoredis.data.resting.page import EMPTY, ENTRY_BYTES, HAS_DEADLINE, HEAD_BYTES, NEVER
from makoredis.data.sampling import random_place
from makoredis.data.slot_table import HASH_BITS, HASH_MAX, POSITION_MAX
from makoredis.data.values.scan_dict import by_halving

PAGE_KEYS_MAX = 64
PAGE_BYTES_MAX: Final = 3072
PAGE_KEYS_MIN: Final = 4
"""A page is split at `PAGE_KEYS_MAX`, or at `PAGE_BYTES_MAX` if it has `PAGE_KEYS_MIN`. Each change copies a page.
Deadlines that are added later may take a page beyond that size."""
COUNTED_PAGES_MAX = 32
"""A random key of a slot with more pages is found by trials, not by counting."""
COPIED_STARTS_MAX = 256
"""Up to this many pages, a slot has their starts in a byte string, which is smaller and quicker than an array."""
_POSITION_BITS: Final = POSITION_MAX.bit_length()
_NOTHING_DUE: Final = NEVER << _POSITION_BITS
_START_BYTES: Final = 4
_FIRST_START: Final = bytes(_START_BYTES)
_crc32: Final[Any] = crc32


class SlotPages:
    """The pages of one slot. Page i has the keys whose CRC-32 is at least the i-th start and below the next one."""

    def __init__(self) -> None:
        self._starts = _FIRST_START
        self._many: Any = None
        """An array in place of `_starts`, in a slot with so many pages that each change must not copy them all."""
        self.pages = [EMPTY]
        self.count = 0
        """The number of keys."""

    def start(self, at: int) -> int:
        if at == len(self.pages):
            return HASH_MAX + 1
        if self._many is not None:
            return int(self._many[at])
        return int.from_bytes(self._starts[_START_BYTES * at : _START_BYTES * (at + 1)], "little")

    def place_of(self, hashed: i64) -> i64:
        """Returns the index of the page of a CRC-32."""
        if self._many is None:
            return by_halving(self._starts, hashed)
        return i64(bisect_right(self._many, int(hashed)) - 1)

    def insert(self, at: int, start: int) -> None:
        """Adds an empty page, which begins at a CRC-32."""
        if self._many is None and len(self.pages) >= COPIED_STARTS_MAX:
            self._many, self._starts = array("I", [self.start(each) for each in range(len(self.pages))]), b""
        if self._many is None:
            end = _START_BYTES * at
            self._starts = self._starts[:end] + start.to_bytes(_START_BYTES, "little") + self._starts[end:]
        else:
            self._many.insert(at, start)
        self.pages.insert(at, EMPTY)

    def pop(self, at: int) -> None:
        """Removes a page, whose range goes to the one before it."""
        if self._many is None:
            self._starts = self._starts[: _START_BYTES * at] + self._starts[_START_BYTES * (at + 1) :]
        else:
            self._many.pop(at)
        self.pages.pop(at)


_NO_PAGES: Final = SlotPages()
_RUN_BITS: Final = 7
_RUN_SLOTS: Final = 1 << _RUN_BITS
_NO_SLOTS: Final = [_NO_PAGES] * _RUN_SLOTS
"""Every run of slots that has never had a page is this list."""


class PagesBySlot:
    """Maps a slot's number to its pages. A dict would box the number, and miss the processor's cache three times."""

    def __init__(self) -> None:
        self._runs = [_NO_SLOTS] * (SLOT_COUNT >> _RUN_BITS)

    def get(self, number: i64) -> SlotPages:
        """Returns `_NO_PAGES` for a slot without pages."""
        return self._runs[number >> _RUN_BITS][number & _RUN_SLOTS - 1]

    def put(self, number: i64, slot: SlotPages) -> None:
        run = self._runs[number >> _RUN_BITS]
        if run is _NO_SLOTS:
            run = self._runs[number >> _RUN_BITS] = run.copy()
        run[number & _RUN_SLOTS - 1] = slot

    def numbers(self) -> list[int]:
        """Returns the numbers of the slots with pages."""
        found: list[int] = []
        for at, run in enumerate(self._runs):
            if run is not _NO_SLOTS:
                found += [at * _RUN_SLOTS + place for place, slot in enumerate(run) if slot is not _NO_PAGES]
        return found


class PageTable:
    """Maps names to records. `find` chooses the record that the methods named `…_found` work on."""

    def __init__(self) -> None:
        self.count = 0
        self.deadline_count = 0
        self._slots = PagesBySlot()
        self._due: Any = SortedList()
        """For each page with a deadline, the earliest one in the bits above the page's first position."""
        self._first_due = _NOTHING_DUE
        self._earliest_ms = NEVER
        """The first number of `_due`, which is slow to index, and its deadline."""
        self.last_key: bytes | None = None
        self.last_record = b""
        self.last_number = 0
        """The arguments and the result of the latest `find`, since a command looks its key up several times.
        Every change of a page forgets the key."""
        self._slot = _NO_PAGES
        self._at = 0
        self._entry = 0
        self._start = 0

    def find(self, number: int, key: bytes) -> bytes:
        """Returns a key's record, or nothing."""
        last_key = self.last_key
        if last_key is not None and number == self.last_number and key == last_key:
            return self.last_record
        self.last_key, self.last_number, self.last_record = key, number, b""
        slot = self._slots.get(number)
        if slot is _NO_PAGES:
            return b""
        hashed: i64 = _crc32(key)
        at = slot.place_of(hashed)
        page = slot.pages[at]
        entry = pages.find(page, key, hashed)
        if entry == 0:
            return b""
        start = pages.start_of(page, entry)
        self._slot, self._at, self._entry, self._start = slot, at, entry, start
        record = self.last_record = page[start : start + pages.length_at(page, entry)]
        return record

    def has(self, number: int, key: bytes, hashed: i64) -> bool:
        """Returns whether a key rests, given its CRC-32. The found record stays the same."""
        slot = self._slots.get(number)
        return pages.find(slot.pages[slot.place_of(hashed)], key, hashed) != 0

    def set_use_of_found(self, use: int) -> None:
        page = self._slot.pages[self._at] = pages.with_use(self._slot.pages[self._at], self._start, use)
        self.last_record = page[self._start : self._start + len(self.last_record)]

    def has_room_at_found(self, record: bytes) -> bool:
        """Returns False if the page would have to be split for another record in place of the found one."""
        page, growth = self._slot.pages[self._at], len(record) - len(self.last_record)
        return growth <= 0 or not _is_full(page[0] - 1, len(page) + growth)

    def replace_found(self, record: bytes) -> None:
        slot, at = self._slot, self._at
        page = slot.pages[at]
        self._put(self.last_number, slot, at, pages.replaced(page, self._entry, self._start, record))
        self._count(slot, page[self._start], -1)
        self._count(slot, record[0], 1)

    def remove_found(self) -> None:
        number, slot, at = self.last_number, self._slot, self._at
        page = slot.pages[at]
        self._put(number, slot, at, pages.without(page, self._entry, self._start))
        self._count(slot, page[self._start], -1)
        self._tidy(number, slot, at)

    def remove_due(self, now_ms: int, due: list[bytes]) -> int:
        """Moves the records of `earliest_keys` to a list, with one change of their page. Returns their slot."""
        position = self._first_due & POSITION_MAX
        number = position >> HASH_BITS
        slot = self._slots.get(number)
        at = slot.place_of(position & HASH_MAX)
        count: int = slot.pages[at][0]
        self._put(number, slot, at, pages.without_due(slot.pages[at], now_ms, due))
        self._count(slot, HAS_DEADLINE, slot.pages[at][0] - count)
        self._tidy(number, slot, at)
        return number

    def _tidy(self, number: int, slot: SlotPages, at: int) -> None:
        """Frees or joins a page that has lost records, if it is empty or sparse."""
        self._slot = _NO_PAGES
        if slot.count == 0:
            self._slots.put(number, _NO_PAGES)
        elif at > 0 and _are_sparse(slot.pages[at], slot.pages[at - 1]):
            self._join(number, slot, at - 1)
        elif at + 1 < len(slot.pages) and _are_sparse(slot.pages[at], slot.pages[at + 1]):
            self._join(number, slot, at)

    def add(self, number: int, key: bytes, record: bytes) -> bool:
        """Adds the record of a new key. Returns False if its page is full of names with one CRC-32."""
        slot = self._slots.get(number)
        if slot is _NO_PAGES:
            self._slots.put(number, slot := SlotPages())
        hashed: i64 = _crc32(key)
        at = slot.place_of(hashed)
        page = slot.pages[at]
        if _is_full(page[0], len(page) + len(record)):
            if not self._split(number, slot, at):
                return False
            at = slot.place_of(hashed)
        self._put(number, slot, at, pages.with_record(slot.pages[at], hashed, record))
        self._count(slot, record[0], 1)
        return True

    def first_free(self, number: int) -> int:
        """Returns a CRC-32 above those of all resting keys of a slot."""
        slot = self._slots.get(number)
        return 0 if slot is _NO_PAGES else 1 + max([_crc32(key) for key in pages.names_of(slot.pages[-1])])

    def extend(self, number: int, hashes: list[int], records: list[bytes]) -> int:
        """Adds the records of new keys of one slot, by their rising CRC-32s, with one change of each page.

        Records that follow all others of their slot get full pages. Returns how many it has added: it stops where
        `add` would return False.
        """
        slot, first = self._slots.get(number), 0
        if slot is _NO_PAGES and len(records) > 0:
            self._slots.put(number, slot := SlotPages())
        while first < len(records):
            at = int(slot.place_of(hashes[first]))
            page, is_last = slot.pages[at], at + 1 == len(slot.pages)
            end, size, beyond = first, len(page), slot.start(at + 1)
            while end < len(records) and hashes[end] < beyond:
                if _is_full(page[0] + end - first, size + len(records[end])):
                    break
                size += ENTRY_BYTES + len(records[end])
                self._count(slot, records[end][0], 1)
                end += 1
            if end > first:
                self._put(number, slot, at, pages.join(pages.new_page(hashes[first:end], records[first:end]), page))
            elif is_last and hashes[first] >= self.first_free(number):
                slot.insert(at + 1, hashes[first])
            elif not self._split(number, slot, at):
                break
            first = end
        return first

    def append(self, number: int, low: int, page: bytes) -> None:
        """Adds a page whose CRC-32s begin at `low`, which is at least `first_free`. The caller counts its deadlines."""
        slot = self._slots.get(number)
        if slot is _NO_PAGES:
            self._slots.put(number, slot := SlotPages())
        else:
            slot.insert(len(slot.pages), low)
        self._put(number, slot, len(slot.pages) - 1, page)
        slot.count += page[0]
        self.count += page[0]

    def _count(self, slot: SlotPages, tag: int, change: int) -> None:
        slot.count += change
        self.count += change
        if tag & HAS_DEADLINE:
            self.deadline_count += change

    def _put(self, number: int, slot: SlotPages, at: int, page: bytes) -> None:
        """Replaces a page, and its number in `_due`."""
        old, new = int(pages.earliest_of(slot.pages[at])), int(pages.earliest_of(page))
        slot.pages[at] = page
        self.last_key = None
        if old != new:
            position = number << HASH_BITS | slot.start(at)
            if old != NEVER:
                self._due.remove(old << _POSITION_BITS | position)
            if new != NEVER:
                self._due.add(new << _POSITION_BITS | position)
            if min(old, new) <= self._earliest_ms:
                self._first_due = self._due[0] if len(self._due) > 0 else _NOTHING_DUE
                self._earliest_ms = self._first_due >> _POSITION_BITS

    def _split(self, number: int, slot: SlotPages, at: int) -> bool:
        low, high, middle = pages.split(slot.pages[at])
        if middle == 0:
            return False
        slot.insert(at + 1, middle)
        self._put(number, slot, at, low)
        self._put(number, slot, at + 1, high)
        return True

    def _join(self, number: int, slot: SlotPages, at: int) -> None:
        """Joins a page with the next one."""
        self._put(number, slot, at, pages.join(slot.pages[at], slot.pages[at + 1]))
        self._put(number, slot, at + 1, EMPTY)
        slot.pop(at + 1)

    # -- by slot

    def used_numbers(self) -> list[int]:
        return self._slots.numbers()

    def spread_pages(self, key_count: int) -> list[bytes]:
        """Returns evenly spread pages with about one to two times `key_count` keys, or all if there are fewer keys."""
        found: list[bytes] = []
        stride, first = max(1, self.count // key_count), 0
        for number in self._slots.numbers():
            of_slot = self._slots.get(number).pages
            if first < len(of_slot):
                found.extend(of_slot[first::stride])
            first = (first - len(of_slot)) % stride
        return found

    def replace_page(self, number: int, hashed: int, page: bytes) -> None:
        """Replaces the page of a CRC-32 by one with the same keys and deadlines."""
        slot = self._slots.get(number)
        slot.pages[slot.place_of(hashed)] = page
        self.last_key = None

    def size_of(self, number: int) -> int:
        return self._slots.get(number).count

    def pages_of(self, number: int) -> list[bytes]:
        """Returns a slot's pages as they are now; `EMPTY` if it has none."""
        return self._slots.get(number).pages.copy()

    def page_at(self, number: int, hashed: int) -> tuple[bytes, int, int]:
        """Returns the page of a CRC-32, with its lowest and its highest one."""
        slot = self._slots.get(number)
        at = int(slot.place_of(hashed))
        return slot.pages[at], slot.start(at), slot.start(at + 1) - 1

    def random_page(self, number: int, rng: Random) -> tuple[bytes, int]:
        """Returns one of a slot's pages, which is `EMPTY` if it has none, and the number of its pages."""
        all_pages = self._slots.get(number).pages
        return all_pages[random_place(rng, len(all_pages))], len(all_pages)

    def random_key(self, number: int, rank: int, rng: Random) -> bytes:
        """Returns one of a slot's keys, given a random number below their count."""
        all_pages, at = self._slots.get(number).pages, 0
        if len(all_pages) <= COUNTED_PAGES_MAX:
            while rank >= all_pages[at][0]:
                rank -= all_pages[at][0]
                at += 1
        else:
            rank = PAGE_KEYS_MAX
            while rank >= all_pages[at][0]:
                at, rank = random_place(rng, len(all_pages)), random_place(rng, PAGE_KEYS_MAX)
        page = all_pages[at]
        return pages.name_at(page, pages.start_of(page, HEAD_BYTES + ENTRY_BYTES * rank))

    # -- by deadline

    def _due_page(self, due: int) -> bytes:
        slot = self._slots.get((due & POSITION_MAX) >> HASH_BITS)
        return slot.pages[slot.place_of(due & HASH_MAX)]

    def next_deadline(self) -> int:
        """Returns the earliest deadline, or `NEVER`."""
        return self._earliest_ms

    def earliest_keys(self, until_ms: int) -> list[bytes]:
        """Returns the keys with a deadline up to a time in the page with the earliest one. There must be one."""
        return [key for key, _ in pages.deadlines_of(self._due_page(self._first_due), until_ms)]

    def deadlines(self) -> Iterator[tuple[bytes, int]]:
        """Returns the keys with a deadline, and their deadlines. No page may change meanwhile."""
        for due in self._due:
            yield from pages.deadlines_of(self._due_page(due), NEVER)

    def volatile_page_count(self) -> int:
        return len(self._due)

    def random_volatile_page(self, rng: Random) -> bytes:
        """Returns a random page that has a deadline. There must be one."""
        return self._due_page(self._due[random_place(rng, len(self._due))])

    def random_volatile_key(self, rng: Random) -> bytes:
        """Returns a key with a deadline from a random page that has one. There must be one."""
        found = pages.deadlines_of(self.random_volatile_page(rng), NEVER)
        return found[random_place(rng, len(found))][0]


def _is_full(count: int, size: int) -> bool:
    """Returns whether a page with this many keys has no room for a record that would bring it to this size."""
    return count >= PAGE_KEYS_MAX or (count >= PAGE_KEYS_MIN and size > PAGE_BYTES_MAX)


def _are_sparse(page: bytes, neighbour: bytes) -> bool:
    """Returns whether a page that has lost a key is to be joined with a neighbour: together they are half full."""
    if page[0] == 0:
        return True
    return 2 * (page[0] + neighbour[0]) <= PAGE_KEYS_MAX and 2 * (len(page) + len(neighbour)) <= PAGE_BYTES_MAX
