"""Time series: what RedisTimeSeries answers, in both protocols."""

import math
from contextlib import suppress
from random import Random
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from makoredis.base.errors import ClientError
from makoredis.commands.registry import load
from makoredis.commands.time_series import selections
from makoredis.commands.time_series.options import parse_compactions
from makoredis.commands.time_series.replies import format_value
from makoredis.data.access import Access
from makoredis.data.config import Compaction
from makoredis.data.encoding import decode_value, encode_value
from makoredis.data.keyspace import Keyspace
from makoredis.data.rdb_io.errors import BadFormat
from resp.decode import decode
from resp.encode import encode
from resp.replies import Double, Error, Map, SetReply, Simple
from tests.recount import check_counts

COMMANDS = load()
NOW_MS = 1000


class Server:
    """Runs lines, one after the other."""

    def __init__(self, *lines: str) -> None:
        self.space = Keyspace()
        for line in lines:
            self.run(line)

    def run(self, line: str, protocol: int = 2) -> Any:
        access = Access(self.space, Random(1), now_ms=NOW_MS, protocol=protocol)
        name, *arguments = line.encode().split()
        return plain(decode(encode(COMMANDS[name.decode()].handler(access, *arguments), protocol)))


def plain(reply: Any) -> Any:
    """A reply in Python's own types."""
    if isinstance(reply, bytes):
        return reply.decode()
    if isinstance(reply, list):
        return list(map(plain, reply))
    if isinstance(reply, Map):
        return {plain(name): plain(value) for name, value in reply.pairs}
    if isinstance(reply, SetReply):
        return set(map(plain, reply.members))
    if isinstance(reply, Double):
        return reply.value
    return reply.text.decode() if isinstance(reply, Simple | Error) else reply


SAMPLES = ("TS.CREATE a LABELS type room floor 1", *(f"TS.ADD a {at} {value}" for at, value in
           ((1, 1), (2, 3), (11, 7), (13, 1), (35, 0.5))))  # fmt: skip
OTHERS = ("TS.CREATE b LABELS type room floor 2", "TS.ADD b 2 5", "TS.ADD b 40 6", "TS.CREATE c LABELS type hall")


@pytest.mark.parametrize(
    ("options", "rows"),
    [
        ("- +", [[1, "1"], [2, "3"], [11, "7"], [13, "1"], [35, "5E-1"]]),
        ("2 13 COUNT 2", [[2, "3"], [11, "7"]]),
        ("- + FILTER_BY_TS 35 2 3", [[2, "3"], [35, "5E-1"]]),
        ("- + FILTER_BY_VALUE 1 3", [[1, "1"], [2, "3"], [13, "1"]]),
        ("- + AGGREGATION sum 10", [[0, "4"], [10, "8"], [30, "5E-1"]]),
        ("- + AGGREGATION count 10 BUCKETTIMESTAMP mid", [[5, "2"], [15, "2"], [35, "1"]]),
        ("- + AGGREGATION count 10 BUCKETTIMESTAMP + EMPTY", [[10, "2"], [20, "2"], [30, "0"], [40, "1"]]),
        ("- + AGGREGATION last 10 EMPTY", [[0, "3"], [10, "1"], [20, "1"], [30, "5E-1"]]),
        ("- + AGGREGATION max,min 10", [[0, "3", "1"], [10, "7", "1"], [30, "5E-1", "5E-1"]]),
        ("1 20 ALIGN start AGGREGATION range 10", [[1, "2"], [11, "6"]]),
        ("1 20 ALIGN end AGGREGATION first 10", [[0, "1"], [10, "7"]]),
        ("0 20 AGGREGATION twa 10", [[0, "4.469135802469136"], [10, "2.12209595959596"]]),
    ],
)
def test_a_range(options: str, rows: list[Any]) -> None:
    server = Server(*SAMPLES)
    assert server.run(f"TS.RANGE a {options}") == rows
    if "COUNT 2" not in options:
        assert server.run(f"TS.REVRANGE a {options}") == rows[::-1]


