"""Extreme sizes, counters and numbers get a reply in bounded time and memory."""

import struct
from random import Random

import pytest

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import INT64_MAX
from makoredis.commands.registry import load
from makoredis.commands.time_series import rows
from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.data.json_text import DEPTH_MAX, encode, parse
from makoredis.data.keyspace import Keyspace
from makoredis.data.rdb import types
from makoredis.data.rdb.payload import dump
from makoredis.data.rdb_io.documents import read_cbor
from makoredis.data.values import Hash, SortedSet
from makoredis.data.values.bloom_filter import BloomFilter
from makoredis.data.values.cuckoo_filter import CuckooFilter
from makoredis.data.values.top_k import TopK

COMMANDS = load()


@pytest.fixture
def access():
    return Access(Keyspace(1, DataConfig()), Random(1), now_ms=1)


def run(access, line, *more):
    name, *words = line.encode().split()
    return COMMANDS[name.decode()].handler(access, *words, *more)


@pytest.mark.parametrize(
    "words",
    [
        ["BF.RESERVE k 0.01 1000000"],
        ["BF.INSERT k CAPACITY 1000000 ITEMS a"],
        ["BF.LOADCHUNK k 1", BloomFilter.described(1_000_000, 0.01, 2, True).header()],
        ["CF.RESERVE k 1000000"],
        ["CF.INSERT k CAPACITY 1000000 ITEMS a"],
        ["CF.LOADCHUNK k 1", CuckooFilter(1024, 2, 20, 2).header(10)],
        ["CMS.INITBYDIM k 100000 2"],
        ["CMS.INITBYPROB k 0.00001 0.1"],
        ["TOPK.RESERVE k 1 10000 7 0.9"],
    ],
)
def test_no_table_is_created_above_maxmemory(access, words):
    access.space.config.maxmemory_bytes = 100_000
    with pytest.raises(ClientError, match="maxmemory"):
        run(access, *words)
    assert not access.effects
    access.space.config.maxmemory_bytes = 10_000_000
    run(access, *words)


@pytest.mark.parametrize("line", ["BF.RESERVE k 0.01 8", "CF.RESERVE k 8"])
def test_no_filter_grows_above_maxmemory(access, line):
    access.space.config.maxmemory_bytes = 100_000
    run(access, f"{line} EXPANSION 32768")
    with pytest.raises(ClientError, match="maxmemory"):
        run(access, f"{line[:2]}.INSERT k ITEMS", *[b"%d" % number for number in range(50)])
    assert access.get(b"k").byte_count < 100
    access.undo[-1].apply(access.space)
    assert access.get(b"k").size == 0


def test_a_cuckoo_header_has_a_bounded_number_of_sub_filters(access):
    with pytest.raises(ClientError, match="Couldn't create"):
        run(access, "CF.LOADCHUNK k 1", CuckooFilter(1, 1).header(100_000))


@pytest.mark.parametrize("path", ["$.stddev()", "$.sum().floor()", "$.index($.sum())", f"$[?$ size {'9' * 400}]"])
def test_a_path_that_overflows_has_no_result(access, path):
    run(access, "JSON.SET k $ [1e308,1e308]" if "sum" in path else "JSON.SET k $ [1e308,-1e308]")
    assert run(access, "JSON.GET k", path.encode()) == b"[]"


def test_a_typed_array_counts_as_a_level_of_a_document():
    array = struct.pack("4B", 0xD8, 64, 0x41, 7)
    assert parse(encode(read_cbor(b"\x81" * (DEPTH_MAX - 1) + array)))
    with pytest.raises(ValueError, match="too deeply"):
        read_cbor(b"\x81" * DEPTH_MAX + array)


def test_a_refused_insert_changes_no_array(access):
    run(access, "JSON.SET k $ [[1],[],[1]]")
    with pytest.raises(ClientError, match="out of bounds"):
        run(access, "JSON.ARRINSERT k $[*] 1 9")
    assert run(access, "JSON.GET k") == b"[[1],[],[1]]"


@pytest.mark.parametrize(
    "line", ["TS.MRANGE - + AGGREGATION sum 1 EMPTY FILTER x=y", "TS.NRANGE 2 a b - + AGGREGATION sum sum 1 EMPTY"]
)
def test_all_series_of_a_query_share_the_limit_on_empty_buckets(access, monkeypatch, line):
    monkeypatch.setattr(rows, "ALL_GAP_BUCKETS_MAX", 100)
    for key in "ab":
        run(access, f"TS.ADD {key} 1 1 LABELS x y")
        run(access, f"TS.ADD {key} 80 1")
        run(access, f"TS.RANGE {key} - + AGGREGATION sum 1 EMPTY")
    with pytest.raises(ClientError, match="EMPTY would add"):
        run(access, line)


@pytest.mark.parametrize(("decay", "left", "tolerance"), [(1, 50_000, 0), (0.99999, 79_660, 100)])
def test_a_slow_decay_takes_few_steps(decay, left, tolerance):
    steps = []

    class Decay(float):
        def __pow__(self, count):
            steps.append(count)
            return decay**count

    value, rng = TopK(1, 1, 1, Decay(decay)), Random(1)
    value.put(b"a", *value.counted(b"a", 100_000, rng))
    value.put(b"b", *value.counted(b"b", 50_000, rng))
    assert abs(value.counts[0] - left) <= tolerance
    assert len(steps) < 500


def test_the_counters_of_a_stream_stay_within_64_bits(access):
    run(access, "XGROUP|CREATE k g 0 MKSTREAM")
    run(access, f"XSETID k 1-1 ENTRIESADDED {INT64_MAX}")
    run(access, f"XGROUP|SETID k g 0 ENTRIESREAD {INT64_MAX}")
    run(access, "XADD k 2-1 a b")
    run(access, "XREADGROUP GROUP g c STREAMS k >")
    run(access, f"XCLAIM k g c 0 2-1 RETRYCOUNT {INT64_MAX}")
    stream = access.stream(b"k")
    group = stream.groups[b"g"]
    for line in ("XCLAIM k g c 0 2-1", "XREADGROUP GROUP g c STREAMS k 0", "XREADGROUP GROUP g c CLAIM 0 STREAMS k >"):
        run(access, line)
        [pending] = group.pending.entries.values()
        assert stream.entries_added == group.entries_read == pending.delivery_count == INT64_MAX


def test_hashes_and_sorted_sets_avoid_the_listpacks_that_redis_versions_disagree_on():
    config, text = DataConfig(hash_max_listpack_value=20_000, zset_max_listpack_value=20_000), b"x" * 16_378
    assert dump(Hash({b"f": text}), config)[0] == types.HASH
    assert dump(SortedSet({text: 1.0}), config)[0] == types.SORTED_SET
    assert dump(Hash({b"f": text + b"x"}), config)[0] == types.HASH_LISTPACK
