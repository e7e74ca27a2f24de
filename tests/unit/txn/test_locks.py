"""Key locks of one shard."""

from random import Random

import pytest

from makoredis.data.slot_table import POSITION_MAX, position_of
from makoredis.txn.messages import KeyLock
from makoredis.txn.shard.locks import LockTable

NAMES: list[bytes | None] = [b"a", b"b", b"c", b"d", None]


def shared(key: bytes | None) -> list[KeyLock]:
    return [KeyLock(0, key, False)]


def exclusive(key: bytes | None) -> list[KeyLock]:
    return [KeyLock(0, key, True)]


def release(table: LockTable, owner: object) -> list[object]:
    return [*table.release(owner), *table.grant()]


@pytest.mark.parametrize(
    ("held", "wanted", "is_free"),
    [
        (shared(b"a"), shared(b"a"), True),
        (shared(b"a"), exclusive(b"a"), False),
        (exclusive(b"a"), shared(b"a"), False),
        (exclusive(b"a"), exclusive(b"b"), True),
        (exclusive(b"a"), [KeyLock(1, b"a", True)], True),
        (shared(b"a"), shared(None), True),
        (exclusive(b"a"), shared(None), False),
        (shared(None), exclusive(b"a"), False),
        (exclusive(None), shared(b"a"), False),
        ([*shared(b"a"), *exclusive(b"a")], shared(b"a"), False),
    ],
)
def test_conflicts(held: list[KeyLock], wanted: list[KeyLock], is_free: bool) -> None:
    table = LockTable()
    assert table.try_lock(1, held)
    assert table.is_blocked(wanted) is not is_free
    assert table.try_lock(2, wanted) is is_free
    release(table, 1)
    release(table, 2)
    assert len(table) == 0 and table.try_lock(3, exclusive(None))


def test_it_says_which_locks_are_in_the_way() -> None:
    table = LockTable()
    table.try_lock(1, [*exclusive(b"a"), *shared(b"b")])
    assert table.blocked([*shared(b"a"), *shared(b"b"), *exclusive(b"c")]) == shared(b"a")


def test_waiters_get_their_locks_in_order_and_are_not_passed() -> None:
    table = LockTable()
    table.try_lock(1, [*shared(b"a"), *exclusive(b"b")])
    table.wait(2, exclusive(b"a"))
    assert not table.try_lock(3, shared(b"a"))
    table.wait(4, shared(b"a"))
    table.wait(5, shared(b"b"))
    assert release(table, 1) == [2, 5]
    assert release(table, 2) == [4]


def test_leaving_the_queue_lets_the_next_through() -> None:
    table = LockTable()
    table.try_lock(1, shared(b"a"))
    table.wait(2, exclusive(b"a"))
    table.wait(3, shared(b"a"))
    assert release(table, 2) == [3]


def test_what_is_brief_waits_for_holders_only() -> None:
    table = LockTable()
    table.try_lock(1, exclusive(b"a"))
    table.wait(2, [*exclusive(b"a"), *exclusive(b"b")])
    assert not table.is_blocked(exclusive(b"b"), is_brief=True)
    table.wait(3, [*exclusive(b"a"), *exclusive(b"c")], is_brief=True)
    table.wait(4, exclusive(b"a"), is_brief=True)
    table.wait(5, exclusive(b"c"))
    assert release(table, 1) == [3, 4, 2, 5]
    assert 3 not in table and 4 not in table and 2 in table


@pytest.mark.parametrize("seed", range(20))
def test_random_claims_never_conflict_and_nobody_waits_for_nothing(seed: int) -> None:
    """Against the plain rule: a claim waits as long as one that is held, or came before and waits, conflicts. A
    brief one waits for those that are held."""
    rng = Random(seed)
    table = LockTable()
    held: dict[int, list[KeyLock]] = {}
    waiting: dict[int, list[KeyLock]] = {}
    brief = {owner for owner in range(400) if seed % 2 and rng.random() < 0.4}
    for owner in range(400):
        if (held or waiting) and rng.random() < 0.55:
            gone = rng.choice([*held, *waiting])
            held.pop(gone, None)
            waiting.pop(gone, None)
            granted = release(table, gone)
            passing = [one for one in waiting if one in brief and not _is_held(waiting[one], held)]
            waiting = {one: wanted for one, wanted in waiting.items() if one not in passing}
            assert granted == passing + [one for one in list(waiting) if _is_grantable(one, held, waiting)]
            continue
        wanted = [_draw(rng) for _ in range(2)]
        blocked = any(_conflict(wanted, other) for other in [*held.values(), *waiting.values()])
        assert table.is_blocked(wanted) is blocked
        assert table.is_blocked(wanted, is_brief=True) is _is_held(wanted, held)
        if owner in brief:
            if _is_held(wanted, held):
                table.wait(owner, wanted, is_brief=True)
                waiting[owner] = wanted
        elif table.try_lock(owner, wanted):
            assert not blocked
            held[owner] = wanted
        else:
            assert blocked
            table.wait(owner, wanted)
            waiting[owner] = wanted
    assert len(table) == len(held) + len(waiting) and table.waiting() == list(waiting)


def _is_held(wanted: list[KeyLock], held: dict[int, list[KeyLock]]) -> bool:
    return any(_conflict(wanted, claim) for claim in held.values())


def _is_grantable(owner: int, held: dict[int, list[KeyLock]], waiting: dict[int, list[KeyLock]]) -> bool:
    wanted = waiting[owner]
    before = [claim for other, claim in waiting.items() if other < owner]
    if any(_conflict(wanted, claim) for claim in [*held.values(), *before]):
        return False
    held[owner] = waiting.pop(owner)
    return True


def _draw(rng: Random) -> KeyLock:
    first = rng.choice([0, *(position_of(name) for name in NAMES if name is not None)])
    last = rng.choice([first, first + POSITION_MAX // 3, POSITION_MAX])
    key, is_exclusive = rng.choice(NAMES), rng.random() < 0.5
    return KeyLock(0, key, is_exclusive) if key is not None else KeyLock(0, None, is_exclusive, first, last)


def _conflict(one: list[KeyLock], other: list[KeyLock]) -> bool:
    return any((left.is_exclusive or right.is_exclusive) and _meet(left, right) for left in one for right in other)


def _meet(left: KeyLock, right: KeyLock) -> bool:
    spans = [
        (lock.first, lock.last) if lock.key is None else (position_of(lock.key), position_of(lock.key))
        for lock in (left, right)
    ]
    return spans[0][0] <= spans[1][1] and spans[1][0] <= spans[0][1]


def test_an_heir_passes_those_who_wait_only_for_what_it_inherits() -> None:
    table = LockTable()
    own, free, taken = (KeyLock(0, key, True) for key in (b"own", b"free", b"taken"))
    assert table.try_lock("holder", [own]) and table.try_lock("other", [taken])
    table.wait("waiter", [own])
    assert not table.try_inherit("heir", [own, taken], "holder")
    assert table.try_inherit("heir", [own, free], "holder")
    assert release(table, "holder") == []
    assert release(table, "heir") == ["waiter"]
