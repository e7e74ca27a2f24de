"""A sparse array: strings at indexes from 0 to 2**64 - 2, and a cursor for appending (Redis 8.8).

As in Redis, the index space is cut into slices of 4,096 positions, and only slices with elements exist. So nothing here
depends on how high an index is, or on how many holes a range has.

A copy shares the slices, and whichever side writes to one first replaces it by its own. That gives checkpoints, digests
and slot migrations a view of one moment, for the price of copying the directory.

Invariants:
* Each slice has an element, and its offsets ascend.
* `_order` has the keys of `_slices`.
* Only the array whose `_owner` a slice has changes that slice in place.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Final

from sortedcontainers import SortedList

from makoredis.data.tables import is_due, shrink

INDEX_MAX: Final = 2**64 - 2
SLICE_SIZE: Final = 4096

Run = tuple[list[int], list[bytes]]
"""Indexes, and the elements at them."""


class Slice:
    """The elements of one run of `SLICE_SIZE` positions."""

    __slots__ = ("elements", "offsets", "owner", "payload_bytes")

    def __init__(self, owner: object, offsets: "array[int]", elements: list[bytes]) -> None:
        self.owner = owner
        self.offsets = offsets
        self.elements = elements
        self.payload_bytes = sum(map(len, elements))

    def places(self, first: int, last: int) -> tuple[int, int]:
        """Returns where the offsets from `first` to `last` start and stop."""
        return bisect_left(self.offsets, first), bisect_right(self.offsets, last)


Removed = list[tuple[int, Slice]]
"""Slices by number, each with only the elements that were removed from it."""


class Array:
    """See the module. Its `len` is the number of elements.

    Attributes:
        cursor: the index at which ARINSERT writes next. Above `INDEX_MAX`, it can write no more.
        payload_bytes: the lengths of all elements.
    """

    __slots__ = ("_count", "_order", "_owner", "_slices", "cursor", "payload_bytes")

    def __init__(self, cursor: int = 0) -> None:
        self.cursor = cursor
        self.payload_bytes = 0
        self._count = 0
        self._slices: dict[int, Slice] = {}
        self._order = SortedList()
        self._owner = object()

    def __len__(self) -> int:
        return self._count

    # -- reading

    def span(self) -> int:
        """Returns the highest index plus one, or 0 without elements."""
        if not self._count:
            return 0
        number: int = self._order[-1]
        return number * SLICE_SIZE + self._slices[number].offsets[-1] + 1

    def slices(self) -> dict[int, Slice]:
        """Returns the slices by number. The caller must not change them."""
        return self._slices

    def get(self, index: int) -> bytes | None:
        number, offset = divmod(index, SLICE_SIZE)
        part = self._slices.get(number)
        if part is None:
            return None
        at = bisect_left(part.offsets, offset)
        return part.elements[at] if at < len(part.offsets) and part.offsets[at] == offset else None

    def items(self, start: int = 0, end: int = INDEX_MAX) -> Iterator[tuple[int, bytes]]:
        """Yields the indexes and elements from `start` to `end`, backwards if `end` is lower."""
        first, last = min(start, end), max(start, end)
        for number in self._order.irange(first // SLICE_SIZE, last // SLICE_SIZE, reverse=start > end):
            part, base = self._slices[number], number * SLICE_SIZE
            places = range(*part.places(first - base, last - base))
            for at in reversed(places) if start > end else places:
                yield base + part.offsets[at], part.elements[at]

    def runs(self, length: int) -> Iterator[Run]:
        """Yields all elements in order, at least `length` at a time and at most a slice more."""
        indexes, elements = list[int](), list[bytes]()
        for number in self._order:
            part = self._slices[number]
            indexes += map((number * SLICE_SIZE).__add__, part.offsets)
            elements += part.elements
            if len(indexes) >= length:
                yield indexes, elements
                indexes, elements = [], []
        if indexes:
            yield indexes, elements

    def tail(self, last: int, count_max: int) -> list[bytes]:
        """Returns the elements up to an index, back to the first hole. The highest index precedes 0, as in a ring."""
        span, found = self.span(), list[bytes]()
        for index, element in chain(self.items(last, 0), self.items(span - 1, last + 1) if last + 1 < span else ()):
            if len(found) == count_max or index != (last - len(found)) % span:
                break
            found.append(element)
        return found[::-1]

    def copy(self) -> "Array":
        """Returns an array with the same content. The time for this follows the number of slices."""
        other = Array(self.cursor)
        other._slices, other._order = self._slices.copy(), self._order.copy()
        other._count, other.payload_bytes = self._count, self.payload_bytes
        self._owner = object()
        return other

    # -- changing (by effects only)

    def put(self, index: int, element: bytes) -> bytes | None:
        """Sets an element, and returns the one that was there."""
        number, offset = divmod(index, SLICE_SIZE)
        part = self._own(number)
        at = bisect_left(part.offsets, offset)
        if at < len(part.offsets) and part.offsets[at] == offset:
            old, part.elements[at] = part.elements[at], element
            self._note(part, 0, len(element) - len(old))
            return old
        part.offsets.insert(at, offset)
        part.elements.insert(at, element)
        self._note(part, 1, len(element))
        return None

    def put_all(self, indexes: Iterable[int], elements: Iterable[bytes]) -> list[bytes | None]:
        """Sets elements in the given order, and returns those that were there."""
        return [self.put(index, element) for index, element in zip(indexes, elements, strict=True)]

    def extend(self, indexes: list[int], elements: list[bytes]) -> None:
        """Adds elements at ascending indexes above all present ones, a slice at a time."""
        start = 0
        while start < len(indexes):
            number = indexes[start] // SLICE_SIZE
            stop = bisect_left(indexes, (number + 1) * SLICE_SIZE, start)
            part, some = self._own(number), elements[start:stop]
            part.offsets.extend([index % SLICE_SIZE for index in indexes[start:stop]])
            part.elements += some
            self._note(part, len(some), sum(map(len, some)))
            start = stop

    def remove(self, first: int, last: int) -> Removed:
        """Removes the elements from `first` to `last`. Returns them, for `put_back`."""
        removed: Removed = []
        for number in list(self._order.irange(first // SLICE_SIZE, last // SLICE_SIZE)):
            part, base = self._slices[number], number * SLICE_SIZE
            start, stop = part.places(first - base, last - base)
            if stop - start == len(part.elements):
                removed.append((number, self._drop(number)))
            elif start < stop:
                part = self._own(number)
                cut = Slice(None, part.offsets[start:stop], part.elements[start:stop])
                del part.offsets[start:stop], part.elements[start:stop]
                self._note(part, start - stop, -cut.payload_bytes)
                removed.append((number, cut))
        return removed

    def put_back(self, removed: Removed) -> None:
        """Undoes `remove`."""
        for number, cut in removed:
            part = self._own(number)
            at = bisect_left(part.offsets, cut.offsets[0])
            part.offsets[at:at], part.elements[at:at] = cut.offsets, cut.elements
            self._note(part, len(cut.elements), cut.payload_bytes)

    def _own(self, number: int) -> Slice:
        """Returns a slice that may be changed in place. A new one is empty until the caller fills it."""
        part = self._slices.get(number)
        if part is None:
            part = self._slices[number] = Slice(self._owner, array("H"), [])
            self._order.add(number)
        elif part.owner is not self._owner:
            part = self._slices[number] = Slice(self._owner, part.offsets[:], part.elements[:])
        return part

    def _note(self, part: Slice, count: int, size: int) -> None:
        part.payload_bytes += size
        self.payload_bytes += size
        self._count += count

    def _drop(self, number: int) -> Slice:
        part = self._slices.pop(number)
        self._order.remove(number)
        if is_due(len(self._slices)):
            shrink(self._slices)
        self._count -= len(part.elements)
        self.payload_bytes -= part.payload_bytes
        return part


def array_of(indexes: Iterable[int], elements: Iterable[bytes], cursor: int) -> Array:
    """Returns an array with these elements."""
    value = Array(cursor)
    value.put_all(indexes, elements)
    return value
