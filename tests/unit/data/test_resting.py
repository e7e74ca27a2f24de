"""A database whose keys rest and wake behaves like a plain dict, and like a database that never packs."""

import tracemalloc
from collections import Counter
from random import Random
from zlib import crc32

import pytest

from makoredis.base.errors import ClientError
from makoredis.commands.registry import load
from makoredis.data import blocks
from makoredis.data import database as databases
from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.data.effects import SetString
from makoredis.data.encoding import encode_value
from makoredis.data.eviction import POLICIES, Chooser
from makoredis.data.keyspace import Keyspace, kind_of
from makoredis.data.resting import compression, page, table
from makoredis.data.resting.records import Rested
from makoredis.data.slot_table import POSITION_MAX
from makoredis.data.slots import slot_of
from makoredis.data.values import Hash
from tests.allocator import allocated_bytes
from tests.recount import check_counts

COMMANDS = load()
CONFIG = DataConfig()
NOW_MS = 1_800_000_000_000


@pytest.fixture
def small_pages(monkeypatch):
    monkeypatch.setattr(table, "PAGE_KEYS_MAX", 6)
    monkeypatch.setattr(table, "COUNTED_PAGES_MAX", 3)
    monkeypatch.setattr(table, "COPIED_STARTS_MAX", 3)
    monkeypatch.setattr(compression, "SAMPLE_COUNT", 12)
    monkeypatch.setattr(databases, "SLOT_KEYS_MAX", 8)
    monkeypatch.setattr("makoredis.data.values.scan_dict.BUCKET_MAX", 4)
    monkeypatch.setattr("makoredis.data.slot_array._WHOLE_SLOT_MAX", 0)


def rest(database, count=10**9, now_ms=NOW_MS):
    if database.size:
        database.begin_packing()
    while database.offer_more(100):
        continue
    for is_fresh in (True, False):
        database.rest(count, now_ms, is_fresh, CONFIG)
    while database.resting is not None and database.resting.tend():
        continue


def run(space, *words, now_ms=NOW_MS, access=None):
    words = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    name = words.pop(0).decode()
    command = COMMANDS[name] if name in COMMANDS else COMMANDS[f"{name}|{words.pop(0).decode()}"]
    access = access or Access(space, Random(1), 0, now_ms)
    access.notes_absent = "write" in command.row.flags
    try:
        return command.handler(access, *words)
    except ClientError as error:
        return error.text


def session(number):
    return b'{"user_id":%d,"name":"user %d","plan":"free","agent":"Firefox on Linux","cart":[]}' % (
        number * 7919,
        number,
    )


def filled(count, make=lambda number: ("SET", b"key:%d" % number, session(number))):
    space = Keyspace()
    for number in range(count):
        run(space, *make(number))
    rest(space.by_id[0])
    assert space.by_id[0].resting.table.count == count
    return space, space.by_id[0]


def expanded(removed):
    return (removed[0].value(), removed[1]) if removed and isinstance(removed[0], Rested) else removed


def check_pages(database):
    if database.resting is None:
        return
    pages, due = database.resting.table, []
    for number in pages.used_numbers():
        slot = pages._slots.get(number)
        assert slot.count == sum(each[0] for each in slot.pages)
        for at, each in enumerate(slot.pages):
            names, deadlines = page.names_of(each), [ms for _, ms in page.deadlines_of(each, page.NEVER)]
            assert names and all(slot.start(at) <= crc32(key) < slot.start(at + 1) for key in names)
            assert all(slot_of(key) == number and key not in database._slots[number] for key in names)
            assert page.earliest_of(each) == min(deadlines, default=page.NEVER)
            due += [min(deadlines) << 46 | number << 32 | slot.start(at)] if deadlines else []
    assert sorted(due) == list(pages._due)
    assert pages._first_due == min(due, default=page.NEVER << 46)
    assert pages.next_deadline() == min(due, default=page.NEVER << 46) >> 46


def cut_all(database):
    found, position = [], 0
    while position <= POSITION_MAX:
        cut = blocks.cut(database, position, POSITION_MAX, keys_max=7)
        found += [*zip(cut.keys, cut.values), *((key, database.stored(key)) for key in cut.others)]
        position = cut.last + 1
    return found


def check_equal(database, model):
    check_pages(database)
    assert sorted(database.keys()) == sorted(model) and database.size == len(model)
    assert sorted(cut_all(database)) == sorted((key, value) for key, (value, _) in model.items())
    deadlines = sorted((key, ms) for key, (_, ms) in model.items() if ms)
    assert sorted(database.deadlines()) == deadlines and database.deadline_count == len(deadlines)
    assert {number: database.slot_size(number) for number in database.used_slots()} == Counter(map(slot_of, model))
    assert not deadlines or database.earliest_deadline()[0] == min(ms for _, ms in deadlines)


