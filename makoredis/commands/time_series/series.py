"""Time series, after RedisTimeSeries: making them, adding samples, the last sample.

Reading samples is in `ranges`, what selects series by their labels in `selections`, compactions
in `rules`.
"""

import math
import re
from collections.abc import Sequence
from typing import Any, Final

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import wrong_arity
from makoredis.commands.publishing import publish
from makoredis.commands.registry import command
from makoredis.commands.time_series.options import (
    BLOCK,
    FIRST,
    LAST,
    MAX,
    MIN,
    POLICIES,
    SUM,
    defaults,
    parse_policy,
    parse_settings,
    place_of,
)
from makoredis.commands.time_series.query import parse_range
from makoredis.commands.time_series.replies import Row, pairs_reply, row_reply
from makoredis.commands.time_series.rules import (
    WRONG_TYPE,
    add_compactions,
    latest_of,
    put,
    remove,
    rules_of,
    series_at,
    source_of,
    trim,
)
from makoredis.data import events
from makoredis.data.access import Access
from makoredis.data.aggregation import AGGREGATIONS
from makoredis.data.effects import TimeSeriesSet
from makoredis.data.values import TimeSeries
from makoredis.data.values.time_series import SAMPLE_BYTES
from resp.numbers import parse_double, parse_integer
from resp.replies import OK, Double, Error, Map, Reply, Simple

_VALUE: Final = re.compile(rb"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][+-]?[0-9]+)?")
_NAN: Final = re.compile(rb"[+-]?nan", re.IGNORECASE)
_NO_SERIES = ClientError("ERR TSDB: the key is not a TSDB key")
_NOT_PUT = ClientError(
    "ERR TSDB: Error at upsert, update is not supported when DUPLICATE_POLICY is set to BLOCK mode, or either current "
    "or new value is NaN and DUPLICATE_POLICY is MAX/MIN/SUM"
)


@command("TS.CREATE", "Creates a time series.")
def create(access: Access, key: bytes, *words: bytes) -> Reply:
    settings = parse_settings(words, defaults(access.space.config), "TS.CREATE")
    if access.get(key) is not None:
        raise ClientError("ERR TSDB: key already exists")
    access.apply(TimeSeriesSet(access.database.id, key, settings))
    access.notify(events.MODULE, b"ts.create", key)
    return OK


@command("TS.ALTER", "Changes the settings of a time series.")
def alter(access: Access, key: bytes, *words: bytes) -> Reply:
    parse_settings(words, defaults(access.space.config), "TS.ALTER")  # what is wrong with the options is said first
    series = series_at(access, key)
    settings = parse_settings(words, series.settings, "TS.ALTER")
    access.apply(TimeSeriesSet(access.database.id, key, settings))
    publish(access, key, [b"TS.ALTER", key, *words])
    access.notify(events.MODULE, b"ts.alter", key)
    return OK


# -- adding samples


@command("TS.ADD", "Appends a sample to a time series, which is created if it does not exist.")
def add(access: Access, key: bytes, timestamp: bytes, value: bytes, *words: bytes) -> int:
    sample = _sample(access, timestamp, value)
    series, policy = access.get(key), 0
    if series is None:
        series = _created(access, key, words, "TS.ADD")
    elif isinstance(series, TimeSeries):
        policy = parse_policy(b"ON_DUPLICATE", words)
    else:
        raise _NO_SERIES
    added = _add(access, key, series, *sample, policy)
    access.notify(events.MODULE, b"ts.add", key)
    return added


@command("TS.MADD", "Appends samples to one or more time series.")
def madd(access: Access, *words: bytes) -> list[int | Error]:
    if len(words) % 3:
        raise wrong_arity("TS.MADD")
    replies = [_add_existing(access, *words[at : at + 3]) for at in range(0, len(words), 3)]
    for key in words[::3]:
        access.notify(events.MODULE, b"ts.add", key)
    return replies


def _add_existing(access: Access, key: bytes, timestamp: bytes, value: bytes) -> int | Error:
    try:
        sample = _sample(access, timestamp, value)
        series = access.get(key)
        if not isinstance(series, TimeSeries):
            raise _NO_SERIES
        return _add(access, key, series, *sample, policy=0)
    except ClientError as error:
        error.__traceback__ = None  # a constant would keep the frames of every call
        return Error(error.text)


