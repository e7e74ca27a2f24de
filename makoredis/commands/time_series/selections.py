"""TS.QUERYINDEX, TS.QUERYLABELS, TS.MGET, TS.MRANGE and TS.MREVRANGE: series that are found by their labels.

Only the series that meet the rarest condition are looked at. What is found (`find`) and how it is shown (`show`) are
apart, so that each shard can do the first, and one node the second for all of them.
"""

import math
from collections.abc import Callable, Iterable, Sequence
from heapq import merge
from itertools import chain, groupby, islice
from operator import itemgetter, neg
from typing import Any

from makoredis.base.errors import ClientError
from makoredis.base.record import Wire, field, record
from makoredis.commands.arguments import wrong_arity
from makoredis.commands.registry import command
from makoredis.commands.time_series.filter import Condition, Labels, matcher, parse_filter
from makoredis.commands.time_series.options import place_of
from makoredis.commands.time_series.query import Query, parse_query
from makoredis.commands.time_series.ranges import answer
from makoredis.commands.time_series.replies import Pair, pairs_reply, row_reply, rows_reply
from makoredis.commands.time_series.rows import GapBudget
from makoredis.commands.time_series.series import last_row
from makoredis.data.access import Access
from makoredis.data.aggregation import AGGREGATIONS, BY_NAME, Aggregation
from makoredis.data.tally import Tally
from makoredis.data.values import TimeSeries
from resp.replies import Map, Reply, SetReply

SELECTIONS = frozenset(("TS.QUERYINDEX", "TS.QUERYLABELS", "TS.MGET", "TS.MRANGE", "TS.MREVRANGE"))
_LABELS_MAX = 50
"""Of SELECTED_LABELS."""
_BEHIND_LABELS = frozenset((
    b"WITHLABELS", b"AGGREGATION", b"LIMIT", b"GROUPBY", b"REDUCE", b"FILTER", b"FILTER_BY_VALUE", b"FILTER_BY_TS",
    b"COUNT", b"EXCLUDEEMPTY",
))  # fmt: skip
_NO_REDUCERS = frozenset((b"FIRST", b"LAST", b"TWA"))


@record
class Selection:
    """What one of these commands asks for."""

    name: str
    conditions: list[Condition]
    is_latest: bool = False
    """Whether a compaction's open bucket counts as its last sample, for TS.MGET."""
    shown: Callable[[Labels], list[Pair]] = list
    """Makes of a series' labels those that are shown."""
    query: Query | None = None
    """What is wanted of each series, for TS.MRANGE."""
    group: tuple[bytes, Aggregation] | None = None
    """The label whose values make groups, and what becomes of a group's values at one timestamp."""
    leaves_out_empty: bool = False
    label: bytes | None = None
    """Whose values TS.QUERYLABELS lists; None: it lists labels."""

    @property
    def is_reversed(self) -> bool:
        return self.name == "TS.MREVRANGE"


class Found(Wire):
    """A series, or a group of them, and what was wanted of it."""

    key: bytes
    labels: list[tuple[bytes, bytes]]
    rows: list[tuple[int, list[float]]]
    sources: list[bytes] = field(default_factory=list)
    """The series of a group."""


# -- what is asked


def parse(name: str, words: Sequence[bytes]) -> Selection:
    """Raises: ClientError."""
    if name == "TS.QUERYINDEX":
        return Selection(name, parse_filter(words))
    if name == "TS.QUERYLABELS":
        return _parse_querylabels(name, words)
    if name != "TS.MGET":
        return _parse_mrange(name, words)
    place = place_of(b"FILTER", words)
    if place < 0:
        raise wrong_arity(name)
    shown = _parse_shown(words)
    return Selection(name, parse_filter(words[place + 1 :]), place_of(b"LATEST", words) >= 0, shown)


def _parse_querylabels(name: str, words: Sequence[bytes]) -> Selection:
    """`LABELS` or `VALUES label`, and perhaps a filter."""
    subtype = words[0].upper()
    if subtype not in (b"LABELS", b"VALUES"):
        raise ClientError("ERR TSDB: unknown subtype, must be one of LABELS|VALUES")
    place = 1 + (subtype == b"VALUES")
    if place > len(words):
        raise wrong_arity(name)
    label = words[1] if subtype == b"VALUES" else None
    if place == len(words):
        return Selection(name, [], label=label)
    if words[place].upper() != b"FILTER":
        raise ClientError("ERR TSDB: unknown argument, expected FILTER")
    if place + 1 == len(words):
        raise ClientError("ERR TSDB: FILTER given with no filter expressions")
    return Selection(name, parse_filter(words[place + 1 :]), label=label)


