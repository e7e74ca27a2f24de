"""One shard's queue of transactions in their agreed timestamp order (Skeen's algorithm; Granola, ATC '12).

A transaction gets a *place* at the timestamp that this shard proposes. Its coordinator then *fixes* the place at the
largest proposal of all participants. The first place is *due* once it is fixed: no other can end up before it,
because a fixed timestamp is never below the proposal, and new proposals are above every timestamp seen here.

    add ──▶ proposed ──fix──▶ fixed ──first──▶ free keys: due ──▶ remove
                                         └───▶ the lock queue ──▶ due

Invariants:
* Places with a common key are due in timestamp order, on every shard. So the lock queues have no cycle.
* A place takes locks only if it keeps them beyond its run, or has to wait for somebody who does.
* A transaction outside the queue runs only if it shares no key with a place.
* No two shards propose the same timestamp, so two places have different ones (`propose`).
"""

from collections import deque
from collections.abc import Callable, Hashable, Sequence
from heapq import heappop, heappush
from typing import Any, Final

from makoredis.base.clock import HybridClock
from makoredis.txn.messages import KeyLock
from makoredis.txn.shard.locks import LockTable, Name

STRIDE_MAX: Final = 256
"""The limit on the *stride*, in microseconds: a shard proposes only timestamps that equal its number modulo the stride,
so that no two shards propose the same. A proposal moves the clock on by up to one stride, so with a larger one the
clock would outrun real time."""
AVERAGED_PLACES: Final = 16
PASSES_MAX = 16
"""A transaction that lends or borrows keys waits outside the shard's queue until its keys are free. It lets this many
later cross-shard transactions overtake it on those keys. Then it has to queue too, so that it does not starve."""
LOCAL_PLACES_PER_PASS: Final = 16
"""A transaction that waits for free keys gives up after `PASSES_MAX` others have overtaken it. This many queued
single-shard requests count as one of those others. They count less because they are brief, but they must count, because
a hot key gets a new one in every turn."""
NO_ORIGINS: Final[list[tuple[int, int]]] = []


def stride_for(last_shard: int) -> int:
    """Returns the *stride*: each shard proposes only timestamps that equal its number modulo this value, so no two
    propose the same. It is a power of two, so that a new shard seldom changes it."""
    return min(STRIDE_MAX, 1 << last_shard.bit_length())


class Place:
    """A transaction's entry in the shard's timestamp-ordered queue, from its proposal until it has run and released its
    locks."""

    def __init__(
        self, names: list[Name], locks: list[KeyLock], when_due: Callable[[], None], owner: Hashable = None
    ) -> None:
        """Makes a transaction's entry for the shard's queue.

        Args:
            names: the keys that it touches, each as a database and a name. They count as written.
            locks: replaces `names` if it is not empty, and says for each key whether it is written.
            when_due: is called when the transaction may run. It has to call `Order.remove`, at once or later.
            owner: the object that identifies the transaction to the caller.
        """
        self.names = names if len(locks) == 0 else key_names(locks)
        self.areas = [lock for lock in locks if lock.key is None]
        self.when_due = when_due
        self.owner = owner
        self.ts = 0
        """The queued transaction's timestamp: first this shard's proposal, and then the one that all its shards have
        agreed on, which is no lower."""
        self.number = 0
        """A serial number that gives the order in which transactions have arrived in the queue."""
        self.added_us = 0
        self.is_fixed = False
        self.spans_shards = False
        self.keeps_locks = False
        """Whether the transaction keeps its keys locked after it has run, until the coordinator decides."""
        self.has_locks = False
        self.may_log = True
        """Whether the transaction may still log a record. The shard's watermark then has to stay below `ts`."""
        self.is_tied = False
        """Whether an earlier transaction in the queue had the same timestamp and a common key. Shards could order the
        two differently, so this transaction must not run."""
        self.origins = NO_ORIGINS
        """The shards and epochs on which the transaction will depend, as far as they are known."""
        self._locks = locks
        self._keys: set[Name] | None = None

    def disown(self) -> None:
        """Drops this queue entry's references to its transaction and its callback, so that they can be freed. The
        transaction will not be run from this entry any more."""
        self.owner, self.when_due = None, _nothing

    def locks(self) -> list[KeyLock]:
        if len(self._locks) == 0:
            self._locks = [KeyLock(name[0], name[1], True) for name in self.names]
        return self._locks

    def keys(self) -> set[Name]:
        keys = self._keys
        if keys is None:
            keys = self._keys = set(self.names)
        return keys

    def covers(self, names: Sequence[Name]) -> bool:
        """Whether this queued transaction touches one of these keys."""
        return not self.keys().isdisjoint(names) or _any_in(self.areas, names)

    def overlaps(self, other: "Place") -> bool:
        """Whether two queued transactions may touch a common key."""
        has_areas = len(self.areas) > 0 and len(other.areas) > 0
        return has_areas or self.covers(other.names) or _any_in(other.areas, self.names)


