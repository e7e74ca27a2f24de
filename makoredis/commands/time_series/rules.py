"""Compactions: series that follow another one, bucket by bucket (TS.CREATERULE).

A bucket is open while it is the last one of its source. Its samples are folded as they come, and the compaction gets
the result when the next bucket begins. What changes an earlier bucket has that computed anew from its samples.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from math import isfinite, isinf, isnan, nan

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import wrong_arity
from makoredis.commands.publishing import publish, publish_value
from makoredis.commands.registry import command
from makoredis.commands.time_series.options import unparsed
from makoredis.commands.time_series.query import parse_aggregation, parse_timestamp
from makoredis.data import events
from makoredis.data.access import Access
from makoredis.data.aggregation import AGGREGATIONS, TIME_WEIGHTED, State, bucket_start
from makoredis.data.effects import (
    TimeSeriesAdvance,
    TimeSeriesPut,
    TimeSeriesRemove,
    TimeSeriesSet,
    TimeSeriesTie,
)
from makoredis.data.values import TimeSeries
from makoredis.data.values.time_series import Rule, Settings
from resp.replies import OK, Reply

NO_KEY = ClientError("ERR TSDB: the key does not exist")
WRONG_TYPE = ClientError("ERR WRONGTYPE Operation against a key holding the wrong kind of value")


def series_at(access: Access, key: bytes) -> TimeSeries:
    """Raises: ClientError when there is none."""
    value = access.get(key)
    if value is None:
        raise NO_KEY
    if not isinstance(value, TimeSeries):
        raise WRONG_TYPE
    return value


# -- which ties hold


def source_of(access: Access, key: bytes, series: TimeSeries) -> tuple[TimeSeries, Rule] | None:
    """The series that this is a compaction of, and its rule. None: there is none, or it knows nothing of it."""
    if series.source is None:
        return None
    source = access.get_unnamed(series.source)
    if not isinstance(source, TimeSeries):
        return None
    rule = next((rule for rule in source.rules if rule.destination == key), None)
    return None if rule is None else (source, rule)


def rules_of(access: Access, key: bytes, series: TimeSeries) -> list[Rule]:
    """The rules whose compactions still follow this series."""
    return [rule for rule in series.rules if _follows(access, rule.destination, key)]


def _follows(access: Access, destination: bytes, key: bytes) -> bool:
    value = access.get_unnamed(destination)
    return isinstance(value, TimeSeries) and value.source == key


def latest_of(access: Access, key: bytes, series: TimeSeries) -> tuple[int, float] | None:
    """What a compaction's open bucket is so far, None if there is none."""
    found = source_of(access, key, series)
    if found is None or found[1].bucket < 0 or not found[0].timestamps:
        return None
    rule = found[1]
    return rule.bucket, AGGREGATIONS[rule.aggregation].result(rule.state)


def add_compactions(access: Access, key: bytes, labels: list[tuple[bytes, bytes]]) -> None:
    """Makes those that a new series gets by itself, unless their names are taken."""
    db, config = access.database.id, access.space.config
    rules: list[Rule] = []
    for each in config.series_compactions:
        name = AGGREGATIONS[each.aggregation].name
        destination = b"%b_%b_%d" % (key, name, each.bucket_ms)
        if each.alignment_ms:
            destination += b"_%d" % each.alignment_ms
        if access.get_unnamed(destination) is not None:
            continue
        more = [*labels, (b"aggregation", name), (b"time_bucket", b"%d" % each.bucket_ms)]
        settings = Settings(each.retention_ms, config.series_chunk_bytes, config.series_is_compressed, labels=more)
        access.apply(TimeSeriesSet(db, destination, settings))
        tie(access, destination, key, [])
        rules.append(Rule(destination, each.aggregation, each.bucket_ms, each.alignment_ms))
    tie(access, key, None, rules)


def tie(access: Access, key: bytes, source: bytes | None, rules: list[Rule]) -> None:
    """Sets a series' source and rules."""
    access.apply(TimeSeriesTie(access.database.id, key, key, source, rules))
    publish_value(access, key)


# -- following a source


