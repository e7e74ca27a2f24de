"""The slots of one database, in memory that follows their number.

A list of all 16,384 slots takes 128 KiB. So a database with few keys has only its used slots, in order, and finds one
by bisection. Database 0 always has the whole list, because it serves nearly all requests.

A slot is used if it has keys, awake or resting. Its dict has only the awake ones, and may be empty.
"""

from collections.abc import Iterator
from itertools import chain, islice
from random import Random
from typing import Any, Final
from zlib import crc32

from mypy_extensions import i64

from makoredis.base.ids import SLOT_COUNT
from makoredis.data.config import DataConfig
from makoredis.data.markers import Cold
from makoredis.data.resting.keys import RestingKeys
from makoredis.data.resting.page import EMPTY, names_of, only
from makoredis.data.sampling import random_items, random_place
from makoredis.data.slot_table import HASH_BITS, HASH_MAX, POSITION_MAX
from makoredis.data.tables import NO_ENTRIES
from makoredis.data.values import Value
from makoredis.data.values.scan_dict import ScanDict, scan_keys

Content = Value | Cold
Slot = dict[bytes, Content] | ScanDict[Content]

NO_KEYS: Final[dict[bytes, Content]] = {}
"""Every empty slot is this dict. It stays empty."""
DENSE_FROM: Final = 2048
"""With this many used slots the whole list takes no more memory. It is given up again at half as many."""
_WHOLE_SLOT_MAX = 16
"""A scan returns a whole slot that has at most this many keys more than it wants, because cutting it costs more."""
_SAMPLED_AWAKE_MAX: Final = 64
_crc32: Final[Any] = crc32
_RUN_SLOTS: Final = 16
_REGION_SLOTS: Final = 512
_REGIONS_FROM: Final = 64
_NOTHING: Final[list[Any]] = []
"""Every list of a database that has never had a key is this one. It stays empty."""


def kind_of(content: Content) -> type:
    """The type of a value, in memory or not."""
    return content.kind if isinstance(content, Cold) else type(content)


def value_in(slot: Slot, key: bytes) -> Content | None:
    """`slot.get`. Compiled, each branch is a direct call; on the union it would look the method up by its name."""
    if isinstance(slot, dict):
        return slot.get(key)
    return slot.get(key)


def put_in(slot: Slot, key: bytes, value: Content) -> None:
    """The same for storing."""
    if isinstance(slot, dict):
        slot[key] = value
        return
    slot[key] = value


def _length(slot: Slot) -> int:
    return len(slot) if isinstance(slot, dict) else len(slot)  # noqa: RUF034 - compiled, each branch is a direct call


def _skip(sizes: list[int], at: i64, position: i64) -> tuple[i64, i64]:
    """Returns the index of the size that a position falls into, counted from an index on, and the position in that."""
    while position >= (size := i64(sizes[at])):
        position -= size
        at += 1
    return at, position