def test_buckets_at_the_edges_are_empty_if_there_are_samples_beyond() -> None:
    server = Server(*SAMPLES)
    assert server.run("TS.RANGE a 14 34 AGGREGATION sum 10 EMPTY") == [[10, "0"], [20, "0"], [30, "0"]]
    assert server.run("TS.RANGE a 36 90 AGGREGATION sum 10 EMPTY") == []


def test_an_average_of_large_numbers() -> None:
    """Their sum is infinite."""
    server = Server("TS.CREATE a", *(f"TS.ADD a {at} 1.7976931348623157e308" for at in (1, 2, 3)))
    assert server.run("TS.RANGE a - + AGGREGATION avg 10") == [[0, "1.7976931348623157E308"]]


def test_no_more_empty_buckets_than_can_be_borne() -> None:
    server = Server("TS.CREATE a", "TS.ADD a 1 1", "TS.ADD a 1000000000000 1")
    with pytest.raises(ClientError, match="EMPTY would add"):
        server.run("TS.RANGE a - + AGGREGATION sum 1 EMPTY")
    assert len(server.run("TS.RANGE a - + AGGREGATION sum 1 EMPTY COUNT 5")) == 5


@pytest.mark.parametrize(
    ("policy", "value"), [("last", "2"), ("first", "3"), ("min", "2"), ("max", "3"), ("sum", "5"), ("block", None)]
)
def test_a_timestamp_that_is_taken(policy: str, value: str | None) -> None:
    server = Server("TS.CREATE a", "TS.ADD a 5 3", "TS.ADD a 7 1")
    if value is None:
        with pytest.raises(ClientError, match="Error at upsert"):
            server.run("TS.ADD a 5 2 ON_DUPLICATE block")
        value = "3"
    else:
        assert server.run(f"TS.ADD a 5 2 ON_DUPLICATE {policy}") == 5
    assert server.run("TS.RANGE a - +") == [[5, value], [7, "1"]]


def test_chunks_are_shown_as_the_settings_say() -> None:
    server = Server("TS.CREATE a CHUNK_SIZE 48", *(f"TS.ADD a {at} 1" for at in range(7)))
    facts = server.run("TS.INFO a DEBUG", 3)
    assert facts["chunkCount"] == 3
    assert [(chunk["startTimestamp"], chunk["samples"]) for chunk in facts["Chunks"]] == [(0, 3), (3, 3), (6, 1)]


def test_what_is_said_of_duplicates_means_nothing_to_a_new_series() -> None:
    """As in RedisTimeSeries; there must not be a series without the sample that it was made for."""
    server = Server("TS.ADD a 5 3 ON_DUPLICATE nonsense")
    assert server.run("TS.RANGE a - +") == [[5, "3"]]
    with pytest.raises(ClientError, match="Unknown DUPLICATE_POLICY"):
        server.run("TS.ADD a 6 3 ON_DUPLICATE nonsense")


def test_retention_hides_and_removes_old_samples() -> None:
    server = Server("TS.CREATE a RETENTION 10", "TS.ADD a 5 3", "TS.ADD a 100 1")
    assert server.run("TS.RANGE a - +") == [[100, "1"]]
    with pytest.raises(ClientError, match="older than retention"):
        server.run("TS.ADD a 89 1")
    for at in range(101, 1000):
        server.run(f"TS.ADD a {at} 1")
    series: Any = server.space.databases[0].get(b"a")
    assert 11 <= len(series.timestamps) < 300


def test_near_samples_are_ignored() -> None:
    server = Server("TS.CREATE a DUPLICATE_POLICY last IGNORE 5 0.5", "TS.ADD a 10 1")
    assert server.run("TS.ADD a 15 1.5") == 10
    assert server.run("TS.ADD a 16 1.5") == 16
    assert server.run("TS.ADD a 17 9") == 17


