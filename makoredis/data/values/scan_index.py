"""The names of a large hash or set by ranges of a 32-bit hash, for random choice and for `ScanDict`'s scans.

Those types keep their elements in another order, so this index lies beside them and holds only references. It grows and
shrinks by one bucket at a time, as in linear hashing (Litwin, VLDB '80), so it is never built again.

The buckets are the leaves of a complete binary tree in a list. The children of bucket i are 2i and 2i + 1, and each has
one half of its range. With n leaves, these are the buckets n to 2n - 1.
"""

from collections.abc import Collection
from random import Random
from typing import Any, Final
from zlib import crc32

from mypy_extensions import i64

from makoredis.data.sampling import random_place
from makoredis.data.values.scan_dict import scan_keys

SCAN_INDEXED_FROM: Final = 2048
"""A collection of this length always has an index. A shorter one makes it at its first scan."""
NAME_BYTES: Final = 14
"""What the index takes for each name."""
_LOAD: Final = 24
"""A bucket is split when the buckets have more names on average, and two are joined below half of that."""
_PLACES: Final = 4 * _LOAD
"""A bucket that is about to be split has half as many names. Only colliding names make a longer one."""
_HASHES: Final = 1 << 32
_NO_LEAF: Final[list[bytes]] = []
_crc32: Final[Any] = crc32


def index_bytes(length: int) -> int:
    """Returns the memory that is counted for the index of a collection."""
    return NAME_BYTES * length if length >= SCAN_INDEXED_FROM else 0


class ScanIndex:
    """Holds distinct names."""

    __slots__ = ("_buckets", "_shift", "_size")

    def __init__(self, names: Collection[bytes]) -> None:
        count = 1 + len(names) // _LOAD
        self._buckets = [_NO_LEAF] * count + [list[bytes]() for _ in range(count)]
        self._size = len(names)
        self._shift: i64 = 0
        """Makes a hash the number of a bucket on the lowest level."""
        self._note_depth()
        for name in names:
            self._buckets[self._leaf(self.hash_of(name))].append(name)

    def hash_of(self, name: bytes) -> i64:
        checksum: i64 = _crc32(name)
        return checksum

    def _note_depth(self) -> None:
        self._shift = 33 - (len(self._buckets) - 1).bit_length()

    def _leaf(self, hashed: i64) -> i64:
        at = (hashed | _HASHES) >> self._shift
        return at if at < len(self._buckets) else at >> 1

    def bucket_at(self, hashed: i64) -> tuple[list[bytes], i64, i64]:
        """Returns the bucket of a hash, which must not be changed, and the start and the end of its range."""
        at = self._leaf(hashed)
        shift = self._shift if at == (hashed | _HASHES) >> self._shift else self._shift + 1
        return self._buckets[at], (at << shift) - _HASHES, ((at + 1) << shift) - _HASHES

    def add(self, name: bytes) -> None:
        """Adds a name that is not there."""
        buckets = self._buckets
        buckets[self._leaf(self.hash_of(name))].append(name)
        self._size += 1
        count = len(buckets) >> 1
        if self._size > _LOAD * count:
            names, buckets[count] = buckets[count], _NO_LEAF
            buckets.append([])
            buckets.append([])
            self._note_depth()
            for each in names:
                buckets[self._leaf(self.hash_of(each))].append(each)

    def remove(self, name: bytes) -> None:
        """Removes a name that is there."""
        buckets = self._buckets
        buckets[self._leaf(self.hash_of(name))].remove(name)
        self._size -= 1
        count = len(buckets) >> 1
        if count > 1 and 2 * self._size < _LOAD * count:
            buckets[count - 1] = buckets.pop() + buckets.pop()
            self._note_depth()

    def pick(self, rng: Random) -> bytes:
        """Returns one of its names, each with the same chance. It must not be empty."""
        count = len(self._buckets) >> 1
        while True:
            place = random_place(rng, count * _PLACES)
            names = self._buckets[count + place // _PLACES]
            if place % _PLACES < len(names):
                return names[random_place(rng, len(names))]

    def scan(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        """Returns what `scan_keys` does for all names, but reads only those near the cursor."""
        names: list[bytes] = []
        position, wanted = cursor, count
        while position < _HASHES:
            before = len(names)
            bucket, _, end = self.bucket_at(position)
            names += bucket
            if position == cursor:
                wanted += len(names)  # they may be before the cursor
            elif wanted <= before < len(names):  # the last bucket has the next cursor
                break
            position = int(end)
        return scan_keys(names, cursor, count)
