"""The packed form: its bytes, its validation, and that it follows a collection's content through any history."""

import math
import struct
from contextlib import ExitStack
from random import Random

import pytest

from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.data.encoding import decode_apart, decode_value, encode_apart, encode_packed, encode_value
from makoredis.data.keyspace import Keyspace
from makoredis.data.sizes import memory_bytes
from makoredis.data.values import Hash, List, Set, SortedSet, packed
from makoredis.data.values.list_blocks import joined, length_of
from makoredis.data.values.packed_index import INDEXED_FROM
from makoredis.data.values.scan_dict import ScanDict, scan_keys
from tests.recount import check_counts
from tests.swarm.limits import set_limit
from tests.unit.data.test_counts import COMMANDS

EDGES = [sign * 2**bits + step for bits in (0, 7, 8, 15, 31, 55, 62, 63) for sign in (1, -1) for step in (-1, 0, 1)]
ODD = [b"", b"-", b"-0", b"00", b"01", b"+1", b"1.0", b"1 ", b"9" * 20, b"\x7f", b"\x81\x01", "é😀".encode()]
TEXTS = list(dict.fromkeys([*(b"%d" % each for each in EDGES), *ODD, b"x" * 126, b"x" * 127, b"x" * 300]))
SCORES = [-math.inf, -(2.0**53) - 2, -(2.0**53), -1.5, -0.0, 5e-324, 1.0, 128.0, 2.0**53, 2.0**63, math.inf]


def test_every_element_and_score_is_read_back_and_found():
    body = packed.pack(TEXTS)
    assert packed.unpack(body, 0, len(TEXTS)) == TEXTS
    assert packed.checked_sizes(body) == (len(TEXTS), sum(map(len, TEXTS)))
    ranks = [packed.find(body, packed.entry_of(text), False, 0, len(body))[1] for text in TEXTS]
    assert ranks == list(range(len(TEXTS)))
    for score in [*SCORES, 0.0]:
        assert repr(packed.score_at(packed.score_entry(score), 0)) == repr(score)


def samples():
    return [
        Hash(dict(zip(TEXTS, reversed(TEXTS)))),
        Set(TEXTS),
        SortedSet({text: SCORES[at % len(SCORES)] for at, text in enumerate(TEXTS)}),
        List(TEXTS),
        List([b"%d" % number for number in range(700)]),
    ]


@pytest.mark.parametrize("value", samples(), ids=lambda value: type(value).__name__)
def test_a_packed_body_loads_like_a_row(value):
    tag, body = encode_packed(value)
    loaded, from_row = decode_apart(tag, body), decode_apart(*encode_apart(value))
    assert tag in b"1234" and encode_packed(loaded) == (tag, body) and encode_value(loaded) == encode_value(value)
    assert (loaded.form, memory_bytes(loaded)) == (from_row.form, memory_bytes(from_row))
    assert loaded.encoding(DataConfig()) == from_row.encoding(DataConfig())


def test_other_values_keep_the_bodies_of_rows():
    expiring = Hash({b"field": b"value"})
    expiring.set_deadline(b"field", 5)
    large = Set([b"%d" % number for number in range(2000)])
    for value in (b"text", bytearray(b"text"), expiring, large, List([b"a", bytes(2000)]), Hash({b"a": bytes(2000)})):
        assert encode_packed(value) == encode_apart(value)


@pytest.mark.parametrize(
    ("tag", "body"),
    [
        *((tag, body) for tag in b"1234" for body in (b"", b"\x02a", b"\x7f\x00", b"\x80\x80", b"\x89" + bytes(9))),
        *((tag, entry + b"\x81\x02") for tag in b"1234" for entry in (b"\x011", b"\x82\x00\x01", b"\x7f\x00\x01a")),
        (ord("1"), b"\x01a"),
        (ord("1"), b"\x01a\x01b\x01a\x01c"),
        (ord("2"), b"\x01a\x01b\x01a"),
        (ord("3"), b"\x01a"),
        (ord("3"), b"\x01a\x01b"),
        (ord("3"), b"\x01a\x81\x01\x01a\x81\x02"),
        (ord("3"), b"\x01a\x81\x02\x01b\x81\x01"),
        (ord("3"), b"\x01b\x81\x01\x01a\x81\x01"),
        (ord("3"), b"\x01a\x88\x7f" + bytes(7)),
        (ord("3"), b"\x01a" + struct.pack(">Bd", 8, math.nan)),
        (ord("3"), b"\x01a" + struct.pack(">Bd", 8, 1.0)),
    ],
)
def test_a_malformed_body_is_refused(tag, body):
    with pytest.raises(ValueError, match="packed"):
        decode_apart(tag, body)


