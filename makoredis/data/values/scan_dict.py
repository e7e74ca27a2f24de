"""A dict of byte strings that can be scanned bit by bit while it changes.

The keys are spread over buckets by ranges of their CRC32, and a scan walks the ranges: its cursor is simply a place in
hash space, from 0 up. So a key that is there throughout is returned whatever else comes and goes, a cursor needs no
state, means the same on every replica and survives a restart. Buckets are cut in two as they fill, so no insertion
ever rehashes the whole (one dict of a million keys stops for 60 ms when it doubles).

It costs 0.15 µs per access more than a plain dict; collections of up to a hundred elements do without.
"""

from bisect import bisect_right
from collections.abc import Iterator
from itertools import islice
from random import Random
from sys import byteorder
from types import BuiltinFunctionType
from typing import Any, Final, Generic, TypeVar
from zlib import crc32

from mypy_extensions import i64

from makoredis.data.sampling import random_place
from makoredis.data.tables import is_due, shrink

V = TypeVar("V")

BUCKET_MAX = 170
"""A bucket with more keys is cut in two: as many as CPython's table of 256 places holds."""


_HASH_BITS = 32
_crc32: Final[Any] = crc32
_START_BYTES: Final = 4


def _packed(start: int) -> bytes:
    return start.to_bytes(_START_BYTES, byteorder)


def by_halving(starts: bytes, checksum: i64) -> i64:
    """The number of the last start that is not above a checksum, on a little-endian machine."""
    low: i64 = 0
    high: i64 = len(starts) >> 2
    while high - low > 1:
        middle = (low + high) >> 1
        at = middle << 2
        start = i64(starts[at]) | i64(starts[at + 1]) << 8 | i64(starts[at + 2]) << 16 | i64(starts[at + 3]) << 24
        if start <= checksum:
            low = middle
        else:
            high = middle
    return low


_HALVES: Final = isinstance(by_halving, BuiltinFunctionType) and byteorder == "little"
"""Compiled, that takes a quarter of the instructions of `bisect`, which makes an object of each number."""