class SlotArray:
    """Maps a slot's number to its keys."""

    __slots__ = (
        "_is_dense", "_numbers", "_region_sizes", "_run_sizes", "_slots", "_stays_dense", "resting", "used_count",
    )  # fmt: skip

    def __init__(self, stays_dense: bool) -> None:
        self._slots: list[Slot] = _NOTHING
        """All slots if `_is_dense`, and otherwise those of `_numbers`."""
        self._numbers: list[int] = _NOTHING
        self._run_sizes: list[int] = _NOTHING
        """If `_is_dense`, the number of keys in each run of `_RUN_SLOTS` slots."""
        self._region_sizes: list[int] = _NOTHING
        """The same for `_REGION_SLOTS`, also in a sparse array that has had `_REGIONS_FROM` slots."""
        self._is_dense = False
        self._stays_dense = stays_dense
        self.used_count = 0
        self.resting: RestingKeys | None = None

    def __getitem__(self, number: int) -> Slot:
        if self._is_dense:
            return self._slots[number]
        at = self._place(number)
        return self._slots[at] if at < len(self._numbers) and self._numbers[at] == number else NO_KEYS

    def _place(self, number: int) -> int:
        """Returns how many of `_numbers` are lower."""
        numbers = self._numbers
        low: i64 = 0
        high: i64 = len(numbers)
        while low < high:
            middle = (low + high) >> 1
            if numbers[middle] < number:
                low = middle + 1
            else:
                high = middle
        return low

    def first_used(self, start: int) -> int:
        """Returns the first slot from `start` on that holds keys; SLOT_COUNT if there is none."""
        if not self._is_dense:
            at = self._place(start)
            return self._numbers[at] if at < len(self._numbers) else SLOT_COUNT
        number = start
        while number < SLOT_COUNT:
            if self._region_sizes[number // _REGION_SLOTS] == 0:
                number = (number // _REGION_SLOTS + 1) * _REGION_SLOTS
            elif self._run_sizes[number // _RUN_SLOTS] == 0:
                number = (number // _RUN_SLOTS + 1) * _RUN_SLOTS
            elif self._slots[number] is not NO_KEYS:
                return number
            else:
                number += 1
        return number

    def used_numbers(self) -> list[int]:
        if not self._is_dense:
            return self._numbers.copy()
        return [number for number, slot in enumerate(self._slots) if slot is not NO_KEYS]

    def _resting_count(self, number: int) -> int:
        resting = self.resting
        return 0 if resting is None else resting.table.size_of(number)

    def size_of(self, number: int) -> int:
        return _length(self[number]) + self._resting_count(number)

    def keys_of(self, number: int) -> Iterator[bytes]:
        """Returns a slot's keys. They may wake meanwhile."""
        resting = self.resting
        if resting is None or resting.table.size_of(number) == 0:
            return iter(self[number])
        return chain(list(self[number]), chain.from_iterable(map(names_of, resting.table.pages_of(number))))

    def all_keys(self) -> list[bytes]:
        """Returns the keys in slot order."""
        found: list[bytes] = []
        slots, resting = self._slots, self.resting
        for start in range(0, len(slots), _RUN_SLOTS):
            if self._is_dense and self._run_sizes[start // _RUN_SLOTS] == 0:
                continue
            for at in range(start, min(start + _RUN_SLOTS, len(slots))):
                slot = slots[at]
                if slot is NO_KEYS:
                    continue
                if resting is None and isinstance(slot, dict):
                    for key in slot:
                        found.append(key)  # compiled, this needs no iterator object
                else:
                    found.extend(self.keys_of(at if self._is_dense else self._numbers[at]))
        return found

    def kinds(self, number: int) -> list[tuple[bytes, type]]:
        awake, resting = [(key, kind_of(value)) for key, value in self[number].items()], self.resting
        return awake if resting is None else awake + resting.kinds(number)

    def scan(self, number: int, start: int, count: int) -> tuple[int, list[bytes]]:
        """See `Database.scan_slot`."""
        slot, resting = self[number], self.resting
        if resting is None or resting.table.size_of(number) == 0:
            if not isinstance(slot, dict):
                following, pairs = slot.scan(start, count)
                return following, [key for key, _ in pairs]
            return (0, list(slot)) if self._is_whole(number, start, count) else scan_keys(list(slot), start, count)
        if self._is_whole(number, start, count):
            return 0, list(self.keys_of(number))
        page, page_low, page_high = resting.table.page_at(number, start)
        awake, high = self._awake_at(number, start, page_high)
        names = names_of(page) if high == page_high else [key for key in names_of(page) if _crc32(key) <= high]
        names.extend(awake)
        if start == page_low and len(names) <= count + _WHOLE_SLOT_MAX:
            return (high + 1) & HASH_MAX, names
        following, keys = scan_keys(names, start, count)
        return following or (high + 1) & HASH_MAX, keys

    def _is_whole(self, number: int, start: int, count: int) -> bool:
        return start == 0 and self.size_of(number) <= count + _WHOLE_SLOT_MAX

    def table_at(self, number: int, low: int, high: int) -> tuple[dict[bytes, Content], int]:
        """See `Database.table_at`. The result must not be changed."""
        resting = self.resting
        if resting is None or resting.table.size_of(number) == 0:
            return self._awake_at(number, low, high)
        page, page_low, page_high = resting.table.page_at(number, low)
        awake, high = self._awake_at(number, low, min(high, page_high))
        table = resting.copies(page, low, high, low == page_low and high == page_high)
        table.update(awake)
        return table, high

    def part_at(self, number: int, low: int, high: int) -> tuple[dict[bytes, Content], bytes, int]:
        """See `Database.part_at`. The result must not be changed."""
        resting = self.resting
        page, page_low, page_high = (EMPTY, 0, HASH_MAX) if resting is None else resting.table.page_at(number, low)
        awake, high = self._awake_at(number, low, min(high, page_high))
        return awake, page if low == page_low and high == page_high else only(page, low, high, NO_ENTRIES), high

    def _awake_at(self, number: int, low: int, high: int) -> tuple[dict[bytes, Content], int]:
        slot = self[number]
        if isinstance(slot, dict):
            table, table_low, table_high = slot, 0, HASH_MAX
        else:
            table, table_low, table_high = slot.bucket_at(low)
        if low > table_low or high < table_high:
            table = {key: value for key, value in table.items() if low <= _crc32(key) <= high}
        return table, min(high, table_high)

    def random_key(self, position: int, rng: Random) -> bytes:
        """Returns one of all keys, given a random number below their count."""
        number, rank = self.locate(position)
        slot, resting = self[number], self.resting
        if resting is not None and rank >= _length(slot):
            return resting.table.random_key(number, rank - _length(slot), rng)
        return next(islice(slot, rank, None)) if isinstance(slot, dict) else slot.random_key(rng)

    def random_page(self, position: int, rng: Random, awake: list[bytes]) -> bytes:
        """Returns a page of the slot of a random position, and adds that page's share of its awake keys to a list."""
        number, resting = self.locate(position)[0], self.resting
        assert resting is not None
        slot, (page, page_count) = self[number], resting.table.random_page(number, rng)
        count = min(_SAMPLED_AWAKE_MAX, (_length(slot) + random_place(rng, page_count)) // page_count)
        if isinstance(slot, dict):
            awake.extend(random_items(rng, list(slot), count) if count > 0 else _NOTHING)
        else:
            awake.extend([slot.random_key(rng) for _ in range(count)])
        return page

    def locate(self, position: int) -> tuple[int, int]:
        """Returns the slot of the key at a position among all keys, and the key's position within that slot."""
        at: i64 = 0
        rest: i64 = position
        if len(self._region_sizes) > 0:
            at, rest = _skip(self._region_sizes, 0, rest)
        if self._is_dense:
            at, rest = _skip(self._run_sizes, at * (_REGION_SLOTS // _RUN_SLOTS), rest)
        at = at * _RUN_SLOTS if self._is_dense else i64(self._place(at * _REGION_SLOTS))
        while True:
            number = int(at) if self._is_dense else self._numbers[at]
            size = i64(_length(self._slots[at]) + self._resting_count(number))
            if rest < size:
                return number, int(rest)
            rest -= size
            at += 1

    # -- changes, by the database

    def open(self, number: int) -> Slot:
        """Gives an empty slot a dict of its own, for a key that is about to be added."""
        slot: Slot = {}
        if not self._is_dense and (self._stays_dense or self.used_count >= DENSE_FROM):
            self._make_dense()
        elif self.used_count == _REGIONS_FROM and not self._is_dense:
            self._count_keys()
        if self._is_dense:
            self._slots[number] = slot
        elif self.used_count == 0:
            self._numbers, self._slots = [number], [slot]
        else:
            at = self._place(number)
            self._numbers.insert(at, number)
            self._slots.insert(at, slot)
        self.used_count += 1
        return slot

    def replace(self, number: int, slot: Slot) -> None:
        """Gives a used slot another mapping with the same keys."""
        self._slots[number if self._is_dense else self._place(number)] = slot

    def pop(self, number: int, key: bytes) -> Content | None:
        """Takes an awake key out of its slot, and frees the slot's dict with the last one: a dict does not shrink."""
        slot = self[number]
        value = value_in(slot, key)
        if value is None:
            return None
        if isinstance(slot, dict):
            del slot[key]  # compiled, `pop` is looked up by its name
        else:
            slot.pop(key)
        if _length(slot) == 0 and not self.close_if_empty(number):
            self.replace(number, {})
        return value

    def close_if_empty(self, number: int) -> bool:
        """Frees a used slot if it has lost its last key. Returns whether it has."""
        is_empty = self.size_of(number) == 0
        if is_empty:
            self._close(number)
        return is_empty

    def add_resting(self, number: int, key: bytes, value: Value, deadline_ms: int, use: int) -> bool:
        """Packs a key that does not rest, for the database to count. Returns False if it is awake, or cannot rest."""
        resting, slot = self.resting, self[number]
        if resting is None or value_in(slot, key) is not None:
            return False
        if slot is NO_KEYS:
            self.open(number)
        is_added = resting.add(number, key, value, deadline_ms, use)
        if not is_added:
            self.close_if_empty(number)
        return is_added

    def load(
        self, number: int, keys: list[bytes], values: list[Value], deadlines: list[int], use: int, config: DataConfig
    ) -> list[bool]:
        """Packs the new ones of some keys, unless any is awake. Returns which ones, for the database to count."""
        resting, slot = self.resting, self[number]
        if resting is None or (_length(slot) > 0 and any(value_in(slot, key) is not None for key in keys)):
            return [False] * len(keys)
        if slot is NO_KEYS:
            self.open(number)
        is_packed = resting.load(number, keys, values, deadlines, use, config)
        self.close_if_empty(number)
        return is_packed

    def load_pages(self, starts: list[int], pages: list[bytes]) -> bool:
        """Adds pages, given their rising first positions, for the database to count.

        Returns: False, and adds none, unless they follow all resting keys of their slots and have no awake one.
        """
        resting, before = self.resting, -1
        if resting is None:
            return False
        for at in range(len(pages)):
            number = starts[at] >> HASH_BITS
            slot = self[number]
            if slot is not NO_KEYS:
                if number != before and resting.table.first_free(number) > starts[at] & HASH_MAX:
                    return False
                if _length(slot) > 0 and any(value_in(slot, key) is not None for key in names_of(pages[at])):
                    return False
            before = number
        for at in range(len(pages)):
            number = starts[at] >> HASH_BITS
            if self[number] is NO_KEYS:
                self.open(number)
            resting.table.append(number, starts[at] & HASH_MAX, pages[at])
            self.count_key(number, pages[at][0])
        return True

    def offer_more(self, count: int) -> bool:
        """See `Database.offer_more`. It goes through the keys in the order of their positions."""
        resting = self.resting
        if resting is None or resting.listed_to > POSITION_MAX:
            return False
        while count > 0 and (number := self.first_used(resting.listed_to >> HASH_BITS)) < SLOT_COUNT:
            following, keys = self.scan(number, max(resting.listed_to, number << HASH_BITS) & HASH_MAX, count)
            for key in keys:
                if value_in(self[number], key) is not None:
                    resting.offer_old(key)
            resting.listed_to, count = (number << HASH_BITS) + (following or HASH_MAX + 1), count - len(keys)
        if count > 0:
            resting.listed_to = POSITION_MAX + 1
        return True

    def _close(self, number: int) -> None:
        """Frees a slot that has lost its last key."""
        self.used_count -= 1
        if not self._is_dense:
            at = self._place(number)
            self._numbers.pop(at)
            self._slots.pop(at)
            return
        self._slots[number] = NO_KEYS
        if self.used_count < DENSE_FROM // 2 and not self._stays_dense:
            self._numbers = self.used_numbers()
            self._slots, self._run_sizes, self._is_dense = [self._slots[each] for each in self._numbers], [], False

    def count_key(self, number: int, change: int) -> None:
        """Notes that a slot has gained keys, or lost some (below 0)."""
        run, region = number // _RUN_SLOTS, number // _REGION_SLOTS
        if len(self._region_sizes) > 0:
            self._region_sizes[region] = self._region_sizes[region] + change
        if self._is_dense:
            self._run_sizes[run] = self._run_sizes[run] + change  # compiled, `+=` would box both numbers

    def _count_keys(self) -> None:
        self._region_sizes = [0] * (SLOT_COUNT // _REGION_SLOTS)
        for number, slot in zip(self._numbers, self._slots):
            self.count_key(number, _length(slot) + self._resting_count(number))

    def _make_dense(self) -> None:
        empty: Slot = NO_KEYS
        slots, self._run_sizes, self._is_dense = [empty] * SLOT_COUNT, [0] * (SLOT_COUNT // _RUN_SLOTS), True
        self._count_keys()
        for number, slot in zip(self._numbers, self._slots):
            slots[number] = slot
        self._slots, self._numbers = slots, []
