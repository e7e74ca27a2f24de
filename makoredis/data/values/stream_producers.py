"""What a stream remembers so that `XADD IDMP` adds no entry twice (Redis 8.6).

A *record* maps a producer's idempotent id to the id of the entry that it added. A record is as old as that id says, and
outlives its entry. The order of records is that of their entries' ids, so equal records give an equal state, whatever
their history.
"""

from bisect import bisect_left, insort
from collections.abc import Iterator
from typing import Final

from sortedcontainers import SortedList

from makoredis.data.tables import is_due, shrink
from makoredis.data.values.stream_node import SEQUENCE_BITS, StreamId

DURATION_DEFAULT_SECONDS: Final = 100
DURATION_MAX_SECONDS: Final = 86_400
SIZE_DEFAULT: Final = 100
SIZE_MAX: Final = 10_000

Record = tuple[bytes, bytes, StreamId]
"""A producer, its idempotent id, and the entry's id."""


class _Producer:
    __slots__ = ("ids", "order")

    def __init__(self) -> None:
        self.ids: dict[bytes, StreamId] = {}
        self.order: list[tuple[StreamId, bytes]] = []


class Producers:
    """The records of one stream. Its `len` counts them, also those that have expired.

    Attributes:
        duration_seconds, size_max: how long a record counts, and how many of them one producer has at most.
        added, duplicates: how many records were ever made, and how many additions they have prevented.
    """

    __slots__ = ("_by_name", "_count", "_name_bytes", "_oldest", "added", "duplicates", "duration_seconds", "size_max")

    def __init__(self, duration_seconds: int, size_max: int, added: int = 0, duplicates: int = 0) -> None:
        self.duration_seconds = duration_seconds
        self.size_max = size_max
        self.added = added
        self.duplicates = duplicates
        self._by_name: dict[bytes, _Producer] = {}
        self._oldest = SortedList()
        """Each producer's name, behind the id of its oldest record."""
        self._count = 0
        self._name_bytes = 0

    def __len__(self) -> int:
        return self._count

    def memory_bytes(self) -> int:
        return 600 + 480 * len(self._by_name) + 190 * self._count + self._name_bytes

    def records(self) -> Iterator[Record]:
        """Returns the records as they are now, producer by producer and the oldest first. It copies the references."""
        orders = [(name, self._by_name[name].order.copy()) for _, name in self._oldest]
        return ((name, idempotent_id, id) for name, order in orders for id, idempotent_id in order)

    def find(self, name: bytes, idempotent_id: bytes, now_ms: int) -> StreamId | None:
        """Returns the entry's id if there is a record that has not expired."""
        producer = self._by_name.get(name)
        id = None if producer is None else producer.ids.get(idempotent_id)
        return None if id is None or id < self._first_live_id(now_ms) else id

    def live_counts(self, now_ms: int) -> tuple[int, int]:
        """Returns how many producers and records have not expired."""
        producers, records, first = len(self._by_name), self._count, self._first_live_id(now_ms)
        for _, name in self._oldest.irange(maximum=(first,)):
            order = self._by_name[name].order
            records -= bisect_left(order, (first,))
            producers -= order[-1][0] < first
        return producers, records

    def has_expired(self, now_ms: int) -> bool:
        return self._count > 0 and self._oldest[0][0] < self._first_live_id(now_ms)

    def _first_live_id(self, now_ms: int) -> StreamId:
        return now_ms - 1000 * self.duration_seconds + 1 << SEQUENCE_BITS

    # -- changing (by effects only)

    def put(self, name: bytes, idempotent_id: bytes, id: StreamId) -> None:
        """Adds a record for an idempotent id that has none."""
        producer = self._by_name.get(name)
        if producer is None:
            producer = self._by_name[name] = _Producer()
            self._name_bytes += len(name)
        else:
            self._oldest.remove((producer.order[0][0], name))
        producer.ids[idempotent_id] = id
        insort(producer.order, (id, idempotent_id))
        self._oldest.add((producer.order[0][0], name))
        self._count += 1
        self._name_bytes += len(idempotent_id)

    def remove(self, name: bytes, idempotent_id: bytes) -> list[Record]:
        """Removes a record. Returns it, if there was one."""
        producer = self._by_name.get(name)
        if producer is None or idempotent_id not in producer.ids:
            return []
        self._oldest.remove((producer.order[0][0], name))
        id = producer.ids.pop(idempotent_id)
        producer.order.pop(bisect_left(producer.order, (id, idempotent_id)))
        self._count -= 1
        self._name_bytes -= len(idempotent_id)
        if producer.order:
            self._oldest.add((producer.order[0][0], name))
        else:
            del self._by_name[name]
            self._name_bytes -= len(name)
            if is_due(len(self._by_name)):
                shrink(self._by_name)
        return [(name, idempotent_id, id)]

    def remove_excess(self, name: bytes) -> list[Record]:
        """Removes and returns the oldest record of a producer that has one too many."""
        order = self._by_name[name].order
        return self.remove(name, order[0][1]) if len(order) > self.size_max else []

    def remove_expired(self, now_ms: int, count_max: int) -> list[Record]:
        """Removes and returns the oldest records that have expired."""
        removed: list[Record] = []
        while len(removed) < count_max and self.has_expired(now_ms):
            name = self._oldest[0][1]
            removed += self.remove(name, self._by_name[name].order[0][1])
        return removed