@pytest.mark.parametrize("seed", range(4))
def test_strings_behave_like_a_dict_while_they_rest_wake_split_and_expire(small_pages, seed):
    rng, space, model, now_ms = Random(seed), Keyspace(), {}, NOW_MS
    database, cursor, owed, seen, scans = space.by_id[seed % 2], 0, set(), set(), 0
    for step in range(3400):
        key = b"%b%b%d" % (
            rng.choice([b"{a}", b"{a}", b"{b}", b""]),
            b"n" * rng.choice([0, 0, 0, 250]),
            rng.randrange(90),
        )
        draw, (value, deadline_ms) = rng.random(), model.get(key, (None, 0))
        if draw < (0.4 if step % 2000 < 1400 else 0.02):
            new = rng.choice([b"", b"1", rng.randbytes(rng.randrange(2100)), session(step), session(step)])
            new_ms = rng.choice([0, 0, now_ms + 1 + rng.randrange(400), now_ms + 300, page.NEVER, 1 << 62])
            if step % 3 == 0:
                assert database.put(key, new) == value and database.set_deadline(key, new_ms) == deadline_ms
            else:
                undo = SetString(database.id, key, new, new_ms).apply(space)
                assert value is None or expanded((undo.value, undo.deadline_ms)) == (value, deadline_ms)
            model[key] = new, new_ms
        elif draw < 0.5:
            assert expanded(database.remove(key)) == model.pop(key, None)
        elif draw < 0.55 and value is not None:
            assert database.set_deadline(key, now_ms + 200) == deadline_ms
            model[key] = value, now_ms + 200
        else:
            look = rng.choice([database.get, database.peek, database.stored, lambda key: database.read(key, NOW_MS)])
            assert (
                database.deadline(key) == deadline_ms and look(key) == value and database.deadline(key) == deadline_ms
            )
        rest(database, rng.choice([0, 0, 0, 1, 2] if seed < 2 else [0] * 60 + [100]))
        if database.resting is not None:
            database.resting.takes_new = step % 500 < 250
        if step % 20 == 0:
            now_ms += 10
            expired = {key for key, (_, ms) in model.items() if 0 < ms <= now_ms}
            assert not expired or space.next_due() <= now_ms
            while step % 40 == 0 and (due := database.due_in_page(now_ms)):
                records = database.remove_due_in_page(now_ms)
                assert [each.value() for each in records] == [model.pop(each)[0] for each in due]
                assert expired.issuperset(due)
                expired -= set(due)
            while due := database.take_due(now_ms, 3):
                for each in expired.intersection(due):
                    assert database.remove(each) == model.pop(each)
                expired -= set(due)
            assert not expired
        owed &= model.keys()
        following, found = run(space, "SCAN", cursor, "COUNT", 3, access=Access(space, rng, database.id, 1))
        assert seen.isdisjoint(found) and model.keys() >= set(found)
        cursor, seen = int(following), seen | set(found)
        if cursor == 0:
            assert owed <= seen
            owed, seen, scans = set(model), set(), scans + 1
        if step % 250 == 0:
            check_equal(database, model)
            check_counts(space)
    assert scans > 10 and database.resting.table.count > 0
    rest(database)
    for key in list(model)[1:]:
        database.remove(key)
    assert database.saved_bytes(True) < 2300, "a saving has outlasted its key"


def random_command(rng):
    key, other, word, number = (
        b"k%d" % rng.randrange(12),
        b"k%d" % rng.randrange(12),
        rng.choice(WORDS),
        rng.randrange(9),
    )
    many = [b"%d" % each for each in range(rng.choice([2, 40, 200, 300]))]
    return rng.choice([
        ("SET", key, word), ("APPEND", key, word), ("INCR", key), ("GET", key), ("DEL", key), ("DEL", key),
        ("HSET", key, word, word), ("HSET", key, *many), ("HDEL", key, word), ("HGETALL", key), ("HGET", key, word),
        ("HPEXPIRE", key, 10**6, "FIELDS", 1, word), ("HINCRBY", key, "0", 1),
        ("SADD", key, word), ("SADD", key, *many), ("SREM", key, word), ("SMEMBERS", key), ("SPOP", key),
        ("ZADD", key, number, word), ("ZADD", key, *many), ("ZREM", key, word), ("ZRANGE", key, 0, -1),
        ("RPUSH", key, word), ("LPUSH", key, *many), ("LPOP", key, number * 20), ("LRANGE", key, 0, -1),
        ("LMOVE", key, other, "LEFT", "RIGHT"), ("RENAME", key, other), ("COPY", key, other), ("TYPE", key),
        ("PEXPIRE", key, 10**6), ("PERSIST", key), ("PTTL", key), ("DUMP", key), *[("OBJECT", "ENCODING", key)] * 4,
        ("SUNIONSTORE", key, key, other), ("MOVE", key, 1),
    ])  # fmt: skip


