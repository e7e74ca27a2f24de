"""A new key that goes straight into its page is like one that was awake first."""

from collections import Counter
from random import Random
from zlib import crc32

import pytest

from makoredis.data import blocks, events
from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.data.effects import PutValue, SetString
from makoredis.data.encoding import encode_put, encode_value
from makoredis.data.keyspace import Keyspace
from makoredis.data.markers import Marked
from makoredis.data.resting import table
from makoredis.data.slots import slot_of
from makoredis.data.values import Hash, List, Set, SortedSet
from tests.recount import check_counts
from tests.unit.data.test_resting import NOW_MS, check_pages, filled, rest, run, session, small_pages  # noqa: F401


def taking_new():
    space, database = filled(20)
    database.resting.takes_new = True
    return space, database


def contents(space, id=0):
    database = space.by_id[id]
    return {key: (run(space, "DUMP", key), database.deadline(key)) for key in database.all_keys()}


def load(space, access):
    values = [b"text", Hash({b"f": b"v"}), Set([b"a"]), SortedSet({b"m": 1.5}), List([b"x", b"y"])]
    block = blocks.block_of([b""] * 5, values, [0, NOW_MS + 50, 0, NOW_MS + 70, 0])
    assert run(space, "MAKO.LOAD", "NX", block.encode(), *"abcde", access=access) == []
    run(space, "SET", "f", session(1), "PX", 30, access=access)
    run(space, "SET", "g", 1, "KEEPTTL", access=access)
    run(space, "INCR", "h", access=access)


def test_new_keys_rest_at_once_with_the_same_values_and_counts_and_are_rolled_back():
    (space, database), (twin, usual) = taking_new(), filled(20)
    before, saved, access = contents(space), database.saved_bytes(True), Access(space, Random(1), 0, NOW_MS)
    load(space, access)
    load(twin, Access(twin, Random(1), 0, NOW_MS))
    assert database.resting.table.count == database.size == 28 and usual.resting.fresh_count == 8
    assert space.next_due() == NOW_MS + 30 and b"f" not in database.uses.recent
    check_pages(database)
    check_counts(space)
    rest(usual)
    assert (space.counts(), space.saved_bytes()) == (twin.counts(), twin.saved_bytes())
    assert database.last_use(b"f", 0) == NOW_MS and contents(space) == contents(twin)
    access.rollback()
    assert contents(space) == before and database.saved_bytes(True) == saved
    check_counts(space)


@pytest.mark.parametrize("effect", [SetString(0, b"k", b"new", 0), PutValue(0, b"k", b"snew")])
@pytest.mark.parametrize("state", ["awake", "resting", "damaged"])
def test_an_existing_key_is_replaced_and_put_back(effect, state):
    space, database = taking_new()
    database.put_cold(b"k", Marked("test")) if state == "damaged" else database.put(b"k", b"old")
    if state == "resting":
        rest(database)
    undo = effect.apply(space)
    assert database.peek(b"k") == b"new" and database.all_keys().count(b"k") == 1 and database.size == 21
    undo.apply(space)
    assert b"k" in database.marked if state == "damaged" else database.peek(b"k") == b"old"


@pytest.mark.parametrize(("value", "deadline_ms"), [(b"v" * 3000, 0), (b"v", 1 << 62), (bytearray(b"v"), 0)])
def test_a_key_that_cannot_rest_is_awake(value, deadline_ms):
    space, database = taking_new()
    slots_used = database.slots_used
    assert not database.create_resting(b"k", value, deadline_ms) and database.slots_used == slots_used
    PutValue(0, b"k", encode_value(value), deadline_ms).apply(space)
    assert (database.peek(b"k"), database.deadline(b"k"), database.resting.table.count) == (value, deadline_ms, 20)
    check_counts(space)


def test_a_restored_or_migrated_key_keeps_its_idle_time():
    space, database = taking_new()
    run(space, "RESTORE", "restored", 0, run(space, "DUMP", "key:1"), "IDLETIME", 500)
    PutValue(0, b"migrated", b"sv", 0, (NOW_MS - 500_000, 5)).apply(space)
    space.note_time(NOW_MS, True)
    PutValue(0, b"migrated later", b"sv", 0, (NOW_MS - 500_000, 5)).apply(space)
    rest(database)
    for key in (b"restored", b"migrated", b"migrated later"):
        assert database.last_use(key, NOW_MS) == NOW_MS - 500_000


def test_a_restored_key_keeps_a_counter_below_that_of_a_new_one():
    space, database = taking_new()
    database.count_uses(Random(1))
    run(space, "RESTORE", "restored", 0, run(space, "DUMP", "key:1"), "FREQ", 1)
    assert database.use_count(b"restored", NOW_MS) == 1


@pytest.mark.parametrize("effect", [SetString(1, b"k", b"new", 0), PutValue(1, b"k", b"snew")])
def test_a_follower_dates_counts_and_rolls_back_a_new_key_in_its_own_database(effect):
    space = Keyspace()
    database = space.by_id[1]
    database.put(b"other", b"v")
    database.begin_packing().takes_new = True
    space.note_time(NOW_MS - 8000, False)
    space.note_time(NOW_MS, False)
    before = space.counts()
    undo = effect.apply(space)
    assert database.resting.table.count == 1 and database.last_use(b"k", NOW_MS + 8000) == NOW_MS
    check_counts(space)
    undo.apply(space)
    assert database.all_keys() == [b"other"] and space.counts() == before


def test_a_value_that_its_command_holds_stays_awake():
    space, database = taking_new()
    value = Hash({b"f": b"v"})
    PutValue(0, b"k", encode_put(value, space, is_new=True)).apply(space)
    assert database.peek(b"k") is value