def _sample(access: Access, timestamp: bytes, value: bytes) -> tuple[int, float]:
    """Raises: ClientError."""
    if _VALUE.fullmatch(value):
        number = float(value)
    elif _NAN.fullmatch(value):
        number = math.nan
    else:
        number = math.inf
    if math.isinf(number):
        raise ClientError("ERR TSDB: invalid value")
    at = access.now_ms if timestamp == b"*" else parse_integer(timestamp)
    if at is None:
        raise ClientError("ERR TSDB: invalid timestamp")
    if at < 0:
        raise ClientError("ERR TSDB: invalid timestamp, must be a nonnegative integer")
    return at, number


def _created(access: Access, key: bytes, words: tuple[bytes, ...], name: str) -> TimeSeries:
    settings = parse_settings(words, defaults(access.space.config), name)
    access.apply(TimeSeriesSet(access.database.id, key, settings))
    if access.space.config.series_compactions:
        add_compactions(access, key, settings.labels)
    return series_at(access, key)


def _add(access: Access, key: bytes, series: TimeSeries, timestamp: int, value: float, policy: int) -> int:
    """Adds a sample, or puts it in the place of one. Returns its timestamp; that of the last one if it was ignored.

    Raises: ClientError.
    """
    settings, last_timestamp = series.settings, series.last_timestamp
    if 0 < settings.retention_ms < last_timestamp - timestamp:
        raise ClientError("ERR TSDB: Timestamp is older than retention")
    policy = policy or settings.duplicate_policy or access.space.config.series_duplicate_policy
    if not series.timestamps or timestamp > last_timestamp:
        if policy == LAST and _is_near(series, timestamp, value):
            return last_timestamp
        put(access, key, series, timestamp, value)
        trim(access, key, series)
        return timestamp
    if policy == LAST and timestamp == last_timestamp and _is_near(series, timestamp, value):
        return last_timestamp
    start, stop = series.places(timestamp, timestamp)
    if start < stop:
        value = _chosen(policy, series.values[start], value)
    put(access, key, series, timestamp, value)
    return timestamp


def _is_near(series: TimeSeries, timestamp: int, value: float) -> bool:
    """Whether a sample is so like the last one that it is to be ignored."""
    if not series.timestamps:
        return False
    settings = series.settings
    is_soon = timestamp - series.last_timestamp <= settings.ignore_ms
    return is_soon and abs(value - series.last_value) <= settings.ignore_difference


def _chosen(policy: int, old: float, new: float) -> float:
    """The value at a timestamp that has one. Raises: ClientError."""
    if policy == BLOCK or (math.isnan(old) != math.isnan(new) and policy in (MIN, MAX, SUM)):
        raise _NOT_PUT
    if math.isnan(old) or math.isnan(new):
        return old if math.isnan(new) else new
    return {LAST: new, FIRST: old, MIN: min(old, new), MAX: max(old, new), SUM: old + new}[policy]


@command("TS.INCRBY", "Adds to the last value of a time series, as a new sample or in its place.")
def incrby(access: Access, key: bytes, number: bytes, *words: bytes) -> int:
    return _change(access, key, number, words, "TS.INCRBY")


@command("TS.DECRBY", "Subtracts from the last value of a time series, as a new sample or in its place.")
def decrby(access: Access, key: bytes, number: bytes, *words: bytes) -> int:
    return _change(access, key, number, words, "TS.DECRBY")


def _change(access: Access, key: bytes, number: bytes, words: tuple[bytes, ...], name: str) -> int:
    series = access.get(key)
    if series is not None and not isinstance(series, TimeSeries):
        raise WRONG_TYPE
    change = parse_double(number)
    if change is None:
        raise ClientError("ERR TSDB: invalid increase/decrease value")
    place = place_of(b"TIMESTAMP", words)
    word = words[place + 1] if 0 <= place < len(words) - 1 else b"*" if place < 0 else b""
    timestamp = access.now_ms if word == b"*" else parse_integer(word)
    if timestamp is None or timestamp < 0:
        raise ClientError("ERR TSDB: invalid timestamp")
    if series is None:
        series = _created(access, key, words, name)
    if timestamp < series.last_timestamp:
        raise ClientError("TSDB: timestamp must be equal to or higher than the maximum existing timestamp")
    if math.isnan(series.last_value):
        raise ClientError("ERR TSDB: cannot increment/decrement NaN value")
    value = series.last_value + (change if name == "TS.INCRBY" else -change)
    added = _add(access, key, series, timestamp, value, LAST)
    access.notify(events.GENERIC, name.lower().encode(), key)
    return added


