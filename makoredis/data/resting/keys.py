"""The resting keys of one database, the awake keys that wait to rest, and the memory that resting saves.

`Database.counts` prices every key as if it were awake, and the savings here are deducted from that. A key that has
woken keeps its saving until it rests again or is removed, so a read never raises the count. `woken_bytes` is the memory
that this leaves uncounted, and the server keeps it within a reserve (`server.memory.packing`).

`tend` keeps the dictionary right. It runs a `review`, and if that brings another dictionary, compresses all records
again, slot by slot. Meanwhile a bit in each record's tag says which of the two dictionaries it needs.
"""

from collections.abc import Generator
from typing import Any, Final
from zlib import crc32

from makoredis.data.config import DataConfig
from makoredis.data.resting import compression, records
from makoredis.data.resting.compression import Compressor
from makoredis.data.resting.page import NEVER, fits, name_at, new_record, records_of
from makoredis.data.resting.records import IS_COMPRESSED, NO_RECORD, Rested
from makoredis.data.resting.review import ROUNDS_MAX, Verdict, review, reviewed_keys
from makoredis.data.resting.sums import Sums, awake_bytes, resting_bytes, saved_at, slots_bytes, sums_of
from makoredis.data.resting.table import PageTable
from makoredis.data.sizes import is_droppable, memory_bytes
from makoredis.data.slot_table import HASH_MAX, POSITION_MAX
from makoredis.data.slots import slot_of
from makoredis.data.tables import shrink
from makoredis.data.values import Value

_AWAKE_BYTES: Final = 256
"""About what a key takes more while it is awake."""
_IS_DROPPABLE: Final = 1
_SAVING_SHIFT: Final = 1
"""A *saving* is a number of bytes above this flag."""
_IS_OLD: Final = -1
"""This stands for the saving of a fresh key that has not been stored since packing began."""
STEP_RECORDS = 128
"""A step of a dictionary's replacement compresses about this many records again."""
_crc32: Final[Any] = crc32


def reserve_bytes(unpacked_keys: int) -> int:
    """Returns the part of the savings that a node keeps for its awake keys."""
    return _AWAKE_BYTES * unpacked_keys


def may_rest(value: Value, config: DataConfig) -> bool:
    """Returns False for a value that is better dropped from memory than packed."""
    return not (config.cold_values and is_droppable(value, memory_bytes(value)))


def _saving_of(record: bytes) -> int:
    size = records.memory_at(record, 0, len(record))
    flag = _IS_DROPPABLE if records.is_droppable_at(record, 0, size) else 0
    return int(saved_at(record, 0, len(record), size) << _SAVING_SHIFT | flag)


class _Queue:
    """Awake keys with their savings, in the order of their arrival."""

    def __init__(self) -> None:
        self.savings: dict[bytes, int] = {}
        self._next: list[bytes] = []
        """The keys at some earlier moment, last first. A dict finds its first key only behind all removed ones."""

    def first(self) -> bytes:
        """Returns the next key, which the caller has to remove. The queue must not be empty."""
        while True:
            if len(self._next) == 0:
                self._next = list(self.savings)
                self._next.reverse()
            key = self._next.pop()
            if key in self.savings:
                return key

    def shrink(self) -> None:
        self._next = []
        shrink(self.savings)