def test_a_damaged_body_is_refused_or_is_a_sound_value():
    rng = Random(1)
    for value in samples()[:4]:
        tag, body = encode_packed(value)
        for _ in range(150):
            damaged = bytearray(body[: rng.choice([len(body), rng.randrange(1, len(body))])])
            damaged[rng.randrange(len(damaged))] = rng.randrange(256)
            try:
                loaded = decode_apart(tag, bytes(damaged))
            except ValueError:
                continue
            assert encode_packed(decode_value(encode_value(loaded))) == (tag, damaged)


def test_a_body_beyond_the_limits_is_unpacked():
    numbers = [b"%d" % number for number in range(2400)]
    assert list(decode_apart(ord("2"), packed.pack(numbers))) == numbers
    assert decode_apart(ord("1"), packed.pack(numbers)).flat() == numbers
    assert list(decode_apart(ord("3"), packed.pack(numbers))) == numbers[::2]


def test_a_scan_without_an_index_has_the_same_cursors():
    keys, cursor = [b"%d" % number for number in range(300)], 0
    indexed = ScanDict(dict.fromkeys(keys, True))
    for count in (1, 7, 100, 191, 10):
        following, pairs = indexed.scan(cursor, count)
        assert scan_keys(keys, cursor, count) == (following, [key for key, _ in pairs])
        cursor = following
    assert cursor == 0


def hash_step(rng, model, names, is_growing, value):
    if not is_growing:
        for name in names:
            model.pop(name, None)
        return "HDEL", *names
    pairs = [(name, value()) for name in names]
    model.update(pairs)
    return "HSET", *(word for pair in pairs for word in pair)


def set_step(rng, model, names, is_growing, value):
    for name in names:
        model.setdefault(name) if is_growing else model.pop(name, None)
    return "SADD" if is_growing else "SREM", *names


def sorted_set_step(rng, model, names, is_growing, value):
    if is_growing:
        pairs = [(name, rng.choice([-1.5, 1.0, 2.0, rng.random(), math.inf])) for name in names]
        model.update(pairs)
        return "ZADD", *(word for name, score in pairs for word in (repr(score).encode(), name))
    if rng.random() < 0.5:
        return "ZREM", *hash_step(rng, model, names, False, value)[1:]
    start = rng.randrange(len(model) + 1)
    for _, name in sorted((score, name) for name, score in model.items())[start : start + len(names)]:
        del model[name]
    return "ZREMRANGEBYRANK", b"%d" % start, b"%d" % (start + len(names) - 1)