class Order:
    """The queue of transactions that wait to run at one shard's leader, ordered by timestamp."""

    def __init__(self, shard: int, clock: HybridClock) -> None:
        self.shard = shard
        self.clock = clock
        self.stride = STRIDE_MAX
        """This shard proposes only timestamps that equal its number modulo this value, so that no other shard proposes
        the same. The node sets it from `stride_for`."""
        self.places: dict[Place, None] = {}
        self.arrival_count = 0
        self.unfixed_count = 0
        self.agreement_us = 0
        """The moving average of the microseconds from this shard's proposal until the agreed timestamp arrives."""
        self.due: Place | None = None
        """The queue entry whose transaction is being run right now, by its `when_due` callback; otherwise None."""
        self._heap: list[tuple[int, int, Place]] = []
        """The queue entries that have not reached the front yet, by timestamp. An item is skipped if its entry has got
        a later timestamp since, or was removed."""
        self._pushes = 0
        self._locks = LockTable()
        self._granted: deque[Place] = deque()
        self._last: list[Place] = []
        """The queue entries that reached the front last, which all have one timestamp. They serve to detect two
        transactions with the same timestamp and a common key."""
        self._by_name: dict[Name, list[Place]] | None = None
        """The queued transactions by key. This index is built at its first use, and kept until the queue is empty."""
        self.with_areas: list[Place] = []
        """The queued transactions that cover whole ranges of keys, such as slot migrations."""
        self._used: deque[Place] = deque()
        """The keys and timestamps of transactions that have run while others with lower timestamps were still queued.
        Those others must not touch these keys undeclared, because they would see a later state (`note_used`)."""
        self._is_advancing = False

    # -- places

    def add(self, place: Place, wall_us: int, now_us: int) -> None:
        """Queues a transaction at a newly proposed timestamp. If that timestamp needs no other shard's agreement
        (`is_fixed`), call `advance` next."""
        place.ts, place.added_us = self.propose(wall_us), now_us
        self.unfixed_count += not place.is_fixed
        self._enter(place)
        self._push(place)

    def propose(self, wall_us: int) -> int:
        """Returns a new timestamp from the clock, rounded up to equal the shard's number modulo `stride`, so that no
        other shard proposes the same."""
        ts: int = self.clock.tick(wall_us)
        ts += (self.shard - ts) % self.stride
        self.clock.observe(ts)
        return ts

    def fix(self, place: Place, ts: int, now_us: int) -> None:
        """Moves a queued transaction from this shard's proposal to the timestamp that all its shards have agreed on.
        Call `advance` next, because a transaction may now be able to run."""
        assert ts >= place.ts and not place.is_fixed
        self.clock.observe(ts)
        self.unfixed_count -= 1
        self.agreement_us += (now_us - place.added_us - self.agreement_us) // AVERAGED_PLACES
        place.is_fixed = True
        if ts > place.ts:
            place.ts = ts
            self._push(place)

    def remove(self, place: Place) -> None:
        """Takes a transaction that has run or was aborted out of the queue, and releases its locks. Call `advance`
        next, to run those that waited for it."""
        del self.places[place]
        place.disown()  # the heap and `_last` must not keep its values alive
        self.unfixed_count -= not place.is_fixed
        self._unlist(place)
        if not self._locks.is_empty():
            self._locks.release(place)
            for owner in self._locks.grant():
                assert isinstance(owner, Place)
                owner.has_locks = True
                self._granted.append(owner)
        if len(self.places) == 0:
            self._used.clear()

    def abandon(self) -> None:
        """Drops all locks, and each queue entry's references to its transaction and its callback. The leader has
        stepped down, so none of the queued transactions will run here."""
        for place in self.places:
            place.disown()
        self._locks.clear()

    def hold(self, place: Place) -> None:
        """Locks the keys of a transaction that has reached the front of the queue but cannot run yet, so that no later
        transaction on them overtakes it. `wake` has it tried again."""
        if not place.has_locks:
            place.has_locks = self._locks.try_lock(place, place.locks())
            assert place.has_locks, "they were free"

    def wake(self, place: Place) -> None:
        """Has the next `advance` try a transaction again that could not run before, and has kept its keys (`hold`)."""
        self._granted.append(place)

    def inherit(self, place: Place, holder: Place) -> bool:
        """Queues a transaction as the successor of `holder`, with that one's timestamp and locks, so that nothing runs
        between the two. Returns False if its further keys are not free at that timestamp.

        The holder has to be removed next.
        """
        if len(place.areas) > 0 or len(self._taken(holder, place.names)) > 0:
            return False
        if not self._locks.try_inherit(place, place.locks(), holder):
            return False
        place.ts, place.is_fixed, place.has_locks = holder.ts, True, True
        self._enter(place)
        return True

    def _enter(self, place: Place) -> None:
        self.arrival_count += 1
        self.places[place], place.number = None, self.arrival_count
        if len(place.areas) > 0:
            self.with_areas.append(place)
        if self._by_name is not None:
            _list(self._by_name, place)

    def _unlist(self, place: Place) -> None:
        if len(place.areas) > 0:
            self.with_areas.remove(place)
        by_name = self._by_name
        if by_name is None or len(self.places) == 0:
            self._by_name = None
            return
        boxed: set[Any] = place.keys()  # so compiled code leaves each tuple as it is
        for name in boxed:
            places = by_name[name]
            if len(places) > 1:
                places.remove(place)
            else:
                del by_name[name]

    def _index(self) -> dict[Name, list[Place]]:
        by_name = self._by_name
        if by_name is None:
            by_name = self._by_name = {}
            for place in self.places:
                _list(by_name, place)
        return by_name

    def _push(self, place: Place) -> None:
        self._pushes += 1
        heappush(self._heap, (place.ts, self._pushes, place))

    # -- running

    def advance(self) -> None:
        """Runs queued transactions in timestamp order, until all that are left wait for a lock or for the agreement on
        a timestamp."""
        if self._is_advancing:
            return
        self._is_advancing = True
        try:
            while True:
                place = self._granted.popleft() if self._granted else self._next()
                if place is None:
                    return
                if place in self.places:
                    self.due, self.clock.fixed_ts = place, place.ts
                    place.when_due()
        finally:
            self.due, self.clock.fixed_ts, self._is_advancing = None, 0, False

    def _next(self) -> Place | None:
        """Returns the next queued transaction that can run; None if there is none before the first whose timestamp is
        not agreed yet. Transactions that find their keys locked are moved to the lock queues on the way."""
        heap, locks = self._heap, self._locks
        while len(heap) > 0:
            ts, _, place = heap[0]
            is_current = place.ts == ts and place in self.places
            if is_current and not place.is_fixed:
                return None
            heappop(heap)
            if not is_current:
                continue
            self._note_tie(place)
            if not place.keeps_locks and (locks.is_empty() or not locks.is_blocked(place.locks())):
                return place
            if locks.try_lock(place, place.locks()):
                place.has_locks = True
                return place
            locks.wait(place, place.locks(), now_us=place.ts)
        return None

    def oldest_wait(self) -> tuple[int, bytes | None] | None:
        """Returns the timestamp of the first queued transaction that waits for a lock, and the key that it waits
        for."""
        return self._locks.oldest_wait()

    def _note_tie(self, place: Place) -> None:
        """Marks a transaction that has the same timestamp as an earlier one and a common key, because shards could
        order the two differently. Two shards can propose the same timestamp only if there are more shards than
        `stride`, or before a leader knows of a new shard."""
        last = self._last
        if len(last) > 0 and last[0].ts == place.ts:
            place.is_tied = any(each.overlaps(place) for each in last)
        else:
            last.clear()
        last.append(place)

    # -- what others have to know

    def closable_ts(self, last_ts: int) -> int:
        """Returns how far the queue lets the shard's watermark rise, at most to `last_ts`. The watermark has to stay
        below every queued transaction that may still log a record."""
        for place in self.places:
            if place.may_log and place.ts <= last_ts:
                last_ts = place.ts - 1
        return last_ts

    def covers(self, names: Sequence[Name]) -> bool:
        """Whether a queued transaction touches one of these keys."""
        if len(self.places) == 0:
            return False
        if not self._index().keys().isdisjoint(names):
            return True
        return len(self.with_areas) > 0 and any(_any_in(place.areas, names) for place in self.with_areas)

    def conflicts(self, locks: Sequence[KeyLock]) -> bool:
        """Whether a transaction with these locks may share a key with a queued transaction, and so has to queue too."""
        if len(self.places) == 0:
            return False
        return any(lock.key is None for lock in locks) or self.covers(key_names(locks))

    def overlapping(self, newcomer: Place) -> list[Place]:
        if len(newcomer.areas) > 0:
            return [place for place in self.places if place.overlaps(newcomer)]
        return self.places_on(newcomer.names)

    def places_on(self, names: Sequence[Name]) -> list[Place]:
        """Returns the queue entries of the transactions that touch one of these keys, in order of arrival."""
        if len(self.places) == 0:
            return []
        by_name = self._index()
        found = {place.number: place for place in self.with_areas if _any_in(place.areas, names)}
        boxed: Sequence[Any] = names  # so compiled code leaves each tuple as it is
        for name in boxed:
            places = by_name.get(name)
            if places is not None:
                for place in places:
                    found[place.number] = place
        return [found[number] for number in sorted(found)]

    def taken(self, names: Sequence[Name]) -> list[Name]:
        """Returns those of these keys that must not be touched now, because that would break the timestamp order of the
        queued transactions. While a queued transaction runs, its own keys are free."""
        due = self.due
        if due is not None:
            return self._taken(due, names)
        return [name for name in names if self.covers([name])] if self.covers(names) else []

    def _taken(self, own: Place, names: Sequence[Name]) -> list[Name]:
        """Returns those of these keys that the queued transaction `own` has not declared and must not touch: another
        one has locked them or is queued for them before it, or one with a later timestamp has used them."""
        further = [name for name in names if not own.covers([name])]
        if len(further) == 0:
            return further
        others = [each for each in self.places if each is not own and (each.ts <= own.ts or each.has_locks)]
        others += [each for each in self._used if each.ts >= own.ts]
        return [name for name in further if any(each.covers([name]) for each in others)]

    def note_used(self, names: list[Name], locks: list[KeyLock], ts: int) -> None:
        """Records that a transaction has used these keys at `ts`. A transaction that is still queued at a lower
        timestamp must then not touch them undeclared, as a script might, because it would see a later state."""
        if len(self.places) == 0:
            return
        used, lowest_ts = self._used, min([place.ts for place in self.places])
        while used and used[0].ts < lowest_ts:
            used.popleft()
        if ts > lowest_ts:
            stand_in = Place(names, locks, _nothing)
            stand_in.ts = ts
            used.append(stand_in)


