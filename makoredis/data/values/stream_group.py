"""Consumer groups of a stream: who was handed which entries and has not acknowledged them yet.

A `Pending` says which consumer by name, not by reference: it stays free of reference cycles and is not looked at by the
cyclic collector, however many of them there are.
"""

from bisect import bisect_left, insort
from collections.abc import Iterator
from typing import Final

import msgspec

from makoredis.data.tables import is_due, shrink
from makoredis.data.values.ranking import Ranking

UNKNOWN_READ = -1
"""`entries_read` when it cannot be told how far into the stream a group is."""
NEVER_ACTIVE = -1

Reader = tuple[bytes, bytes, bool]
"""A group, one of its consumers, and whether the entries that are pending for it are read."""

_GROUP_BYTES: Final = 500
_CONSUMER_BYTES: Final = 440
_PENDING_BYTES: Final = 210
"""The memory of a group, of a consumer and of a pending entry."""
_RANKED_FROM: Final = 1024
"""A group that CLAIM reads with this many pending entries keeps them by age, until it has half as many.

Other groups do not pay for that index. It is not counted, because the count must be the same on all replicas.
"""
_RANKS_PER_READ: Final = 32
_SLACK = 8
_BLOCK_MAX: Final = 512
"""A longer block of pending ids is cut in two."""


def incremented(count: int) -> int:
    """Returns the next value of a counter. Clients can set one to the largest 64-bit integer, and it stays there."""
    return min(count + 1, 0x7FFFFFFFFFFFFFFF)


class Pending(msgspec.Struct, frozen=True, gc=False):
    """An entry that was delivered and not acknowledged."""

    consumer: bytes
    delivered_ms: int
    """Unix milliseconds of the last delivery."""
    delivery_count: int
    release: int = 0
    """Above 0, XNACK has released the entry, and lower numbers are claimed first. Its consumer and time are empty."""


def released(delivery_count: int, release: int) -> Pending:
    """Returns a pending entry that belongs to no consumer."""
    return Pending(b"", 0, delivery_count, release)


def _tie_breaker(id: int, pending: Pending) -> bytes:
    """Returns what orders the entries that were delivered at one time. It ends with the id."""
    return ((pending.release & 0xFFFFFFFFFFFFFFFF) << 128 | id).to_bytes(24, "big")


class PendingList:
    """Pending entries by id, and in the order of their ids.

    The ids ascend through a list of blocks, so a change moves the ids of one block at most. No block is empty, and
    `_lasts` has the last id of each.
    """

    __slots__ = ("_blocks", "_lasts", "_peak", "entries")

    def __init__(self) -> None:
        self.entries: dict[int, Pending] = {}
        self._blocks: list[list[int]] = []
        self._lasts: list[int] = []
        self._peak = 0
        """The most entries since the dict was built, which keeps the room for them."""

    def __len__(self) -> int:
        return len(self.entries)

    def __contains__(self, id: int) -> bool:
        return id in self.entries

    def get(self, id: int) -> Pending | None:
        return self.entries.get(id)

    def put(self, id: int, pending: Pending) -> None:
        """Adds or replaces the entry with this id."""
        if id not in self.entries:
            self._insert(id)
            self._peak = max(self._peak, len(self.entries) + 1)
        self.entries[id] = pending

    def _insert(self, id: int) -> None:
        blocks, lasts = self._blocks, self._lasts
        if len(blocks) == 0:
            self._blocks, self._lasts = [[id]], [id]
            return
        if id > lasts[-1]:
            at = len(blocks) - 1
            blocks[at].append(id)
            lasts[at] = id
        else:
            at = bisect_left(lasts, id)
            insort(blocks[at], id)
        block = blocks[at]
        if len(block) > _BLOCK_MAX:
            half = len(block) // 2
            blocks[at : at + 1] = [block[:half], block[half:]]
            lasts.insert(at, block[half - 1])

    def remove(self, id: int) -> Pending | None:
        """Removes the entry with this id, if there is one, and returns it."""
        removed = self.entries.pop(id, None)
        if removed is None:
            return None
        blocks, lasts = self._blocks, self._lasts
        at = 0 if id <= lasts[0] else bisect_left(lasts, id)
        block = blocks[at]
        block.pop(0 if id == block[0] else bisect_left(block, id))
        if len(block) > 0:
            lasts[at] = block[-1]
        else:
            blocks.pop(at)
            lasts.pop(at)
        if len(blocks) == 0 or 2 * self._peak > 3 * len(self.entries) + _SLACK:
            self._shrink()
        return removed

    def _shrink(self) -> None:
        """Frees the room of removed entries. A third of them have gone since the last time, which pays for it."""
        entries = self.entries
        kept = dict(entries.items())
        entries.clear()
        entries.update(kept)
        self._peak = len(entries)
        if len(self._blocks) > 1:
            ids = [id for block in self._blocks for id in block]
            self._blocks = [ids[at : at + _BLOCK_MAX] for at in range(0, len(ids), _BLOCK_MAX)]
            self._lasts = [block[-1] for block in self._blocks]

    def ids_from(self, first: int = 0) -> Iterator[int]:
        """The ids from `first` on, ascending. The list must not change meanwhile."""
        blocks = self._blocks
        start = bisect_left(self._lasts, first)
        for at in range(start, len(blocks)):
            block = blocks[at]
            for place in range(bisect_left(block, first) if at == start else 0, len(block)):
                yield block[place]

    def first(self) -> int:
        """The lowest id; there is one."""
        return self._blocks[0][0]

    def last(self) -> int:
        """The highest id; there is one."""
        return self._lasts[-1]