def check_against(value, model, probe):
    if isinstance(value, Hash):
        assert value.fields == model and value.get(probe) == model.get(probe)
    elif isinstance(value, SortedSet):
        ordered = sorted(model, key=lambda name: (model[name], name))
        assert list(value.items()) == [(name, model[name]) for name in ordered]
        assert value.rank(probe) == (ordered.index(probe) if probe in model else None)
        assert value.rank_of_score(1.0, True) == sum(score <= 1 for score in model.values())
    else:
        assert sorted(value) == sorted(model)
    assert len(value) == len(model) and (probe in value) == (probe in model)
    assert value.packed == decode_value(encode_value(value)).packed


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize(
    ("step", "size"),
    [*((step, 3) for step in (hash_step, set_step, sorted_set_step)), (hash_step, 1100), (set_step, 1100),
     (sorted_set_step, 280)],
)  # fmt: skip
def test_the_form_follows_the_content_across_each_limit_and_through_undos(step, size, seed):
    """A small collection crosses the limit of its bytes, and a full one that of its length."""
    rng, access, model, history, forms = Random(seed), Access(Keyspace(1), Random(0)), {}, [], set()
    pool = [*TEXTS[-8:], b"y" * 900, b"z" * 1500] if size == 3 else [*TEXTS, *(b"m%d" % at for at in range(2 * size))]

    def run(names, is_growing):
        name, *words = step(rng, model, names, is_growing, lambda: rng.choice(pool[-9:]))
        COMMANDS[name].handler(access, b"key", *words)

    def order():
        value = access.database.get(b"key")
        return None if value is None or (isinstance(value, Hash) and size > 3) else encode_value(value)

    run(pool[:size], True)
    for _ in range(150 if size == 3 else 40):
        if history and rng.random() < 0.3:
            count, model, counts, encoded = history.pop()
            access.rollback_to(count, count)
            assert (access.space.counts(), order()) == (counts, encoded)
        else:
            history.append((len(access.effects), dict(model), access.space.counts(), order()))
            is_growing = len(model) <= size + rng.randrange(-2, 3)
            names = pool if is_growing else list(model)
            run(rng.sample(names, min(len(names), rng.choice([1, 1, 2, 5, 40]))), is_growing)
        if model:
            check_against(access.database.get(b"key"), model, rng.choice(pool))
            forms.add(bool(access.database.get(b"key").packed))
        check_counts(access.space)
    assert forms == {False, True}


@pytest.mark.parametrize("length_max", [2, 5, INDEXED_FROM + 3])
@pytest.mark.parametrize(
    ("limit", "command", "words"),
    [
        ("values.set.PACKED_MEMBERS_MAX", "SADD", []),
        ("values.sorted_set.PACKED_MEMBERS_MAX", "ZADD", [b"1"]),
        ("values.hash.PACKED_FIELDS_MAX", "HSET", [b"1"]),
    ],
)
def test_growing_loading_and_undoing_obey_the_same_limit_of_length(limit, command, words, length_max):
    """A workspace changes a borrowed value and undoes that, and the value's own database is not told."""
    with ExitStack() as stack:
        set_limit(stack, limit, length_max)
        home, workspace = Access(Keyspace(1), Random(0)), Access(Keyspace(1), Random(0))
        for length in range(1, length_max + 4):
            name = b"m%d" % length
            COMMANDS[command].handler(home, b"key", *([name, *words] if command == "HSET" else [*words, name]))
            value = home.database.get(b"key")
            home.database.tally.settle()
            workspace.database.put(b"key", value)
            COMMANDS[command].handler(workspace, b"key", *words, b"other")
            workspace.rollback()
            check_counts(home.space)
            assert memory_bytes(value) == memory_bytes(decode_value(encode_value(value)))
            if command == "SADD":
                assert memory_bytes(value) == memory_bytes(Set.from_packed(packed.pack(value.members)))


def test_an_undone_removal_keeps_the_order_of_a_full_packed_hash():
    access = Access(Keyspace(1), Random(0))
    COMMANDS["HSET"].handler(access, b"key", *(b"%d" % number for number in range(1024)))
    before = access.database.get(b"key").packed
    COMMANDS["HDEL"].handler(access, b"key", b"600", b"0", b"1022", b"602")
    COMMANDS["HSET"].handler(access, b"key", b"4", b"other", b"new", b"1")
    access.rollback_to(1, 1)
    assert access.database.get(b"key").packed == before


@pytest.mark.parametrize(("size", "longest"), [(INDEXED_FROM, 9), (INDEXED_FROM, 300), (490, 126)])
def test_the_index_of_a_hash_follows_its_pairs(size, longest):
    rng, model = Random(size), {b"%d" % at: bytes(min(longest, 126)) for at in range(size)}
    value = Hash(dict(model))
    for _ in range(150):
        field = b"%d" % rng.randrange(size + 20)
        if len(model) >= size and rng.random() < 0.6:
            assert value.remove(field) == ((model.pop(field), 0) if field in model else None)
        else:
            field = rng.choice([field, b"new%d" % rng.randrange(40)])
            old, model[field] = model.get(field), bytes(rng.choice([0, 9, longest]))
            assert value.put(field, model[field]) == old
    assert all(value.get(field) == content for field, content in model.items()) and b"missing" not in value
    assert value._packed == Hash(dict(model))._packed == Hash.from_packed(value.packed)._packed != b""