class ScanDict(Generic[V]):
    """Keys → values. Bucket i holds the keys whose CRC32 is at least the i-th start and below the next."""

    __slots__ = ("_buckets", "_size", "_starts")

    def __init__(self, pairs: dict[bytes, V] | None = None, expected: int = 0) -> None:
        """Many pairs are spread over equal ranges at once, five times as fast as one by one.

        Args:
            expected: how many keys to make room for.
        """
        size = len(pairs) if pairs else 0
        bits = max(0, (max(size, expected) // (BUCKET_MAX // 2)).bit_length())
        shift = _HASH_BITS - bits
        self._starts = b"".join([_packed(at << shift) for at in range(1 << bits)])
        """Packed, as integers that lie all over memory take longer to compare."""
        self._buckets: list[dict[bytes, V]] = [{} for _ in range(1 << bits)]
        self._size = size
        if pairs:
            buckets = self._buckets
            for key, value in pairs.items():
                buckets[crc32(key) >> shift][key] = value

    def _place(self, key: bytes) -> int:
        """The number of a key's bucket."""
        return self._place_of(_crc32(key))

    def _place_of(self, checksum: int) -> int:
        if _HALVES:
            return by_halving(self._starts, checksum)
        return bisect_right(memoryview(self._starts).cast("I"), checksum) - 1

    def __len__(self) -> int:
        return self._size

    def __iter__(self) -> Iterator[bytes]:
        for bucket in self._buckets:
            yield from bucket

    def __contains__(self, key: bytes) -> bool:
        return key in self._buckets[self._place(key)]

    def items(self) -> Iterator[tuple[bytes, V]]:
        """All pairs, in no order that means anything."""
        for bucket in self._buckets:
            yield from bucket.items()

    def bucket_at(self, checksum: int) -> tuple[dict[bytes, V], int, int]:
        """Returns the bucket of a CRC-32, which must not be changed, with its lowest and highest one."""
        at, starts = self._place_of(checksum), memoryview(self._starts).cast("I")
        return self._buckets[at], starts[at], (starts[at + 1] if at + 1 < len(starts) else 1 << _HASH_BITS) - 1

    def random_key(self, rng: Random) -> bytes:
        """One of its keys, each with the same chance. It must not be empty."""
        while True:
            bucket, at = self._buckets[random_place(rng, len(self._buckets))], random_place(rng, BUCKET_MAX + 1)
            if at < len(bucket):
                return next(islice(bucket, at, None))

    def get(self, key: bytes) -> V | None:
        """The value of a key, None if it is not there."""
        return self._buckets[self._place(key)].get(key)

    def __setitem__(self, key: bytes, value: V) -> None:
        self.swap(key, value)

    def swap(self, key: bytes, value: V) -> V | None:
        """Sets a key's value. Returns the one it had, None if it is new."""
        at = self._place(key)
        bucket = self._buckets[at]
        old = bucket.get(key)
        bucket[key] = value
        if old is None:
            self._size += 1
            length = len(bucket)
            if length > BUCKET_MAX and length % BUCKET_MAX == 1:
                self._cut(at)
        return old

    def extend(self, keys: list[bytes], values: list[V]) -> None:
        """Adds new keys, up to the expected number. Nothing has been removed."""
        buckets = self._buckets
        shift = _HASH_BITS + 1 - len(buckets).bit_length()
        for key, value in zip(keys, values):
            buckets[crc32(key) >> shift][key] = value
        self._size += len(keys)

    def pop(self, key: bytes, default: None = None) -> V | None:
        """Removes a key. Returns its value, None if it was not there."""
        at = self._place(key)
        bucket = self._buckets[at]
        value = bucket.pop(key, None)
        if value is not None:
            self._size -= 1
            if not bucket and at:
                self._buckets.pop(at)
                self._starts = self._starts[: _START_BYTES * at] + self._starts[_START_BYTES * (at + 1) :]
            elif is_due(len(bucket)):
                shrink(bucket)
        return value

    def _cut(self, at: int) -> None:
        """Cuts a bucket at the median hash. One whose keys all have the same hash stays as it is."""
        bucket = self._buckets[at]
        hashes = sorted(map(crc32, bucket))
        middle = hashes[len(hashes) // 2]
        if middle == hashes[0]:
            return
        end = _START_BYTES * (at + 1)
        self._starts = self._starts[:end] + _packed(middle) + self._starts[end:]
        self._buckets.insert(at + 1, {key: value for key, value in bucket.items() if crc32(key) >= middle})
        self._buckets[at] = {key: value for key, value in bucket.items() if crc32(key) < middle}

    def scan(self, cursor: int, count: int) -> tuple[int, list[tuple[bytes, V]]]:
        """The pairs from a cursor on: at least `count`, or all there are, and those with the last one's hash.

        Args:
            cursor: 0 to begin, else what the last call returned.
            count: at least 1.
        Returns: the next cursor, 0 at the end.
        """
        found: list[tuple[bytes, V]] = []
        last = -1
        for at in range(self._place_of(min(cursor, 1 << _HASH_BITS)), len(self._buckets)):
            bucket = self._buckets[at]
            for hashed, key in sorted((hashed, key) for key in bucket if (hashed := crc32(key)) >= cursor):
                if len(found) >= count and hashed != last:
                    return hashed, found
                found.append((key, bucket[key]))
                last = hashed
        return 0, found


def scan_keys(keys: list[bytes], cursor: int, count: int) -> tuple[int, list[bytes]]:
    """Returns the cursor and the keys that `ScanDict.scan` would, for few keys that have no such index."""
    hashes: list[int] = list(map(_crc32, keys))
    ahead = sorted([hashed for hashed in hashes if hashed >= cursor])
    if len(ahead) == 0:
        return 0, []
    last = ahead[min(count, len(ahead)) - 1]
    following = bisect_right(ahead, last)
    found = sorted([(hashed, key) for hashed, key in zip(hashes, keys) if cursor <= hashed <= last])
    return ahead[following] if following < len(ahead) else 0, [key for _, key in found]
