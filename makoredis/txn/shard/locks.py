"""Shared and exclusive locks on the keys of one shard, for the time between prepare and commit.

A request gets all its locks at once or none, so nobody holds some and waits for others on the same shard. Who may wait
queues in order of arrival, and is passed by nobody that wants what it wants. A leader has two tables: one for the
places of its `order`, which arrive in the same order on all shards, and one for transactions without a place.

The exception is what is *brief*: a transaction of this shard alone, which is over before anything else happens. It
takes no locks, so it costs those in the queues nothing, and waits for holders only.
"""

from collections.abc import Hashable, Iterable, Sequence
from typing import Any, Final

from makoredis.data.keyspace import Keyspace
from makoredis.data.slot_table import POSITION_MAX, SLOT_TABLE_DB, position_of
from makoredis.txn.messages import KeyLock
from makoredis.txn.shard.slot_routing import moved

Name = tuple[int, bytes]
"""Database and key."""


class _Claim:
    """Who wants what, numbered in order of arrival."""

    __slots__ = ("has_area", "is_brief", "keys", "modes", "number", "owner", "since_us", "wanted")

    def __init__(self, number: int, owner: Hashable, wanted: Sequence[KeyLock]) -> None:
        self.number = number
        self.owner = owner
        self.wanted = list(wanted)
        self.keys: list[_Key] = []
        """One for each of `wanted`."""
        self.modes: list[bool] = []
        """Whether each is exclusive."""
        self.has_area = False
        self.is_brief = False
        self.since_us = 0
        """When it began to wait, for LATENCY only."""


_NOBODY: Final[dict[_Claim, bool]] = {}
"""The queue of most keys. It is shared, and never changed."""


class _Key:
    """One key, or a run of positions: how many hold it, and who waits for it and how."""

    __slots__ = ("exclusive_holders", "exclusive_waiters", "holders", "name", "table", "waiters")

    def __init__(self, table: "dict[Any, _Key]", name: object) -> None:
        self.table = table
        """It is in there under `name` for as long as anybody wants it."""
        self.name = name
        """None afterwards."""
        self.holders = 0
        self.exclusive_holders = 0
        self.waiters = _NOBODY
        """In order of arrival."""
        self.exclusive_waiters = 0

    def is_taken(self, is_exclusive: bool) -> bool:
        """Whether a holder is in the way."""
        return (self.holders if is_exclusive else self.exclusive_holders) > 0

    def has_queue(self, is_exclusive: bool) -> bool:
        """Whether somebody who waits would be passed."""
        return bool(self.waiters) if is_exclusive else self.exclusive_waiters > 0

    def is_blocked(self, is_exclusive: bool, is_brief: bool) -> bool:
        """Whether a newcomer has to wait."""
        return self.is_taken(is_exclusive) or (not is_brief and self.has_queue(is_exclusive))

    def is_first(self, claim: _Claim, is_exclusive: bool) -> bool:
        """Whether nobody is in the way of this one in the queue."""
        for other, other_exclusive in self.waiters.items():
            if other is claim:
                return True
            if is_exclusive or other_exclusive:
                return False
        return True

    def next_ones(self) -> list[_Claim]:
        """Those at the front of the queue: one that wants it alone, or all that share."""
        front: list[_Claim] = []
        for claim, is_exclusive in self.waiters.items():
            if front and is_exclusive:
                break
            front.append(claim)
            if is_exclusive:
                break
        return front