def _parse_mrange(name: str, words: Sequence[bytes]) -> Selection:
    query = parse_query(words, name)
    place = place_of(b"FILTER", words)
    if place < 0:
        raise ClientError("ERR TSDB: missing FILTER argument")
    shown = _parse_shown(words)
    grouped_at = place_of(b"GROUPBY", words)
    if 0 <= grouped_at < place:
        raise ClientError("ERR TSDB: GROUPBY should always come after filter")
    end = len(words) if grouped_at < 0 else grouped_at
    if end == place + 1:
        raise ClientError("ERR TSDB: missing labels for filter argument")
    conditions = parse_filter(words[place + 1 : end])
    leaves_out_empty = place_of(b"EXCLUDEEMPTY", words[:end]) >= 0
    if grouped_at < 0:
        return Selection(name, conditions, shown=shown, query=query, leaves_out_empty=leaves_out_empty)
    if leaves_out_empty:
        raise ClientError("ERR TSDB: EXCLUDEEMPTY is not allowed with GROUPBY")
    group = _parse_group(words[grouped_at:], name)
    if len(query.aggregations) > 1:
        raise ClientError("ERR TSDB: GROUPBY is not allowed when multiple aggregators are specified")
    return Selection(name, conditions, shown=shown, query=query, group=group)


def _parse_group(words: Sequence[bytes], name: str) -> tuple[bytes, Aggregation]:
    """`GROUPBY label REDUCE reducer`."""
    if len(words) != 4 or words[2].upper() != b"REDUCE":
        raise wrong_arity(name)
    reducer = words[3].upper()
    if reducer not in BY_NAME or reducer in _NO_REDUCERS:
        raise ClientError("ERR TSDB: Invalid reducer type")
    return words[1], AGGREGATIONS[BY_NAME[reducer]]


def _parse_shown(words: Sequence[bytes]) -> Callable[[Labels], list[Pair]]:
    """What WITHLABELS or SELECTED_LABELS says."""
    has_all = place_of(b"WITHLABELS", words) >= 0
    place = place_of(b"SELECTED_LABELS", words)
    if place < 0:
        return list if has_all else _no_labels
    if has_all:
        raise ClientError("ERR TSDB: cannot accept WITHLABELS and SELECT_LABELS together")
    behind = words[place + 1 :]
    count = next((at for at, word in enumerate(behind) if word.upper() in _BEHIND_LABELS), len(behind))
    if not count:
        raise ClientError("ERR TSDB: SELECT_LABELS should have at least 1 parameter")
    if count > _LABELS_MAX:
        raise ClientError("ERR TSDB: reached max size for SELECT_LABELS")
    return lambda labels: [_labelled(name, labels) for name in behind[:count]]


def _no_labels(labels: Labels) -> list[Pair]:
    return []


def _labelled(name: bytes, labels: Labels) -> Pair:
    lowered = name.lower()
    return next((pair for pair in labels if pair[0].lower() == lowered), (name, None))


# -- what there is


def find(access: Access, selection: Selection) -> list[Found]:
    """The series that meet all conditions, with what is wanted of them. Raises: ClientError."""
    access.walk(None, TimeSeries)
    matches = matcher(selection.conditions)
    tally = access.database.tally
    candidates = [(key, tally.series[key]) for key in _candidates(tally, selection.conditions)]
    chosen = [(key, series) for key, series in candidates if matches(series.settings.labels)]
    gaps = GapBudget()
    return [_found(access, selection, key, series, gaps) for key, series in chosen if access.is_live(key)]


def _candidates(tally: Tally, conditions: list[Condition]) -> Iterable[bytes]:
    """Returns the keys that have one of a condition's values, for the condition with the fewest."""
    index, wanted = tally.labels, [each for each in conditions if each.is_wanted and each.values is not None]
    if index is None or not wanted:
        return tally.series
    choices = ([index.keys_with((each.label, value)) for value in sorted(each.values or ())] for each in wanted)
    return dict.fromkeys(chain.from_iterable(min(choices, key=lambda groups: sum(map(len, groups)))))


def _found(access: Access, selection: Selection, key: bytes, series: TimeSeries, gaps: GapBudget) -> Found:
    rows: list[Any] = []
    if selection.query is not None:
        rows = answer(access, key, series, selection.query, gaps, is_reversed=selection.is_reversed)
    elif selection.name == "TS.MGET":
        row = last_row(access, key, series, is_latest=selection.is_latest)
        rows = [] if row is None else [row]
    return Found(key, series.settings.labels, rows)


