"""A dictionary has only what live values share, follows the data, and is replaced while keys change."""

import gc
import sys
from hashlib import sha256
from random import Random

import pytest
import zstandard

from makoredis.base.uptime import monotonic
from makoredis.data import blocks
from makoredis.data.config import DataConfig
from makoredis.data.keyspace import Keyspace
from makoredis.data.resting import compression, keys, page, records
from makoredis.data.resting.compression import fragments_of
from makoredis.data.slot_table import position_of
from makoredis.storage.blocks import BLOCK
from tests.allocator import allocated_bytes
from tests.recount import check_counts
from tests.unit.cluster import test_paged_blocks as paged
from tests.unit.cluster.test_paged_blocks import (  # noqa: F401 - fixtures
    World,
    encoded_blocks,
    loaded_from,
    packing_space,
    resting_keys,
    settled,
    stored,
    tiny_blocks,
)
from tests.unit.data.test_resting import check_pages, content, filled, rest, session

pytestmark = pytest.mark.usefixtures("resting_keys")


def order(number, customer):
    return b'{"order":%d,"email":"%b@private.example","state":"shipped"}' % (number * 7919, customer)


def person(number):
    return sha256(b"%d" % number).hexdigest()[:12].encode()


def audited(database):
    database.resting.request_audit()
    while database.resting.tend():
        continue
    return database.resting.compressor.dictionary


def dictionary_of_0_10(samples):
    return zstandard.train_dictionary(1000, samples, k=200, d=8, f=15, level=1).as_bytes()


@pytest.fixture
def many_samples(monkeypatch):
    monkeypatch.setattr(compression, "SAMPLE_COUNT", 100)


def test_a_dictionary_has_nothing_of_single_values_and_still_halves_them(many_samples):
    _, database = filled(200, lambda number: ("SET", number, order(number, person(number))))
    compressor = database.resting.compressor
    assert not any(person(number)[:6] in compressor.dictionary for number in range(200))
    assert any(b'@private.example","state":"shipped"}' in each for each in fragments_of(compressor.dictionary))
    assert 2 * len(compressor.compress(order(999, person(999)))) < len(order(999, person(999)))
    assert audited(database) == compressor.dictionary


