"""Collections and documents: every effect, taken back, leaves what was there; applied elsewhere, it builds the same.

The commands run in random sequences; after each, the state is noted, and at the end all is undone step by step.
"""

from random import Random

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from makoredis.base.errors import ClientError
from makoredis.base.record import wire_encode
from makoredis.commands.registry import load
from makoredis.data import json_text
from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.data.effects import decode_effects
from makoredis.data.encoding import decode_value, encode_value
from makoredis.data.keyspace import Keyspace
from makoredis.data.values import Document, Hash, List, Set, TimeSeries
from makoredis.data.values.list_blocks import length_of
from tests.recount import check_counts

COMMANDS = load()

keys = st.sampled_from([b"a", b"b"])
words = st.sampled_from([b"1", b"2", b"3", b"word", b"", b"x" * 70])
some = st.lists(words, min_size=1, max_size=5)
many = st.integers(1, 700).map(lambda count: [b"%d" % number for number in range(count)])
indexes = st.integers(-6, 6).map(lambda index: b"%d" % index)
sides = st.sampled_from([b"LEFT", b"RIGHT"])


def _counted(fields: list[bytes]) -> list[bytes]:
    return [b"FIELDS", b"%d" % len(fields), *fields]


def _set_to_word(fields: list[bytes]) -> list[bytes]:
    return [b"FIELDS", b"%d" % len(fields), *(word for field in fields for word in (field, b"word"))]


def _request(name: str, *parts: st.SearchStrategy[object]) -> st.SearchStrategy[list[bytes]]:
    def flat(drawn: tuple[object, ...]) -> list[bytes]:
        argv = [name.encode()]
        for part in drawn:
            argv += part if isinstance(part, list) else [part]  # type: ignore[list-item]
        return argv

    return st.tuples(*parts).map(flat)


LIST_REQUESTS = st.lists(
    st.one_of(
        _request("RPUSH", keys, st.one_of(some, many)),
        _request("LPUSH", keys, st.one_of(some, many)),
        _request("LPOP", keys),
        _request("RPOP", keys, st.sampled_from([b"1", b"3", b"600", b"2000"])),
        _request("LREM", keys, indexes, words),
        _request("LTRIM", keys, indexes, indexes),
        _request("LSET", keys, indexes, words),
        _request("LINSERT", keys, st.sampled_from([b"BEFORE", b"AFTER"]), words, words),
        _request("LMOVE", keys, keys, sides, sides),
        _request("PEXPIRE", keys, st.just(b"5000")),
    ),
    max_size=20,
)
SET_REQUESTS = st.lists(
    st.one_of(
        _request("SADD", keys, st.one_of(some, many)),
        _request("SREM", keys, st.one_of(some, many)),
        _request("SPOP", keys, st.sampled_from([b"1", b"3", b"300"])),
        _request("SMOVE", keys, keys, words),
        _request("SUNIONSTORE", keys, keys, keys),
        _request("SDIFFSTORE", keys, keys, keys),
        _request("PEXPIRE", keys, st.just(b"5000")),
    ),
    max_size=20,
)
HASH_REQUESTS = st.lists(
    st.one_of(
        _request("HSET", keys, st.lists(words, min_size=1, max_size=4).map(lambda fields: fields * 2)),
        _request("HSET", keys, many.map(lambda fields: [word for field in fields for word in (field, field)])),
        _request("HDEL", keys, st.one_of(some, many)),
        _request("HINCRBY", keys, words, st.just(b"7")),
        _request("HRANDFIELD", keys),
        _request("HPEXPIRE", keys, st.sampled_from([b"0", b"3", b"100000"]), some.map(_counted)),
        _request("HPERSIST", keys, some.map(_counted)),
        _request("HGETDEL", keys, some.map(_counted)),
        _request("HGETEX", keys, st.sampled_from([[b"PERSIST"], [b"PX", b"3"]]), some.map(_counted)),
        _request("HSETEX", keys, st.sampled_from([[b"KEEPTTL"], [b"PX", b"0"], [b"PX", b"3"]]), some.map(_set_to_word)),
        _request("PEXPIRE", keys, st.just(b"5000")),
    ),
    max_size=20,
)
_moments = st.sampled_from([b"1", b"2", b"5", b"17", b"18", b"40", b"600"])
_values = st.sampled_from([b"1", b"2.5", b"-3", b"nan"])
_aggregations = st.sampled_from([b"avg", b"min", b"first", b"last", b"count", b"std.s", b"twa", b"countall"])
TIME_SERIES_REQUESTS = st.lists(
    st.one_of(
        _request("TS.CREATE", keys, st.sampled_from([[], [b"RETENTION", b"20"], [b"LABELS", b"a", b"b"]])),
        _request("TS.ALTER", keys, st.sampled_from([[b"RETENTION", b"0"], [b"LABELS"]])),
        _request("TS.ADD", keys, _moments, _values),
        _request("TS.ADD", keys, _moments, _values, st.just([b"ON_DUPLICATE", b"last"])),
        _request("TS.INCRBY", keys, _values, st.just(b"TIMESTAMP"), _moments),
        _request("TS.DEL", keys, _moments, _moments),
        _request("TS.CREATERULE", keys, keys, st.just(b"AGGREGATION"), _aggregations, st.just(b"10")),
        _request("TS.DELETERULE", keys, keys),
        _request("DEL", keys),
    ),
    max_size=30,
)