class Passes:
    """Counts how often queued transactions overtake one that lends or borrows keys. That one waits outside the shard's
    queue for a moment at which its keys are free, and could starve without a limit."""

    def __init__(self, order: Order) -> None:
        self._order = order
        self._last_number = order.arrival_count
        self._count = 0

    def are_too_many(self, names: Sequence[Name]) -> bool:
        """Counts the transactions that have queued for these keys since the last call. They overtake a transaction that
        waits outside the queue to lend or borrow the keys. Returns whether so many have done so that the loan is given
        up."""
        order = self._order
        if order.arrival_count > self._last_number:
            later = [place for place in order.places_on(names) if place.number > self._last_number]
            self._count += sum([LOCAL_PLACES_PER_PASS if place.spans_shards else 1 for place in later])
            self._last_number = order.arrival_count
        return self._count > PASSES_MAX * LOCAL_PLACES_PER_PASS


def _list(by_name: dict[Name, list[Place]], place: Place) -> None:
    boxed: set[Any] = place.keys()  # so compiled code leaves each tuple as it is
    for name in boxed:
        places = by_name.get(name)
        if places is None:
            by_name[name] = [place]
        else:
            places.append(place)


def key_names(locks: Sequence[KeyLock]) -> list[Name]:
    """Returns the keys of these locks, leaving out the locks on ranges."""
    names: list[Name] = []
    for lock in locks:
        key = lock.key
        if key is not None:
            names.append((lock.db, key))
    return names


def _any_in(areas: list[KeyLock], names: Sequence[Name]) -> bool:
    return len(areas) > 0 and any(area.covers(name[0], name[1]) for area in areas for name in names)


def _nothing() -> None:
    """Does nothing. It is the callback of a queue entry that will never be run: a mere record of used keys, or an entry
    that has left the queue."""
