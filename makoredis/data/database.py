"""One database: 16384 slots of `dict`, with deadlines beside them. No other module sees either table.

Invariants:
* A key is awake in its slot or rests in a page (`makoredis.data.resting`), never both. Every method sees both kinds.
* An awake key with a deadline is in `_expires`, which holds no other key.
* `size` is the number of keys over all slots.
* A collection in a slot is never empty, unless it is a stream.
* A hash with deadlines of fields is in `hash_deadlines`, not later than with its earliest one. Other keys may be in
  there too, but only while they exist.
* Every change that `counts` or `next_due` could show is reported to the `census`.
* Only effects change a database (`makoredis.data.effects`); `put` and `remove` are theirs.
* A slot may have a `Cold` marker in place of a value. `get` is the way to the value, and `stored` shows either.
* `counts` is the memory of all keys and values. A value is changed in place only after `edit` or `will_change`.
* `get`, `edit` and `put` wake a key. `head`, `remove` and `set_deadline` do not even expand its value.
  `peek`, `read`, `stored` and `scan` return a copy of a resting value, which cannot be changed.
* An awake key comes to rest only in `rest`, so a command may hold the values that it has got.

A slot is a plain dict until it holds `SLOT_KEYS_MAX` keys, which takes 16 million keys or one well-used `{tag}`. Then
it becomes a `ScanDict`, so that SCAN can return its keys a few at a time.
"""

from collections.abc import Iterator
from itertools import chain
from random import Random
from typing import Any, Final

from makoredis.base.errors import BadValue
from makoredis.base.ids import SLOT_COUNT
from makoredis.data.census import Census
from makoredis.data.config import DataConfig
from makoredis.data.deadline_schedule import DeadlineSchedule
from makoredis.data.deadlines import Deadlines
from makoredis.data.disposal import LENGTH_MIN, Disposal
from makoredis.data.key_deadlines import KeyDeadlines
from makoredis.data.key_order import KeyOrder
from makoredis.data.listing import Listing
from makoredis.data.markers import Cold, ColdSource, Marked
from makoredis.data.resting.keys import RestingKeys, may_rest, usage_bytes
from makoredis.data.resting.page import NEVER, deadline_at, name_at, with_deadline
from makoredis.data.resting.records import Rested, is_copy
from makoredis.data.resting.sums import Sums
from makoredis.data.sampling import random_place
from makoredis.data.sizes import DEADLINE_BYTES, USE_BYTES
from makoredis.data.slot_array import NO_KEYS, Content, Slot, SlotArray, put_in, value_in
from makoredis.data.slots import slot_of, tag_start
from makoredis.data.tables import NO_ENTRIES, shrink
from makoredis.data.tally import Tally, database_bytes
from makoredis.data.uses import Uses, field_of, use_in
from makoredis.data.values import Hash, List, Stream, Value
from makoredis.data.values.scan_dict import ScanDict

SLOT_KEYS_MAX: Final = 1024
COUNTED_USES_MAX: Final = 1 << 16
"""The count has the uses of at most this many keys. The others rest, or have theirs in the compact table."""
WAKING_READS: Final = 16
WAKING_OVERWRITES: Final = 64
"""One in this many uses of resting keys wakes its key. So a hot key soon wakes, and a pass over all keys wakes few."""
WARM_MS: Final = 1000
"""A read counts for that only if the key was used this recently. Waking and resting cost as much as several reads."""
_NO_DEADLINES: Final = Deadlines()
"""The same as `NO_ENTRIES`."""
_DATABASE_SLOTS: Final = (
    "_census", "_expires", "_is_counted", "_last_key", "_last_number", "_last_value", "_resting", "_resting_uses",
    "_schedule", "_size", "_slots", "_tag", "_tag_slot", "cold", "cold_bytes", "cold_count", "cold_size_max",
    "disposal", "hash_deadlines", "id", "listing", "marked", "notes_uses", "order", "tally", "uses",
)  # fmt: skip


