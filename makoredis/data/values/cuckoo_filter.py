"""A cuckoo filter (Fan et al., CoNEXT 2014): fingerprints of a byte in buckets, so that items can be deleted again.

An item has two buckets. If both are full, a fingerprint in one is moved to its other bucket, and so on. If that does
not end soon, another sub-filter follows. Sizes, places and both forms of writing are RedisBloom's.
"""

from struct import Struct
from typing import TYPE_CHECKING, Final, Self

from makoredis.data.murmur import hash64
from makoredis.data.values.chunks import BadHeader
from makoredis.data.values.cuckoo_buckets import FACTOR, move_all
from makoredis.data.values.module import BYTES_PER_ELEMENT, TABLE_BYTES_MAX, ModuleValue

if TYPE_CHECKING:
    from makoredis.data.rdb_io.module import ModuleReader, ModuleWriter

BUCKET_BYTES_MAX: Final = 255
ITERATIONS_MAX: Final = 65535
EXPANSION_MAX: Final = 32768
SUB_FILTERS_MAX: Final = 65535

_HASH_END: Final = 1 << 64
_COUNT_END: Final = 1 << 64
_DELETED_MAX: Final = 0.1
"""With more deleted items in proportion to those that are left, the sub-filters are compacted."""

_HEADER = Struct("<QQQQHHH")
"""Items, buckets of the first sub-filter, deletions, sub-filters, bucket's size, iterations, expansion."""
HEADER_BYTES: Final = _HEADER.size
_SIZES_SINCE: Final = 4
"""The version of the RDB form that says more than the numbers of items and buckets."""

Change = tuple[int, int, int]
"""The number of a sub-filter, a place in it, what was there before."""