WORDS = [b"a", b"1", b"17", b"b" * 70, session(1), session(2), b"c" * 900]


@pytest.mark.parametrize("seed", range(3))
def test_commands_and_rollbacks_give_the_same_as_without_packing(small_pages, seed):
    rng, packed, plain, pending, kinds = Random(seed), Keyspace(), Keyspace(), [], set()
    for step in range(2500):
        command = ("FLUSHDB",) if step % 700 == 699 else random_command(rng)
        pending.append([Access(space, Random(step), 0, NOW_MS) for space in (packed, plain)])
        ours, theirs = (run(each.space, *command, access=each) for each in pending[-1])
        assert repr(ours) == repr(theirs), command
        if rng.random() < 0.1:
            for access in [each for pair in reversed(pending) for each in pair] if rng.random() < 0.4 else []:
                rest(access.space.by_id[0]) if access.space is packed else None
                access.rollback()
            pending.clear()
        for ours, theirs in zip(packed.by_id[:2], plain.by_id):
            rest(ours)
            kinds |= {kind_of(ours.stored(key)) for key in ours.keys() if ours._record(key)}  # noqa: SIM118
            if step % 10 == 0:
                assert ours.counts() == theirs.counts()
                assert content(ours) == content(theirs)
    assert {kind.__name__ for kind in kinds} == {"bytes", "Hash", "Set", "SortedSet", "List"}


def content(database):
    kinds = dict(pair for number in database.used_slots() for pair in database.kinds(number))
    return {key: (kind, encode_value(database.stored(key)), database.deadline(key)) for key, kind in kinds.items()}


@pytest.mark.parametrize("command", [("HSET", "f", "v"), ("SADD", "m"), ("ZADD", 1, "m"), ("RPUSH", "e")])
def test_a_copy_cannot_be_changed(command):
    _, database = filled(1, lambda _: (command[0], "key", *command[1:]))
    for copy in (database.stored(b"key"), database.peek(b"key"), database.scan(b"key"), database.read(b"key", 1)):
        with pytest.raises(TypeError, match="copy"):
            database.will_change(copy)
    database.will_change(database.get(b"key"))


def test_the_encoding_of_a_loaded_hash_stays_once_it_was_asked_for():
    space = Keyspace()
    space.by_id[0].put(b"key", Hash({b"short": b"1", b"long": b"x" * 100}))
    rest(space.by_id[0])
    assert run(space, "OBJECT", "ENCODING", "key") == b"hashtable" and run(space, "HDEL", "key", "long") == 1
    assert run(space, "OBJECT", "ENCODING", "key") == b"hashtable"


@pytest.mark.parametrize("seed", range(6))
def test_blocks_load_straight_into_pages_in_any_order(small_pages, seed):
    rng, source, loaded, found, position = Random(seed), Keyspace(), Keyspace(), [], 0
    for number in range(300):
        key, deadline = b"%b%d" % (rng.choice([b"{a}", b"{b}", b""]), number), rng.choice([(), ("PX", number + 1)])
        run(source, *rng.choice([("SET", key, rng.choice(WORDS), *deadline), ("SADD", key, 1), ("APPEND", key, 1)]))
    while position <= POSITION_MAX:
        cut = blocks.cut(source.by_id[0], position, POSITION_MAX, keys_max=20)
        block = blocks.capture(source.by_id[0], cut, {})
        found.append(block.select([*range(len(block.keys))] * (2 if seed % 3 == 2 else 1)))
        position = cut.last + 1
    database = loaded.by_id[0]
    database.begin_packing()
    for block in rng.sample(found * 2, 2 * len(found)) if seed % 3 == 1 else found:
        blocks.load(database, block, CONFIG)
    assert database.resting.table.count > (150 if seed % 3 == 0 else -1)
    check_pages(database)
    check_counts(loaded)
    assert content(database) == content(source.by_id[0]) and loaded.next_due() == source.next_due()


