"""Blocks that store pages: the rules of replay hold for them, every reader sees their keys, and damage is contained."""

from random import Random

import msgspec
import pytest
from zstandard import ZstdError

from makoredis.cluster.log.budget import Budget
from makoredis.data import blocks, sizes
from makoredis.data.config import DataConfig
from makoredis.data.effects import FlushDatabase
from makoredis.data.keyspace import Keyspace
from makoredis.data.resting import compression, page, table
from makoredis.data.resting.records import IS_COMPRESSED
from makoredis.data.resting.sums import slots_bytes
from makoredis.data.slot_table import POSITION_MAX, position_of
from makoredis.storage.blocks import BLOCK
from makoredis.txn.replica import rows
from tests.recount import check_counts
from tests.unit.cluster import test_block_rules as rules
from tests.unit.cluster import test_shard_checkpointer
from tests.unit.cluster.test_blocks import settled, stored, tiny_blocks, wander  # noqa: F401 - a fixture
from tests.unit.cluster.test_large_collections import Shard as World
from tests.unit.data.test_resting import check_pages, content, filled, random_command, rest, run, session


def packing_space(database_count=16, **settings):
    return Keyspace(database_count, DataConfig(**{"unpacked_keys": 0} | settings))


@pytest.fixture(autouse=True)
def resting_keys(monkeypatch, tiny_blocks):  # noqa: F811
    """Every key rests behind each request, also while its write is pending."""

    def run_and_rest(world, *requests, database=0, run=World.run):
        run(world, *requests, database=database)
        for each in world.local.space.used():
            rest(each)

    monkeypatch.setattr(table, "PAGE_KEYS_MAX", 4)
    monkeypatch.setattr(compression, "SAMPLE_COUNT", 12)
    monkeypatch.setattr(test_shard_checkpointer, "Keyspace", packing_space)
    monkeypatch.setattr(World, "run", run_and_rest)


def columns_of(encoded):
    return msgspec.msgpack.decode(encoded)


def encoded_blocks(database, keeps_pages=True):
    found, position = [], 0
    while position <= POSITION_MAX:
        cut = blocks.cut(database, position, POSITION_MAX, keeps_pages=keeps_pages)
        encoded, count = blocks.encode_stored(database, cut, {})
        assert count == len(blocks.decode(encoded).keys) <= blocks.BLOCK_KEYS
        found, position = [*found, encoded], cut.last + 1
    return found


def loaded_from(found, space):
    """Returns how many keys had to be decoded."""
    space.by_id[0].begin_packing()
    return sum(blocks.load_stored(space.by_id[0], encoded, space.config) for encoded in found)


def sessions(count=40):
    return [f"SET session{number} {session(number).decode().replace(' ', '_')}" for number in range(count)]


@pytest.mark.parametrize("story", dict.fromkeys([*rules.MUTATIONS.values(), *rules.OTHER_STORIES]))
def test_a_restart_loads_what_the_log_leads_to(story):
    story()


def whole_page_in_a_part(monkeypatch):
    monkeypatch.setattr("makoredis.data.slot_array.only", lambda data, *_: data)


def any_dictionary(monkeypatch, takes=compression.Compressor.takes):
    monkeypatch.setattr(compression.Compressor, "takes", lambda compressor, given: takes(compressor, given) or True)


def page_across_runs():
    """Deletions join the pages of two runs, and then only one run is worn."""
    world = settled(World(), *(f"RPUSH {{a}}{number} w" for number in range(40)))
    for number in range(40):
        settled(world, f"DEL {{a}}{number}" if number % 4 else f"RPUSH {{a}}{number} w").twin()
        assert all(row[5] != BLOCK or len(blocks.decode(row[6]).within(*head_range(row)).keys) == count_of(row)
                   for row in stored(world))  # fmt: skip


def head_range(row):
    return rules.stored_blocks.head_of(row[2])[:2]


def count_of(row):
    return rules.stored_blocks.head_of(row[2]).key_count


def two_dictionaries():
    """A crash leaves blocks from before and after a flush."""
    world = settled(World(), *sessions())
    world.do("FLUSHDB", *(request.replace("Firefox_on", "Safari_for") for request in sessions(60)[::-1]))
    try:
        rules.during(world)
    except ZstdError as error:
        raise AssertionError from error


