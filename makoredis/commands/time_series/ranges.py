"""TS.RANGE and TS.NRANGE, forwards and backwards: the samples of series that are named."""

import math
from itertools import accumulate

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import wrong_arity
from makoredis.commands.registry import command
from makoredis.commands.time_series.options import place_of
from makoredis.commands.time_series.query import Query, parse_query
from makoredis.commands.time_series.replies import Row, row_reply, rows_reply
from makoredis.commands.time_series.rows import GapBudget, rows
from makoredis.commands.time_series.rules import latest_of, series_at
from makoredis.data.access import Access
from makoredis.data.aggregation import BY_NAME
from makoredis.data.values import TimeSeries
from resp.numbers import parse_integer
from resp.replies import Reply


@command("TS.RANGE", "Queries a range in forward direction.")
def range_(access: Access, key: bytes, *words: bytes) -> Reply:
    return _range(access, key, words, is_reversed=False)


@command("TS.REVRANGE", "Queries a range in reverse direction.")
def revrange(access: Access, key: bytes, *words: bytes) -> Reply:
    return _range(access, key, words, is_reversed=True)


def _range(access: Access, key: bytes, words: tuple[bytes, ...], *, is_reversed: bool) -> Reply:
    series = series_at(access, key)
    query = parse_query(words, "TS.REVRANGE" if is_reversed else "TS.RANGE")
    return rows_reply(answer(access, key, series, query, GapBudget(), is_reversed=is_reversed), access.protocol)


def answer(
    access: Access, key: bytes, series: TimeSeries, query: Query, gaps: GapBudget, *, is_reversed: bool
) -> list[Row]:
    """The rows of a series. Raises: ClientError."""
    latest = latest_of(access, key, series) if query.is_latest and query.last > series.last_timestamp else None
    return list(rows(series, query, latest, gaps, is_reversed=is_reversed))


@command("TS.NRANGE", "Queries a range of several time series in forward direction: a row for each timestamp.")
def nrange(access: Access, *words: bytes) -> Reply:
    return _nrange(access, words, "TS.NRANGE", is_reversed=False)


@command("TS.NREVRANGE", "Queries a range of several time series in reverse direction: a row for each timestamp.")
def nrevrange(access: Access, *words: bytes) -> Reply:
    return _nrange(access, words, "TS.NREVRANGE", is_reversed=True)


def _nrange(access: Access, words: tuple[bytes, ...], name: str, *, is_reversed: bool) -> Reply:
    key_count = parse_integer(words[0])
    if key_count is None or key_count <= 0:
        raise ClientError("ERR TSDB: numkeys must be a positive integer")
    if key_count > len(words) - 3:
        raise wrong_arity(name)
    keys = words[1 : key_count + 1]
    queries = [parse_query(each, name) for each in _apart(words[key_count + 1 :], key_count)]
    gaps = GapBudget()
    columns = [
        answer(access, key, series_at(access, key), query, gaps, is_reversed=is_reversed)
        for key, query in zip(keys, queries)
    ]
    widths = [len(query.aggregations) or 1 for query in queries]
    found: dict[int, list[float]] = {}
    *starts, width = accumulate(widths, initial=0)
    for start, column in zip(starts, columns):
        for timestamp, values in column:
            if timestamp not in found:
                found[timestamp] = [math.nan] * width
            found[timestamp][start : start + len(values)] = values
    rows = [row_reply(at, found[at], access.protocol) for at in sorted(found, reverse=is_reversed)[: queries[0].count]]
    return [[row[0], row[1:]] for row in rows]


def _apart(words: tuple[bytes, ...], key_count: int) -> list[tuple[bytes, ...]]:
    """The options for each key: AGGREGATION has one word for each, then what goes for all. Raises: ClientError."""
    place = place_of(b"AGGREGATION", words)
    if place < 0 or key_count == 1:
        return [words] * key_count
    before, kinds, behind = words[: place + 1], words[place + 1 :][:key_count], words[place + 1 + key_count :]
    is_more = bool(behind) and behind[0].upper() in BY_NAME
    if len(kinds) < key_count or is_more or any(parse_integer(kind) is not None for kind in kinds):
        raise ClientError("ERR TSDB: the number of AGGREGATION arguments must be equal to numkeys")
    return [(*before, kind, *behind) for kind in kinds]