def test_looks_at_all_keys_wake_none():
    space, database = filled(300, lambda number: ("SET", b"key:%d" % number, session(number), "PX", 1000))
    for command in ("KEYS *", "SCAN 0 COUNT 999 TYPE string", "RANDOMKEY", "EXISTS key:1", "TTL key:2", "TYPE key:3"):
        run(space, *command.split())
    Access(space, Random(1), 0, NOW_MS).build_key_order()
    assert len(cut_all(database)) == 300 and database.resting.woken_count == 0


def test_reads_wake_a_hot_key_and_never_raise_the_count(small_pages):
    space, database = filled(400)
    before = sum(database.counts()) - database.saved_bytes(True)
    for number in [*range(400), *[7] * databases.WAKING_READS]:
        assert run(space, "GET", b"key:%d" % number) == session(number)
    assert not database._record(b"key:7") and database.resting.woken_count <= 400 // databases.WAKING_READS + 1
    assert sum(database.counts()) - database.saved_bytes(True) == before
    rest(database)
    assert sum(database.counts()) - database.saved_bytes(True) <= before and database.resting.woken_bytes == 0


def test_overwrites_wake_a_hot_key_and_few_others():
    space, database = filled(400)
    for number in [*range(400), *[7] * databases.WAKING_OVERWRITES]:
        run(space, "SET", b"key:%d" % number, session(number + 1), now_ms=NOW_MS + 8 * number)
    assert not database._record(b"key:7") and database.resting.woken_count <= 400 // databases.WAKING_OVERWRITES + 1
    assert len(database.uses.recent) == database.resting.woken_count
    for number in range(400):
        key = b"key:%d" % number
        assert (database.peek(key), database.last_use(key, 0)) == (session(number + 1), NOW_MS + 8 * number)
    check_counts(space)


def test_the_count_of_packed_keys_is_close_to_their_memory():
    filled(compression.SAMPLE_COUNT + 1)  # loads zstd
    before, database = allocated_bytes(), Keyspace().by_id[1]
    for number in range(20_000):
        database.put(key := b"{%d}:%d" % (number % 100, number), session(number))
        database.set_deadline(key, NOW_MS + number)
        rest(database)
    counted = sum(database.counts()) - database.saved_bytes(True) - databases.USE_BYTES * 20_000
    assert counted == pytest.approx(allocated_bytes() - before, rel=0.25) and counted < 20_000 * len(session(1))


def test_memory_usage_is_near_what_deleting_frees_and_hides_how_one_value_compresses(small_pages):
    space, database = filled(400)
    run(space, "SET", "key:999", Random(1).randbytes(len(session(399))))
    rest(database)
    usage, before = run(space, "MEMORY", "USAGE", "key:399"), sum(database.counts()) - database.saved_bytes(True)
    assert run(space, "MEMORY", "USAGE", "key:999") == usage
    run(space, "DEL", "key:399")
    freed = before - sum(database.counts()) + database.saved_bytes(True)
    assert usage == pytest.approx(freed - databases.USE_BYTES - (350 - 5), rel=0.2), "a slot's tables go too"


def test_idle_times_outlast_resting_and_waking():
    space = Keyspace()
    database = space.by_id[0]
    for number in range(100):
        run(space, "SET", number, "value", now_ms=NOW_MS + 1000 * number)
    rest(database, now_ms=NOW_MS + 10**6)
    run(space, "GET", 10, now_ms=NOW_MS + 500_000)
    database.notes_uses = False
    run(space, "GET", 11, now_ms=NOW_MS + 500_000)
    database.notes_uses = True
    database.get(b"12")
    for _ in range(2):
        idle = [run(space, "OBJECT", "IDLETIME", number, now_ms=NOW_MS + 600_000) for number in range(100)]
        assert idle == [100 if number == 10 else 600 - number for number in range(100)]
        rest(database, now_ms=NOW_MS + 10**6)
    assert not database.uses.recent


def test_use_counts_outlast_resting_but_not_deletion():
    space = Keyspace()
    database, space.config.counts_uses = space.by_id[0], True
    database.count_uses(Random(1))
    for command in [("SET", "other", 1), *[("INCR", "key")] * 300]:
        run(space, *command)
    count = run(space, "OBJECT", "FREQ", "key")
    for command in (("GET", "key"), ("SET", "key", 1), ("TYPE", "key")):
        rest(database)
        run(space, *command)
        assert 7 < count <= run(space, "OBJECT", "FREQ", "key") <= count + 2
    assert run(space, "OBJECT", "FREQ", "key", now_ms=NOW_MS + 180_000) == run(space, "OBJECT", "FREQ", "key") - 3
    run(space, "DEL", "key")
    run(space, "SET", "key", 1)
    assert run(space, "OBJECT", "FREQ", "key") <= 6