def test_counters() -> None:
    server = Server("TS.INCRBY a 5 TIMESTAMP 10", "TS.DECRBY a 2 TIMESTAMP 10")
    assert server.run("TS.INCRBY a 1") == NOW_MS
    assert server.run("TS.RANGE a - +") == [[10, "3"], [NOW_MS, "4"]]
    with pytest.raises(ClientError, match="timestamp must be equal to or higher"):
        server.run("TS.INCRBY a 1 TIMESTAMP 9")


def test_several_samples_at_once() -> None:
    server = Server("TS.CREATE a", "SET b text")
    errors = ["ERR TSDB: the key is not a TSDB key", "ERR TSDB: invalid value"]
    assert server.run("TS.MADD a 1 1 b 1 1 a 2 x a * 2") == [1, *errors, NOW_MS]


def test_series_by_their_labels() -> None:
    server = Server(*SAMPLES, *OTHERS)
    assert server.run("TS.QUERYINDEX type=room", 3) == {"a", "b"}
    assert server.run("TS.QUERYINDEX type=(room,hall) floor=", 3) == {"c"}
    assert server.run("TS.QUERYINDEX type!=hall floor=2") == ["b"]
    assert server.run("TS.QUERYINDEX type=(room,hall) floor!=(2,3) floor!=") == ["a"]
    assert server.run("TS.MGET FILTER type=(room,hall)") == [
        ["a", [], [35, "5E-1"]], ["b", [], [40, "6"]], ["c", [], []]
    ]  # fmt: skip
    assert server.run("TS.MGET SELECTED_LABELS floor x FILTER floor=2") == [
        ["b", [["floor", "2"], ["x", None]], [40, "6"]]
    ]
    assert server.run("TS.MGET WITHLABELS FILTER floor=2", 3) == {"b": [{"type": "room", "floor": "2"}, [40, 6.0]]}


@pytest.mark.parametrize("seed", range(5))
def test_a_query_by_labels_follows_changes_and_their_rollback(seed: int) -> None:
    rng, server = Random(seed), Server()
    lines = [
        "TS.CREATE {} LABELS x {} y {}",
        "TS.ALTER {} LABELS x {} x {}",
        "TS.ALTER {} LABELS",
        "DEL {}",
        "SET {} 1",
    ]
    lines += ["RENAME {} {}", "COPY {} {} REPLACE"]
    for _ in range(300):
        access = Access(server.space, rng, now_ms=NOW_MS)
        name, *words = rng.choice(lines).format(*rng.choices("abcd", k=3)).encode().split()
        with suppress(ClientError):
            COMMANDS[name.decode()].handler(access, *words)
        if rng.random() < 0.3:
            access.rollback_to(0, 0)
        series = server.space.by_id[0].tally.series
        expected = [key for key in series if {(b"x", b"a"), (b"x", b"b")} & {*series[key].settings.labels}]
        assert server.run("TS.QUERYINDEX x=(a,b)") == sorted(key.decode() for key in expected)
    check_counts(server.space)


def test_a_query_looks_only_at_the_series_of_its_rarest_label(monkeypatch: pytest.MonkeyPatch) -> None:
    server = Server(*(f"TS.CREATE s{number} LABELS kind meter id {number}" for number in range(100)))
    seen: list[Any] = []
    monkeypatch.setattr(selections, "matcher", lambda _: lambda labels: seen.append(labels) or True)
    assert server.run("TS.QUERYINDEX kind=meter id=(7,8)") == ["s7", "s8"]
    assert len(seen) == 2


def test_labels_of_series() -> None:
    server = Server(*SAMPLES, *OTHERS)
    assert server.run("TS.QUERYLABELS LABELS") == ["floor", "type"]
    assert server.run("TS.QUERYLABELS VALUES floor FILTER type=(room,hall)", 3) == {"1", "2"}
    with pytest.raises(ClientError, match="expected FILTER"):
        server.run("TS.QUERYLABELS VALUES floor type=room")