@pytest.mark.parametrize("seed", range(4))
def test_a_list_of_short_and_long_elements_keeps_its_blocks_full(seed):
    rng, config = Random(seed), DataConfig()
    pool = [b"1", b"1", b"1", b"ab", b"-70000", b"x" * 200, b"y" * 1024, *[b"z" * 1025] * (seed % 2)]
    model = rng.choices(pool, k=600)
    value = List(model)
    for _ in range(200):
        at, element, left = rng.randrange(len(model)), rng.choice(pool), rng.random() < 0.5
        match rng.randrange(5):
            case 0:
                assert value.set(at, element, config) == model[at]
                model[at] = element
            case 1:
                value.insert(at, element, config)
                model.insert(at, element)
            case 2:
                found = list(value.positions(element, left))
                assert found == sorted((at for at, each in enumerate(model) if each == element), reverse=not left)
                for index in sorted(found[:30], reverse=True):
                    del model[index]
                value.remove(sorted(found[:30]), config)
            case 3:
                some = rng.choices(pool, k=rng.choice([1, 1, 80]))
                value.push(left, some, config)
                model = some[::-1] + model if left else model + some
            case 4:
                assert value.end(left) == value.pop(left, config) == model.pop(0 if left else -1)
        assert list(value) == model and sum(map(length_of, value.blocks)) == len(value)
    fresh = List(model)
    assert (memory_bytes(value), encode_packed(value)) == (memory_bytes(fresh), encode_packed(fresh))
    assert len(value.blocks) <= 2 * len(fresh.blocks)
    assert sum(joined(*pair) is not None for pair in zip(value.blocks, value.blocks[1:])) <= len(value.blocks) // 8


@pytest.mark.parametrize("count", [1, 8, 23, 24, 60])
def test_a_repeated_name_is_found_wherever_it_is(count):
    names = [*dict.fromkeys([*TEXTS[:count], *(b"%d:name" % number for number in range(count))])][:count]
    assert list(Set.from_packed(packed.pack(names))) == names
    assert Hash.from_packed(packed.pack([word for name in names for word in (name, names[0])])).names() == names
    for name in names:
        with pytest.raises(ValueError, match="repeats"):
            Set.from_packed(packed.pack([*names, name]))
        with pytest.raises(ValueError, match="repeats"):
            Hash.from_packed(packed.pack([word for each in (*names, name) for word in (each, b"value")]))


def test_only_the_shortest_form_of_an_integer_is_valid():
    for number in [sign * (1 << bits) + step for sign in (1, -1) for bits in range(63) for step in (-1, 0, 1)]:
        entry = packed.integer_entry(number)
        assert packed.checked_sizes(entry) == (1, len(b"%d" % number)) and packed.text_at(entry, 0) == b"%d" % number
        longer = bytes([entry[0] + 1]) + number.to_bytes(len(entry), "big", signed=True)
        for decode, body in [(List.from_packed, longer), (SortedSet.from_packed, b"\x01m" + longer)]:
            with pytest.raises(ValueError, match="packed"):
                decode(body)
        if abs(number) <= 1 << 53:
            assert SortedSet.from_packed(b"\x01m" + entry).scores(0, 1) == [number]
        else:
            with pytest.raises(ValueError, match="malformed score"):
                SortedSet.from_packed(b"\x01m" + entry)


def test_a_name_is_compared_without_its_neighbours():
    with pytest.raises(ValueError, match="repeats"):
        Set.from_packed(packed.pack([b"a", b"", b"b", b""]))
    assert Hash.from_packed(packed.pack([b"a:xy", b"b:xy", b"b:xy", b""])).names() == [b"a:xy", b"b:xy"]
