"""The index of packed collections changes neither their order nor their stored bytes, which earlier releases share."""

from random import Random

import pytest

from makoredis.data.access import Access
from makoredis.data.encoding import decode_apart, encode_packed
from makoredis.data.keyspace import Keyspace
from makoredis.data.sizes import PACKED_BYTES, memory_bytes
from makoredis.data.values import Hash, Set, packed
from makoredis.data.values.packed_index import INDEXED_FROM, PAIRS_INDEXED_FROM
from makoredis.data.values.scan_dict import scan_keys
from tests.recount import check_counts
from tests.unit.data.test_counts import COMMANDS
from tests.unit.data.test_packed_collections import TEXTS


def run(access, name, *words):
    return COMMANDS[name].handler(access, *words)


def change_set(access, rng, model, names, is_growing):
    members = list(model)
    for name in names:
        if is_growing and name not in members:
            members.append(name)
        elif not is_growing and name in members:
            members[members.index(name)] = members[-1]
            members.pop()
    assert run(access, "SADD" if is_growing else "SREM", b"k", *names) == abs(len(members) - len(model))
    return dict.fromkeys(members, b"")


def change_hash(access, rng, model, names, is_growing):
    if not is_growing:
        assert run(access, "HDEL", b"k", *names) == len(model.keys() & names)
        return {name: entry for name, entry in model.items() if name not in names}
    pairs = [(name, rng.choice(TEXTS)) for name in names]
    assert run(access, "HSET", b"k", *sum(pairs, ())) == len(names - model.keys())
    return model | {name: packed.entry_of(value) for name, value in pairs}


def change_sorted_set(access, rng, model, names, is_growing):
    if not is_growing:
        assert run(access, "ZREM", b"k", *names) == len(model.keys() & names)
        return {name: entry for name, entry in model.items() if name not in names}
    pairs = [(rng.choice([b"-inf", b"0", b"1", b"2.5", b"%d" % rng.randrange(999)]), name) for name in names]
    assert run(access, "ZADD", b"k", *sum(pairs, ())) == len(names - model.keys())
    model = model | {name: packed.score_entry(float(score)) for score, name in pairs}
    return dict(sorted(model.items(), key=lambda pair: (packed.score_at(pair[1], 0), pair[0])))


@pytest.mark.sample(3)
@pytest.mark.parametrize("size", [INDEXED_FROM, PAIRS_INDEXED_FROM, 250])
@pytest.mark.parametrize("change", [change_set, change_hash, change_sorted_set])
def test_changes_and_undos_give_the_bytes_of_a_model(change, size):
    rng, access, history = Random(size), Access(Keyspace(1), Random(0)), []
    forms = (b"m%d", b"member:%03d", b"member:%04d", b"%d", b"-7%d00")
    pool = [*TEXTS, *(form % at for at in range(size // 2) for form in forms)]
    model = change(access, rng, {}, pool[:size], True)
    for _ in range(120):
        if history and rng.random() < 0.3:
            count, model = history.pop()
            access.rollback_to(count, count)
        else:
            history.append((len(access.effects), model))
            names = rng.choices(rng.choice([pool, pool, list(model)[-9:]]), k=rng.choice([1, 1, 2, 9, 40]))
            model = change(access, rng, model, names, len(model) < size)
        value = access.database.get(b"k")
        assert value.packed == b"".join(packed.entry_of(name) + rest for name, rest in model.items())
        assert value._packed == decode_apart(*encode_packed(value))._packed
        assert all((name in value) == (name in model) for name in [bytes(70_000), *rng.sample(pool, 20)])
        check_counts(access.space)


def test_offsets_beyond_two_bytes():
    fields = {b"f%063d" % at: b"v%063d" % at for at in range(512)}
    value = Hash(dict(fields))
    assert len(value.packed) > 1 << 16 and value.get_all(list(fields)) == list(fields.values())


@pytest.mark.parametrize("count", [1, 10, 599, 600])
def test_a_scan_by_marks_has_the_cursors_of_any_other(count):
    names = [b"plumless", b"buckeroo", *(b"%d" % at for at in range(598))]  # the first two have one CRC-32
    value, cursor = Hash(dict.fromkeys(names, b"")), None
    while cursor != 0:
        found = value.scan(cursor or 0, count)
        assert found == scan_keys(names, cursor or 0, count)
        cursor = found[0]
    assert value.scan(2**64 - 1, count) == (0, [])


@pytest.mark.parametrize("form", [b"%d", b"7%d31", b"m%03d", b"member:%03d", b"member:%04d"])
def test_the_index_adds_less_than_a_tenth_to_a_set(form):
    value = Set([form % at for at in range(500)])
    assert memory_bytes(value) < 1.1 * (PACKED_BYTES + len(value.packed))


@pytest.mark.parametrize("size", [1, 30, PAIRS_INDEXED_FROM - 1, 500, 1090])
def test_many_values_of_other_lengths_match_a_dict(size, seed=0):
    rng, access, history = Random(size + seed), Access(Keyspace(1), Random(0)), []
    pool = [rng.choice([b"%d", b"f%d", b"%d:one-suffix"]) % at for at in range(size + 12)] + TEXTS
    model = dict.fromkeys(pool[:size], b"v" * rng.choice([1, 50, 120]))
    run(access, "HSET", b"k", *sum(model.items(), ()))
    for _ in range(40):
        names = rng.choices(rng.choice([pool, list(model)]), k=rng.choice([1, 2, 13, 40]))
        if history and rng.random() < 0.3:
            count, model = history.pop()
            access.rollback_to(count, count)
        else:
            history.append((len(access.effects), model))
            pairs = [(name, rng.choice([*TEXTS, bytes(rng.randrange(600))])) for name in names]
            assert run(access, "HSET", b"k", *sum(pairs, ())) == len(names - model.keys())
            model = model | dict(pairs)
        value, built = access.database.get(b"k"), Hash(dict(model))
        assert value.fields == model and value.get_all(pool) == [model.get(name) for name in pool]
        assert (value._packed, memory_bytes(value)) == (built._packed, memory_bytes(built))
        check_counts(access.space)