def test_ranges_side_by_side() -> None:
    server = Server(*SAMPLES, *OTHERS)
    assert server.run("TS.NRANGE 2 a b 0 10") == [[1, ["1", "NaN"]], [2, ["3", "5"]]]
    assert server.run("TS.NREVRANGE 2 b a - + COUNT 2") == [[40, ["6", "NaN"]], [35, ["NaN", "5E-1"]]]
    assert server.run("TS.NRANGE 2 a b 0 10 AGGREGATION min,max sum 10") == [[0, ["1", "3", "5"]]]
    with pytest.raises(ClientError, match="must be equal to numkeys"):
        server.run("TS.NRANGE 2 a b 0 10 AGGREGATION min 10")


def test_ranges_of_several_series() -> None:
    server = Server(*SAMPLES, *OTHERS)
    assert server.run("TS.MRANGE 0 10 FILTER type=(room,hall)") == [
        ["a", [], [[1, "1"], [2, "3"]]], ["b", [], [[2, "5"]]], ["c", [], []]
    ]  # fmt: skip
    assert server.run("TS.MREVRANGE 0 10 COUNT 1 EXCLUDEEMPTY FILTER type=(room,hall)") == [
        ["a", [], [[2, "3"]]], ["b", [], [[2, "5"]]]
    ]  # fmt: skip
    assert server.run("TS.MRANGE 0 10 AGGREGATION sum 10 FILTER floor=1", 3) == {
        "a": [{}, {"aggregators": ["sum"]}, [[0, 4.0]]]
    }


def test_groups_of_series() -> None:
    server = Server(*SAMPLES, *OTHERS)
    assert server.run("TS.MRANGE 0 10 WITHLABELS FILTER type=(room,hall) GROUPBY type REDUCE sum") == [
        ["type=hall", [["type", "hall"], ["__reducer__", "sum"], ["__source__", "c"]], []],
        ["type=room", [["type", "room"], ["__reducer__", "sum"], ["__source__", "a,b"]], [[1, "1"], [2, "8"]]],
    ]
    assert server.run("TS.MREVRANGE 0 10 COUNT 1 WITHLABELS FILTER type=room GROUPBY type REDUCE avg", 3) == {
        "type=room": [{"type": "room"}, {"reducers": ["avg"]}, {"sources": ["a", "b"]}, [[2, 4.0]]]
    }


def compaction(kind: str = "sum") -> Server:
    return Server("TS.CREATE a", "TS.CREATE b", f"TS.CREATERULE a b AGGREGATION {kind} 10", *SAMPLES[1:])


def test_a_compaction_gets_a_sample_for_each_bucket() -> None:
    server = compaction()
    assert server.run("TS.RANGE b - +") == [[0, "4"], [10, "8"]]
    assert server.run("TS.RANGE b - + LATEST") == [[0, "4"], [10, "8"], [30, "5E-1"]]
    assert server.run("TS.GET b LATEST") == [30, "5E-1"]
    assert server.run("TS.GET b") == [10, "8"]
    assert compaction("twa").run("TS.RANGE b - +") == [[0, "4.469135802469136"], [10, "2.12209595959596"]]


def test_a_compaction_follows_what_changes_earlier_buckets() -> None:
    server = compaction()
    server.run("TS.ADD a 5 1")
    server.run("TS.ADD a 25 1")
    server.run("TS.ADD a 31 1")
    assert server.run("TS.RANGE b - + LATEST") == [[0, "5"], [10, "8"], [20, "1"], [30, "1.5"]]
    assert server.run("TS.DEL a 2 12") == 3
    assert server.run("TS.RANGE b - + LATEST") == [[0, "1"], [10, "1"], [20, "1"], [30, "1.5"]]
    assert server.run("TS.DEL a 13 25") == 2
    assert server.run("TS.DEL a 30 +") == 2
    assert server.run("TS.RANGE b - +") == []
    assert server.run("TS.RANGE b - + LATEST") == [[0, "1"]]
    assert server.run("TS.ADD a 11 5") == 11
    assert server.run("TS.RANGE b - + LATEST") == [[0, "1"], [10, "5"]]