class LockTable:
    """Who holds what, and who waits.

    Invariant: two held claims never conflict, no waiting claim could be granted (except between `release` and
    `grant`), and a holder is in the way of each brief one that waits.
    """

    def __init__(self) -> None:
        self._held: dict[Hashable, _Claim] = {}
        self._waiting: dict[Hashable, _Claim] = {}
        self._keys: dict[int, dict[bytes, _Key]] = {}
        """By database."""
        self._areas: dict[tuple[int, int], _Key] = {}
        """Runs of positions; few, and most of the time none."""
        self._arrivals = 0
        self._brief_count = 0
        """Of those that wait."""
        self._gone: list[_Claim] = []
        """Released since the last `grant`, while others waited."""

    def __len__(self) -> int:
        return len(self._held) + len(self._waiting)

    def is_empty(self) -> bool:
        return len(self._held) == 0 and len(self._waiting) == 0

    def __contains__(self, owner: Hashable) -> bool:
        """Whether somebody holds locks."""
        return owner in self._held

    def try_lock(self, owner: Hashable, wanted: Sequence[KeyLock]) -> bool:
        """Takes all locks if nobody holds or waits for a conflicting one."""
        if self.is_blocked(wanted):
            return False
        self._grant(self._claim(owner, wanted))
        return True

    def try_inherit(self, owner: Hashable, wanted: Sequence[KeyLock], holder: Hashable) -> bool:
        """The same, but what `holder` has counts as free, whoever waits for it. That one has to `release` next."""
        held = set(self._held[holder].wanted)
        if self.is_blocked([lock for lock in wanted if lock not in held]):
            return False
        self._grant(self._claim(owner, wanted))
        return True

    def is_blocked(self, wanted: Sequence[KeyLock], *, is_brief: bool = False) -> bool:
        """Whether a newcomer would have to wait."""
        return not self.is_empty() and any(self._is_blocked(lock, is_brief) for lock in wanted)

    def blocked(self, wanted: Iterable[KeyLock], *, is_brief: bool = False) -> list[KeyLock]:
        """Those for which a newcomer would have to wait."""
        return [lock for lock in wanted if self._is_blocked(lock, is_brief)]

    def blocked_keys(self, names: Sequence[Name], *, is_exclusive: bool, is_brief: bool) -> list[Name]:
        """The keys that a newcomer would have to wait for, without a lock's being made for each."""
        if self._areas:
            return [name for name in names if self._is_blocked(KeyLock(*name, is_exclusive), is_brief)]
        return [name for name in names if self._is_key_blocked(name[0], name[1], is_exclusive, is_brief)]

    def wait(self, owner: Hashable, wanted: Sequence[KeyLock], *, is_brief: bool = False, now_us: int = 0) -> None:
        """Queues; a later `release` or `grant` returns the owner."""
        claim = self._waiting[owner] = self._claim(owner, wanted)
        claim.is_brief, claim.since_us = is_brief, now_us
        self._brief_count += is_brief
        for is_exclusive, key in zip(claim.modes, claim.keys):
            if key.waiters is _NOBODY:
                key.waiters = {}
            was_exclusive = key.waiters.get(claim, False)
            key.waiters[claim] = was_exclusive or is_exclusive
            key.exclusive_waiters += is_exclusive and not was_exclusive

    def oldest_wait(self) -> tuple[int, bytes | None] | None:
        """Returns since when the first in the queue waits, and for which key; that is None for a run of positions."""
        for claim in self._waiting.values():
            return claim.since_us, (self.blocked(claim.wanted) or claim.wanted)[0].key
        return None

    def waiting(self) -> list[Hashable]:
        """Who waits, in order."""
        return list(self._waiting)

    def release(self, owner: Hashable) -> list[Hashable]:
        """Gives up locks, or the place in the queue. Returns the brief ones that are free now, in order. They have to
        run at once, and then `grant` has to follow: so the next holders are not in the way of their unnamed keys."""
        claim = self._held.pop(owner, None)
        if claim is not None:
            _count_holder(claim, -1)
        else:
            claim = self._waiting.get(owner)
            if claim is None:
                return []
            self._leave_queues(claim)
        if not self._waiting:
            self._drop(claim)
            return []
        brief = [other for other in self._brief_behind(claim) if self._is_free(other)]
        for other in brief:
            self._leave_queues(other)
        for other in (claim, *brief):
            self._drop(other)
            self._gone.append(other)
        return [other.owner for other in brief]

    def grant(self) -> list[Hashable]:
        """Hands on the locks that were released. Returns who has got them, in order."""
        granted: list[Hashable] = []
        if not self._gone:
            return granted
        gone, self._gone = self._gone, []
        for claim in self._candidates(gone):
            if self._is_free(claim) and self._is_next(claim):
                self._leave_queues(claim)
                self._grant(claim)
                granted.append(claim.owner)
        return granted

    def clear(self) -> None:
        """Drops all claims, and grants none."""
        for claim in [*self._waiting.values()]:
            self._leave_queues(claim)
        for table in self._keys.values():
            table.clear()
        self._areas.clear()
        self._held, self._gone = {}, []

    def _claim(self, owner: Hashable, wanted: Sequence[KeyLock]) -> _Claim:
        assert owner not in self._held and owner not in self._waiting, "all locks are taken at once"
        self._arrivals += 1
        claim = _Claim(self._arrivals, owner, wanted)
        for lock in claim.wanted:
            word = lock.key
            if word is None:
                claim.has_area = True
                claim.keys.append(_key_in(self._areas, (lock.first, lock.last)))
            else:
                table = self._keys.get(lock.db)
                claim.keys.append(_key_in(self._keys.setdefault(lock.db, {}) if table is None else table, word))
            claim.modes.append(lock.is_exclusive)
        return claim

    def _grant(self, claim: _Claim) -> None:
        self._held[claim.owner] = claim
        _count_holder(claim, 1)

    def _leave_queues(self, claim: _Claim) -> None:
        del self._waiting[claim.owner]
        self._brief_count -= claim.is_brief
        for key in claim.keys:
            key.exclusive_waiters -= key.waiters.pop(claim, False)

    def _drop(self, claim: _Claim) -> None:
        """Forgets those of its keys that nobody wants any more."""
        for key in claim.keys:
            if not key.holders and not key.waiters and key.name is not None:
                del key.table[key.name]
                key.name = None

    def _brief_behind(self, released: _Claim) -> list[_Claim]:
        """The brief ones that it may have been in the way of, in order of arrival."""
        if not self._brief_count:
            return []
        if self._concerns_all([released]):
            return [claim for claim in self._waiting.values() if claim.is_brief]
        return sorted({claim for key in released.keys for claim in key.waiters if claim.is_brief}, key=_number)

    def _candidates(self, gone: list[_Claim]) -> list[_Claim]:
        """Who may have something from it that these are gone, in order of arrival."""
        if self._concerns_all(gone):
            return list(self._waiting.values())
        keys = {key for claim in gone for key in claim.keys if key.waiters}
        return sorted({claim for key in keys for claim in key.next_ones()}, key=_number)

    def _concerns_all(self, gone: list[_Claim]) -> bool:
        """Whether who has waited for these need not be in the queues of their keys."""
        return any(claim.has_area for claim in gone) or any(area.waiters for area in self._areas.values())

    def _is_free(self, claim: _Claim) -> bool:
        """Whether no holder is in its way."""
        for lock, key in zip(claim.wanted, claim.keys):
            is_exclusive = lock.is_exclusive
            if key.is_taken(is_exclusive) or (
                self._areas and any(other.is_taken(is_exclusive) for other in self._overlapping(lock))
            ):
                return False
        return True

    def _is_next(self, claim: _Claim) -> bool:
        """Whether granting it passes nobody that has waited longer."""
        for lock, key in zip(claim.wanted, claim.keys):
            if not key.is_first(claim, lock.is_exclusive) or any(
                (lock.is_exclusive or is_exclusive) and other.number < claim.number
                for overlapping in self._overlapping(lock)
                for other, is_exclusive in overlapping.waiters.items()
            ):
                return False
        return True

    def _is_blocked(self, lock: KeyLock, is_brief: bool) -> bool:
        """Whether a newcomer with this lock would have to wait."""
        word = lock.key
        if word is not None:
            if self._is_key_blocked(lock.db, word, lock.is_exclusive, is_brief):
                return True
            if not self._areas:
                return False
        return any(other.is_blocked(lock.is_exclusive, is_brief) for other in self._overlapping(lock))

    def _is_key_blocked(self, db: int, word: bytes, is_exclusive: bool, is_brief: bool) -> bool:
        table = self._keys.get(db)
        key = None if table is None else table.get(word)
        return key is not None and key.is_blocked(is_exclusive, is_brief)

    def _overlapping(self, lock: KeyLock) -> list[_Key]:
        """The runs of positions that share keys with a lock; and, if that is of such a run, the keys in it."""
        word = lock.key
        if word is None:
            areas = [area for (first, last), area in self._areas.items() if first <= lock.last and last >= lock.first]
            for db, table in self._keys.items():
                areas += [key for name, key in table.items() if lock.covers(db, name)]
            return areas
        if not self._areas:
            return []
        is_in_run = lock.db != SLOT_TABLE_DB
        position = position_of(word)
        return [
            area
            for (first, last), area in self._areas.items()
            if (first == 0 and last == POSITION_MAX) or (is_in_run and first <= position <= last)
        ]


def elsewhere(space: Keyspace, shard: int, names: list[Name]) -> bytes:
    """What to answer a request for keys of which some are not here: the runs that they are in, and where those went.
    Empty: all are here."""
    table = space.slot_table
    if table is None:
        return b""
    strays: list[bytes] = []
    for db, key in names:
        if table.shard_of(key) != shard and db != SLOT_TABLE_DB:
            strays.append(key)
    return moved([table.run_at(position_of(each)) for each in strays]) if strays else b""


def _key_in(table: dict[Any, _Key], name: object) -> _Key:
    key = table.get(name)
    if key is None:
        key = table[name] = _Key(table, name)
    return key


def _count_holder(claim: _Claim, step: int) -> None:
    for is_exclusive, key in zip(claim.modes, claim.keys):
        key.holders += step
        if is_exclusive:
            key.exclusive_holders += step


def _number(claim: _Claim) -> int:
    return claim.number
