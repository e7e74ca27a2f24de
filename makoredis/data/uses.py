"""When each key was last used, and how often: for OBJECT IDLETIME and FREQ, and for eviction. It is not replicated.

A *use* is a time in milliseconds, with the LFU counter in the byte below it. A resting key has its use in its record.
The use of an awake key is noted in a dict, and moves to a compact table when that dict is full. So none is forgotten.

The counter is Redis's. It has 8 bits, grows the slower the higher it is (a hundred needs some fifty thousand uses), and
goes down by one for each minute without a use. Which use counts is random: equal histories give similar counters.
"""

from random import Random
from typing import Any, Final

from mypy_extensions import i64
from xxhash import xxh3_64_digest

from makoredis.data.resting.page import new_record, use_at
from makoredis.data.resting.table import PageTable
from makoredis.data.slot_array import SlotArray, value_in
from makoredis.data.slots import slot_of
from makoredis.data.tables import shrink

INITIAL: Final = 5
"""The counter of a key that was used once."""
USE_COUNT_MAX: Final = 255
RECENT_MAX = 1 << 17
"""The dict has at most this many uses. That is more than the keys that stay unpacked by default."""
RECENT_SPARE = 128
"""The dict has room for twice the keys, or with cold values for those in memory, and for this many more."""
_MOVED_AT_ONCE: Final = 8
_LOG_FACTOR: Final = 10
_DECAY_MS: Final = 60_000
_STEP_BITS: Final = 3
_FIELD_MS_MAX: Final = (1 << 40 + _STEP_BITS) - 1
"""A record has the time in 40 bits, in steps of 8 ms."""
_NAME_BYTES: Final = 6
"""The compact table has this much of a name's hash in its place, and one more byte chooses the pages."""
_NO_KEYS: Final[list[bytes]] = []
_hash: Final[Any] = xxh3_64_digest


def field_of(use: int) -> int:
    """Returns a use as a record has it."""
    return min(max(use >> 8, 0), _FIELD_MS_MAX) >> _STEP_BITS << 8 | use & USE_COUNT_MAX


def use_in(record: bytes) -> int:
    """Returns the use in a record; 0 if it is unknown, or for no record."""
    return int(use_in_page(record, 0)) if len(record) > 0 else 0


def use_in_page(page: bytes, start: i64) -> i64:
    field = use_at(page, start)
    return field >> 8 << _STEP_BITS + 8 | field & USE_COUNT_MAX