@pytest.mark.parametrize("change", ["deleted", "overwritten", "all but one deleted"])
def test_what_many_values_of_one_customer_shared_goes_with_them(many_samples, change):
    space, database = filled(400, lambda number: ("SET", number, order(number, person(number // 100))))
    assert person(0) in audited(database)
    for number in range(399 if change == "all but one deleted" else 100):
        if change == "overwritten":
            database.put(b"%d" % number, order(number, b"nobody"))
        else:
            database.remove(b"%d" % number)
    rest(database)
    before = content(database)
    assert person(0) not in audited(database) and database.resting.compressor.previous is None
    assert content(database) == before and (change == "all but one deleted" or person(1) in audited(database))
    check_counts(space)


@pytest.mark.parametrize("tag", [b"", b"{tag}"])
def test_a_review_passes_over_a_bounded_and_even_share_of_the_pages(tag):
    _, database = filled(6000, lambda number: ("SET", b"%b%d" % (tag, number), b"x" * 400))
    names = [key for each in database.resting.table.spread_pages(500) for key in page.names_of(each)]
    positions = sorted(map(position_of, database.keys()))
    low_count = sum(position_of(key) < positions[3000] for key in names)
    assert 400 < len(set(names)) == len(names) < 1000 and 0.4 < low_count / len(names) < 0.6
    assert sum(each[0] for each in database.resting.table.spread_pages(4000)) == 6000


def test_an_audit_covers_the_dictionary_that_is_being_trained():
    space = packing_space()
    database, resting = space.by_id[0], space.by_id[0].begin_packing()
    for number in range(20):
        database.put(b"%d" % number, order(number, b"one.customer"))
    database.rest(20, 0, True, space.config)
    assert resting.tend() and not resting.compressor.dictionary
    for number in range(20):
        database.put(b"%d" % number, b"erased")
    assert b"one.customer" not in audited(database)


def test_a_python_without_zstd_packs_keys_without_a_dictionary(many_samples, monkeypatch):
    monkeypatch.setitem(sys.modules, "compression.zstd", None)
    _, database = filled(200, lambda number: ("SET", number, session(number)))
    assert database.resting.table.count == 200 and not audited(database)
    assert database.peek(b"7") == session(7)


def test_earlier_values_of_another_shape_do_not_fix_the_dictionary(many_samples):
    sizes = []
    for earlier in (0, 300):
        database = Keyspace().by_id[0]
        for number in range(earlier + 900):
            is_token = number < earlier
            database.put(b"%04d" % number, sha256(b"%d" % number).hexdigest().encode() if is_token else session(number))
            rest(database)
        sizes.append(sum(len(database._record(b"%04d" % (earlier + number))) for number in range(900)))
    assert sizes[1] < 1.15 * sizes[0]


@pytest.mark.parametrize("seed", range(3))
def test_values_and_blocks_stay_right_while_dictionaries_are_replaced(monkeypatch, seed):
    monkeypatch.setattr(keys, "STEP_RECORDS", 1)
    rng, space, model, mixed_count = Random(seed), packing_space(), {}, 0
    database = space.by_id[0]
    database.put(b"stays", b"1")
    resting, held = database.begin_packing(), []
    for step in range(1500):
        key = b"{%d}%d" % (rng.randrange(3), rng.randrange(15))
        if rng.random() < 0.2:
            assert database.stored(key) == model.pop(key, None)
            database.remove(key)
        else:
            model[key] = order(step, person(step // 150)) if step // 500 % 2 else session(step)
            if database.overwrite_resting(key, model[key], 0) is None:
                database.put(key, model[key])
        for is_fresh in (True, False):
            database.rest(2, 0, is_fresh, space.config)
        if step % 40 == 0:
            resting.request_audit()
        resting.tend()
        if resting.compressor.previous is not None and step % 3 == 0:
            mixed_count += 1
            held += [(database._record(each), resting.compressor, model[each]) for each in model]
            found, loaded = encoded_blocks(database), packing_space()
            loaded_from(found, loaded)
            assert content(loaded.by_id[0]) == content(database)
            assert {blocks.dictionary_checksum(each) for each in found} <= space.dictionary_checksums()
    assert mixed_count > 10 and all(database.stored(key) == value for key, value in model.items())
    assert all(records.payload_of(record, owner) == value for record, owner, value in held if record)
    check_pages(database)
    for key in model:
        database.remove(key)
    assert 0 <= resting._saved_bytes < 150, "a saving has outlasted its key"


def test_mutation_a_record_that_keeps_the_old_dictionary_is_noticed(monkeypatch):
    monkeypatch.setattr(records, "recompressed", lambda data, compressor: data)
    with pytest.raises((AssertionError, ValueError, zstandard.ZstdError)):
        test_values_and_blocks_stay_right_while_dictionaries_are_replaced(monkeypatch, 0)


@pytest.mark.parametrize("steps", [0, 3])
def test_blocks_from_before_the_first_dictionary_was_applied_load_as_small_as_the_keys_are_now(monkeypatch, steps):
    monkeypatch.setattr(keys, "STEP_RECORDS", 1)
    space, loaded = packing_space(), packing_space()
    database, resting = space.by_id[0], space.by_id[0].begin_packing()
    for number in range(40):
        database.put(b"{a}%d" % number, session(number))
    database.rest(40, 0, True, space.config)
    while steps and not resting.is_sweeping():
        resting.tend()
    for _ in range(steps):
        resting.tend()
    found = encoded_blocks(database)
    rest(database)
    loaded.expect(space.packed())
    loaded_from(found, loaded)
    assert loaded.saved_bytes() == space.saved_bytes() and content(loaded.by_id[0]) == content(database)


def test_a_dictionary_that_comes_with_a_later_block_is_applied_to_the_earlier_ones():
    space, loaded = packing_space(), packing_space()
    database = space.by_id[0]
    database.begin_packing()
    for number in range(60):
        database.put(b"{%d}%d" % (number % 2, number), session(number))
    database.rest(60, 0, True, space.config)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(blocks, "BLOCK_KEYS", 30)
        before = encoded_blocks(database)
        rest(database)
        loaded_from([before[0], *encoded_blocks(database)[1:]], loaded)
    while loaded.pack_loaded():
        continue
    assert content(loaded.by_id[0]) == content(database) and loaded.saved_bytes() == space.saved_bytes()


def world_of_0_10(monkeypatch):
    """Returns a restarted shard whose checkpoint has a dictionary from zstd's trainer, and that dictionary."""
    values = [order(number, person(number)) for number in range(60)]
    old = dictionary_of_0_10(values)
    with monkeypatch.context() as patch:
        patch.setattr("makoredis.data.resting.review.new_dictionary", lambda *_: old)
        world = settled(World(), *(f"SET {number} {value.decode()}" for number, value in enumerate(values)))
    assert any(person(number) in old for number in range(60)) and sum(old in row for row in rows_of(world)) > 2
    world.start()
    return world, old


def rows_of(world):
    return world.engine.rows.values()


@pytest.fixture
def whole_blocks(monkeypatch):
    monkeypatch.setattr(blocks, "BLOCK_KEYS", 20)
    monkeypatch.setattr(blocks, "BLOCK_BYTES", 1 << 20)


def run_checkpoints(world, ticks=10**4):
    """Ticks without a request or a write. Returns whether a checkpoint is still under way."""
    for _ in range(ticks):
        world.checkpointer.tick(1 << 30)
        world.write_disk()
        if not world.checkpointer.is_running:
            break
    return world.checkpointer.is_running


@pytest.mark.parametrize("ticks", range(1, 14, 2), ids=lambda ticks: f"power cut after {ticks} steps")
def test_a_dictionary_of_0_10_leaves_memory_and_the_disk_without_any_write(monkeypatch, whole_blocks, ticks):
    world, old = world_of_0_10(monkeypatch)
    before = content(world.local.space.by_id[0])
    assert audited(world.local.space.by_id[0]) != old
    run_checkpoints(world, ticks)
    world.start()
    assert audited(world.local.space.by_id[0]) != old and not run_checkpoints(world)
    assert not any(old in row for row in rows_of(world))
    count = world.checkpointer.count
    assert not run_checkpoints(world) and world.checkpointer.count == count, "it is done once"
    world.start()
    assert content(world.local.space.by_id[0]) == before


@pytest.mark.parametrize("cause", ["a request", "an hour", "an hour without a checkpoint"])
def test_a_purge_rewrites_the_block_of_a_single_deleted_key(monkeypatch, whole_blocks, cause):
    def names():
        return {key for row in stored(world) if row[5] == BLOCK for key in blocks.decode(row[6]).keys}

    world = settled(World(), *paged.sessions(60))
    if cause == "an hour without a checkpoint":
        world.do("DEL session7")
        world.release()
    else:
        settled(world, "DEL session7")
    assert not run_checkpoints(world) and b"session7" in names(), "an ordinary checkpoint only writes a tombstone"
    if cause == "a request":
        world.checkpointer.request_purge()
    else:
        monkeypatch.setattr("makoredis.cluster.checkpoints.checkpointer.monotonic", lambda: monotonic() + 3601)
    assert not run_checkpoints(world) and len(names()) == 59 and b"session7" not in names()
    world.twin()


@pytest.mark.parametrize(("count", "size", "is_packed"), [(1700, 100, False), (1700, 900, True), (26_000, 100, True)])
def test_packing_saves_memory_where_it_begins_and_the_count_shows_what_is_left(monkeypatch, count, size, is_packed):
    monkeypatch.setattr("makoredis.data.resting.table.PAGE_KEYS_MAX", 64)
    monkeypatch.setattr(compression, "SAMPLE_COUNT", 100)
    filled(101)  # loads zstd
    gc.collect()  # what earlier tests have left must not be freed during the measurement
    space = Keyspace(2, DataConfig(unpacked_keys=100_000))
    database, before = space.by_id[1], allocated_bytes()
    for number in range(count):
        database.put(b"key:%d" % number, (session(number) * 20)[:size])
    awake = allocated_bytes() - before
    space.begin_packing()
    assert (database.resting is not None) == is_packed
    if is_packed:
        rest(database)
        database.resting.shrink()
        used = allocated_bytes() - before + compression.CONTEXT_BYTES
        assert used < awake
        assert sum(space.counts()) - space.saved_bytes() == pytest.approx(used, rel=0.25)
