"""Commands that go over whole collections say so before."""

from random import Random
from time import process_time

import pytest

from makoredis.commands.geohash import encode
from makoredis.commands.registry import load
from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.data.effects import PutValue
from makoredis.data.keyspace import Keyspace
from makoredis.data.rdb.payload import dump
from makoredis.data.values import Hash, List, Set, SortedSet, Stream
from makoredis.data.values.module import BYTES_PER_ELEMENT
from makoredis.data.values.stream_group import Consumer, Group, Pending

COUNT = 1_000


@pytest.mark.parametrize(
    ("request_", "elements"),
    [
        (b"SORT list BY nosort", COUNT),
        (b"SUNIONSTORE to set set2", 2 * COUNT),
        (b"ZUNIONSTORE to 2 set set2", 2 * COUNT),
        (b"COPY set to", COUNT),
        (b"COPY string to", COUNT),
        (b"KEYS *", 5),
        (b"SINTERCARD 1 missing", 0),
        (b"BITCOUNT string", COUNT),
        (b"BITOP NOT to string", COUNT),
        (b"LCS missing string", 32 * COUNT),
        (b"GET long", 8 * COUNT),
        (b"GETRANGE long 0 -1", 8 * COUNT),
        (b"SETBIT string 0 1", COUNT),
        (b"SETBIT missing 4294967 1", 2097),
    ],
)
def test_who_is_told(request_: bytes, elements: int) -> None:
    space = Keyspace()
    access = Access(space, Random(1))
    members = [b"%d" % number for number in range(COUNT)]
    values = {b"list": List(members), b"set": Set(members), b"set2": Set(members), b"string": bytes(COUNT * 256)}
    values[b"long"] = bytes(8 * COUNT * 256)
    for key, value in values.items():
        space.databases[0].put(key, value)
    told: list[int] = []
    space.begins_long = told.append
    name, *arguments = request_.split()
    load()[name.decode()].handler(access, *arguments)
    puts = [len(effect.encoded) // BYTES_PER_ELEMENT for effect in access.effects if isinstance(effect, PutValue)]
    assert told == [elements, *puts]


@pytest.mark.parametrize(
    ("request_", "elements"),
    [
        (b"XRANGE stream - +", COUNT),
        (b"XREVRANGE stream + - COUNT 9", 9),
        (b"XREAD STREAMS stream 0", COUNT),
        (b"XREADGROUP GROUP new consumer STREAMS stream >", COUNT),
        (b"XREADGROUP GROUP group consumer STREAMS stream 0", COUNT),
        (b"XREADGROUP GROUP group consumer COUNT 9 STREAMS stream 0", 9),
        (b"XPENDING stream group - + 5000", COUNT),
        (b"XAUTOCLAIM stream group other 0 0 COUNT 600", 2 * 600),
        (b"XINFO|STREAM stream FULL COUNT 0", 2 * COUNT),
        (b"ZRANGE zset 0 -1 WITHSCORES", COUNT),
        (b"ZRANDMEMBER zset -5000", 5000),
        (b"ZPOPMIN zset 600", 600),
        (b"ZMPOP 1 zset MAX COUNT 5000", COUNT),
        (b"SPOP set 600", 600),
        (b"SRANDMEMBER set -5000", 5000),
        (b"HRANDFIELD hash -5000", 5000),
        (b"GEOSEARCH points FROMLONLAT 13 38 BYRADIUS 1 km ASC", COUNT),
        (b"ZREMRANGEBYRANK zset 0 599", 600),
        (b"ZREMRANGEBYLEX zset (0 +", COUNT - 1),
        (b"XGROUP|DELCONSUMER stream group consumer", COUNT),
        (b"XINFO|STREAM stream FULL COUNT 600", 600 + COUNT),
        (b"XINFO|STREAM stream FULL COUNT 5000", 2 * COUNT),
        (b"MEMORY|USAGE zset SAMPLES 0", COUNT),
        (b"MEMORY|USAGE zset", 5),
        (b"ZSCAN zset 0 COUNT 5000", COUNT),
        (b"SSCAN set 0 COUNT 600", 600),
        (b"SCAN 0 COUNT 5000", 5),
        (b"PFCOUNT a b c", 150),
        (b"PFMERGE a b c", 150),
    ],
)
def test_who_goes_over_a_part_says_how_much(request_: bytes, elements: int) -> None:
    space = Keyspace()
    stream = a_stream()
    stream.add_group(b"group", group := Group(0, 0))
    group.add_consumer(b"consumer", Consumer(0, 0))
    for number in range(1, COUNT + 1):
        group.put(number << 64, Pending(b"consumer", 0, 1))
    stream.add_group(b"new", Group(0, 0))
    members = [b"%d" % number for number in range(COUNT)]
    space.databases[0].put(b"stream", stream)
    space.databases[0].put(b"zset", SortedSet(dict.fromkeys(members, 1.0)))
    space.databases[0].put(b"set", Set(members))
    space.databases[0].put(b"hash", Hash({b"field": b"value"}))
    point = float(encode(13.0, 38.0).bits)
    space.databases[0].put(b"points", SortedSet(dict.fromkeys(members, point)))
    told: list[int] = []
    space.begins_long = told.append
    name, *arguments = request_.split()
    load()[name.decode()].handler(Access(space, Random(1)), *arguments)
    assert max(told) == elements


def test_only_the_scan_that_builds_the_index_of_a_hash_announces_all_fields() -> None:
    space = Keyspace()
    space.databases[0].put(b"hash", Hash({b"%d" % number: b"value" for number in range(2 * COUNT)}))
    told: list[int] = []
    space.begins_long = told.append
    for count in (b"10", b"10", b"600"):
        load()["HSCAN"].handler(Access(space, Random(1)), b"hash", b"0", b"COUNT", count)
    assert told == [2 * COUNT, 10, 600]


@pytest.mark.parametrize(
    ("start", "option"),
    [
        (b"ZUNION 1 missing", b"AGGREGATE MAX"),
        (b"ZUNION 5000" + b" missing" * 5000, b"AGGREGATE COUNT"),
        (b"ZINTERCARD 1 missing", b"LIMIT 1"),
        (b"GEOSEARCH missing FROMMEMBER a BYRADIUS 1 m", b"COUNT 1"),
    ],
    ids=range(4),
)
def test_repeated_options_take_linear_time(start: bytes, option: bytes) -> None:
    name, *arguments = start.split() + option.split() * 30_000
    handler, started = load()[name.decode()].handler, process_time()
    assert not handler(Access(Keyspace(), Random(1)), *arguments)
    assert process_time() - started < 1


def a_stream() -> Stream:
    stream = Stream()
    for number in range(1, COUNT + 1):
        stream.append(number << 64, (b"field", b"%d" % number), 4096, 100)
    return stream


def test_restore_of_what_was_compressed() -> None:
    """A stream's entries have few bytes in a payload, and take longer than others."""
    payload = dump(a_stream(), DataConfig())
    space = Keyspace()
    told: list[int] = []
    space.begins_long = told.append
    load()["RESTORE"].handler(Access(space, Random(1)), b"stream", b"0", payload)
    assert told[0] >= 2 * COUNT