def _decayed(use: int, now_ms: int) -> int:
    return max((use & USE_COUNT_MAX) - max(now_ms - (use >> 8), 0) // _DECAY_MS, 0)


class Uses:
    """The uses of one database's keys. Its methods take and return Unix milliseconds."""

    __slots__ = ("_boxed", "_next", "_now_ms", "_older", "_slots", "_step_ms", "recent", "recent_max", "rng")

    def __init__(self, slots: SlotArray) -> None:
        self._slots = slots
        self.recent: dict[bytes, int] = {}
        """It may have keys that are missing or rest."""
        self.recent_max = 0
        """Beyond this length of `recent`, `trim` has to be called."""
        self._next = _NO_KEYS
        """The keys that leave `recent` next, last first."""
        self._older: PageTable | None = None
        """The compact table. It has only awake keys, and `recent` overrides it."""
        self.rng: Random | None = None
        """None unless uses are counted."""
        self._step_ms = 0
        """The steps of the wall clock, which all noted times leave out."""
        self._now_ms = 0
        self._boxed: Any = INITIAL
        """The uncounted use at `_now_ms`, as one object for all keys of that millisecond."""

    def at(self, now_ms: int) -> int:
        """Returns a first use at this time."""
        return (now_ms - self._step_ms) << 8 | INITIAL

    def note(self, key: bytes, now_ms: int) -> None:
        if now_ms != self._now_ms:
            self._now_ms, self._boxed = now_ms, self.at(now_ms)
        self.recent[key] = self._boxed if self.rng is None else self._after(self.of(key), now_ms)

    def _after(self, use: int, now_ms: int) -> int:
        """Returns the use that follows another one, which may be 0."""
        rng = self.rng
        if rng is None or use == 0:
            return self.at(now_ms)
        count = _decayed(use, now_ms - self._step_ms)
        if count < USE_COUNT_MAX and rng.random() * (max(count - INITIAL, 0) * _LOG_FACTOR + 1) < 1:
            count += 1
        return (now_ms - self._step_ms) << 8 | count

    def of_read(self, key: bytes, record: bytes, now_ms: int) -> int:
        """Returns the use of a resting key that is being read, which the caller stores in its record."""
        if self.rng is None:
            return self.at(now_ms)
        return self._after(max(self.recent.pop(key, 0), use_in(record)), now_ms)

    def put(self, key: bytes, now_ms: int, idle_ms: int, count: int | None) -> None:
        """Notes how long ago an awake key was last used, or how often if uses are counted."""
        if self.rng is None:
            self.recent[key] = self.at(now_ms - idle_ms)
        elif count is not None:
            self.recent[key] = (now_ms - self._step_ms) << 8 | count

    def of_overwritten(self, key: bytes, record: bytes, tick_ms: int) -> int:
        """Returns the use of a resting key that is being written. A follower notes none, and passes its last tick."""
        if tick_ms != 0 and self.rng is None:
            return self.at(tick_ms)
        use = self.recent.get(key, 0)
        return use if use != 0 and self._is_now(use) else max(use, use_in(record))

    def note_woken(self, key: bytes, record: bytes) -> None:
        use = use_in(record)
        if use > self.recent.get(key, 0):
            self.recent[key] = use

    def reset_count(self, key: bytes) -> None:
        """Keeps the next value of a key from inheriting its counter."""
        if use := self.recent.get(key, 0):
            self.recent[key] = use >> 8 << 8 | INITIAL

    def forget(self, key: bytes) -> None:
        self.recent.pop(key, None)
        self._forget_older(key)

    def note_removed(self, key: bytes) -> None:
        """Forgets a key, unless it is being used now: the same command may create it again."""
        use = self.recent.get(key, 0)
        if use != 0 and not self._is_now(use):
            del self.recent[key]
        self._forget_older(key)

    def _is_now(self, use: int) -> bool:
        return use >> 8 == self._now_ms - self._step_ms

    def _forget_older(self, key: bytes) -> None:
        older = self._older
        if older is not None and len(_find_in(older, key)) > 0:
            older.remove_found()
            self._older = older if older.count > 0 else None

    def shift(self, step_ms: int) -> None:
        """Moves all past uses with a step of the wall clock, so that idle times stay as they are."""
        self._step_ms += step_ms
        self._boxed = self.at(self._now_ms)

    def of_awake(self, key: bytes) -> int:
        """Returns the use of a key that does not rest, or 0."""
        use, older = self.recent.get(key, 0), self._older
        return use if use != 0 or older is None else use_in(_find_in(older, key))

    def of(self, key: bytes) -> int:
        """Returns the use of any key, or 0."""
        use, resting, number = self.of_awake(key), self._slots.resting, slot_of(key)
        if resting is None or value_in(self._slots[number], key) is not None:
            return use
        return max(use, use_in(resting.table.find(number, key)))

    def last_ms(self, key: bytes) -> int:
        """Returns when a key was last used; 0 if this node has seen no use."""
        return self.time_in(self.of(key))

    def time_in(self, use: int) -> int:
        return (use >> 8) + self._step_ms if use >> 8 != 0 else 0

    def count(self, key: bytes, now_ms: int) -> int:
        """Returns a key's counter as it is now; 0 also if it is not known."""
        return 0 if self.rng is None else self.count_in(self.of(key), now_ms)

    def count_in(self, use: int, now_ms: int) -> int:
        return 0 if self.rng is None else _decayed(use, now_ms - self._step_ms)

    def trim(self, key_count: int, cold_count: int) -> bool:
        """Takes a few uses out of a full dict. Returns whether any have left."""
        room = RECENT_SPARE + (key_count - cold_count if cold_count > 0 else 2 * key_count)
        self.recent_max, before = min(RECENT_MAX, room), len(self.recent)
        has_room_for_keys = cold_count == 0 and room < RECENT_MAX
        for _ in range(min(before, _MOVED_AT_ONCE) if before > self.recent_max else 0):
            if len(self._next) == 0:
                self._next = list(self.recent)
                self._next.reverse()
            key = self._next.pop()
            use = self.recent.get(key, 0)
            if use == 0 or (has_room_for_keys and value_in(self._slots[slot_of(key)], key) is not None):
                continue
            # A missing key that is being used now may be about to be written.
            if self._keep(key, use) or not self._is_now(use):
                del self.recent[key]
        return len(self.recent) < before

    def _keep(self, key: bytes, use: int) -> bool:
        """Copies a use to the compact table, or to the key's record. Returns False if the key is missing."""
        number, resting, older = slot_of(key), self._slots.resting, self._older
        if value_in(self._slots[number], key) is None:
            if resting is None or len(record := resting.table.find(number, key)) == 0:
                return False
            resting.table.set_use_of_found(field_of(max(use, use_in(record))))
            return True
        if older is None:
            older = self._older = PageTable()
        hashed: bytes = _hash(key)
        name = hashed[:_NAME_BYTES]
        if len(older.find(hashed[_NAME_BYTES], name)) > 0:
            older.set_use_of_found(field_of(use))
        else:
            older.add(hashed[_NAME_BYTES], name, new_record(0, name, b"", 0, field_of(use)))
        return True

    def shrink(self) -> None:
        """Frees the room that keys have left in the dict."""
        self._next = _NO_KEYS
        shrink(self.recent)


def _find_in(older: PageTable, key: bytes) -> bytes:
    hashed: bytes = _hash(key)
    return older.find(hashed[_NAME_BYTES], hashed[:_NAME_BYTES])