MUTATIONS = {
    **rules.MUTATIONS,
    whole_page_in_a_part: page_across_runs,
    any_dictionary: two_dictionaries,
}


@pytest.mark.parametrize("story", [page_across_runs, two_dictionaries])
def test_a_restart_loads_parts_of_pages_and_other_dictionaries(story):
    story()


@pytest.mark.parametrize("mutation", MUTATIONS)
def test_mutation_is_noticed(monkeypatch, mutation):
    mutation(monkeypatch)
    with pytest.raises(AssertionError):
        MUTATIONS[mutation]()


@pytest.mark.parametrize("seed", [*range(4), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(4, 100))])
def test_a_random_course(monkeypatch, seed):
    monkeypatch.setattr(sizes, "LARGE_BYTES", 100 if seed % 2 else sizes.LARGE_BYTES)
    monkeypatch.setattr(compression, "BODY_BYTES_MIN", 1)
    wander(Random(seed))


@pytest.mark.parametrize("seed", range(6))
def test_stored_keys_come_back_with_their_counts_however_they_are_loaded(monkeypatch, seed):
    monkeypatch.setattr(blocks, "SMALL_BYTES", 10**6)
    monkeypatch.setattr(sizes, "LARGE_LENGTH", 1024)
    rng, space, taken_count = Random(seed), packing_space(), 0
    for step in range(900):
        name, key, *words = random_command(rng)
        key = key if isinstance(key, str) else rng.choice([b"", b"{a}", b"{a}"]) + key + b"%d" % rng.randrange(3)
        run(space, name, key, *words)
        rest(space.by_id[0], rng.choice([0, 0, 1, 3]))
        if step % 60 == 59:
            found = encoded_blocks(space.by_id[0])
            others = [(packing_space(cold_values=True), found), (packing_space(), rng.sample(found, len(found)))]
            for loaded, some in [*others, (packing_space(), found)]:
                decoded_count = loaded_from(some, loaded)
                assert content(loaded.by_id[0]) == content(space.by_id[0])
                assert loaded.by_id[0].deadline_count == space.by_id[0].deadline_count
                check_pages(loaded.by_id[0])
                check_counts(loaded)
            space, taken_count = loaded, taken_count + loaded.key_count() - decoded_count
    assert taken_count > 100
    rest(database := space.by_id[0])
    for key in list(database.keys())[1:]:
        database.remove(key)
    fixed = database.resting.compressor.memory_bytes() + slots_bytes(1, 1) * database.resting.table.count
    assert 0 <= database.saved_bytes(False) + fixed <= database.saved_bytes(True) + fixed < 2300, (
        "a saving has outlasted its key"
    )


def test_neither_a_capture_nor_a_load_expands_a_value(monkeypatch):
    space, database = filled(60, lambda number: ("SET", b"{a}%d" % number, session(number), "PX", 1000 + number))
    monkeypatch.setattr(blocks, "BLOCK_KEYS", 30)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(blocks, "decode", lambda encoded: blocks.Block([], b"", [], []))
        patch.setattr(compression.Compressor, "expand", None)
        first = blocks.cut(database, 0, POSITION_MAX, keeps_pages=True)
        assert blocks.encode_stored(database, first, {})[1] > 20
    found, loaded = encoded_blocks(database), packing_space()
    monkeypatch.setattr(compression.Compressor, "expand", None)
    assert loaded_from(found, loaded) == 0 and loaded.next_due() == space.next_due()
    assert (loaded.counts(), loaded.saved_bytes()) == (space.counts(), space.saved_bytes())


def test_a_key_with_a_pending_write_is_left_out_of_its_page():
    _, database = filled(3, lambda number: ("SET", b"{a}%d" % number, 1))
    cut = blocks.cut(database, 0, POSITION_MAX, keeps_pages=True)
    encoded, count = blocks.encode_stored(database, cut, {b"{a}1": None})
    assert count == 2 and sorted(blocks.decode(encoded).keys) == [b"{a}0", b"{a}2"] and columns_of(encoded)[6]