class RestingKeys:
    """The part of a database that exists once it packs keys."""

    def __init__(
        self,
    ) -> None:
        self.table = PageTable()
        self.compressor = Compressor()
        """It is replaced with its dictionary. So a record that is kept outside the table needs this one kept too."""
        self._fresh = _Queue()
        """The keys that have not rested since they were created."""
        self._woken = _Queue()
        self._saved_bytes = 0
        self._saved_droppable_bytes = 0
        """The savings of resting and woken keys, and the part of the keys whose values `cold-values` may drop."""
        self.woken_bytes = 0
        self.takes_new = False
        """Whether a new key goes straight into its page, because it would have to rest before its next use anyway."""
        self.listed_to = 0
        """Below this position, the keys that were there before packing began have been offered."""
        self._made_count = 0
        self._fit_due = compression.SAMPLE_COUNT
        """How many records have been made, and at which number the dictionary's fit is checked next."""
        self._mean_bytes = 0
        self._review: Generator[None, None, Verdict] | None = None
        self._is_audit_due = self._audits = False
        """Whether the next review, and the last one that began, is an audit."""
        self._audited = (-1, -1)
        """The number of resting keys and `_made_count` at the last audit. No value has left while both stay."""
        self.audited_ms = 0
        """When the server last asked for an audit, on its steady clock; 0: never."""
        self._applied = 0
        """The checksum of the dictionary that the last sweep began for."""
        self._unswept: list[int] = []
        self._swept_to = 0
        """The slots whose records have yet to get the current dictionary, and a CRC-32 in the last of them."""

    @property
    def fresh_count(self) -> int:
        return len(self._fresh.savings)

    @property
    def woken_count(self) -> int:
        return len(self._woken.savings)

    def saved_bytes(self, with_droppable: bool, counter_bytes: int, key_count: int, slots_used: int) -> int:
        """See `Database.saved_bytes`. It takes what that counts for a key's LFU counter, which a record includes.

        The slots' tables of pages are charged to the packed keys in equal parts, so that waking one changes nothing.
        """
        count = self.table.count + self.woken_count
        fixed = self.compressor.memory_bytes() + slots_bytes(key_count, slots_used) * count // max(1, key_count)
        saved = self._saved_bytes + (counter_bytes * count if with_droppable else -self._saved_droppable_bytes)
        return saved - fixed

    def has_unpacked(self) -> bool:
        """Returns whether there may be keys that can rest and have never done so."""
        return self.fresh_count > 0 or self.listed_to <= POSITION_MAX

    def offer(self, key: bytes) -> None:
        """Has an awake key wait to rest."""
        if key not in self._woken.savings:
            self._fresh.savings[key] = 0

    def offer_old(self, key: bytes) -> None:
        """Does the same for an awake key that may be from before packing began."""
        if key not in self._woken.savings:
            self._fresh.savings.setdefault(key, _IS_OLD)

    def next_key(self, is_fresh: bool) -> bytes:
        """Returns the key that has waited longest in one of the queues. `withdraw` has to follow."""
        return self._fresh.first() if is_fresh else self._woken.first()

    def withdraw(self, key: bytes) -> bool:
        """Takes an awake key out of the queues, with its saving. Returns whether it is from before packing began."""
        saving = self._woken.savings.pop(key, None)
        if saving is None:
            return self._fresh.savings.pop(key, 0) == _IS_OLD
        self.woken_bytes -= saving >> _SAVING_SHIFT
        self._count(saving, -1)
        return False

    def add(self, number: int, key: bytes, value: Value, deadline_ms: int, use: int) -> bool:
        """Makes a record of a key that is in no page or queue. Returns False if it has to stay awake."""
        record = self._record_of(key, value, deadline_ms, use)
        if len(record) == 0 or not self.table.add(number, key, record):
            return False
        self._count(_saving_of(record), 1)
        return True

    def load(
        self, number: int, keys: list[bytes], values: list[Value], deadlines: list[int], use: int, config: DataConfig
    ) -> list[bool]:
        """Makes records of some keys of one slot, of which none is awake. Returns which: not those that rest."""
        count, table, lowest = len(keys), self.table, 0
        is_taken, hashes, found, chosen = [False] * count, list[int](), list[bytes](), list[int]()
        places: list[int] = []
        for at in range(count):
            hashed: int = _crc32(keys[at])
            places.append(hashed * count + at)
        places.sort()
        for place in places:
            hashed, at = place // count, place % count
            key, value = keys[at], values[at]
            if hashed < lowest or not may_rest(value, config) or table.has(number, key, hashed):
                continue
            record = self._record_of(key, value, deadlines[at], use)
            if len(record) > 0:
                lowest = hashed + 1
                hashes.append(hashed)
                found.append(record)
                chosen.append(at)
        for rank in range(table.extend(number, hashes, found)):
            is_taken[chosen[rank]] = True
            self._count(_saving_of(found[rank]), 1)
        return is_taken

    def count_loaded(self, sums: Sums, sample: bytes) -> None:
        """Counts the keys of pages that were appended to the table, given one of those pages."""
        for record in records_of(sample) if len(self.compressor.dictionary) > 0 else ():
            at = records.payload_start(record, 0)
            self.compressor.note_sizes(records.payload_bytes(record, 0, len(record)), len(record) - at)
        self.table.deadline_count += sums.deadline_count
        self._fit_due += int(sums.count)
        if self._applied != self.compressor.checksum:  # earlier pages may be older than the first dictionary
            self._begin_sweep()
        self._count_sums(sums, 1)

    def _count_sums(self, sums: Sums, sign: int) -> None:
        self._saved_bytes += sign * int(sums.saved_bytes)
        self._saved_droppable_bytes += sign * int(sums.saved_droppable_bytes)

    def estimate_saving(self, key: bytes, value: Value, deadline_ms: int) -> int:
        """Returns how many bytes `add` would save. Only the first records are kept, to train a dictionary on."""
        record = self._record_of(key, value, deadline_ms, 0)
        if len(record) > 0 and self.table.count < ROUNDS_MAX * compression.SAMPLE_COUNT:
            self.table.add(slot_of(key), key, record)
            while self.tend():
                continue
        return _saving_of(record) >> _SAVING_SHIFT if len(record) > 0 else 0

    def _record_of(self, key: bytes, value: Value, deadline_ms: int, use: int) -> bytes:
        tag, prefix, payload = records.encode(value)
        if tag == NO_RECORD or not fits(key, len(prefix) + len(payload)) or not 0 <= deadline_ms < NEVER:
            return b""
        self._made_count += 1
        compressed = self.compressor.compress(payload)
        if len(compressed) > 0:
            tag, payload = tag | IS_COMPRESSED | int(self.compressor.generation), compressed
        return new_record(tag, key, prefix + payload, deadline_ms, use)

    def overwrite_found(self, key: bytes, old: bytes, value: bytes, deadline_ms: int, use: int) -> bool:
        """Replaces the record that the table has just found by one of a string. Returns False if that cannot rest."""
        record = self._record_of(key, value, deadline_ms, use)
        has_room = len(record) > 0 and self.table.has_room_at_found(record)
        if has_room:
            self.replace_found(old, record)
        return has_room

    def replace_found(self, old: bytes, record: bytes) -> None:
        """Replaces the record that the table has just found."""
        self.table.replace_found(record)
        self._count(_saving_of(old), -1)
        self._count(_saving_of(record), 1)

    def wake_found(self, key: bytes, record: bytes) -> Value:
        """Takes the record that the table has just found out of its page, and returns its value."""
        value = records.decode(record, self.compressor, False)
        saving = self._woken.savings[key] = _saving_of(record)
        self.woken_bytes += saving >> _SAVING_SHIFT
        self.table.remove_found()
        return value

    def note_removed(self, record: bytes) -> Rested:
        """Drops the saving of a record that has left the table with its key, and returns it unexpanded."""
        self._count(_saving_of(record), -1)
        return Rested(record, self.compressor)

    def copy_of(self, record: bytes) -> Value:
        return records.decode(record, self.compressor, True)

    def _count(self, saving: int, sign: int) -> None:
        size = sign * (saving >> _SAVING_SHIFT)
        self._saved_bytes += size
        if saving & _IS_DROPPABLE:
            self._saved_droppable_bytes += size

    # -- the dictionary

    def request_audit(self) -> None:
        """Has `tend` replace the dictionary if it has a part of a value that is gone."""
        state = (self.table.count, self._made_count)
        is_training = self._review is not None and not self._audits  # on values that may be gone by now
        if is_training or (len(self.compressor.dictionary) > 0 and state != self._audited):
            self._audited, self._is_audit_due = state, True

    def is_auditing(self) -> bool:
        """Returns whether an audit has been requested, and has no verdict yet."""
        return self._is_audit_due or (self._review is not None and self._audits)

    def is_sweeping(self) -> bool:
        """Returns whether some records have yet to be compressed with the current dictionary."""
        return len(self._unswept) > 0 or self.compressor.previous is not None

    def awaits_compression(self) -> bool:
        """Returns whether `tend` is about to compress records for the first time, which will save much memory."""
        if len(self.compressor.dictionary) > 0:
            return len(self._unswept) > 0 and self.compressor.previous is None
        return self._review is not None or self._made_count >= self._fit_due

    def tend(self) -> bool:
        """Takes one step in reviewing or replacing the dictionary. Returns whether there was one."""
        if self.is_sweeping():
            self._sweep()
            return True
        steps = self._review
        if steps is not None:
            try:
                next(steps)
            except StopIteration as end:
                self._adopt(end.value)
            return True
        audits, table = self._is_audit_due, self.table
        if not audits and self._made_count < self._fit_due:
            return False
        if not audits:  # the next check follows when the keys have doubled, or were all written again
            self._fit_due = self._made_count + max(compression.SAMPLE_COUNT, table.count)
        self._review = review(table.spread_pages(reviewed_keys()), self.compressor, self._mean_bytes, audits)
        self._is_audit_due, self._audits = False, audits
        return True

    def _adopt(self, verdict: Verdict) -> None:
        self._review, self._mean_bytes = None, verdict.mean_bytes
        self._fit_due = min(self._fit_due, self._made_count + max(compression.SAMPLE_COUNT, self.table.count))
        if verdict.dictionary != self.compressor.dictionary:
            self.compressor, self._audited = self.compressor.followed_by(verdict.dictionary), (-1, -1)
            self._begin_sweep()

    def _begin_sweep(self) -> None:
        self._applied, self._unswept, self._swept_to = self.compressor.checksum, self.table.used_numbers(), 0

    def _sweep(self) -> None:
        """Compresses some pages again. Pages may be split and joined between steps, but no key changes its CRC-32."""
        left = STEP_RECORDS
        while left > 0 and len(self._unswept) > 0:
            number = self._unswept[-1]
            page, _, high = self.table.page_at(number, self._swept_to)
            new = records.recompressed(page, self.compressor)
            if new is not page:
                self.table.replace_page(number, self._swept_to, new)
                self._count_sums(sums_of([page]), -1)
                self._count_sums(sums_of([new]), 1)
            left, self._swept_to = left - 1 - page[0], (high + 1) & HASH_MAX
            if self._swept_to == 0:
                self._unswept.pop()
        if len(self._unswept) == 0 and self.compressor.previous is not None:
            self.compressor = self.compressor.without_previous()

    def shrink(self) -> None:
        """Frees the room that resting keys have left in the queues."""
        self._fresh.shrink()
        self._woken.shrink()

    def copies(self, page: bytes, low: int, high: int, is_whole: bool) -> dict[bytes, Any]:
        """Returns copies of a page's values within a range of CRC-32s, which may be known to cover the whole page."""
        found: dict[bytes, Any] = {}
        for record in records_of(page):
            key = name_at(record, 0)
            if is_whole or low <= _crc32(key) <= high:
                found[key] = self.copy_of(record)
        return found

    def kinds(self, number: int) -> list[tuple[bytes, type]]:
        return [
            (name_at(record, 0), records.kind_at(record, 0))
            for page in self.table.pages_of(number)
            for record in records_of(page)
        ]


def usage_bytes(resting: RestingKeys | None, key: bytes, value: Value, deadline_ms: int) -> int:
    """Returns about the memory of a key, which is awake unless `resting` is given.

    A resting value counts with its database's mean compression. Its own would let a client guess at the dictionary.
    """
    if resting is None:
        return awake_bytes(len(key), memory_bytes(value), deadline_ms != 0)
    _, prefix, payload = records.encode(value)
    return resting_bytes(len(new_record(0, key, prefix, deadline_ms, 0)) + resting.compressor.mean_size(len(payload)))