def test_ties_that_one_side_has_lost() -> None:
    server = compaction()
    assert server.run("TS.INFO a", 3)["rules"] == {"b": [10, "SUM", 0]}
    assert server.run("TS.INFO b", 3)["sourceKey"] == "a"
    server.run("DEL b")
    assert server.run("TS.INFO a", 3)["rules"] == {}
    server.run("TS.CREATE b")
    server.run("TS.ADD a 50 1")
    assert server.run("TS.RANGE b - +") == []
    server.run("TS.CREATERULE a b AGGREGATION avg 10")
    assert server.run("TS.DELETERULE a b") == "OK"
    assert server.run("TS.INFO b", 3)["sourceKey"] is None


def test_ties_of_what_is_renamed_and_copied() -> None:
    server = compaction()
    server.run("RENAME b c")
    server.run("RENAME a d")
    assert server.run("TS.INFO d", 3)["rules"] == {"c": [10, "SUM", 0]}
    assert server.run("TS.INFO c", 3)["sourceKey"] == "d"
    server.run("TS.ADD d 41 1")
    assert server.run("TS.RANGE c - +") == [[0, "4"], [10, "8"], [30, "5E-1"]]
    server.run("COPY d e")
    server.run("DEL d")
    assert server.run("TS.INFO e", 3)["rules"] == {}
    server.run("RENAME e d")
    assert server.run("TS.INFO d", 3)["rules"] == {}


def test_a_series_that_is_restored_keeps_its_compactions() -> None:
    server = compaction()
    access = Access(server.space, Random(1))
    payload = COMMANDS["DUMP"].handler(access, b"a")
    server.run("DEL a")
    for key in (b"a", b"c"):
        COMMANDS["RESTORE"].handler(access, key, b"0", payload)
    assert server.run("TS.INFO a", 3)["rules"] == {"b": [10, "SUM", 0]}
    assert server.run("TS.INFO c", 3)["rules"] == {}


def test_compactions_of_new_series() -> None:
    server = Server()
    found = parse_compactions("max:1s:0;avg:1M:1d:30s")
    assert found == (Compaction(2, 1000, 0, 0), Compaction(4, 60_000, 86_400_000, 30_000))
    server.space.config.series_compactions = found
    server.run("TS.ADD a 5 7 LABELS x y")
    server.run("TS.ADD a 1005 8")
    assert server.run("TS.MGET WITHLABELS FILTER x=y aggregation!=") == [
        ["a_AVG_60000_30000", [["x", "y"], ["aggregation", "AVG"], ["time_bucket", "60000"]], []],
        ["a_MAX_1000", [["x", "y"], ["aggregation", "MAX"], ["time_bucket", "1000"]], [0, "7"]],
    ]


@settings(max_examples=300, deadline=None)
@given(st.integers(0, 2**32), st.integers(0, 255))
def test_a_damaged_series_is_refused_or_can_be_used(place: int, byte: int) -> None:
    server = compaction()
    encoded = bytearray(encode_value(server.space.databases[0].get(b"a") or b""))
    encoded[place % len(encoded)] = byte
    try:
        value = decode_value(bytes(encoded))
    except BadFormat, KeyError:
        return
    except ValueError, msgspec.DecodeError:
        assert place % len(encoded) == 0, "only the decoder of another type raises these"
        return
    server.space.databases[0].put(b"a", value)
    for line in ("TS.INFO a DEBUG", "TS.RANGE a - + AGGREGATION twa 10", "TS.ADD a 99 1", "TS.DEL a 5 20", "COPY a x"):
        with suppress(ClientError):
            server.run(line)