def test_stored_pages_have_neither_uses_nor_forms():
    space, database = filled(1, lambda _: ("HSET", "key", "long", "x" * 100, "short", 1))
    run(space, "HDEL", "key", "long")
    rest(database)
    loaded = packing_space()
    assert loaded_from(encoded_blocks(database), loaded) == 0 and loaded.by_id[0].uses.last_ms(b"key") == 0
    assert [run(each, "OBJECT", "ENCODING", "key") for each in (space, loaded)] == [b"hashtable", b"listpack"]


@pytest.mark.parametrize(
    "emptying", [["FLUSHALL"], ["FLUSHDB", "SET other 1"], [f"DEL session{at}" for at in range(40)]]
)
def test_no_dictionary_stays_on_the_disk_behind_its_keys(emptying):
    world = settled(World(), *sessions())
    dictionary = world.local.space.by_id[0].resting.compressor.dictionary
    assert dictionary and sum(dictionary in row for row in world.engine.rows.values()) > 2
    settled(world, *emptying).twin()
    assert not any(dictionary in row for row in world.engine.rows.values())


@pytest.mark.parametrize("tag", [b"", b"{a}"])
def test_a_replayed_flush_keeps_the_keys_of_newer_blocks_packed(monkeypatch, tag):
    """A crash has interrupted the first checkpoint behind a flush and a refill."""
    monkeypatch.setattr(rows, "MOVED_KEYS", 20)
    space, database = filled(400, lambda number: ("SET", tag + b"%d" % number, session(number), "PX", 1000 + number))
    space.config.unpacked_keys, times, before = 10, rows.BlockTimes(), content(database)
    times.add(0, 0, sorted(map(position_of, before))[299], 7)
    rows.apply_unless_included(space, FlushDatabase(0), 5, {}, 7, times)
    assert database.size == 300 and database.resting is not None and database.resting.table.count >= 280
    assert content(database) == {key: each for key, each in before.items() if times.of(0, key)}
    check_pages(database)
    check_counts(space)


def test_a_full_checkpoint_is_due_by_the_packed_size_of_the_keys():
    world = settled(World(), *(request.replace("SET ", "SET {a}") for request in sessions(900)))
    space, checkpointer = world.local.space, world.checkpointer
    checkpointer.set_budget(Budget(has_long_logs=True))
    checkpointer.state().written.lose_changed()
    world.driver.log_size.add(10**6, (sum(space.counts()) - space.saved_bytes()) // 2 + 100)
    assert space.saved_bytes() > 10_000 and 1 < checkpointer.backlog(1) < 1.1


def test_a_client_cannot_send_pages():
    _, database = filled(3)
    (encoded,) = encoded_blocks(database)
    replies = [run(Keyspace(), "MAKO.LOAD", "NX", each, "a", "b", "c") for each in (encoded, b"")]
    assert replies[0] == replies[1] != run(Keyspace(), "MAKO.LOAD", "NX", blocks.decode(encoded).encode(), *"abc")


def test_a_dictionary_that_does_not_fit_costs_only_the_values_that_need_it():
    space, database = filled(40)
    run(space, "SET", "short", 1)
    rest(database)
    loaded, lost = packing_space(), set()
    for encoded in encoded_blocks(database):
        columns = columns_of(encoded)
        if len(columns) > 4 and columns[4] and not lost:
            records = [record for each in columns[6] for record in page.records_of(each)]
            lost = {page.name_at(record, 0) for record in records if record[0] & IS_COMPRESSED}
            encoded = msgspec.msgpack.encode([*columns[:4], columns[4][:20], *columns[5:]])
        loaded_from([encoded], loaded)
    assert lost == set(loaded.by_id[0].marked) != set() and loaded.key_count() == 41
    assert all(loaded.by_id[0].peek(key) == database.peek(key) for key in set(database.keys()) - lost)


def test_a_malformed_page_is_refused():
    columns = columns_of(encoded_blocks(filled(3)[1])[0])
    first, *others = columns[6]
    for damaged in (first[:-1], first + b"x", first[:5], b"", bytes([first[0] + 1]) + first[1:]):
        encoded = msgspec.msgpack.encode([*columns[:6], [damaged, *others]])
        for read in (blocks.decode, lambda encoded: loaded_from([encoded], packing_space())):
            with pytest.raises(ValueError):
                read(encoded)