paths = st.sampled_from([b"$", b"$.a", b"$.b.a", b"$.b[1]", b"$..a", b"$..*", b"$.*", b"$..[0]", b"$..[?(@>1)]", b".b"])
values = st.sampled_from([b"1", b'"text"', b"null", b"true", b"[]", b'[1,2.5,[3,{"a":4}],"x"]', b'{"b":{"a":[0,1]}}'])
patches = st.sampled_from([b'{"a":null,"b":{"a":1,"c":{"a":null}}}', b'{"c":[1],"a":{"b":null}}', b"3", b"null"])
DOCUMENT = b'{"a":{"a":[0,1],"b":7,"c":"x"},"b":[5,{"a":true,"b":[[2],"y"],"c":null},[1,2,3]],"c":false}'
JSON_REQUESTS = st.lists(
    st.one_of(
        _request("JSON.SET", keys, paths, values),
        _request("JSON.MSET", keys, paths, values, keys, paths, values),
        _request("JSON.MERGE", keys, paths, patches),
        _request("JSON.DEL", keys, paths),
        _request("JSON.CLEAR", keys, paths),
        _request("JSON.NUMINCRBY", keys, paths, st.sampled_from([b"1", b"0.5"])),
        _request("JSON.TOGGLE", keys, paths),
        _request("JSON.STRAPPEND", keys, paths, st.just(b'"more"')),
        _request("JSON.ARRAPPEND", keys, paths, values, values),
        _request("JSON.ARRINSERT", keys, paths, indexes, values),
        _request("JSON.ARRPOP", keys, paths, indexes),
        _request("JSON.ARRTRIM", keys, paths, indexes, indexes),
        _request("PEXPIRE", keys, st.just(b"5000")),
    ),
    max_size=20,
)


def _state(space: Keyspace) -> object:
    """Keys, deadlines, and contents; in the order that clients can rely on or that scans go by.

    A hash table has no order that anybody could rely on, and what once was one stays one (also after a roll-back).
    """
    database = space.databases[0]
    return {key: (_content(database.get(key)), database.deadline(key)) for key in list(database.keys())}


def _content(value: object) -> object:
    if isinstance(value, List):
        assert all(map(length_of, value.blocks)) and sum(map(length_of, value.blocks)) == value.length
        return list(value)
    if isinstance(value, Set):
        assert all(member in value for member in value.members) and len(set(value.members)) == len(value)
        return list(value.members)
    if isinstance(value, TimeSeries):
        return encode_value(value)
    if isinstance(value, Document):
        assert value.text_bytes == len(json_text.encode(value.root))
        return encode_value(value)
    assert isinstance(value, Hash)
    assert sorted(value.scan(0, len(value))[1]) == sorted(value.fields)
    deadlines = {} if value.deadlines is None else dict(value.deadlines.by_name)
    assert deadlines.keys() <= value.fields.keys()
    return Fields(list(value.fields.items()), value.encoding(DataConfig()) == b"hashtable"), deadlines


class Fields:
    """The fields of a hash, in order unless it is a hash table on one of the sides."""

    def __init__(self, pairs: list[tuple[bytes, bytes]], is_table: bool) -> None:
        self.pairs, self.is_table = pairs, is_table

    def __eq__(self, other: object) -> bool:
        assert isinstance(other, Fields)
        if self.is_table or other.is_table:
            return sorted(self.pairs) == sorted(other.pairs)
        return self.pairs == other.pairs


def _run(space: Keyspace, rng: Random, now_ms: int, argv: list[bytes]) -> Access:
    access = Access(space, rng, 0, now_ms)
    try:
        COMMANDS[argv[0].decode()].handler(access, *argv[1:])
    except ClientError:
        access.notices.clear()
    return access


def _check(requests: list[list[bytes]]) -> None:
    space, replica, rng = Keyspace(), Keyspace(), Random(7)
    history: list[tuple[object, Access]] = []
    for step, argv in enumerate(requests):
        before = _state(space)
        access = _run(space, rng, 1_000 + step, argv)
        history.append((before, access))
        for effect in decode_effects(wire_encode(access.effects)):
            effect.apply(replica)
        assert _state(replica) == _state(space)
        check_counts(space)
    database = space.databases[0]
    for key in list(database.keys()):
        value = database.get(key)
        assert value is not None
        assert encode_value(decode_value(encode_value(value))) == encode_value(value)
    for before, access in reversed(history):
        access.rollback()
        assert _state(space) == before
        check_counts(space)


run_quickly = settings(max_examples=40, deadline=None, suppress_health_check=[HealthCheck.too_slow])


@run_quickly
@given(LIST_REQUESTS)
def test_lists(requests: list[list[bytes]]) -> None:
    _check(requests)


@run_quickly
@given(SET_REQUESTS)
def test_sets(requests: list[list[bytes]]) -> None:
    _check(requests)


@run_quickly
@given(HASH_REQUESTS)
def test_hashes(requests: list[list[bytes]]) -> None:
    _check(requests)


@run_quickly
@given(TIME_SERIES_REQUESTS)
def test_time_series(requests: list[list[bytes]]) -> None:
    _check(requests)


@run_quickly
@given(JSON_REQUESTS)
def test_documents(requests: list[list[bytes]]) -> None:
    _check([[b"JSON.MSET", b"a", b"$", DOCUMENT, b"b", b"$", DOCUMENT], *requests])