@pytest.mark.parametrize("text", ["max", "max:1s", "mean:1s:0", "max:0s:0", "max:1s:0:1s:1s", "max:1x:0"])
def test_bad_compactions(text: str) -> None:
    assert parse_compactions(text) is None


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("TS.CREATE a", "ERR TSDB: key already exists"),
        ("TS.CREATE x RETENTION", "ERR TSDB: Couldn't parse RETENTION"),
        ("TS.CREATE x RETENTION -1", "TSDB: Couldn't parse RETENTION"),
        ("TS.CREATE x CHUNK_SIZE 50",
         "ERR TSDB: CHUNK_SIZE value must be a multiple of 8 in the range [48 .. 1048576]"),
        ("TS.CREATE x ENCODING zip", "ERR TSDB: unknown ENCODING parameter"),
        ("TS.CREATE x DUPLICATE_POLICY none", "ERR TSDB: Unknown DUPLICATE_POLICY"),
        ("TS.CREATE x LABELS a (b)", "ERR TSDB: Couldn't parse LABELS"),
        ("TS.ALTER x", "ERR TSDB: the key does not exist"),
        ("TS.ADD s 1 1", "ERR TSDB: the key is not a TSDB key"),
        ("TS.ADD a x 1", "ERR TSDB: invalid timestamp"),
        ("TS.ADD a -1 1", "ERR TSDB: invalid timestamp, must be a nonnegative integer"),
        ("TS.ADD a 1 inf", "ERR TSDB: invalid value"),
        ("TS.GET s", "ERR WRONGTYPE Operation against a key holding the wrong kind of value"),
        ("TS.RANGE a x 1", "ERR TSDB: wrong fromTimestamp"),
        ("TS.RANGE a 1 2 COUNT", "ERR TSDB: COUNT argument is missing"),
        ("TS.RANGE a 1 2 AGGREGATION avg 0", "ERR TSDB: bucketDuration must be greater than zero"),
        ("TS.RANGE a 1 2 AGGREGATION mean 1", "ERR TSDB: Unknown aggregation type"),
        ("TS.RANGE a - 2 ALIGN - AGGREGATION avg 1",
         "ERR TSDB: start alignment can only be used with explicit start timestamp"),
        ("TS.QUERYINDEX a!=b", "ERR TSDB: please provide at least one matcher"),
        ("TS.QUERYINDEX a", "ERR TSDB: failed parsing labels"),
        ("TS.MRANGE 1 2 FILTER a=b GROUPBY a REDUCE twa", "ERR TSDB: Invalid reducer type"),
        ("TS.MRANGE 1 2 FILTER a=b GROUPBY a", "ERR wrong number of arguments for 'ts.mrange' command"),
        ("TS.CREATERULE a a AGGREGATION avg 1", "ERR TSDB: the source key and destination key should be different"),
        ("TS.DELETERULE a b", "ERR TSDB: compaction rule does not exist"),
    ],
)  # fmt: skip
def test_errors(line: str, error: str) -> None:
    server = Server("TS.CREATE a", "TS.CREATE b", "SET s text")
    with pytest.raises(ClientError) as raised:
        server.run(line)
    assert raised.value.text == error


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (0.0, "0"), (-0.0, "-0"), (1.0, "1"), (-2.5, "-2.5"), (0.5, "5E-1"), (0.00125, "1.25E-3"),
        (1e15, "1000000000000000"), (4503599627370501.0, "4503599627370501"),
        (9007199254740990.0, "9.00719925474099E15"), (1e20, "1E20"),
        (1.5e-10, "1.5E-10"), (math.nan, "NaN"), (-math.inf, "-Infinity"),
    ],
)  # fmt: skip
def test_values_in_resp2(value: float, text: str) -> None:
    assert format_value(value).decode() == text