class Database:
    """One numbered database."""

    __slots__ = _DATABASE_SLOTS

    def __init__(self, id: int, census: Census | None = None) -> None:
        self.id = id
        self._census = census
        self._is_counted = True
        """False while the census knows that its counts are outdated."""
        self._slots = SlotArray(id == 0)
        self._expires = KeyDeadlines()
        self._resting: RestingKeys | None = None
        """None until `begin_packing`, and again after the last key has gone."""
        self._resting_uses = 0
        self.hash_deadlines = _NO_DEADLINES
        self.order: KeyOrder | None = None
        """The keys in byte order; None until a range is read."""
        self.listing: Listing | None = None
        """Of `keys_as_of_now`."""
        self.disposal: Disposal | None = None
        """Takes the large values that leave; None: they are freed at once."""
        self.cold: ColdSource | None = None
        self.cold_count = self.cold_bytes = self.cold_size_max = 0
        """Of the markers in the slots; the last of all that have ever been there."""
        self.marked: dict[bytes, Marked] = NO_ENTRIES
        """Those of the markers that stand for damaged values."""
        self._size = 0
        self.tally = Tally()
        self.uses = Uses(self._slots)
        self.notes_uses = True
        """False during a command of a client with NO-TOUCH."""
        self._last_key: bytes | None = None
        self._last_number = 0
        self._last_value: Any = None
        """The latest result of `_awake`. Every change of a slot forgets it."""
        self._tag = b""
        self._tag_slot = 0
        """The `tag_start` of the latest key that `get` found in a large slot, and that slot."""
        self._schedule: DeadlineSchedule | None = None
        """None until the first deadline."""

    def exchange(self, other: "Database") -> None:
        """Exchanges all content with another database, in constant time. The ids stay, and what is noted of uses."""
        self.size, other.size = other.size, self.size
        for name in _DATABASE_SLOTS:
            if name not in ("id", "notes_uses", "_size", "disposal", "_census", "_is_counted"):
                mine, theirs = getattr(self, name), getattr(other, name)
                setattr(self, name, theirs)
                setattr(other, name, mine)
        self.uses.rng = self.uses.rng or other.uses.rng
        for each in (self, other):
            each._report_use()
            each._report_change()
            each._report_due(each.next_due())

    def _report_use(self) -> None:
        if self._census is not None:
            self._census.note_use(self.id, self._size > 0, self._resting is not None)

    def _report_change(self) -> None:
        if self._is_counted:
            self._is_counted = False
            if self._census is not None:
                self._census.uncounted.add(self.id)

    def _report_due(self, due_ms: int | None) -> None:
        if self._census is not None:
            self._census.note_due(self.id, due_ms)

    def report_counts(self, census: Census) -> None:
        pinned, droppable = self.counts() if self._size else (0, 0)
        census.put_counts(self.id, pinned, droppable)
        if not self.tally.changes_unseen():
            self._is_counted = True
            census.uncounted.discard(self.id)

    @property
    def size(self) -> int:
        """How many keys there are."""
        return self._size

    @size.setter
    def size(self, size: int) -> None:
        self._size = size

    def get(self, key: bytes) -> Value | None:
        """The value of a key, whether past its deadline or not. One that is on disk comes back into memory.

        Raises: Unreadable.
        """
        value = self._awake(key)
        return value if value is not None or self._resting is None else self._wake(key, True)

    def peek(self, key: bytes) -> Value | None:
        """Does the same as `get`, but a resting key stays in its page, and its value is a copy."""
        if self._resting is None:
            return self.get(key)
        value = self._awake(key)
        return self._copy(key) if value is None else value

    def read(self, key: bytes, now_ms: int, is_use: bool = True) -> Value | None:
        """Does the same as `peek`, and may note the use of a key that exists. Now and then it wakes the key."""
        resting = self._resting
        value = self.get(key) if resting is None else self._awake(key)
        if value is None and resting is not None and len(record := self._record(key)) > 0:
            is_noted = is_use and self.notes_uses
            is_warm = not is_noted or self.uses.time_in(use_in(record)) > now_ms - WARM_MS
            self._resting_uses += 1 if is_warm else 0
            if not is_warm or self._resting_uses % WAKING_READS != 0:
                if is_noted:
                    resting.table.set_use_of_found(field_of(self.uses.of_read(key, record, now_ms)))
                return resting.copy_of(record)
            value = self.get(key)
        if is_use and value is not None:
            self.note_use_now(key, now_ms)
        return value

    def _awake(self, key: bytes) -> Value | None:
        last_key = self._last_key
        if last_key is not None and key == last_key:
            value: Value | None = self._last_value
            return value
        has_tag = len(self._tag) > 0 and key.startswith(self._tag)
        number = self._tag_slot if has_tag else slot_of(key)
        slot = self._slots[number]
        if not has_tag and not isinstance(slot, dict):
            self._tag, self._tag_slot = tag_start(key), number
        content = value_in(slot, key)
        if isinstance(content, Cold):
            return self._load(key, content)
        self._last_key, self._last_number, self._last_value = key, number, content
        return content

    def edit(self, key: bytes) -> Value | None:
        """Returns a key's value for an effect that is about to change it in place."""
        value = self.get(key) if self._resting is None else self._awake(key)
        if value is None and self._resting is not None:
            value = self._wake(key, False)
        if value is not None:
            self.will_change(value)
        return value

    def will_change(self, value: Value) -> None:
        """To be called before one of this database's values is changed in place."""
        if self._resting is not None and is_copy(value):
            raise TypeError("a copy of a resting value cannot be changed")
        self.tally.will_change(value)
        self._report_change()

    def will_page(self, key: bytes) -> None:
        """To be called before a list or stream gets its first page."""
        self._wake(key, False)
        value = self.stored(key)
        if isinstance(value, (List, Stream)) and not value.is_paged:
            self.tally.remove(key, value)
            value.is_paged = True
            self.tally.add(key, value)
            self._report_change()

    def counts(self) -> tuple[int, int]:
        """The memory of the keys with the values that have to stay, and of the values that `cold-values` may drop.

        Every key counts as if it were awake, so this is a function of the data. See also `saved_bytes`.
        """
        size = self._size
        pinned, droppable = self.tally.counts(size, self._slots.used_count)
        if size > 0 and self.id > 0:  # the tables of database 0 are part of every server
            pinned += database_bytes(self._slots.used_count)
        uses = min(size - self.cold_count, COUNTED_USES_MAX) + (0 if self.uses.rng is None else 2 * size)
        return pinned + DEADLINE_BYTES * self.deadline_count + USE_BYTES * uses, droppable

    def _load(self, key: bytes, marker: Cold) -> Value:
        value = self._read(key, marker, is_kept=True)
        self.put(key, value)
        return value

    def scan(self, key: bytes) -> Value | None:
        """The same for a job that goes over many keys: a value that is on disk stays there, and this is a copy."""
        content = self.stored(key)
        return self._read(key, content, is_kept=False) if isinstance(content, Cold) else content

    def _read(self, key: bytes, marker: Cold, *, is_kept: bool) -> Value:
        if not isinstance(marker, Marked):
            assert self.cold is not None
            found = self.cold.load(key, marker) if is_kept else self.cold.scan(key, marker)
            if not isinstance(found, Marked):
                return found
            self.put_cold(key, found)
        raise BadValue(self.marked[key].reason)

    def stored(self, key: bytes) -> Content | None:
        """The same without reading the disk."""
        if not self.cold_count:
            return self.peek(key)
        content = value_in(self._slots[slot_of(key)], key)
        return self._copy(key) if content is None else content

    def head(self, key: bytes) -> Content | None:
        """Does the same as `stored`, but returns a `Rested` in place of a resting value."""
        resting = self._resting
        if resting is None:
            return self.stored(key)
        content = value_in(self._slots[slot_of(key)], key) if self.cold_count > 0 else self._awake(key)
        if content is None and len(record := self._record(key)) > 0:
            return Rested(record, resting.compressor)
        return content

    def deadline(self, key: bytes) -> int:
        """Returns when a key expires, in Unix milliseconds; 0 if it never does."""
        deadline_ms, resting = self._expires.get(key), self._resting
        if deadline_ms != 0 or resting is None or resting.table.deadline_count == 0:
            return deadline_ms
        record = self._record(key)
        return int(deadline_at(record, 0)) if len(record) > 0 else 0

    @property
    def deadline_count(self) -> int:
        """The number of keys that have a deadline."""
        return len(self._expires) + (0 if self._resting is None else self._resting.table.deadline_count)

    def deadlines(self) -> Iterator[tuple[bytes, int]]:
        """Returns each key that has a deadline, with that deadline. No key may wake or change meanwhile."""
        return chain(self._expires.items(), () if self._resting is None else self._resting.table.deadlines())

    def is_expired(self, key: bytes, now_ms: int) -> bool:
        """Whether a key's deadline has passed."""
        return 0 < self.deadline(key) <= now_ms

    def may_be_due(self, key: bytes, now_ms: int) -> bool:
        """Returns False if it is known without reading a page that nothing of a key is past its deadline."""
        resting = self._resting
        if resting is None or resting.table.next_deadline() <= now_ms or 0 < self._expires.get(key) <= now_ms:
            return True
        return len(self.hash_deadlines.by_name) > 0 and key in self.hash_deadlines.by_name

    def put(self, key: bytes, value: Value) -> Content | None:
        """Stores a value, leaving the deadline as it is. Returns what was there."""
        old = self._store(key, value)
        self.tally.add(key, value)
        if self._resting is not None:
            self._resting.offer(key)
        if type(value) is Hash and value.deadlines is not None:
            self.schedule_fields(key, value.deadlines.next() or 0)
        return old

    def overwrite_resting(self, key: bytes, value: bytes, deadline_ms: int) -> Rested | None:
        """Gives a resting key a string and a deadline (below 0: the one it has) in its page. Returns the old record.

        That takes half the time of waking it and packing it again. Returns None if `put` has to be used instead.
        """
        resting = self._resting
        if resting is None or len(record := self._record(key)) == 0:
            return None
        self._resting_uses += 1
        if self._resting_uses % WAKING_OVERWRITES == 0:
            return None
        new_ms = int(deadline_at(record, 0)) if deadline_ms < 0 else deadline_ms
        if not resting.overwrite_found(key, record, value, new_ms, self._use_of_written(key, record)):
            return None
        self.tally.remove_record(record)
        self.tally.add(key, value)
        self._note_rewritten(key, new_ms)
        return Rested(record, resting.compressor)

    def create_resting(self, key: bytes, value: Value, deadline_ms: int) -> bool:
        """Puts a missing key, whose value nobody holds, into its page. Returns False if `put` has to be used."""
        resting, census = self._resting, self._census
        if resting is None or not resting.takes_new or len(self._record(key)) > 0:
            return False
        number, now_ms = slot_of(key), 0 if census is None else census.now_ms
        use = self.uses.of_awake(key) or (now_ms and self.uses.at(now_ms))
        if not self._slots.add_resting(number, key, value, deadline_ms, field_of(use)):
            return False
        self._count_new(number, key)
        self.tally.add(key, value)
        self._note_rewritten(key, deadline_ms)
        return True

    def _use_of_written(self, key: bytes, record: bytes) -> int:
        census = self._census
        return field_of(self.uses.of_overwritten(key, record, 0 if census is None or census.is_led else census.now_ms))

    def _note_rewritten(self, key: bytes, deadline_ms: int) -> None:
        self.uses.recent.pop(key, None)
        self._report_change()
        self._report_due(deadline_ms or None)

    def put_cold(self, key: bytes, marker: Cold) -> Content | None:
        """The same for a marker. The key's row must have the value."""
        self.cold_count += 1
        self.cold_bytes += marker.size
        self.cold_size_max = max(self.cold_size_max, marker.size)
        old = self._store(key, marker)
        if self._resting is not None:
            self._resting.withdraw(key)
        if isinstance(marker, Marked):
            self.marked = self.marked or {}
            self.marked[key] = marker
        return old

    def _store(self, key: bytes, value: Content) -> Content | None:
        number = slot_of(key)
        slot = self._slots[number]
        if slot is NO_KEYS:
            slot = self._slots.open(number)
        old = value_in(slot, key)
        if old is None and self._resting is not None:
            old = self._wake(key, False)
            slot = self._slots[number]
        self._report_change()
        self._put_awake(number, slot, key, value)
        if old is None:
            self._count_new(number, key)
            census = self._census
            if census is not None and census.is_led and key not in self.uses.recent:  # as by a slot migration
                self.note_any_use(key, census.now_ms)
        else:
            self._dispose(key, old)
        return old

    def _put_awake(self, number: int, slot: Slot, key: bytes, value: Content) -> None:
        self._last_key = self._last_value = None
        put_in(slot, key, value)
        if isinstance(slot, dict) and len(slot) > SLOT_KEYS_MAX:
            self._slots.replace(number, ScanDict(slot))

    def _count_new(self, number: int, key: bytes) -> None:
        self._size += 1
        self.tally.name_bytes += len(key)
        self._slots.count_key(number, 1)
        if self._size == 1:
            self._report_use()
        if self.order is not None:
            self.order.add(key)

    def _pop_awake(self, number: int, key: bytes) -> Content | None:
        self._last_key = self._last_value = None
        return self._slots.pop(number, key)

    def remove(self, key: bytes) -> tuple[Content, int] | None:
        """Removes a key and its deadline. Returns both (deadline 0 = none), None if there was no such key."""
        resting = self._resting
        if resting is not None and len(record := self._record(key)) > 0:
            number = resting.table.last_number
            resting.table.remove_found()
            self._slots.close_if_empty(number)
            return self._count_removed_record(resting, number, key, record), int(deadline_at(record, 0))
        number = slot_of(key)
        value = self._pop_awake(number, key)
        if value is None:
            return None
        if resting is not None:
            resting.withdraw(key)
        self._count_removed(number, key)
        self._dispose(key, value)
        return value, self._expires.pop(key)

    def due_in_page(self, now_ms: int) -> list[bytes]:
        """Returns the resting keys that are past their deadline in the page with the earliest one."""
        resting = self._resting
        return [] if resting is None or resting.table.next_deadline() > now_ms else resting.table.earliest_keys(now_ms)

    def remove_due_in_page(self, now_ms: int) -> list[Rested]:
        """Removes the keys that `due_in_page` has just returned, and returns their records in that order."""
        resting, due = self._resting, list[bytes]()
        assert resting is not None
        number = resting.table.remove_due(now_ms, due)
        self._slots.close_if_empty(number)
        return [self._count_removed_record(resting, number, name_at(record, 0), record) for record in due]

    def _count_removed_record(self, resting: RestingKeys, number: int, key: bytes, record: bytes) -> Rested:
        self.tally.remove_record(record)
        self._count_removed(number, key)
        return resting.note_removed(record)

    def _count_removed(self, number: int, key: bytes) -> None:
        self._report_change()
        self._slots.count_key(number, -1)
        self.uses.note_removed(key)
        self._size -= 1
        if self._size == 0:
            self.end_packing()
        self.tally.name_bytes -= len(key)
        if self.order is not None:
            self.order.discard(key)
        if self.listing is not None:
            self.listing.note_removed(number, key)
        if len(self.hash_deadlines.by_name) > 0:
            self.hash_deadlines.put(key, 0)

    def _dispose(self, key: bytes, value: Content) -> None:
        if isinstance(value, Cold):
            self.cold_count -= 1
            self.cold_bytes -= value.size
            if isinstance(value, Marked):
                del self.marked[key]
            return
        self.tally.remove(key, value)
        if self.disposal is not None and not isinstance(value, (bytes, bytearray)) and len(value) >= LENGTH_MIN:
            self.disposal.add(value)

    def set_deadline(self, key: bytes, deadline_ms: int) -> int:
        """Sets (0: clears) the deadline of an existing key. Returns the one it had, 0 for none."""
        self._report_change()
        resting = self._resting
        if resting is not None and len(record := self._record(key)) > 0:
            if 0 <= deadline_ms < NEVER:
                resting.replace_found(record, with_deadline(record, deadline_ms, self._use_of_written(key, record)))
                self._note_rewritten(key, deadline_ms)
                return int(deadline_at(record, 0))
            self._wake(key, False)
        if deadline_ms == 0:
            return self._expires.pop(key)
        boxed: Any = deadline_ms
        old = self._expires.swap(key, boxed)
        if old != deadline_ms:
            self._add_to_schedule(boxed, key)
        return old

    def _add_to_schedule(self, deadline_ms: Any, key: bytes) -> None:
        if self._schedule is None:
            self._schedule = DeadlineSchedule(self._expires)
        self._schedule.add(deadline_ms, key)
        self._report_due(deadline_ms)

    def take_due(self, now_ms: int, count_max: int, wakes: bool = True) -> list[bytes]:
        """Up to `count_max` keys whose deadline has passed, earliest first. They stay in the database; a key is
        handed out once per deadline. Only awake keys can be, so `wakes` says whether resting ones are woken for it."""
        woken_count = 0
        while wakes and woken_count < count_max and len(due := self.due_in_page(now_ms)) > 0:
            for key in due[: count_max - woken_count]:
                self._wake(key, True)
                woken_count += 1
        return [] if self._schedule is None else self._schedule.take_due(now_ms, count_max)

    def next_deadline(self) -> int | None:
        """No key expires before this; None when nothing is scheduled."""
        due, resting = None if self._schedule is None else self._schedule.next(), self._resting
        if resting is None or resting.table.deadline_count == 0:
            return due
        return min(resting.table.next_deadline(), NEVER if due is None else due)

    def next_due(self) -> int | None:
        """Neither a key nor a field of a hash expires before this; None when nothing is scheduled."""
        due = self.next_deadline() if self.deadline_count > 0 else None
        if self.hash_deadlines.by_name:
            of_fields = self.hash_deadlines.next()
            if due is None or (of_fields is not None and of_fields < due):
                return of_fields
        return due

    def put_back_due(self, key: bytes) -> None:
        """Schedules a key again that `take_due` handed out and that was not deleted after all."""
        deadline = self._expires.get(key)
        if deadline:
            self._add_to_schedule(deadline, key)

    def schedule_fields(self, key: bytes, deadline_ms: int) -> None:
        """Notes that a field of this hash expires then (0: none does)."""
        old = self.hash_deadlines.by_name.get(key)
        if deadline_ms and (old is None or deadline_ms < old):
            if self.hash_deadlines is _NO_DEADLINES:
                self.hash_deadlines = Deadlines()
            self.hash_deadlines.put(key, deadline_ms)
        if deadline_ms:
            self._report_due(deadline_ms)

    def shrink(self) -> Iterator[None]:
        """Frees what the tables still hold for deleted keys, in steps between which the database may change."""
        while self._trim_uses():
            yield
        self.uses.shrink()
        yield
        if self._resting is not None:
            self._resting.shrink()
        yield from self._expires.shrink()
        if self._schedule is not None:
            yield from self._schedule.compact()
        for number in self.used_slots():
            slot = self._slots[number]
            if isinstance(slot, dict):
                shrink(slot)
            yield

    def count_uses(self, rng: Random | None) -> None:
        """Begins to count uses, with this source of chance; None: ends it."""
        if (self.uses.rng is None) != (rng is None):
            self.uses.rng = rng
            self._report_change()

    def note_use_now(self, key: bytes, now_ms: int) -> None:
        """Notes that a key is used."""
        if self.notes_uses:
            self.note_any_use(key, now_ms)

    def note_any_use(self, key: bytes, now_ms: int) -> None:
        """Does the same, also for a client with NO-TOUCH."""
        uses = self.uses
        uses.note(key, now_ms)
        if len(uses.recent) > uses.recent_max:
            self._trim_uses()

    def _trim_uses(self) -> bool:
        return self.uses.trim(self._size, self.cold_count)

    def note_use(self, key: bytes, now_ms: int, idle_ms: int, count: int | None) -> None:
        """Notes that a key was last used so long ago, and how often, as whoever restores it says."""
        if self.notes_uses:
            if idle_ms > 0 or count is not None:
                self._wake(key, False)  # or the use in its record would count
            self.uses.put(key, now_ms, idle_ms, count)

    def use_count(self, key: bytes, now_ms: int) -> int:
        """How often a key is used, from 0 to 255; 0 also if that is not known."""
        return self.uses.count(key, now_ms)

    def last_use(self, key: bytes, now_ms: int) -> int:
        """Returns when a key was last used, in Unix milliseconds. Without a known use that is `Census.since_ms`."""
        return self.uses.last_ms(key) or (0 if self._census is None else self._census.since_ms) or now_ms

    def forget_use(self, key: bytes) -> None:
        """A key that was evicted is not told from others if it comes again."""
        self.uses.forget(key)

    def sample_awake_volatile(self, rng: Random, count: int) -> list[bytes]:
        """Returns some awake keys with a deadline, at least one if there is any. One may be among them twice."""
        found = [] if self._schedule is None or count <= 0 else self._schedule.sample(rng, count)
        self._report_due(self.next_due())  # a rebuild schedules again what was handed out
        return found

    def random_page(self, rng: Random, awake: list[bytes]) -> bytes:
        """Returns a random page, and adds random awake keys to a list, so that all keys have about the same chance."""
        return self._slots.random_page(random_place(rng, self._size), rng, awake)

    def earliest_deadline(self) -> tuple[int, bytes] | None:
        """The earliest deadline and its key; None if there is none."""
        first = None if self._schedule is None else self._schedule.earliest()
        self._report_due(self.next_due())
        table = None if self._resting is None else self._resting.table
        if table is not None and table.deadline_count > 0 and (first is None or table.next_deadline() < first[0]):
            return table.next_deadline(), table.earliest_keys(table.next_deadline())[0]
        return first

    def first_slot_used(self, start: int) -> int:
        """The first slot from `start` on that holds keys; SLOT_COUNT if there is none."""
        return self._slots.first_used(start)

    @property
    def slots_used(self) -> int:
        return self._slots.used_count

    def slot_size(self, number: int) -> int:
        """Returns how many keys a slot has."""
        return self._slots.size_of(number)

    def slot_keys(self, number: int) -> Iterator[bytes]:
        """Returns the keys of a slot. The database must not change until the iterator is dropped."""
        return self._slots.keys_of(number)

    def scan_slot(self, number: int, start: int, count: int) -> tuple[int, list[bytes]]:
        """Returns the CRC-32 to go on with (0 at the slot's end), and about `count` keys from CRC-32 `start` on."""
        return self._slots.scan(number, start, count)

    def table_at(self, number: int, low: int, high: int) -> tuple[dict[bytes, Content], int]:
        """Returns a slot's keys from one CRC-32 up to at most another, as `stored` would, and where they end."""
        return self._slots.table_at(number, low, high)

    def part_at(self, number: int, low: int, high: int) -> tuple[dict[bytes, Content], bytes, int]:
        """Does the same, but returns only the awake keys in the table, and the resting ones as a page."""
        return self._slots.part_at(number, low, high)

    def kinds(self, number: int) -> list[tuple[bytes, type]]:
        """Returns the keys of a slot with the types of their values."""
        return self._slots.kinds(number)

    def used_slots(self) -> Iterator[int]:
        """Returns the numbers of the slots that have keys. The database may change between two of them."""
        number = -1
        while (number := self.first_slot_used(number + 1)) < SLOT_COUNT:
            yield number

    @property
    def identity(self) -> object:
        """An object that is replaced when all keys are, as by FLUSHDB, SWAPDB or a snapshot."""
        return self._slots

    def random_key(self, rng: Random) -> bytes:
        """Returns one of the keys, each with the same chance. The database must not be empty."""
        return self._slots.random_key(random_place(rng, self._size), rng)

    def keys(self) -> Iterator[bytes]:
        """All keys in slot order, including those past their deadline."""
        for number in self.used_slots():
            yield from self._slots.keys_of(number)

    def all_keys(self) -> list[bytes]:
        """Returns the same keys at once, which is several times faster."""
        return self._slots.all_keys()

    def keys_as_of_now(self) -> Iterator[bytes]:
        """The same for a database that changes meanwhile, and perhaps newer keys. Set `listing` to None afterwards."""
        listing = self.listing = Listing(self._slots.keys_of)
        return listing.keys(self._slots.used_numbers())

    # -- resting keys

    @property
    def resting(self) -> RestingKeys | None:
        """The counts of resting and waiting keys, for the job that packs them; None if the database does not pack."""
        return self._resting

    def key_bytes(self, key: bytes, value: Value) -> int:
        """Returns about the memory that deleting a key with this value frees."""
        return usage_bytes(self._resting if len(self._record(key)) > 0 else None, key, value, self.deadline(key))

    def saved_bytes(self, with_droppable: bool) -> int:
        """Returns by how much packing lowers `counts`, with or without the keys that `cold-values` may drop."""
        resting = self._resting
        counter_bytes = 0 if self.uses.rng is None else 2 * USE_BYTES
        return 0 if resting is None else resting.saved_bytes(with_droppable, counter_bytes, self._size, self.slots_used)

    def begin_packing(self) -> RestingKeys:
        """Has each key that is written wait to rest from now on. `offer_more` does that for the present ones."""
        resting = self._resting
        if resting is None:
            resting = self._resting = self._slots.resting = RestingKeys()
            self._slots.offer_more(1)  # an empty database is listed at once
            self._report_use()
        return resting

    def end_packing(self) -> None:
        """Drops the dictionary of a database without keys."""
        self._resting = self._slots.resting = None
        self._report_use()

    def offer_more(self, count: int) -> bool:
        """Has about `count` more keys from before `begin_packing` wait to rest. Returns False if none was left."""
        return self._slots.offer_more(count)

    def rest(self, count: int, now_ms: int, is_fresh: bool, config: DataConfig) -> None:
        """Packs up to `count` of the fresh or of the woken keys. No command may hold a value of this database.
        A follower notes no uses, so there `now_ms` stands for the time of a key's write; 0 leaves it unknown."""
        resting = self._resting
        if resting is None:
            return
        self.tally.settle()
        for _ in range(min(count, resting.fresh_count if is_fresh else resting.woken_count)):
            key = resting.next_key(is_fresh)
            written_ms = 0 if resting.withdraw(key) or self._is_led() else now_ms
            number, deadline_ms = slot_of(key), self._expires.get(key)
            value = value_in(self._slots[number], key)
            if value is None or isinstance(value, Cold) or not may_rest(value, config):
                continue
            use = self.uses.of_awake(key) or (written_ms and self.uses.at(written_ms))
            if resting.add(number, key, value, deadline_ms, field_of(use)):
                self._pop_awake(number, key)
                self.forget_use(key)
                if self._expires.pop(key) != 0:
                    self._report_due(deadline_ms)  # `take_due` may have handed it out

    def load(
        self, keys: list[bytes], values: list[Value], deadlines: list[int], now_ms: int, config: DataConfig
    ) -> list[bool]:
        """Puts the missing ones of some keys of one slot into pages, where it can, and returns which.
        They count as used at `now_ms`; 0 leaves that unknown. Nobody may hold the values."""
        number, use = slot_of(keys[0]), now_ms and field_of(self.uses.at(now_ms))
        is_packed = self._slots.load(number, keys, values, deadlines, use, config)
        for at in range(len(keys)):
            if is_packed[at]:
                self._count_new(number, keys[at])
                self.tally.add(keys[at], values[at])
                self._report_due(deadlines[at] or None)
        self._report_change()
        return is_packed

    def load_pages(self, starts: list[int], pages: list[bytes], dictionary: bytes, sums: Sums) -> bool:
        """Takes over the pages of a block as they are. Returns False, and adds no key, if that is not possible."""
        resting = self._resting
        if resting is None or self.order is not None or not resting.compressor.takes(dictionary):
            return False
        if not self._slots.load_pages(starts, pages):
            return False
        resting.count_loaded(sums, pages[0])
        self.tally.add_packed(sums)
        self._size += sums.count
        self._report_use()
        self._report_change()
        self._report_due(self.next_deadline())
        return True

    def _is_led(self) -> bool:
        return self._census is not None and self._census.is_led

    def _record(self, key: bytes) -> bytes:
        """Returns the record of a resting key, which is the table's found one then; nothing for any other key."""
        resting = self._resting
        if resting is None or resting.table.count == 0:
            return b""
        table = resting.table
        found_key, last_key = table.last_key, self._last_key
        if found_key is not None and key == found_key:
            return table.last_record
        if last_key is not None and key == last_key:
            return table.find(self._last_number, key) if self._last_value is None else b""
        number = slot_of(key)
        return table.find(number, key) if value_in(self._slots[number], key) is None else b""

    def _copy(self, key: bytes) -> Value | None:
        record = self._record(key)
        return None if self._resting is None or len(record) == 0 else self._resting.copy_of(record)

    def _wake(self, key: bytes, keeps_use: bool) -> Value | None:
        """Moves a key from its page to its slot, if it rests. `keeps_use` is False for a change: a follower notes no
        use for that, so it drops the older one."""
        resting = self._resting
        if resting is None or len(record := self._record(key)) == 0:
            return None
        number = resting.table.last_number
        value = resting.wake_found(key, record)
        self._put_awake(number, self._slots[number], key, value)
        deadline_ms: Any = int(deadline_at(record, 0))
        if deadline_ms != 0:
            self._expires.swap(key, deadline_ms)
            self._add_to_schedule(deadline_ms, key)
        uses = self.uses
        if keeps_use or uses.rng is not None or self._is_led():
            uses.note_woken(key, record)
            if len(uses.recent) > uses.recent_max:
                self._trim_uses()
        return value