def _drop_loose_rules(access: Access, key: bytes, series: TimeSeries) -> bool:
    """Removes the rules whose compactions do not follow any more. Returns whether there were any."""
    rules = rules_of(access, key, series)
    has_loose = len(rules) < len(series.rules)
    if has_loose:
        access.apply(TimeSeriesTie(access.database.id, key, series.key, series.source, rules))
        publish(access, key)
    return has_loose


def put(access: Access, key: bytes, series: TimeSeries, timestamp: int, value: float) -> None:
    """Sets a sample, and what follows from it."""
    is_new, is_followed = not series.timestamps or timestamp > series.last_timestamp, access.space.config.is_followed
    policy = _policy_for_replicas(series, timestamp, value) if is_followed else b""
    is_whole = is_followed and _is_beyond_add(series, value, is_new=is_new)
    access.apply(TimeSeriesPut(access.database.id, key, timestamp, value))
    if is_whole:
        publish(access, key)
    elif policy:
        publish(access, key, [b"TS.ADD", key, b"%d" % timestamp, repr(value).encode(), b"ON_DUPLICATE", policy])
    if series.rules and (not is_new or any(_is_over(rule, timestamp) for rule in series.rules)):
        is_whole |= _drop_loose_rules(access, key, series)  # else nobody looks at them: they may be in other shards
    for place, rule in enumerate(series.rules):
        if is_new:
            _extend(access, key, place, rule, timestamp, value)
        else:
            _compute(access, key, series, place, rule, timestamp)
    if is_whole and is_followed:
        tie(access, key, series.source, series.rules)  # it publishes the whole value


def _is_beyond_add(series: TimeSeries, value: float, *, is_new: bool) -> bool:
    """Whether no TS.ADD may be able to set a sample: an infinite sum, NaN over a number, or zero over its negative."""
    if is_new:
        return isinf(value)
    return not isfinite(value) or (value == series.last_value and repr(value) != repr(series.last_value))


def _policy_for_replicas(series: TimeSeries, timestamp: int, value: float) -> bytes:
    """One with which TS.ADD sets a sample that it might ignore under LAST; empty if LAST will do."""
    if not series.timestamps or timestamp < series.last_timestamp:
        return b""
    if not 0 <= abs(value - series.last_value) <= series.settings.ignore_difference:
        return b""
    return b"MIN" if value < series.last_value else b"MAX"


def _is_over(rule: Rule, timestamp: int) -> bool:
    """Whether a sample is behind the open bucket."""
    return 0 <= rule.bucket < bucket_start(timestamp, rule.bucket_ms, rule.alignment_ms)


def _extend(access: Access, key: bytes, place: int, rule: Rule, timestamp: int, value: float) -> None:
    """The source has a sample behind all others."""
    aggregation = AGGREGATIONS[rule.aggregation]
    start = bucket_start(timestamp, rule.bucket_ms, rule.alignment_ms)
    bucket, state = max(start, 0), rule.state
    counts = aggregation.takes(value)
    if _is_over(rule, timestamp):
        if counts:
            state = aggregation.followed(state, timestamp, value)
        _put_result(access, rule, rule.bucket, aggregation.result(state))
        access.notify(events.MODULE, b"ts.add:dest", rule.destination)
        state = aggregation.succeeding(rule.state, bucket, start + rule.bucket_ms)
    elif rule.bucket < 0:
        state = aggregation.opened(bucket, start + rule.bucket_ms)
    if counts:
        _advance(access, key, place, bucket, aggregation.add(state, (timestamp,), (value,)))
    elif bucket != rule.bucket and rule.bucket >= 0:
        _advance(access, key, place, -1, ())


def _advance(access: Access, key: bytes, place: int, bucket: int, state: State) -> None:
    """Followers read the state as doubles, so the leader rounds its timestamps too."""
    access.apply(TimeSeriesAdvance(access.database.id, key, place, bucket, tuple(map(float, state))))


def _put_result(access: Access, rule: Rule, bucket: int, value: float, *, is_removal: bool = False) -> None:
    """Sets a compaction's sample, unless it is beyond the retention there. See `_remove_results` for a removal."""
    series = series_at(access, rule.destination)
    retention_ms = series.settings.retention_ms
    if not retention_ms or bucket >= series.last_timestamp - retention_ms:
        key, is_new = rule.destination, not series.timestamps or bucket > series.last_timestamp
        is_whole = _is_beyond_add(series, value, is_new=is_new) or (is_removal and retention_ms > 0)
        policy = _policy_for_replicas(series, bucket, value) if access.space.config.is_followed else b""
        access.apply(TimeSeriesPut(access.database.id, key, bucket, value))
        if is_whole:
            publish_value(access, key)
        elif policy:
            publish(access, key, [b"TS.ADD", key, b"%d" % bucket, repr(value).encode(), b"ON_DUPLICATE", policy])
        trim(access, rule.destination, series)


