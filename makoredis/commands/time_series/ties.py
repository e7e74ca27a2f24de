"""What becomes of compactions when a time series gets another name, or is copied."""

from makoredis.commands.publishing import publish
from makoredis.commands.time_series.rules import rules_of, series_at, tie
from makoredis.data.access import Access
from makoredis.data.effects import TimeSeriesTie
from makoredis.data.values import TimeSeries
from makoredis.data.values.time_series import Rule


def cut_ties(access: Access, key: bytes) -> None:
    """A key's value is a copy of another key's (COPY, RESTORE): what is tied to the original is not tied to it.

    A series that comes back under its own name, as from an RDB file, keeps its ties.
    """
    series = access.get(key)
    if isinstance(series, TimeSeries) and series.key != key:
        access.apply(TimeSeriesTie(access.database.id, key, key, None, []))
        publish(access, key)


def take_ties_along(access: Access, former: bytes, key: bytes) -> None:
    """A series has another name now: tells those it is tied to."""
    series = series_at(access, key)
    stale = {rule.destination for rule in rules_of(access, key, series)}  # these followed the replaced series
    tie(access, key, series.source, [rule for rule in series.rules if rule.destination not in stale])
    for rule in series.rules:
        compaction = access.get_unnamed(rule.destination)
        if isinstance(compaction, TimeSeries) and compaction.source == former:
            tie(access, rule.destination, key, compaction.rules)
    source = None if series.source is None else access.get_unnamed(series.source)
    if series.source is not None and isinstance(source, TimeSeries):
        kept = [rule for rule in source.rules if rule.destination != key]  # without that of the replaced series
        rules = [_with_destination(rule, key) if rule.destination == former else rule for rule in kept]
        tie(access, series.source, source.source, rules)


def _with_destination(rule: Rule, key: bytes) -> Rule:
    return Rule(key, rule.aggregation, rule.bucket_ms, rule.alignment_ms, rule.bucket, rule.state)
