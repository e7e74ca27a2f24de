"""A Top-K: the items that were counted most, by HeavyKeeper (Gong et al., USENIX ATC 2018).

An item has one bucket in each row of a table. Who finds it taken wears its count down, by chance, the less likely the
higher it is, and takes it over at 0. The items with the highest counts are in a heap, whose root has the lowest of
them.
"""

import math
from array import array
from collections.abc import Iterable, Iterator
from random import Random
from struct import Struct
from typing import TYPE_CHECKING, Final, Self

from makoredis.base.record import record
from makoredis.data.murmur import ROWS_MAX, hash32, places_in_rows
from makoredis.data.tables import total_length
from makoredis.data.values.module import BYTES_PER_ELEMENT, ModuleValue

if TYPE_CHECKING:
    from makoredis.data.rdb_io.module import ModuleReader, ModuleWriter

COUNT_MAX: Final = 2**32 - 1
_BUCKET_BYTES: Final = 8
_SLOT = Struct("<IIQI4x")
"""A slot of the heap in RDB: fingerprint, the item's length, a pointer, count."""
_STEP: Final = 256
"""Buckets or slots that are written at once."""
_FINGERPRINT_SEED: Final = 1919
_BATCH_MIN: Final = 32
_BATCH_DRIFT: Final = 0.1
"""At least so many decrements are made at once, at their mean cost, if the chance changes by at most this fraction."""
_CHANCE_MIN: Final = 1e-20
"""Nobody lives to see something succeed that is less likely."""

Bucket = tuple[int, int, int]
"""Place, fingerprint of the item that has it, its count."""
Slot = tuple[int, int, bytes, int]
"""Place in the heap, fingerprint, item, count."""


@record
class Change:
    """What `TopK.put` has changed: the old buckets and slots, in the order in which they were overwritten."""

    buckets: list[Bucket]
    slots: list[Slot]
    expelled: bytes | None
    """The item that is in the heap no more."""