def _fold(series: TimeSeries, rule: Rule, start: int) -> State | None:
    """The state of the bucket that begins at `start`, from its samples; None if there are none that count."""
    aggregation = AGGREGATIONS[rule.aggregation]
    end = start + rule.bucket_ms
    first, stop = series.places(max(start, 0), end - 1)
    which = [place for place in range(first, stop) if aggregation.takes(series.values[place])]
    if not which:
        return None
    state = aggregation.opened(max(start, 0), end)
    kept = series.first_kept()
    if rule.aggregation == TIME_WEIGHTED:  # it interpolates to the nearest numbers, as TS.RANGE does
        while first > kept and isnan(series.values[first - 1]):
            first -= 1
        while stop < len(series.values) and isnan(series.values[stop]):
            stop += 1
    if first > kept:
        state = aggregation.preceded(state, series.timestamps[first - 1], series.values[first - 1])
    state = aggregation.add(state, [series.timestamps[at] for at in which], [series.values[at] for at in which])
    if stop < len(series.timestamps):
        state = aggregation.followed(state, series.timestamps[stop], series.values[stop])
    return state


def _compute(access: Access, key: bytes, series: TimeSeries, place: int, rule: Rule, timestamp: int) -> None:
    """The bucket of a timestamp has other samples than it had, though not none."""
    start = bucket_start(timestamp, rule.bucket_ms, rule.alignment_ms)
    state = _fold(series, rule, start)
    if start == bucket_start(series.last_timestamp, rule.bucket_ms, rule.alignment_ms):
        _advance(access, key, place, *((-1, ()) if state is None else (max(start, 0), state)))
    elif state is not None:
        _put_result(access, rule, max(start, 0), AGGREGATIONS[rule.aggregation].result(state))
    elif AGGREGATIONS[rule.aggregation].takes(nan):  # a number has replaced the bucket's last NaN
        _remove_results(access, rule, start, start)


_TRIMMED_MIN = 256
_TRIMMED_PART = 8


def trim(access: Access, key: bytes, series: TimeSeries) -> None:
    """Removes what is beyond the retention, when it is worth it: that takes time for all samples behind."""
    count = series.first_kept()
    if count >= _TRIMMED_MIN and count * _TRIMMED_PART >= len(series.timestamps):
        access.apply(TimeSeriesRemove(access.database.id, key, 0, count))
        publish(access, key)


# -- removing samples


def remove(access: Access, key: bytes, series: TimeSeries, first: int, last: int) -> int:
    """Removes the samples from one timestamp to another, and what follows from it. Returns how many there were.

    Raises: ClientError if a compaction would need samples beyond the retention.
    """
    rules = rules_of(access, key, series)
    _check_retention(series, rules, first)
    start, stop = _stored_places(series, first, last)
    if start >= stop:
        return 0
    newest, count = series.last_timestamp, len(range(*series.places(first, last)))
    access.apply(TimeSeriesRemove(access.database.id, key, start, stop))
    publish(access, key, [b"TS.DEL", key, b"%d" % first, b"%d" % min(last, newest)])
    _drop_loose_rules(access, key, series)
    for place, rule in enumerate(series.rules):
        _follow_removal(access, key, series, place, rule, (first, min(last, newest)), newest)
    return count


def _stored_places(series: TimeSeries, first: int, last: int) -> tuple[int, int]:
    """Returns a range of places that includes samples beyond the retention, which show again if later ones go."""
    return bisect_left(series.timestamps, first), bisect_right(series.timestamps, last)


def _check_retention(series: TimeSeries, rules: Sequence[Rule], first: int) -> None:
    oldest = series.last_timestamp - series.settings.retention_ms
    if not rules or not series.settings.retention_ms or oldest <= 0:
        return
    starts = [bucket_start(first, rule.bucket_ms, rule.alignment_ms) for rule in rules]
    if min(first, *(max(start, 0) for start in starts)) < oldest:
        raise ClientError(
            "ERR TSDB: When a series has compactions, deleting samples or compaction buckets beyond the series "
            "retention period is not possible"
        )


