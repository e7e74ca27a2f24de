"""What packing must not do to a node: keep the uses of deleted keys, make idle keys look used, or wake all keys."""

from itertools import count
from random import Random
from types import SimpleNamespace

import pytest

from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.data.effects import Delete, SetString
from makoredis.data.encoding import decode_value
from makoredis.data.keyspace import Keyspace
from makoredis.server.execute.values import fetch
from makoredis.server.memory import eviction, packing
from makoredis.server.memory.packing import STEP_KEYS, Packer

NOW_MS = 1_800_000_000_000
KEYS = [b"key:%d" % number for number in range(1000)]


def node_with(keys):
    """Returns a keyspace whose keys have no known use, as after a start or on a follower, and its packer and clock."""
    space, clock = Keyspace(config=DataConfig(unpacked_keys=0)), SimpleNamespace(now_ms=NOW_MS, steady_ms=0)
    jobs = SimpleNamespace(start=lambda name, steps, debt: list(steps))
    node = SimpleNamespace(spaces=lambda: [space], jobs=jobs)
    for key in keys:
        SetString(0, key, b"value").apply(space)
    return space, Packer(node, space.config, clock, lambda: 0), clock


def pack(packer):
    packer._job = None
    packer.tick()


def lfu_follower():
    space, packer, clock = node_with([b"other"])
    space.config.counts_uses = True
    space.by_id[0].count_uses(Random(1))
    pack(packer)
    for key in KEYS:
        SetString(0, key, b"value").apply(space)
    pack(packer)
    assert packer.packed_count() == len(KEYS) + 1
    return space, packer, clock


def test_a_follower_notes_no_use_of_the_packed_keys_that_it_deletes():
    space, _, _ = lfu_follower()
    for key in KEYS:
        Delete(0, key).apply(space)
    assert len(space.by_id[0].uses.recent) == 0


def test_a_follower_forgets_the_uses_of_keys_that_it_has_changed_and_deleted():
    space, packer, clock = lfu_follower()
    for key in KEYS:
        SetString(0, key, b"other").apply(space)
        Delete(0, key).apply(space)
    clock.now_ms += 100
    pack(packer)
    assert not space.by_id[0].uses.recent


def test_keys_that_were_not_used_since_the_start_stay_the_idlest_when_packing_begins():
    space, packer, clock = node_with([b"unused", b"first", b"second"])
    database = space.by_id[0]
    space.note_time(NOW_MS - 60_000, True)
    database.note_use_now(b"first", NOW_MS - 60_000)
    database.note_use_now(b"second", NOW_MS - 8000)
    pack(packer)
    space.note_time(NOW_MS, False)
    SetString(0, b"replicated", b"value").apply(space)
    clock.now_ms += 8000
    pack(packer)
    assert packer.packed_count() == 4
    assert sorted(database.keys(), key=database.uses.last_ms) == [b"unused", b"first", b"second", b"replicated"]
    assert database.last_use(b"unused", clock.now_ms) == NOW_MS - 60_000


def test_sending_a_whole_shard_to_a_coordinator_wakes_no_key():
    space, packer, _ = node_with(KEYS)
    pack(packer)
    rows = fetch(None, Access(space, Random(1)), [(0, key) for key in KEYS])
    assert [(row.key, decode_value(row.encoded)) for row in rows] == [(key, b"value") for key in KEYS]
    assert packer.packed_count() == len(KEYS)


@pytest.mark.parametrize("is_written", [True, False], ids=["by the last turn", "before a new limit"])
def test_a_full_node_packs_added_keys_at_once_and_leaves_others_to_the_job(monkeypatch, is_written):
    monkeypatch.setattr(eviction, "SLICE_SECONDS", -1.0)
    space, packer, _ = node_with(KEYS)
    space.config.maxmemory_bytes = 1
    watcher = SimpleNamespace(packer=packer, limit=1, _job=SimpleNamespace(wake=lambda: None))
    watcher.data_bytes = lambda: (sum(space.counts()) - packer.deducted_bytes(), 0)
    watcher._keys_run = 0 if is_written else eviction.UNLIMITED
    is_left_to_job = eviction.Eviction._pack(watcher, watcher.data_bytes()[0], -1.0) < 0
    assert is_left_to_job != is_written
    assert packer.packed_count() == len(KEYS) if is_written else 0 < packer.packed_count() <= STEP_KEYS


def test_writes_cannot_outrun_the_packing_behind_a_lowered_limit(monkeypatch):
    monkeypatch.setattr(eviction, "SLICE_SECONDS", -1.0)
    space, packer, _ = node_with([b"{a}old:%d" % number for number in range(3000)])
    space.config.maxmemory_bytes, counts = 1, []
    watcher = SimpleNamespace(packer=packer, limit=1, _job=SimpleNamespace(wake=bool), _keys_run=eviction.UNLIMITED)
    watcher.data_bytes = lambda: (sum(space.counts()) - packer.deducted_bytes(), 0)
    for turn in range(5):
        assert eviction.Eviction._pack(watcher, watcher.data_bytes()[0], -1.0) < 0
        counts.append(watcher.data_bytes()[0])
        for number in range(300):
            SetString(0, b"{a}%d:%d" % (turn, number), b"value").apply(space)
    assert counts == sorted(counts, reverse=True)


def test_new_keys_go_straight_into_pages_only_while_they_would_soon_rest():
    space, packer, clock = node_with(KEYS)
    space.config.unpacked_keys, resting = 400, space.by_id[0].begin_packing()

    def takes_new_after(added):
        for _ in range(added):
            SetString(0, b"new:%d" % space.key_count(), b"value").apply(space)
        clock.steady_ms += 1000
        pack(packer)
        return resting.takes_new

    assert [takes_new_after(added) for added in (0, 19, 20, 0)] == [True, False, True, False]
    space.config.maxmemory_bytes = 1 << 20
    packer.relieve(1, 1.0, 0)
    assert [takes_new_after(0), takes_new_after(0)] == [True, False]
    space.config.cold_values = True
    assert not takes_new_after(100)


def test_the_keys_that_wait_to_rest_do_not_outlast_the_beginning_of_a_load(monkeypatch):
    """No later key would push them out, and their scattered objects would keep Python's free memory from other uses."""
    monkeypatch.setattr(packing, "SHRINK_KEYS", 100)
    space, packer, clock = node_with(KEYS)
    space.config.unpacked_keys, database, versions = 800, space.by_id[0], count()
    packer._version = lambda: next(versions)  # the node is never idle
    for key in KEYS:
        database.set_deadline(key, 2 * NOW_MS)
    clock.steady_ms += 1000
    pack(packer)
    assert database.resting.takes_new and packer.packed_count() == len(KEYS) and len(database._schedule) == 0
    for key in KEYS[:100]:
        database.put(b"new" + key, b"value")
    clock.steady_ms += 1000
    pack(packer)
    assert database.resting.takes_new and database.resting.fresh_count == 100