# -- how it is shown


def show(selection: Selection, found: list[Found], protocol: int) -> Reply:
    """The reply."""
    found.sort(key=lambda each: each.key)
    if selection.name == "TS.QUERYINDEX":
        return SetReply([each.key for each in found])
    if selection.name == "TS.QUERYLABELS":
        pairs = [pair for each in found for pair in each.labels]
        label = selection.label
        return SetReply(sorted({name if label is None else value for name, value in pairs if label in (None, name)}))
    if selection.group is not None:
        found = _grouped(selection, *selection.group, found)
    replies = [
        (each.key, _one_reply(selection, each, protocol))
        for each in found
        if each.rows or not selection.leaves_out_empty
    ]
    return [[key, *reply] for key, reply in replies] if protocol == 2 else Map(replies)


def _one_reply(selection: Selection, found: Found, protocol: int) -> list[Any]:
    """Labels and samples; in RESP3 between them how these were made."""
    query = selection.query
    if query is None:
        labels = pairs_reply(selection.shown(found.labels), protocol)
        return [labels, row_reply(*found.rows[0], protocol) if found.rows else []]
    rows = rows_reply(found.rows, protocol)
    if protocol == 2:
        return [pairs_reply(selection.shown(found.labels), protocol), rows]
    if selection.group is None:
        names = [aggregation.name.lower() for aggregation in query.aggregations]
        return [Map(selection.shown(found.labels)), Map([(b"aggregators", names)]), rows]
    reducer = Map([(b"reducers", [selection.group[1].name.lower()])])
    return [Map(selection.shown(found.labels[:1])), reducer, Map([(b"sources", found.sources)]), rows]


def _grouped(selection: Selection, label: bytes, reducer: Aggregation, found: Iterable[Found]) -> list[Found]:
    """A series for each value that a label has."""
    groups: dict[bytes, list[Found]] = {}
    for each in found:
        value = next((value for name, value in each.labels if name == label), None)
        if value is not None:
            groups.setdefault(value, []).append(each)
    made = []
    for value, members in sorted(groups.items()):
        sources = [each.key for each in members]
        labels = [(label, value), (b"__reducer__", reducer.name.lower()), (b"__source__", b",".join(sources))]
        made.append(Found(label + b"=" + value, labels, _reduced(selection, reducer, members), sources))
    return made


def _reduced(selection: Selection, reducer: Aggregation, members: list[Found]) -> list[tuple[int, list[float]]]:
    """What becomes of the rows of several series: one for each timestamp."""
    sign = neg if selection.is_reversed else int
    rows = merge(*(each.rows for each in members), key=lambda row: sign(row[0]))
    reduced = (
        (timestamp, [_reduce(reducer, [values[0] for _, values in same])])
        for timestamp, same in groupby(rows, key=itemgetter(0))
    )
    assert selection.query is not None
    return list(islice(reduced, selection.query.count))


def _reduce(reducer: Aggregation, values: list[float]) -> float:
    counted = [value for value in values if reducer.takes(value)]
    if counted:
        return reducer.result(reducer.add(reducer.initial, (), counted))
    return 0.0 if reducer.name.startswith(b"COUNT") else math.nan


# -- commands


@command("TS.QUERYINDEX", "Returns the keys of all time series that match a filter.")
def queryindex(access: Access, *words: bytes) -> Reply:
    return _answer(access, "TS.QUERYINDEX", words)


@command("TS.QUERYLABELS", "Returns the labels, or the values of a label, of all time series that match a filter.")
def querylabels(access: Access, *words: bytes) -> Reply:
    return _answer(access, "TS.QUERYLABELS", words)


@command("TS.MGET", "Returns the last sample of each time series that matches a filter.")
def mget(access: Access, *words: bytes) -> Reply:
    return _answer(access, "TS.MGET", words)


@command("TS.MRANGE", "Queries a range across multiple time series by filters in forward direction.")
def mrange(access: Access, *words: bytes) -> Reply:
    return _answer(access, "TS.MRANGE", words)


@command("TS.MREVRANGE", "Queries a range across multiple time series by filters in reverse direction.")
def mrevrange(access: Access, *words: bytes) -> Reply:
    return _answer(access, "TS.MREVRANGE", words)


def _answer(access: Access, name: str, words: tuple[bytes, ...]) -> Reply:
    selection = parse(name, words)
    if access.leaves_looks_to_shards(access.number):
        reply: Reply = access.look_at_shards(access.number, [name.encode(), *words])
        return reply
    return show(selection, find(access, selection), access.protocol)
