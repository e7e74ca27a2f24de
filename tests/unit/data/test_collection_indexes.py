"""A command on a large collection costs what it touches, and a scan misses nothing."""

import sys
from functools import cache
from itertools import accumulate
from random import Random

import pytest

from makoredis.commands.registry import load
from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.data.encoding import decode_value, encode_value
from makoredis.data.keyspace import Keyspace
from makoredis.data.values import List
from makoredis.data.values.block_lengths import BlockLengths
from makoredis.data.values.scan_dict import scan_keys
from makoredis.data.values.scan_index import ScanIndex
from makoredis.data.values.sorted_set import SortedSet


def run(access, line, *more):
    name, *arguments = line.split()
    return load()[name].handler(access, *map(str.encode, arguments), *more)


def names(count, start=0):
    return [b"m%d" % at for at in range(start, count)]


def new_access():
    return Access(Keyspace(1), Random(1))


@pytest.mark.parametrize("seed", range(3))
def test_block_lengths_follow_a_list(seed):
    rng = Random(seed)
    model = [rng.randint(1, 9) for _ in range(rng.choice([0, 40, 1500]))]
    lengths = BlockLengths(model.copy())
    for _ in range(1500):
        start = rng.choice([0, len(model), rng.randint(0, len(model))])
        stop = min(len(model), start + rng.choice([0, 1, 2, 2, 70, 70, 3000 * (rng.random() < 0.05)]))
        model[start:stop] = new = [rng.randint(1, 9) for _ in range(rng.choice([0, 1, 2, 100]))]
        lengths.replace(start, stop, new)
        if model:
            number = rng.randrange(len(model))
            model[number] += 1
            lengths.add(number, 1)
            before, number = [0, *accumulate(model)], rng.randrange(len(model))
            offset = rng.randrange(model[number])
            assert (lengths.before(number), lengths.locate(before[number] + offset)) == (
                before[number],
                (number, offset),
            )


@pytest.mark.parametrize("seed", range(3))
def test_a_long_list_keeps_its_index_through_every_change(seed):
    rng, config = Random(seed), DataConfig()

    def some(count):
        return [b"%d" % rng.getrandbits(30) * rng.choice([1, 90, 90, 200]) for _ in range(count)]

    model = some(1500)
    value = List(model)
    for _ in range(600):
        at, count, left, kind = rng.randrange(len(model)), rng.choice([1, 1, 9]), rng.random() < 0.5, rng.randrange(5)
        if kind == 0:
            value.push(left, new := some(count), config)
            model = new[::-1] + model if left else model + new
        elif kind == 1:
            value.pop(left, config) if count == 1 else value.pop_many(left, count, config)
            model = model[count:] if left else model[:-count]
        elif kind == 2:
            model.insert(at, *some(1))
            value.insert(at, model[at], config)
        elif kind == 3:
            model[at : at + 1] = some(1)
            value.set(at, model[at], config)
        else:
            gone = sorted(rng.sample(range(len(model)), min(count, 2)))
            assert value.remove(gone, config) == [model.pop(each) for each in reversed(gone)][::-1]
        at = rng.randrange(len(model))
        assert value[at] == model[at]
    assert list(value) == model and value._lengths is not None


@pytest.mark.parametrize("first", [0, 100, 900])
def test_a_scan_index_answers_as_a_sort_of_all_names_would(first):
    rng, model = Random(first), names(first)
    index, unused = ScanIndex(model), names(2000, first)
    for size in (1000, 30, 300, 0):
        while len(model) != size:
            if len(model) < size:
                model.append(unused.pop())
                index.add(model[-1])
            else:
                index.remove(model.pop(rng.randrange(len(model))))
            cursor, count = rng.choice([0, rng.getrandbits(32), 2**64 - 1]), rng.choice([1, 10, 100])
            assert index.scan(cursor, count) == scan_keys(model, cursor, count)
    assert len(index._buckets) == 2


def scanned(access, cursor=b"0", calls=10_000, command="SSCAN s"):
    found = set()
    for _ in range(calls):
        cursor, some = run(access, command, cursor, *[b"NOVALUES"] * command.startswith("H"))
        found.update(some)
        if cursor == b"0":
            break
    return cursor, found


@pytest.mark.parametrize("size", [300, 2000, 3000])
@pytest.mark.parametrize("line", ["RENAME other s", "SUNIONSTORE s other s", "COPY other s REPLACE"])
def test_a_scan_misses_nothing_of_a_set_that_is_replaced(size, line):
    access, members = new_access(), names(size)
    run(access, "SADD s", *members)
    run(access, "SADD other", *Random(1).sample(members, size))
    cursor, found = scanned(access, calls=size // 20)
    run(access, line)
    assert cursor != b"0" and found | scanned(access, cursor)[1] == set(members)


@pytest.mark.parametrize(("add", "remove", "scan"), [("SADD s", "SREM s", "SSCAN s"), ("HSET s", "HDEL s", "HSCAN s")])
def test_a_scan_follows_changes_and_their_rollback(add, remove, scan):
    def words(members):
        return [word for member in members for word in [member] * (1 + add.startswith("H"))]

    access = new_access()
    run(access, add, *words(names(2000)))
    access = Access(access.space, Random(1))
    run(access, add, *words(names(3000)))
    run(access, remove, *names(1500))
    assert scanned(access, command=scan)[1] == set(names(3000, 1500))
    for undo in reversed(access.undo):
        undo.apply(access.space)
    assert scanned(access, command=scan)[1] == set(names(2000))


@cache
def filled(size):
    access, members = new_access(), names(size)
    run(access, "RPUSH q", *[b"%0900d" % (at % 9) for at in range(size)])
    run(access, "LINDEX q 1000" if size < 4000 else "LLEN q")  # a short list makes its index at the first use
    run(access, "HSET h", *[word for member in members for word in (member, b"1")])
    run(access, "SADD s", *members)
    run(access, "GEOADD z", *[word for member in members for word in (b"10", b"50", member)])
    run(access, "ZRANK z m5")
    access.database.put(b"loaded", decode_value(encode_value(access.get(b"h"))))
    return access.space


def steps(size, line):
    """Returns how many lines of Python a command runs, and how many members it takes from a sorted set."""
    access, count = Access(filled(size), Random(1)), 0

    def trace(frame, event, argument):
        nonlocal count
        count += len(argument) if event == "return" and frame.f_code is SortedSet.members.__code__ else 1
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        run(access, line)
    finally:
        sys.settrace(before)
    return count


@pytest.mark.parametrize(
    "line",
    [
        "LPOP q 100",
        "LRANGE q 0 99",
        "LTRIM q 100 -1",
        "RPOP q 100",
        "LINDEX q 1200",
        pytest.param(f"LREM q 2 {3:0900d}", id="LREM"),
        "HSCAN h 0",
        "HSCAN loaded 0",
        "SSCAN s 0",
        "SDIFF s s",
        "ZINTERCARD 2 z z LIMIT 3",
        "GEOSEARCH z FROMLONLAT 10 50 BYRADIUS 1 km COUNT 3 ANY",
    ],
)
def test_work_does_not_grow_with_the_collection(line):
    assert steps(30_000, line) < 2 * steps(2500, line)