@pytest.mark.parametrize("name", [name for name, policy in POLICIES.items() if policy])
def test_every_policy_chooses_among_resting_keys(name):
    space, policy = Keyspace(), POLICIES[name]
    database = space.by_id[0]
    database.count_uses(Random(1) if name.endswith("lfu") else None)
    for number in range(400):
        deadline = ("PX", 10**6 + number) if number % 2 else ()
        for _ in range(1 + number // 200):
            run(space, "SET", number, "value", *deadline, now_ms=NOW_MS + 100 * number)
    rest(database)
    chooser, gone = Chooser(space, Random(1)), []
    for _ in range(60):
        gone.append(int(chooser.choose(policy, 5, NOW_MS + 40_000)[1]))
        assert database.remove(b"%d" % gone[-1])
    assert all(number % 2 for number in gone) == policy.only_volatile and database.resting.woken_count == 0
    old_count = sum(number < 200 for number in gone)
    assert 15 < old_count < 45 if name.endswith("random") else old_count > 55


def test_random_keys_are_uniform(small_pages):
    _, database = filled(60, lambda number: ("SET", b"{%d}%d" % (number < 10, number), 1))
    database.get(b"{0}33")
    rng = Random(1)
    counts = Counter(database.random_key(rng) for _ in range(6000))
    assert len(counts) == 60 and min(counts.values()) > 60 and max(counts.values()) < 150


def test_a_page_is_loaded_into_a_large_slot_without_a_copy_of_all_starts():
    pages, one = table.PageTable(), page.new_page([0], [page.new_record(0, b"key", b"value", 0, 0)])
    for start in range(20_000):
        pages.append(0, 2 * start, one)
    tracemalloc.start()
    peaks = []
    for start in range(20_000, 20_010):
        tracemalloc.reset_peak()
        pages.append(0, 2 * start, one)
        peaks.append(tracemalloc.get_traced_memory()[1] - tracemalloc.get_traced_memory()[0])
    tracemalloc.stop()
    assert sorted(peaks)[5] < 1000 and pages.page_at(0, 777)[1:] == (776, 777)


def test_names_with_one_checksum_stay_awake_when_their_page_is_full(small_pages, monkeypatch):
    for module in (page, table):
        monkeypatch.setattr(module, "_crc32", lambda key: 7)
    database = Keyspace().by_id[0]
    for number in range(20):
        database.put(b"{a}%d" % number, b"%d" % number)
    rest(database)
    assert database.resting.table.count == table.PAGE_KEYS_MAX
    assert [database.stored(b"{a}%d" % number) for number in range(20)] == [b"%d" % number for number in range(20)]


def test_only_bodies_that_gain_are_compressed(small_pages):
    compressor, rng = filled(50)[1].resting.compressor, Random(1)
    assert not compression.Compressor().compress(session(99))
    compressed = compressor.compress(session(99))
    assert len(compressed) < len(session(99)) // 2 and compressor.expand(compressed, 0) == session(99)
    assert not any(compressor.compress(rng.randbytes(100)) for _ in range(100))
    assert sum(compression._looks_random(rng.randbytes(100)) for _ in range(100)) > 85
    assert not compression._looks_random("Пользователь вошёл в систему из нового города".encode())
    assert compression.Compressor(compressor.dictionary).compress(session(99)) == compressed


def test_a_damaged_dictionary_costs_no_value(small_pages):
    dictionary, rng = filled(50)[1].resting.compressor.dictionary, Random(1)
    for at in [*range(200), *rng.sample(range(len(dictionary)), 50)]:
        flipped = dictionary[:at] + bytes([dictionary[at] ^ 1 << rng.randrange(8)]) + dictionary[at + 1 :]
        for damaged in (flipped, dictionary[:at]):
            database = Keyspace().by_id[1]
            database.begin_packing().compressor.takes(damaged)
            for number in range(3):
                database.put(b"%d" % number, session(number))
            rest(database)
            assert [database.get(b"%d" % number) for number in range(3)] == [session(number) for number in range(3)]


def test_the_dictionary_goes_with_a_flush_and_with_the_last_key(small_pages):
    space, database = filled(50)
    run(space, "FLUSHALL")
    assert database.resting is None and not space.packing()
    space, database = filled(50)
    run(space, "DEL", *list(database.keys()))
    assert database.resting is None and not space.packing() and database.counts() == (0, 0)
