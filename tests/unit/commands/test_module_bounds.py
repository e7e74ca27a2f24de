"""The commands of the modules' types end, free their memory, and keep deleted samples deleted."""

import gc
import math
import tracemalloc
from contextlib import suppress
from itertools import islice
from random import Random
from types import TracebackType

import pytest

from makoredis.base.errors import ClientError
from makoredis.commands.json import reads, selectors
from makoredis.commands.registry import load
from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.data.keyspace import Keyspace

COMMANDS = load()


@pytest.fixture
def access():
    return Access(Keyspace(1, DataConfig()), Random(1), now_ms=1)


def run(access, *lines):
    for line in lines:
        name, *words = line.encode().split()
        reply = COMMANDS[name.decode()].handler(access, *words)
    return reply


def union(key, count):
    return "[" + ",".join([key] * count) + "]"


@pytest.mark.parametrize(
    "line", ["JSON.MGET j .x", "JSON.MGET t $", "JSON.ARRPOP j $ x", "TS.MADD no 1 1", "TS.MADD t 1 1"]
)
def test_a_caught_error_keeps_no_frames(access, line):
    def count():
        return sum(type(each) is TracebackType for each in gc.get_objects())

    run(access, "JSON.SET j $ {}", "TS.ADD t 1 1")
    before = count()
    run(access, *[line] * 200)
    assert count() < before + 100


@pytest.mark.parametrize(
    ("document", "path"),
    [
        ("[[1]]", "$" + union("0", 200) * 2),
        ('{"a":{"a":1}}', "$" + union("'a'", 200) * 2),
        ('["' + "x" * 10_000 + '"]', "$" + union("0", 200)),
        (union("{}", 500), "$[*]" + union("'a'", 500)),
        (union("1", 500), "$[?" + "@.a||" * 500 + "@]"),
    ],
    ids=["indexes", "names", "large", "missing", "conditions"],
)
def test_repetitions_in_a_path_count_as_steps(access, monkeypatch, document, path):
    monkeypatch.setattr(selectors, "STEPS_MIN", 10_000)
    with pytest.raises(ClientError, match="too many steps"):
        run(access, f"JSON.SET j $ {document}", f"JSON.GET j {path}")


@pytest.mark.parametrize(
    "line",
    [
        f'JSON.STRAPPEND j ${union("0", 100)} "x"',
        "JSON.GET j" + "".join(f" $[:{end}]" for end in range(1, 100)),
        "JSON.GET j FORMAT EXPAND" + " $" * 100,
    ],
    ids=["append", "get", "expand"],
)
def test_repetitions_do_not_multiply_memory(access, monkeypatch, line):
    monkeypatch.setattr(reads, "_REPLY_BYTES_MAX", 500_000)
    access.protocol = 3
    run(access, 'JSON.SET j $ ["' + "x" * 100_000 + '"]')
    tracemalloc.start()
    try:
        with suppress(ClientError):
            run(access, line)
        assert tracemalloc.get_traced_memory()[1] < 3_000_000
    finally:
        tracemalloc.stop()
    assert run(access, "JSON.STRLEN j $[0]") == [100_100 if "STRAPPEND" in line else 100_000]


def test_the_highest_character_is_completed(access):
    run(access, "FT.SUGADD s a\U0010ffff 1", "FT.SUGADD s \U0010ffff\U0010ffffb 1")
    found = run(access, "FT.SUGGET s a")
    assert list(islice(access.get(b"s")._letters_behind(""), 5)) == ["a", "\U0010ffff"]
    assert found == ["a\U0010ffff".encode()]
    assert len(run(access, "FT.SUGGET s b FUZZY")) == 2


def test_deleted_samples_beyond_the_retention_do_not_return(access):
    run(access, "TS.CREATE t RETENTION 10", "TS.MADD t 1 1 t 2 1 t 100 2")
    assert run(access, "TS.DEL t 1 1") == 0
    assert run(access, "TS.DEL t 2 +") == 1
    assert run(access, "TS.GET t") == []


def test_deleted_buckets_beyond_the_retention_do_not_return(access):
    run(access, "TS.CREATE t", "TS.CREATE c RETENTION 10", "TS.CREATERULE t c AGGREGATION sum 10")
    assert run(access, "TS.MADD t 1 1 t 100 2 t 200 3", "TS.DEL t - +", "TS.GET c") == []


@pytest.mark.parametrize("timestamp", [9, 20])
def test_a_recomputed_bucket_skips_a_neighbouring_nan(access, timestamp):
    run(access, "TS.CREATE t", "TS.CREATE c", "TS.CREATERULE t c AGGREGATION twa 10")
    run(access, f"TS.MADD t 1 1 t 11 1 t 21 1 t {timestamp} nan t 13 1")
    assert list(access.get(b"c").values) == [1, 1]


@pytest.mark.parametrize("aggregation", ["last", "twa"])
def test_a_run_of_nans_is_not_walked_for_each_bucket(access, monkeypatch, aggregation):
    run(access, "TS.ADD t 0 7", *[f"TS.ADD t {at} nan" for at in range(1, 300)], "TS.ADD t 300 7")
    tested, isnan = [], math.isnan
    monkeypatch.setattr(math, "isnan", lambda value: tested.append(value) or isnan(value))
    assert repr(run(access, f"TS.RANGE t - + AGGREGATION {aggregation} 1 EMPTY")).count("+7") == 301
    assert len(tested) < 3000


def test_a_bucket_whose_last_nan_is_replaced_has_no_count(access):
    run(access, "TS.CREATE t DUPLICATE_POLICY LAST", "TS.CREATE c", "TS.CREATERULE t c AGGREGATION countnan 10")
    run(access, "TS.MADD t 1 nan t 11 nan t 21 1", "TS.ADD t 1 5")
    assert run(access, "TS.RANGE c - +") == run(access, "TS.RANGE t - + AGGREGATION countnan 10")


def test_a_sketch_is_not_refused_for_the_growth_of_another_value(access):
    run(access, "CMS.INITBYDIM s 2 2", "HSET h a " + "x" * 10_000 + " b " + "x" * 10_000)
    access.space.config.value_bytes_max = 5000
    run(other := Access(access.space, Random(1)), "HDEL h a")
    other.rollback()
    assert run(access, "CMS.INCRBY s a 1") == [1]