@command("TS.DEL", "Deletes all samples between two timestamps.")
def delete(access: Access, key: bytes, first: bytes, last: bytes) -> int:
    bounds = parse_range(first, last)
    count = remove(access, key, series_at(access, key), *bounds)
    access.notify(events.MODULE, b"ts.del", key)
    return count


# -- looking


@command("TS.GET", "Returns the sample with the highest timestamp.")
def get(access: Access, key: bytes, *words: bytes) -> list[Any]:
    if len(words) > 1:
        raise wrong_arity("TS.GET")
    series = series_at(access, key)
    if words and words[0].upper() != b"LATEST":
        raise ClientError("ERR TSDB: wrong 3rd argument")
    row = last_row(access, key, series, is_latest=bool(words))
    return [] if row is None else row_reply(*row, access.protocol)


def last_row(access: Access, key: bytes, series: TimeSeries, *, is_latest: bool) -> Row | None:
    """The last sample; with `is_latest`, a compaction's open bucket."""
    latest = latest_of(access, key, series) if is_latest else None
    if latest is not None:
        return latest[0], latest[1:]
    return (series.last_timestamp, (series.last_value,)) if series.timestamps else None


@command("TS.INFO", "Returns information and statistics for a time series.")
def info(access: Access, key: bytes, *words: bytes) -> Reply:
    if len(words) > 1:
        raise wrong_arity("TS.INFO")
    series = series_at(access, key)
    settings, protocol, kept = series.settings, access.protocol, series.first_kept()
    count = len(series.timestamps) - kept
    chunk_count = max(1, -(-len(series.timestamps) // (settings.chunk_bytes // SAMPLE_BYTES)))
    policy = settings.duplicate_policy
    source = source_of(access, key, series)
    facts: list[tuple[bytes, Any]] = [
        (b"totalSamples", count),
        (b"memoryUsage", series.memory_bytes()),
        (b"firstTimestamp", series.timestamps[kept] if count else 0),
        (b"lastTimestamp", series.last_timestamp),
        (b"retentionTime", settings.retention_ms),
        (b"chunkCount", chunk_count),
        (b"chunkSize", settings.chunk_bytes),
        (b"chunkType", Simple(b"compressed" if settings.is_compressed else b"uncompressed")),
        (b"duplicatePolicy", Simple(POLICIES[policy]) if policy else None),
        (b"labels", pairs_reply(settings.labels, protocol)),
        (b"sourceKey", None if source is None else series.source),
        (b"rules", _rules_reply(access, key, series)),
        (b"ignoreMaxTimeDiff", settings.ignore_ms),
        (b"ignoreMaxValDiff", Double(settings.ignore_difference)),
    ]
    if words and words[0].upper() == b"DEBUG":
        facts += [(b"keySelfName", key), (b"Chunks", _chunk_replies(series))]
    return Map([(Simple(name), value) for name, value in facts])


def _rules_reply(access: Access, key: bytes, series: TimeSeries) -> Any:
    described = [
        (rule.destination, [rule.bucket_ms, Simple(AGGREGATIONS[rule.aggregation].name), rule.alignment_ms])
        for rule in rules_of(access, key, series)
    ]
    if access.protocol == 2:
        return [[destination, *description] for destination, description in described]
    return Map(described)


def _chunk_replies(series: TimeSeries) -> list[Reply]:
    """Pieces of the samples as large as the settings say, though all are kept in one."""
    timestamps, size = series.timestamps, series.settings.chunk_bytes
    length = size // SAMPLE_BYTES
    return [_chunk_reply(timestamps[start : start + length], size) for start in range(0, len(timestamps) or 1, length)]


def _chunk_reply(timestamps: Sequence[int], size: int) -> Reply:
    facts: list[tuple[bytes, Any]] = [
        (b"startTimestamp", timestamps[0] if timestamps else -1),
        (b"endTimestamp", timestamps[-1] if timestamps else -1),
        (b"samples", len(timestamps)),
        (b"size", size),
        (b"bytesPerSample", Double(size / len(timestamps) if timestamps else 0.0)),
    ]
    return Map([(Simple(name), value) for name, value in facts])