class Consumer:
    """One consumer of a group.

    Attributes:
        seen_ms: when it last asked for something, Unix milliseconds.
        active_ms: when it last got something; `NEVER_ACTIVE` until then.
        pending: what it was handed, the same `Pending` objects as in its group.
    """

    __slots__ = ("active_ms", "pending", "seen_ms")

    def __init__(self, seen_ms: int, active_ms: int = NEVER_ACTIVE) -> None:
        self.seen_ms = seen_ms
        self.active_ms = active_ms
        self.pending = PendingList()


class GroupSums:
    """How many consumers and pending entries the groups of one stream have. Each group keeps its own terms."""

    __slots__ = ("consumers", "pending")

    def __init__(self) -> None:
        self.consumers = 0
        self.pending = 0

    def memory_bytes(self, group_count: int) -> int:
        return _GROUP_BYTES * group_count + _CONSUMER_BYTES * self.consumers + _PENDING_BYTES * self.pending


class Group:
    """One consumer group.

    Attributes:
        last_id: the last id handed out; consumers that ask for new entries get those after it.
        entries_read: how many of the entries ever added lie up to `last_id`; `UNKNOWN_READ` if that cannot be told.
        pending: what all consumers were handed and have not acknowledged.
        consumers: by name; changed by `add_consumer` and `drop_consumer` only.
        sums: those of its stream, from `Stream.add_group` on.
        released_count: how many of the pending entries belong to no consumer.
        last_release: at least the highest `Pending.release`. It is not stored, and may differ between replicas.
    """

    __slots__ = ("_ranks", "consumers", "entries_read", "last_id", "last_release", "pending", "released_count", "sums")

    def __init__(self, last_id: int, entries_read: int = UNKNOWN_READ) -> None:
        self.last_id = last_id
        self.entries_read = entries_read
        self.pending = PendingList()
        self.consumers: dict[bytes, Consumer] = {}
        self.sums = GroupSums()
        self.released_count = 0
        self.last_release = 0
        self._ranks: Ranking | None = None

    def oldest_ids(self, start: int) -> list[int]:
        """Returns some pending ids from a rank on, by their time of delivery, release and id. Empty at the end."""
        ranks, entries = self._ranks, self.pending.entries
        if ranks is None and len(entries) >= _RANKED_FROM:
            pairs = sorted([(float(each.delivered_ms), _tie_breaker(other, each)) for other, each in entries.items()])
            ranks = self._ranks = Ranking([pair[0] for pair in pairs], [pair[1] for pair in pairs])
        if ranks is None:
            if start >= len(self.pending):
                return []
            keys = sorted([(each.delivered_ms, each.release, id) for id, each in self.pending.entries.items()])
            return [key[2] for key in keys[start:]]
        stop = min(start + _RANKS_PER_READ, len(ranks))
        return [int.from_bytes(each[8:], "big") for each in ranks.members(start, stop)] if start < stop else []

    def _put_pending(self, id: int, pending: Pending) -> None:
        ranks, entries = self._ranks, self.pending.entries
        if ranks is not None:
            old = entries.get(id)
            if old is not None:
                ranks.remove(float(old.delivered_ms), _tie_breaker(id, old))
            ranks.add(float(pending.delivered_ms), _tie_breaker(id, pending))
        self.pending.put(id, pending)

    def _remove_pending(self, id: int) -> Pending | None:
        old = self.pending.remove(id)
        if old is not None and self._ranks is not None:
            self._ranks.remove(float(old.delivered_ms), _tie_breaker(id, old))
            if 2 * len(self.pending) < _RANKED_FROM:
                self._ranks = None
        return old

    def released_ids(self) -> list[int]:
        """Returns the ids of the entries that belong to no consumer, in the order of their release."""
        if self.released_count == 0:
            return []
        numbered = [(each.release, id) for id, each in self.pending.entries.items() if each.release]
        return [id for _, id in sorted(numbered)]

    def add_consumer(self, name: bytes, consumer: Consumer) -> None:
        """Adds a consumer under a new name, with the entries that are pending for it."""
        self.consumers[name] = consumer
        for id, pending in consumer.pending.entries.items():
            self._put_pending(id, pending)
        self.sums.consumers += 1
        self.sums.pending += len(consumer.pending)

    def drop_consumer(self, name: bytes) -> Consumer:
        """Removes a consumer and its pending entries. Returns it, for `add_consumer`."""
        consumer = self.consumers.pop(name)
        if is_due(len(self.consumers)):
            shrink(self.consumers)
        for id in consumer.pending.entries:
            self._remove_pending(id)
        self.sums.consumers -= 1
        self.sums.pending -= len(consumer.pending)
        return consumer

    def put(self, id: int, pending: Pending) -> Pending | None:
        """Makes an entry pending for the consumer named in it, whosever it was. Returns what was there."""
        old = self.pending.get(id)
        if old is None:
            self.sums.pending += 1
        elif old.consumer != pending.consumer or old.release or pending.release:
            self._disown(id, old)
        self._put_pending(id, pending)
        if pending.release:
            self.released_count += 1
            self.last_release = max(self.last_release, pending.release)
        else:
            self.consumers[pending.consumer].pending.put(id, pending)
        return old

    def remove(self, id: int) -> Pending | None:
        """Removes a pending entry. Returns what was there."""
        old = self._remove_pending(id)
        if old is not None:
            self._disown(id, old)
            self.sums.pending -= 1
        return old

    def _disown(self, id: int, old: Pending) -> None:
        if old.release:
            self.released_count -= 1
        else:
            self.consumers[old.consumer].pending.remove(id)
