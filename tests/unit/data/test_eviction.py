"""Which keys are chosen to be evicted."""

from collections import Counter
from collections.abc import Iterable
from random import Random

import pytest

from makoredis.data import eviction
from makoredis.data.access import Access
from makoredis.data.effects import Delete, FlushDatabase
from makoredis.data.eviction import POLICIES, Chooser
from makoredis.data.keyspace import Keyspace

SAMPLES = 5
DAY_MS = 86_400_000


def keyspace(count: int, *, volatile: Iterable[int] = ()) -> Keyspace:
    space = Keyspace()
    for number in range(count):
        space.by_id[0].put(b"key:%d" % number, b"x")
    for number in volatile:
        space.by_id[0].set_deadline(b"key:%d" % number, DAY_MS + number)
    return space


def evict(space: Keyspace, policy: str, count: int, *, now_ms: int = 0, seed: int = 1) -> list[bytes]:
    """Deletes so many keys, and returns them."""
    chooser = Chooser(space, Random(seed))
    gone = []
    for _ in range(count):
        chosen = POLICIES[policy] and chooser.choose(POLICIES[policy], SAMPLES, now_ms)
        if chosen is None:
            break
        Delete(*chosen).apply(space)
        gone.append(chosen[1])
    return gone


def number_of(key: bytes) -> int:
    return int(key.split(b":")[1])


@pytest.mark.parametrize("policy", [name for name in POLICIES if name != "noeviction"])
def test_everything_goes_that_may_go_and_nothing_else(policy: str) -> None:
    space = keyspace(200, volatile=range(0, 200, 2))
    space.by_id[3].put(b"elsewhere:1", b"x")
    gone = evict(space, policy, 1000)
    if policy.startswith("volatile"):
        assert sorted(map(number_of, gone)) == list(range(0, 200, 2))
        assert space.by_id[0].size == 100
    else:
        assert len(gone) == 201 and space.is_empty()


def test_the_same_seed_chooses_the_same_keys() -> None:
    assert evict(keyspace(300), "allkeys-random", 50) == evict(keyspace(300), "allkeys-random", 50)
    assert evict(keyspace(300), "allkeys-random", 50) != evict(keyspace(300), "allkeys-random", 50, seed=2)


def test_the_next_deadline_goes_first() -> None:
    gone = evict(keyspace(100, volatile=range(99, 0, -3)), "volatile-ttl", 10)
    assert [number_of(key) for key in gone] == list(range(3, 31, 3))


@pytest.mark.parametrize("policy", ["allkeys-lru", "volatile-lru"])
def test_keys_used_long_ago_go_before_those_used_lately(policy: str) -> None:
    space = keyspace(2000, volatile=range(2000))
    access = Access(space, Random(1))
    for number in range(2000):
        access.now_ms = number + 1
        access.get(b"key:%d" % number)
    gone = [number_of(key) for key in evict(space, policy, 500, now_ms=2001)]
    assert sum(number < 1000 for number in gone) > 450
    assert not any(number >= 1900 for number in gone)


@pytest.mark.parametrize("policy", ["allkeys-lfu", "volatile-lfu"])
def test_keys_used_seldom_go_before_those_used_often(policy: str) -> None:
    space = keyspace(1000, volatile=range(1000))
    space.by_id[0].count_uses(Random(1))
    access = Access(space, Random(1), now_ms=1)
    for number in range(1000):
        for _ in range(30 if number % 4 == 0 else 1):
            access.get(b"key:%d" % number)
    gone = [number_of(key) for key in evict(space, policy, 300, now_ms=2)]
    assert sum(number % 4 == 0 for number in gone) < 10


def test_what_was_used_after_it_was_looked_at_stays() -> None:
    space = keyspace(30)
    chooser, policy = Chooser(space, Random(1)), POLICIES["allkeys-lru"]
    access = Access(space, Random(1))
    assert policy is not None
    chosen = chooser.choose(policy, 30, 0)
    assert chosen is not None
    for number in range(30):
        if number != 7:
            access.now_ms = 10
            access.get(b"key:%d" % number)
    assert chooser.choose(policy, 30, 10) == (0, b"key:7")


def test_chance_is_even() -> None:
    space = Keyspace()
    for number in range(10):
        space.by_id[0].put(b"{a}%d" % number if number < 5 else b"%d" % number, b"x")
    chooser, policy = Chooser(space, Random(1)), POLICIES["allkeys-random"]
    assert policy is not None
    counts = Counter(chooser.choose(policy, SAMPLES, 0) for _ in range(5000))
    assert len(counts) == 10 and all(350 < count < 650 for count in counts.values())


def test_outdated_deadlines_are_no_candidates() -> None:
    space = keyspace(3, volatile=[1])
    database = space.by_id[0]
    for moment in range(500):
        database.set_deadline(b"key:1", DAY_MS + moment)
        database.set_deadline(b"key:2", DAY_MS + moment)
    database.set_deadline(b"key:2", 0)
    assert eviction.sample_volatile(database, Random(1), 5) == [b"key:1"]
    assert database.take_due(2 * DAY_MS, 10) == [b"key:1"]
    assert database.earliest_deadline() == (DAY_MS + 499, b"key:1"), "handed out, but still there"
    assert evict(space, "volatile-ttl", 5) == [b"key:1"]


def test_samples_are_different_keys() -> None:
    database = keyspace(3000).by_id[0]
    for seed in range(20):
        sample = eviction.sample(database, Random(seed), 50)
        assert len(set(sample)) == 50
    assert sorted(eviction.sample(keyspace(4).by_id[0], Random(1), 10)) == [b"key:%d" % number for number in range(4)]


def test_counting_goes_on_after_everything_was_emptied() -> None:
    space = keyspace(1)
    space.by_id[0].count_uses(Random(1))
    space.by_id[0].note_use(b"key:0", 0, 0, 99)
    undo = FlushDatabase(0).apply(space)
    assert space.by_id[0].uses.rng is not None and space.by_id[0].use_count(b"key:0", 0) == 0
    undo.apply(space)
    assert space.by_id[0].use_count(b"key:0", 0) == 99


def test_hot_keys_outlast_a_scan_of_any_length(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("makoredis.data.uses.RECENT_MAX", 1000)
    space = keyspace(100)
    database = space.by_id[0]
    database.count_uses(Random(1))
    for number in range(2000):
        database.note_use_now(b"key:%d" % (number % 100), 1)
    for number in range(3000):
        database.put(b"scan:%d" % number, b"x")
        database.note_use_now(b"scan:%d" % number, 2)
    assert b"key:0" not in database.uses.recent
    assert min(database.use_count(b"key:%d" % number, 2) for number in range(100)) > database.use_count(b"scan:0", 2)


@pytest.mark.sample(3)
@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu", "allkeys-random"])
@pytest.mark.parametrize("hot_database", [0, 1])
def test_keys_without_a_tag_are_no_likelier_to_go(policy: str, hot_database: int) -> None:
    space = Keyspace()
    for database in space.by_id:
        database.count_uses(Random(1))
    for number in range(6000):
        space.by_id[0].put(b"{idle}:%d" % number, b"x")
        space.by_id[0].note_use_now(b"{idle}:%d" % number, 1)
    for number in range(1000):
        space.by_id[hot_database].put(b"hot:%d" % (number % 200), b"x")
        space.by_id[hot_database].note_use_now(b"hot:%d" % (number % 200), 2)
    hot_count = sum(key.startswith(b"hot") for key in evict(space, policy, 3100, now_ms=3))
    assert 75 < hot_count < 125 if policy == "allkeys-random" else hot_count == 0
