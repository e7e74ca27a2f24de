"""The keys of a database in the order of their deadlines.

A changed or removed deadline leaves its entry in the heap, where `KeyDeadlines` tells that it is outdated. The heap is
rebuilt when a third of it is.
"""

from collections.abc import Iterator
from itertools import islice
from random import Random
from typing import Any, Final

from makoredis.data.deadline_heap import DeadlineHeap
from makoredis.data.key_deadlines import KeyDeadlines
from makoredis.data.sampling import random_place

REBUILD_AT_ONCE_MAX: Final = 10_000
"""A heap for more deadlines than this is rebuilt in steps."""
_REBUILD_STEP: Final = 4
"""Entries that each new deadline then looks at."""
_SLACK: Final = 64
_FILL_MIN: Final = 4
"""A heap with fewer than one in so many entries that count is rebuilt before it is sampled."""
_SAMPLE_TRIES: Final = 8
"""Entries that are looked at for each key of a sample, as some of them are outdated."""


class DeadlineSchedule:
    """Has an entry for each deadline in `expires` that `take_due` has not handed out."""

    __slots__ = ("_expires", "_heap", "_moves_in_order", "_old")

    def __init__(self, expires: KeyDeadlines) -> None:
        self._expires = expires
        self._heap = DeadlineHeap()
        self._old = DeadlineHeap()
        """The former heap, while its entries move to the present one."""
        self._moves_in_order = False
        """Whether they move in order. That is slower, but finds the duplicates of a deadline that was set again."""

    def __len__(self) -> int:
        return len(self._heap) + len(self._old)

    def add(self, deadline_ms: Any, key: bytes) -> None:
        """The deadline is the object that `expires` has."""
        self._heap.push(deadline_ms, key)
        if len(self._old) > 0:
            self._move_some()
        elif self._is_sparse():
            if len(self._expires) > REBUILD_AT_ONCE_MAX:
                self._old, self._heap = self._heap, self._old
            else:
                self._rebuild()

    def _is_sparse(self) -> bool:
        return 2 * len(self) > 3 * len(self._expires) + _SLACK

    def _move_some(self) -> None:
        for _ in range(min(len(self._old), _REBUILD_STEP)):
            if self._moves_in_order:
                self._move_first()
                continue
            deadline, key = self._old.pop_last()
            if self._expires.get(key) == deadline:
                self._heap.push(deadline, key)
        if len(self._old) == 0:
            self._moves_in_order = self._is_sparse()

    def _move_first(self) -> None:
        old = self._old
        deadline, key = old.deadline_at(0), old.pop_first()
        is_duplicate = len(old) > 0 and old.deadline_at(0) == deadline and old.key_at(0) == key
        if not is_duplicate and self._expires.get(key) == deadline:
            self._heap.push(deadline, key)

    def _rebuild(self) -> None:
        self._heap, self._old = DeadlineHeap(), DeadlineHeap()
        for table in self._expires.tables():
            for key, deadline in table.items():
                self._heap.push(deadline, key)

    def compact(self) -> Iterator[None]:
        """Drops the outdated entries if they are many, in steps between which deadlines may change."""
        if self._is_sparse() and len(self._old) == 0:
            self._old, self._heap = self._heap, self._old
        while len(self._old) > 0:
            self._move_some()
            yield

    def _earliest_heap(self) -> DeadlineHeap:
        """Returns the heap that begins with the earliest entry; it is empty if both are."""
        return self._old if self._old.is_before(self._heap) else self._heap

    def _is_live(self, heap: DeadlineHeap, place: int) -> bool:
        return self._expires.get(heap.key_at(place)) == heap.deadline_at(place)

    def next(self) -> int | None:
        """Returns a time before which no key expires; None when nothing is scheduled."""
        heap = self._earliest_heap()
        return heap.deadline_at(0) if len(heap) > 0 else None

    def take_due(self, now_ms: int, count_max: int) -> list[bytes]:
        due: list[bytes] = []
        while len(heap := self._earliest_heap()) > 0 and heap.deadline_at(0) <= now_ms and len(due) < count_max:
            is_live, key = self._is_live(heap, 0), heap.pop_first()
            if is_live:
                due.append(key)
        return due

    def earliest(self) -> tuple[int, bytes] | None:
        """Returns the earliest deadline and its key, even if that was handed out."""
        while len(heap := self._earliest_heap()) > 0 and not self._is_live(heap, 0):
            heap.pop_first()
        if len(heap) == 0:
            self._rebuild()
            heap = self._heap
        return (heap.deadline_at(0), heap.key_at(0)) if len(heap) > 0 else None

    def sample(self, rng: Random, count: int) -> list[bytes]:
        """Returns some keys, at least one if any has a deadline. The same one may be among them twice."""
        if len(self) > _FILL_MIN * len(self._expires):
            self._rebuild()
        length, found = len(self), list[bytes]()
        for _ in range(_SAMPLE_TRIES * count if length else 0):
            heap, place = self._heap, random_place(rng, length)
            if place >= len(heap):
                heap, place = self._old, place - len(heap)
            if self._is_live(heap, place):
                found.append(heap.key_at(place))
                if len(found) == count:
                    break
        return found or list(islice(self._expires, count))
