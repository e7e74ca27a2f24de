"""The sparse array against a dict, its views, its stored forms and its costs."""

import sys
import tracemalloc
from io import BytesIO
from random import Random

import pytest

from makoredis.data import digest, parts, sizes
from makoredis.data.config import DataConfig
from makoredis.data.encoding import decode_value, encode_value
from makoredis.data.keyspace import Keyspace
from makoredis.data.rdb import payload, types
from makoredis.data.rdb.decode import read_value
from makoredis.data.rdb.steps import value_pieces
from makoredis.data.rdb_io.errors import BadFormat
from makoredis.data.rdb_io.reader import Reader
from makoredis.data.values.array import INDEX_MAX, SLICE_SIZE, Array, array_of
from tests.compat.harness import InProcessSide, arguments


def index(rng):
    return rng.choice((0, SLICE_SIZE - 10, 1 << 40, INDEX_MAX - 19)) + rng.randrange(20)


def test_it_is_a_sorted_dict_and_its_copies_stay_as_they_were():
    rng, value, expected, copies = Random(1), Array(), {}, []
    for step in range(3000):
        start, end = index(rng), index(rng)
        inside = [at for at in sorted(expected, reverse=start > end) if min(start, end) <= at <= max(start, end)]
        assert list(value.items(start, end)) == [(at, expected[at]) for at in inside]
        if rng.random() < 0.9:
            assert value.put(start, b"%d" % step) == expected.get(start)
            expected[start] = b"%d" % step
        elif rng.random() < 0.5:
            value.put_back(value.remove(min(start, end), max(start, end)))
        else:
            value.remove(min(start, end), max(start, end))
            expected = {at: each for at, each in expected.items() if at not in inside}
        if step % 50 == 0:
            copies.append((value.copy(), sorted(expected.items())))
        assert (len(value), value.span()) == (len(expected), max(expected, default=-1) + 1)
        assert value.payload_bytes == sum(map(len, expected.values()))
    assert all(list(copy.items()) == items for copy, items in copies)


def test_each_form_shows_the_moment_at_which_it_began():
    indexes = [*range(3000), *range(1 << 50, 1 << 51, 1 << 40), INDEX_MAX]
    value, space = array_of(indexes, [b"%d" % at for at in indexes], INDEX_MAX + 1), Keyspace()
    space.by_id[0].put(b"k", value)
    before, total = encode_value(value), digest.total(digest.key_terms(space, 0, b"k"))
    frozen, terms, (form, pieces) = parts.freeze(value), digest.key_terms(space, 0, b"k"), value_pieces(value, space)
    value.remove(5, 1 << 50)
    value.put(0, b"later")
    value.cursor = 3
    assert encode_value(parts.load_all(b"k", frozen)) == before == encode_value(decode_value(before))
    assert encode_value(read_value(Reader(BytesIO(), b"".join(pieces)), form, types.VERSION_MAX)) == before
    assert digest.total(terms) == total != digest.total(digest.key_terms(space, 0, b"k"))


@pytest.mark.parametrize("body", ["02000500016105000162", "0102", "01000504", "0100" + "81" + "ff" * 8 + "000161"])
def test_a_damaged_payload_is_refused(body):
    whole = payload.dump(array_of([5], [b"a"], 0), DataConfig())
    with pytest.raises(BadFormat):
        payload.restore(whole[:1] + bytes.fromhex(body) + whole[-payload.FOOTER_BYTES :])


@pytest.mark.parametrize(("count", "step"), [(30, 1), (5000, 1), (5000, 1 << 40)])
def test_the_counted_memory_is_near_the_real_one(count, step):
    tracemalloc.start()
    value = array_of(range(0, count * step, step), (b"%020d" % number for number in range(count)), 0)
    real = tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()
    assert 0.75 < sizes.memory_bytes(value) / real < 1.4


def _lines_run(side, line):
    count = 0

    def trace(*_):
        nonlocal count
        count += 1
        return trace

    earlier = sys.gettrace()
    sys.settrace(trace)
    try:
        assert not side.execute(arguments(line)).startswith(b"-")
    finally:
        sys.settrace(earlier)
    return count


@pytest.mark.parametrize("step", [1, 1 << 40])
def test_a_command_costs_only_what_it_touches(step):
    lines = ["ARGET k 0", f"ARSET k {INDEX_MAX} x", "ARINSERT k x", "ARLEN k", "ARINFO k", "ARLASTITEMS k 3"]
    lines += [f"ARSCAN k {INDEX_MAX} 0 LIMIT 3", "ARGREP k - + MATCH 0 LIMIT 1", f"AROP k {1 << 63} {INDEX_MAX} SUM"]
    lines += [f"ARDELRANGE k {1 << 63} {INDEX_MAX}", "ARGETRANGE k 0 0", "ARDEL k 0", "ARSEEK k 0", "MEMORY USAGE k"]
    costs = []
    for count in (100, 10_000):
        side = InProcessSide()
        side.space.by_id[0].put(b"k", array_of(range(0, count * step, step), [b"0"] * count, 0))
        costs.append([_lines_run(side, line) for line in lines])
    assert not [line for line, small, large in zip(lines, *costs) if large > 1.5 * small]