class TopK(ModuleValue):
    """Table and heap are kept as columns. A free slot of the heap has a fingerprint of 0 and no item."""

    __slots__ = (
        *("counts", "decay", "depth", "fingerprints", "k", "slot_counts", "slot_fingerprints", "slot_items", "width"),
    )

    name = b"TopK-TYPE"
    version = 0

    def __init__(self, k: int = 0, width: int = 0, depth: int = 0, decay: float = 1.0) -> None:
        self.k = k
        self.width = width
        self.depth = depth
        self.decay = decay
        self.fingerprints = array("I", bytes(4 * width * depth))
        self.counts = array("I", bytes(4 * width * depth))
        self.slot_fingerprints = array("I", bytes(4 * k))
        self.slot_counts = array("I", bytes(4 * k))
        self.slot_items = [b""] * k

    # -- counting

    def counted(self, item: bytes, amount: int, rng: Random) -> tuple[int, list[Bucket]]:
        """What counting an item so many times would make of its buckets.

        Returns: its highest count, and the buckets that change.
        """
        fingerprint = hash32(item, _FINGERPRINT_SEED)
        highest = 0
        changed = []
        for at in places_in_rows(item, self.width, self.depth):
            owner, old = self.fingerprints[at], self.counts[at]
            if not old:
                owner, count = fingerprint, amount
            elif owner == fingerprint:
                count = old + amount & COUNT_MAX
            else:
                count, left = self._worn_down(old, amount, rng)
                if not count:
                    owner, count = fingerprint, left
            if owner == fingerprint:
                highest = max(highest, count)
            if (owner, count) != (self.fingerprints[at], old):
                changed.append((at, owner, count))
        return highest, changed

    def _worn_down(self, count: int, attempts: int, rng: Random) -> tuple[int, int]:
        """Lowers another item's count by one in each attempt that succeeds, with a chance of `decay` to the power of
        the count.

        Returns: the count, and how many attempts are left at 0, the last successful one among them.
        """
        while attempts > 0:
            chance = self.decay**count
            if chance < _CHANCE_MIN:
                break
            batch = min(count - 1, int(attempts * chance) // 2)
            if batch * (1 - self.decay) > _BATCH_DRIFT:
                batch = int(_BATCH_DRIFT / (1 - self.decay))
            if batch >= _BATCH_MIN:
                attempts -= round(batch / self.decay ** (count - batch // 2))
                count -= batch
                continue
            if chance < 1:
                attempts -= int(math.log(1 - rng.random()) / math.log1p(-chance))  # so many fail before
                if attempts <= 0:
                    break
            count -= 1
            if not count:
                return 0, attempts
            attempts -= 1
        return count, 0

    def put(self, item: bytes, highest: int, buckets: Iterable[Bucket]) -> Change:
        """Sets buckets, and an item's count in the heap, as `counted` has found them."""
        old_buckets: list[Bucket] = []
        old_slots: list[Slot] = []
        for at, owner, count in buckets:
            old_buckets.append((at, self.fingerprints[at], self.counts[at]))
            self.fingerprints[at], self.counts[at] = owner, count
        if highest < self.slot_counts[0]:
            return Change(old_buckets, old_slots, None)
        fingerprint = hash32(item, _FINGERPRINT_SEED)
        found = self.find(item, fingerprint)
        is_root_taken = self.slot_fingerprints[0] != 0 or self.slot_items[0] != b""
        expelled = self.slot_items[0] if found < 0 and is_root_taken else None
        self._sink(max(found, 0), fingerprint, item, highest, old_slots)
        return Change(old_buckets, old_slots, expelled)

    def _sink(self, at: int, fingerprint: int, item: bytes, count: int, old: list[Slot]) -> None:
        """Puts an item into a slot, or further from the root, as there are lower counts. One that is equal to it goes
        first if it is right below."""
        counts = self.slot_counts
        is_first = True
        while (below := 2 * at + 1) < self.k:
            if below + 1 < self.k and counts[below + 1] < counts[below]:
                below += 1
            if counts[below] > count or (counts[below] == count and not is_first):
                break
            old.append(self._set_slot(at, self.slot_fingerprints[below], self.slot_items[below], counts[below]))
            at = below
            is_first = False
        old.append(self._set_slot(at, fingerprint, item, count))

    def _set_slot(self, at: int, fingerprint: int, item: bytes, count: int) -> Slot:
        """Returns: the slot as it was."""
        old = (at, self.slot_fingerprints[at], self.slot_items[at], self.slot_counts[at])
        self.slot_fingerprints[at], self.slot_items[at], self.slot_counts[at] = fingerprint, item, count
        return old

    def take_back(self, change: Change) -> None:
        """Undoes the latest `put`."""
        for slot in reversed(change.slots):
            self._set_slot(*slot)
        for at, owner, count in reversed(change.buckets):
            self.fingerprints[at], self.counts[at] = owner, count

    # -- asking

    def find(self, item: bytes, fingerprint: int) -> int:
        """An item's place in the heap, -1 if it is not there."""
        at = -1
        try:
            while True:
                at = self.slot_fingerprints.index(fingerprint, at + 1)
                if self.slot_items[at] == item:
                    return at
        except ValueError:
            return -1

    def __contains__(self, item: bytes) -> bool:
        """Whether it is one of those that were counted most."""
        return self.find(item, hash32(item, _FINGERPRINT_SEED)) >= 0

    def count(self, item: bytes) -> int:
        """How often an item was counted, or less."""
        fingerprint = hash32(item, _FINGERPRINT_SEED)
        least = self.slot_counts[0] if item in self else 0
        own = [at for at in places_in_rows(item, self.width, self.depth) if self.fingerprints[at] == fingerprint]
        return max([self.counts[at] for at in own if self.counts[at] >= least], default=0)

    def items(self) -> list[tuple[bytes, int]]:
        """Those that were counted most, with their counts, the highest first."""
        pairs = [pair for pair in zip(self.slot_items, self.slot_counts) if pair[1]]
        return sorted(pairs, key=lambda pair: -pair[1])

    def __len__(self) -> int:
        return self.k + len(self.counts) * _BUCKET_BYTES // BYTES_PER_ELEMENT

    @staticmethod
    def byte_count(k: int, width: int, depth: int) -> int:
        """Of table and heap, as RedisBloom has them."""
        return width * depth * _BUCKET_BYTES + k * _SLOT.size

    def memory_bytes(self) -> int:
        """What RedisBloom takes, but for the items."""
        return 2088 + self.byte_count(self.k, self.width, self.depth)

    def counted_bytes(self) -> int:
        return 600 + self.byte_count(self.k, self.width, self.depth) + 32 * self.k + total_length(self.slot_items)

    # -- writing

    def save(self, writer: "ModuleWriter") -> None:
        for number in (self.k, self.width, self.depth):
            writer.unsigned(number)
        writer.double(self.decay)
        writer.string(_interleaved(self.fingerprints, self.counts).tobytes())
        slots = zip(self.slot_fingerprints, map(len, self.slot_items), self.slot_counts)
        writer.string(b"".join([_SLOT.pack(fingerprint, size, 0, count) for fingerprint, size, count in slots]))
        for item in self.slot_items:
            writer.string(item + b"\0")

    def save_in_steps(self, writer: "ModuleWriter") -> Iterator[None]:
        copy = TopK()
        for name in self.__slots__:
            content = getattr(self, name)
            setattr(copy, name, content[:] if isinstance(content, array | list) else content)
        return copy._save_steps(writer)

    def _save_steps(self, writer: "ModuleWriter") -> Iterator[None]:
        for number in (self.k, self.width, self.depth):
            writer.unsigned(number)
        writer.double(self.decay)
        parts = (slice(at, at + _STEP) for at in range(0, len(self.counts), _STEP))
        table = (_interleaved(self.fingerprints[part], self.counts[part]).tobytes() for part in parts)
        yield from writer.string_in_steps(len(self.counts) * _BUCKET_BYTES, table)
        slots = zip(self.slot_fingerprints, map(len, self.slot_items), self.slot_counts)
        heap = (_SLOT.pack(fingerprint, size, 0, count) for fingerprint, size, count in slots)
        yield from writer.string_in_steps(self.k * _SLOT.size, heap)
        for item in self.slot_items:
            writer.string(item + b"\0")
            yield

    @classmethod
    def load(cls, reader: "ModuleReader", version: int) -> Self:
        k, width, depth, decay = reader.unsigned(), reader.unsigned(), reader.unsigned(), reader.double()
        table, heap = reader.string(), reader.string()
        is_sound = k and width and 0 < depth <= ROWS_MAX and 0 < decay <= 1 and version <= cls.version
        if not is_sound or len(table) != width * depth * _BUCKET_BYTES or len(heap) != k * _SLOT.size:
            raise reader.reader.fail("a Top-K that makes no sense")
        found = cls()
        found.k, found.width, found.depth, found.decay = k, width, depth, decay
        numbers = array("I", table)
        found.fingerprints, found.counts = numbers[::2], numbers[1::2]
        found.slot_fingerprints = array("I", [slot[0] for slot in _SLOT.iter_unpack(heap)])
        found.slot_counts = array("I", [slot[3] for slot in _SLOT.iter_unpack(heap)])
        found.slot_items = [reader.string()[:-1] for _ in range(k)]
        return found


def _interleaved(first: "array[int]", second: "array[int]") -> "array[int]":
    both = array("I", bytes(8 * len(first)))
    both[::2], both[1::2] = first, second
    return both