def _follow_removal(
    access: Access, key: bytes, series: TimeSeries, place: int, rule: Rule, removed: tuple[int, int], newest: int
) -> None:
    """
    Args:
        removed: the first and the last timestamp.
        newest: the source's last timestamp before.
    """
    first, last = (bucket_start(each, rule.bucket_ms, rule.alignment_ms) for each in removed)
    opened = bucket_start(newest, rule.bucket_ms, rule.alignment_ms)
    last_closed = min(last, opened - rule.bucket_ms)
    if first <= last_closed:
        _remove_results(access, rule, first, last_closed)
        for start in dict.fromkeys((first, last_closed)):
            state = _fold(series, rule, start)
            if state is not None:
                _put_result(access, rule, max(start, 0), AGGREGATIONS[rule.aggregation].result(state), is_removal=True)
    if last >= opened:
        state = _fold(series, rule, opened)
        if state is None and series.timestamps:  # the bucket before is open again
            start = bucket_start(series.last_timestamp, rule.bucket_ms, rule.alignment_ms)
            _remove_results(access, rule, start, opened)
            state, opened = _fold(series, rule, start), start
        _advance(access, key, place, *((-1, ()) if state is None else (max(opened, 0), state)))


def _remove_results(access: Access, rule: Rule, first: int, last: int) -> None:
    """Removes a compaction's samples for the buckets from one to another.

    A replica has derived these changes from the source's TS.DEL already. With a retention, repeating them would differ.
    """
    key, series = rule.destination, series_at(access, rule.destination)
    start, stop = _stored_places(series, max(first, 0), max(last, 0))
    if start < stop:
        access.apply(TimeSeriesRemove(access.database.id, key, start, stop))
        if series.settings.retention_ms:
            publish_value(access, key)
        else:
            publish(access, key, [b"TS.DEL", key, b"%d" % max(first, 0), b"%d" % max(last, 0)])


# -- commands


@command("TS.CREATERULE", "Creates a compaction rule.")
def createrule(access: Access, source: bytes, destination: bytes, *words: bytes) -> Reply:
    if len(words) > 4 or words[0].upper() != b"AGGREGATION":
        raise wrong_arity("TS.CREATERULE")
    numbers, bucket_ms = parse_aggregation(words)
    alignment_ms = parse_timestamp(words[3]) if len(words) > 3 else 0
    if alignment_ms is None:
        raise unparsed("alignTimestamp")
    if len(numbers) != 1:
        raise ClientError("ERR TSDB: CREATERULE requires exactly one aggregation type")
    if source == destination:
        raise ClientError("ERR TSDB: the source key and destination key should be different")
    series = series_at(access, source)
    if source_of(access, source, series) is not None:
        raise ClientError("ERR TSDB: the source key already has a source rule")
    compaction = series_at(access, destination)
    if rules_of(access, destination, compaction):
        raise ClientError("ERR TSDB: the destination key already has a dst rule")
    if source_of(access, destination, compaction) is not None:
        raise ClientError("ERR TSDB: the destination key already has a src rule")
    rules = [*rules_of(access, source, series), Rule(destination, numbers[0], bucket_ms, alignment_ms)]
    tie(access, source, None, rules)
    tie(access, destination, source, [])
    access.notify(events.MODULE, b"ts.createrule:src", source)
    access.notify(events.MODULE, b"ts.createrule:dest", destination)
    return OK


@command("TS.DELETERULE", "Deletes a compaction rule.")
def deleterule(access: Access, source: bytes, destination: bytes) -> Reply:
    series = series_at(access, source)
    rules = rules_of(access, source, series)
    others = [rule for rule in rules if rule.destination != destination]
    if len(others) == len(rules):
        raise ClientError("ERR TSDB: compaction rule does not exist")
    compaction = series_at(access, destination)
    tie(access, source, series.source, others)
    tie(access, destination, None, compaction.rules)
    access.notify(events.MODULE, b"ts.deleterule:src", source)
    access.notify(events.MODULE, b"ts.deleterule:dest", destination)
    return OK
