"""Deleting, evicting, expiring, setting a deadline and counting a use neither expand nor wake a resting value."""

from random import Random

import pytest

from makoredis.data import eviction
from makoredis.data.access import Access
from makoredis.data.effects import Delete, SetString
from makoredis.data.eviction import POLICIES, Chooser
from makoredis.data.keyspace import Keyspace
from makoredis.data.once import OnceRecord
from makoredis.data.resting import records
from tests.recount import check_counts
from tests.unit.data.test_resting import NOW_MS, check_pages, filled, rest, run, session


@pytest.fixture
def expanded(monkeypatch):
    """Has the records that have been expanded."""
    found, decode = [], records.decode
    monkeypatch.setattr(records, "decode", lambda record, *rest: found.append(record) or decode(record, *rest))
    return found


def strings_and_hashes(number):
    key = b"{%d}%d" % (number % 3, number)
    return ("SET", key, session(number), "PX", 1000 + number) if number % 2 else ("HSET", key, "f", session(number))


@pytest.mark.parametrize(
    "line",
    [
        "DEL K",
        "UNLINK K",
        "EXPIRE K 50",
        "EXPIRE K -1",
        "PERSIST K",
        "TTL K",
        "EXISTS K",
        "TYPE K",
        "TOUCH K",
        "SCAN 0",
    ],
)
@pytest.mark.parametrize("now_ms", [NOW_MS, NOW_MS + 1100])
def test_a_command_that_needs_no_value_leaves_it_packed_and_is_rolled_back(expanded, line, now_ms):
    (space, database), twin = filled(200, strings_and_hashes), Keyspace()
    keys = [run(twin, *strings_and_hashes(number)) and strings_and_hashes(number)[1] for number in range(200)]
    before = [(key, run(twin, "DUMP", key), twin.by_id[0].deadline(key)) for key in keys]
    access = Access(space, Random(1), 0, now_ms)
    expanded.clear()
    for key in keys[:150]:
        words = [key if word == "K" else word for word in line.split()]
        reply = run(space, *words, access=access)
        assert line == "SCAN 0" or reply == run(twin, *words, now_ms=now_ms)
    assert expanded == [] and database.resting.table.count == database.size
    check_pages(database)
    check_counts(space)
    access.rollback()
    assert [(key, run(space, "DUMP", key), database.deadline(key)) for key in keys] == before
    check_counts(space)


def test_a_scan_hides_expired_keys_whether_they_rest_or_not():
    space, database = filled(200, strings_and_hashes)
    database.get(b"{1}1")
    assert database.take_due(NOW_MS + 1001, 10) == [b"{1}1"]  # it waits for its lock, and is not scheduled any more
    for passed_ms, count in ((0, 200), (1001, 199), (1100, 150)):
        access, cursor, found = Access(space, Random(1), 0, NOW_MS + passed_ms), None, []
        access.is_replica = True
        while cursor != b"0":
            cursor, keys = run(space, "SCAN", cursor or 0, "COUNT", 20, access=access)
            found += keys
        assert len(found) == len(set(found)) == count


def test_removing_every_key_frees_all_that_was_saved(expanded):
    space, database = filled(200, strings_and_hashes)
    access = Access(space, Random(1), 0, NOW_MS + 5000)
    expanded.clear()
    while keys := database.due_in_page(access.now_ms):
        access.expire_page(keys)
    assert len(access.effects) == space.expired_count == 100 and expanded == [] and database.deadline_count == 0
    check_pages(database)
    check_counts(space)
    resting = database.resting
    for key in database.all_keys():
        Delete(0, key).apply(space)
    assert space.is_empty() and database.slots_used == 0 and resting._saved_bytes == 0


def test_reads_of_a_resting_key_count_under_an_lfu_policy():
    space, database = filled(10)
    database.count_uses(Random(1))
    for _ in range(15):
        assert run(space, "GET", "key:1") == session(1)
    assert database.resting.woken_count == 0
    assert database.use_count(b"key:1", NOW_MS) > database.use_count(b"key:2", NOW_MS) == 5


def hit_rate(name, tag, pages_from, monkeypatch):
    """Returns the share of hits of a cache with room for a fifth of the keys, whose popularity is skewed."""
    monkeypatch.setattr(eviction, "PAGES_FROM_KEYS", pages_from)
    space, rng, hits, policy = Keyspace(), Random(1), 0, POLICIES[name]
    database, chooser = space.by_id[0], Chooser(space, Random(2))
    database.count_uses(Random(3) if name.endswith("lfu") else None)
    for step in range(16_000):
        number, now_ms = int(5000 * rng.random() ** 4), NOW_MS + 8 * step
        key = b"{%d}%d" % (number % tag, number)
        if database.read(key, now_ms) is not None:
            hits += step >= 6000
            continue
        database.note_use_now(key, now_ms)
        SetString(0, key, b"v" * (3000 if number % 10 == 0 else 20), 2 * NOW_MS).apply(space)
        if database.size > 1000:
            Delete(*chooser.choose(policy, 5, now_ms)).apply(space)
        if step % 50 == 0:
            rest(database, now_ms=now_ms)
    return hits / 10_000


@pytest.mark.release
@pytest.mark.parametrize(("name", "tag"), [("allkeys-lru", 40), ("allkeys-lfu", 5000), ("volatile-lru", 1)])
def test_samples_of_pages_keep_the_hit_rate_of_single_samples(monkeypatch, name, tag):
    assert hit_rate(name, tag, 100, monkeypatch) >= hit_rate(name, tag, 10**9, monkeypatch) - 0.005


def test_samples_of_pages_expand_no_value_and_spare_the_records_of_once(monkeypatch, expanded):
    monkeypatch.setattr(eviction, "PAGES_FROM_KEYS", 10)
    space, database = filled(100)
    record = OnceRecord(2, bytes(16), b"+OK").encode()
    for number in range(100):
        database.put(b"once:%d" % number, record)
    rest(database, now_ms=NOW_MS - 10_000)
    chooser = Chooser(space, Random(1))
    expanded.clear()
    while name := chooser.choose(POLICIES["allkeys-lru"], 5, NOW_MS):
        Delete(*name).apply(space)
    assert expanded == [] and sorted(database.keys()) == sorted(b"once:%d" % number for number in range(100))