class CuckooFilter(ModuleValue):
    """Never empty but as the value that stands for the type."""

    __slots__ = ("arrays", "bucket_bytes", "bucket_count", "deletions", "expansion", "iterations_max", "size")

    name = b"MBbloomCF"
    version = 4

    def __init__(
        self, bucket_count: int = 0, bucket_bytes: int = 2, iterations_max: int = 20, expansion: int = 1
    ) -> None:
        self.bucket_count = bucket_count
        """Of the first sub-filter."""
        self.bucket_bytes = bucket_bytes
        self.iterations_max = iterations_max
        """How many fingerprints are moved to make room for one."""
        self.expansion = expansion
        """How many times larger each sub-filter is than the one before; 0 = there is but one."""
        self.size = 0
        self.deletions = 0
        """Since the last time that sub-filters were compacted."""
        self.arrays: list[bytearray] = []
        """The sub-filters: their buckets, one behind the other. 0 = a free place."""

    @staticmethod
    def sized(capacity: int, bucket_bytes: int, iterations_max: int, expansion: int) -> "CuckooFilter":
        """A new filter without its bytes. The number of buckets, and the expansion, are powers of two."""
        count = _power_of_two(capacity // bucket_bytes) or 1
        return CuckooFilter(count, bucket_bytes, iterations_max, _power_of_two(expansion))

    def allocate(self, count: int) -> None:
        """Gives it so many sub-filters."""
        for _ in range(count):
            self.arrays.append(bytearray(self.next_bytes()))

    def next_bytes(self) -> int:
        """The size of the next sub-filter."""
        return int(self.bucket_count * self.expansion ** len(self.arrays)) * self.bucket_bytes

    def can_grow(self, sub_filters_max: int = SUB_FILTERS_MAX) -> bool:
        """Whether there may be another sub-filter."""
        return len(self.arrays) < sub_filters_max and self.byte_count + self.next_bytes() <= TABLE_BYTES_MAX

    # -- items

    @staticmethod
    def hash(item: bytes) -> int:
        """Of 64 bits, without a sign."""
        return hash64(item, 0) % _HASH_END

    def _buckets(self, array: bytearray, hash: int) -> tuple[int, int, int]:
        """An item's fingerprint, and where its two buckets begin."""
        fingerprint = hash % 255 + 1
        bucket_bytes = self.bucket_bytes
        count = len(array) // bucket_bytes
        return fingerprint, hash % count * bucket_bytes, (hash ^ fingerprint * FACTOR) % count * bucket_bytes

    def count(self, hash: int) -> int:
        """How often an item was added, or more."""
        found = 0
        for array in self.arrays:
            fingerprint, *starts = self._buckets(array, hash)
            found += sum([array.count(fingerprint, start, start + self.bucket_bytes) for start in starts])
        return found

    def add(self, hash: int, sub_filters_max: int = SUB_FILTERS_MAX) -> list[Change] | None:
        """Adds an item, also if it is there already. Grows if it has to, up to so many sub-filters.

        Returns: what has changed in the sub-filters that there were; None if there is no room.
        """
        changes = self._replace(hash, adds=True) or self._push_in(hash)
        if changes is None:
            if not self.expansion or not self.can_grow(sub_filters_max):
                return None
            self.allocate(1)
            changes = self._replace(hash, adds=True)
        self.size = (self.size + 1) % _COUNT_END
        return changes

    def remove(self, hash: int) -> list[Change] | None:
        """Deletes an item once. Returns: what has changed; None if it is not there."""
        changes = self._replace(hash, adds=False)
        if changes is not None:
            self.size = max(self.size - 1, 0)  # CF.LOADCHUNK can bring more fingerprints than its header counts
            self.deletions = (self.deletions + 1) % _COUNT_END
        return changes

    @property
    def is_compaction_due(self) -> bool:
        """Whether `compact` has to follow the latest `remove`."""
        return len(self.arrays) > 1 and self.deletions > self.size * _DELETED_MAX

    def _replace(self, hash: int, *, adds: bool) -> list[Change] | None:
        """Puts an item's fingerprint into a free place, or frees one. The last sub-filter goes first."""
        for number in reversed(range(len(self.arrays))):
            array = self.arrays[number]
            fingerprint, *starts = self._buckets(array, hash)
            old, new = (0, fingerprint) if adds else (fingerprint, 0)
            for start in starts:
                at = array.find(old, start, start + self.bucket_bytes)
                if at >= 0:
                    array[at] = new
                    return [(number, at, old)]
        return None

    def _push_in(self, hash: int) -> list[Change] | None:
        """Puts a fingerprint in the place of another one of the last sub-filter, this one in its other bucket, and so
        on until there is a free place. None, and nothing has changed, if that takes too long."""
        number, array, bucket_bytes = len(self.arrays) - 1, self.arrays[-1], self.bucket_bytes
        fingerprint, start, _ = self._buckets(array, hash)
        count = len(array) // bucket_bytes
        changes: list[Change] = []
        for iteration in range(self.iterations_max):
            at = start + iteration % bucket_bytes
            changes.append((number, at, array[at]))
            array[at], fingerprint = fingerprint, array[at]
            start = (start // bucket_bytes ^ fingerprint * FACTOR) % count * bucket_bytes
            free = array.find(0, start, start + bucket_bytes)
            if free >= 0:
                changes.append((number, free, 0))
                array[free] = fingerprint
                return changes
        self.take_back(changes)
        return None

    def take_back(self, changes: list[Change]) -> None:
        """Undoes changes of sub-filters."""
        for number, at, old in reversed(changes):
            self.arrays[number][at] = old

    def compact(self, *, is_thorough: bool) -> list[bytearray]:
        """Moves fingerprints to earlier sub-filters, and drops those at the end that are free then.

        It works on copies, and returns the old sub-filters for the undo.

        Args:
            is_thorough: whether to go on when a sub-filter does not become free.
        """
        old = self.arrays
        arrays = self.arrays = list(map(bytearray, old))
        for index in range(len(arrays) - 1, 0, -1):
            left = 0
            for target in arrays[:index]:
                left = move_all(arrays[index], target, self.bucket_bytes)
            if not left and index == len(arrays) - 1:
                arrays.pop()
            elif left and not is_thorough:
                break
        self.deletions = 0
        return old

    # -- sizes

    @property
    def byte_count(self) -> int:
        return sum(map(len, self.arrays))

    def __len__(self) -> int:
        return self.byte_count // BYTES_PER_ELEMENT

    def memory_bytes(self) -> int:
        """What RedisBloom takes."""
        return 40 + 16 * len(self.arrays) + self.byte_count

    # -- writing

    def header(self, count: int) -> bytes:
        """All but the bytes of so many sub-filters, as CF.SCANDUMP shows it."""
        sizes = (self.size, self.bucket_count, self.deletions, count)
        return _HEADER.pack(*sizes, self.bucket_bytes, self.iterations_max, self.expansion)

    @staticmethod
    def of_header(header: bytes) -> tuple["CuckooFilter", int]:
        """The filter that it describes, without its bytes, and how many sub-filters it has.

        Raises: BadHeader.
        """
        if len(header) != _HEADER.size:
            raise BadHeader
        size, bucket_count, deletions, count, bucket_bytes, iterations_max, expansion = _HEADER.unpack(header)
        found = CuckooFilter(bucket_count, bucket_bytes, iterations_max, expansion)
        found.size, found.deletions = size, deletions
        found._check()
        if not count or (not expansion and count > 1) or bucket_count & (bucket_count - 1):
            raise BadHeader
        if found.planned_bytes(count) > TABLE_BYTES_MAX:
            raise BadHeader
        return found, count

    def planned_bytes(self, count: int) -> int:
        """Returns the size of the first `count` sub-filters, or any size above the limit if they exceed it."""
        factor = count if self.expansion == 1 else sum([self.expansion**index for index in range(min(count, 64))])
        return int(factor) * self.bucket_count * self.bucket_bytes

    def _check(self) -> None:
        """Raises: BadHeader when the sizes make no sense."""
        if not (
            0 < self.bucket_bytes <= BUCKET_BYTES_MAX
            and 0 < self.iterations_max <= ITERATIONS_MAX
            and self.expansion <= EXPANSION_MAX
            and self.bucket_count
        ):
            raise BadHeader

    def save(self, writer: "ModuleWriter") -> None:
        sizes = (self.size, self.deletions, self.bucket_bytes, self.iterations_max, self.expansion)
        for number in (len(self.arrays), self.bucket_count, *sizes):
            writer.unsigned(number)
        for array in self.arrays:
            writer.unsigned(len(array) // self.bucket_bytes)
            writer.string(array)

    @classmethod
    def load(cls, reader: "ModuleReader", version: int) -> Self:
        count, bucket_count, size = reader.unsigned(), reader.unsigned(), reader.unsigned()
        found = cls(bucket_count)
        found.size = size
        has_sizes = version >= _SIZES_SINCE
        if has_sizes:
            found.deletions, found.bucket_bytes = reader.unsigned(), reader.unsigned()
            found.iterations_max, found.expansion = reader.unsigned(), reader.unsigned()
        while len(found.arrays) < count:
            own_count = reader.unsigned() if has_sizes else bucket_count
            array = bytearray(reader.string())
            if not array or len(array) != own_count * found.bucket_bytes:
                raise reader.reader.fail("a cuckoo filter with another number of bytes")
            found.arrays.append(array)
        try:
            found._check()
        except BadHeader:
            raise reader.reader.fail("a cuckoo filter that makes no sense") from None
        if not found.arrays or version > cls.version:
            raise reader.reader.fail("a cuckoo filter of an unknown form")
        return found


def _power_of_two(number: int) -> int:
    """The least that is as large; 0 for 0."""
    return 1 << (number - 1).bit_length() if number else 0