@pytest.mark.parametrize("cold_values", [False, True])
def test_a_start_packs_new_keys_at_once_unless_their_values_may_go_cold(cold_values):
    space = Keyspace(config=DataConfig(unpacked_keys=0, cold_values=cold_values))
    SetString(0, b"first", b"v", 0).apply(space)
    space.pack_loaded()
    SetString(0, b"large", b"v" * 1000, 0).apply(space)
    assert space.by_id[0].resting.table.count == (1 if cold_values else 2)


def random_block(rng, tag):
    """Has keys that exist, that repeat, that have expired, that cannot rest, and whose CRC-32s are equal."""
    names = [b"%bkey:%d" % (tag, number) for number in rng.sample(range(200), rng.choice([1, 5, 40]))]
    names += [b"{same}plumless", b"{same}buckeroo", names[0]][: rng.choice([0, 0, 0, 2, 3])]
    values = [session(7), b"", b"v" * 900, b"v" * 3000, Hash({b"f": b"v"}), SortedSet({b"m": 1.5}), List([b"x"])]
    deadlines = [rng.choice([0, 0, NOW_MS + rng.randrange(-20, 99), NOW_MS, 1 << 62]) for _ in names]
    return blocks.block_of([b""] * len(names), rng.choices(values, k=len(names)), deadlines).encode(), *names


@pytest.mark.parametrize("tag", [b"", b"{same}"])
@pytest.mark.parametrize("seed", range(4))
def test_blocks_that_go_into_pages_leave_what_their_effects_do(small_pages, seed, tag):  # noqa: F811
    rng, (space, database), (twin, _), (follower, _) = Random(seed), taking_new(), filled(20), taking_new()
    for _ in range(25):
        before, words = contents(space), ("MAKO.LOAD", rng.choice(["NX", "REPLACE"]), *random_block(rng, tag))
        access, other = Access(space, rng, 0, NOW_MS), Access(twin, rng, 0, NOW_MS)
        assert run(space, *words, access=access) == run(twin, *words, access=other)
        assert Counter(access.effects) == Counter(other.effects) and contents(space) == contents(twin)
        assert (space.counts(), database.slots_used) == (twin.counts(), twin.by_id[0].slots_used)
        assert all(space.next_due() <= deadline_ms for _, deadline_ms in database.deadlines())
        check_pages(database)
        check_counts(space)
        if rng.random() < 0.3:
            access.rollback()
            other.rollback()
            assert contents(space) == before
        for effect in access.effects:
            effect.apply(follower)
        assert contents(follower) == contents(space)
        if rng.random() < 0.7:
            rest(database)


def test_a_block_changes_each_page_once_and_fills_it(monkeypatch):
    (space, database), changes, put = taking_new(), [], table.PageTable._put
    monkeypatch.setattr(table.PageTable, "_put", lambda *given: changes.append(put(*given)))
    keys = sorted((b"{tag}%d" % number for number in range(4 * table.PAGE_KEYS_MAX)), key=crc32)
    for some in (keys[:100], keys[100:]):
        block = blocks.block_of([b""] * len(some), [b"v"] * len(some), [0] * len(some))
        assert run(space, "MAKO.LOAD", "NX", block.encode(), *some) == []
    assert [each[0] for each in database.resting.table.pages_of(slot_of(keys[0]))] == [table.PAGE_KEYS_MAX] * 4
    assert len(changes) == 5 and database.last_use(keys[0], 0) == NOW_MS and not database.uses.recent.keys() & keys


def test_a_stored_block_that_repeats_a_key_leaves_one():
    space, database = taking_new()
    blocks.load(database, blocks.block_of([b"k", b"k"], [b"old", b"new"], [0, 0]), space.config)
    assert database.size == 21 and database.peek(b"k") == b"new"


def test_a_block_passes_over_a_page_that_cannot_be_split(monkeypatch):
    space, database = taking_new()
    monkeypatch.setattr(table, "PAGE_KEYS_MAX", 1)
    for key in ("{same}plumless", "{same}buckeroo"):
        assert run(space, "MAKO.LOAD", "NX", blocks.block_of([b""], [b"v"], [0]).encode(), key) == []
    assert (database.size, database.resting.table.count) == (22, 21)
    check_counts(space)


@pytest.mark.parametrize(("tag", "body"), [("1", b"\x01f"), ("2", b"\x01a\x01a"), ("4", b"\x7f"), ("m", b"none")])
def test_a_bad_value_takes_its_whole_block_out_of_the_pages(tag, body):
    space, database = taking_new()
    before, access = (contents(space), database.slots_used), Access(space, Random(1), 0, NOW_MS)
    block = blocks.Block([b""] * 4, b"s%bss" % tag.encode(), [b"v", body, b"v", b"v"], [0, 0, NOW_MS + 1, 1 << 62])
    assert run(space, "MAKO.LOAD", "NX", block.encode(), *"abcd", access=access) == "ERR Bad data format"
    assert (contents(space), database.slots_used) == before and not access.effects and not access.undo
    check_counts(space)


@pytest.mark.parametrize(("wanted", "event"), [(events.NEW, b"new"), (events.GENERIC, b"restore")])
def test_the_keys_of_a_block_are_announced(wanted, event):
    space, _ = taking_new()
    space.config.notify_events = wanted
    access = Access(space, Random(1), 0, NOW_MS)
    run(space, "MAKO.LOAD", "NX", blocks.block_of([b""], [b"v"], [0]).encode(), "k", access=access)
    assert access.notices == [(wanted, event, b"k", 0)]
