"""Answers to a `Query`: the samples of one series, or a row for each bucket of them.

Buckets are found by bisection, so that nothing is looked at that is not shown, in either direction.
"""

import math
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import INT64_MAX
from makoredis.commands.time_series.query import Query
from makoredis.commands.time_series.replies import Row
from makoredis.data.aggregation import AGGREGATIONS, TIME_WEIGHTED, Aggregation, bucket_start
from makoredis.data.values import TimeSeries

GAP_BUCKETS_MAX: Final = 1_000_000
"""A query may fill in so many buckets without samples for one series."""
ALL_GAP_BUCKETS_MAX: Final = 10_000_000
"""This limit is for all series of a command together, whose rows then take about 1 GB."""
_TIME_WEIGHTED = AGGREGATIONS[TIME_WEIGHTED]
_LAST = AGGREGATIONS[7]

Samples = tuple[Sequence[int], Sequence[float]]
"""Timestamps and values."""


class GapBudget:
    """Counts the empty buckets of one command, over all its series."""

    def __init__(self) -> None:
        self._count = 0

    def spend(self, of_series: int) -> None:
        """Counts one bucket, which makes so many for its series. Raises: ClientError above a limit."""
        self._count += 1
        if of_series > GAP_BUCKETS_MAX or self._count > ALL_GAP_BUCKETS_MAX:
            limit = GAP_BUCKETS_MAX if of_series > GAP_BUCKETS_MAX else ALL_GAP_BUCKETS_MAX
            raise ClientError(f"ERR TSDB: EMPTY would add more than {limit} buckets")


def rows(
    series: TimeSeries, query: Query, latest: tuple[int, float] | None, gaps: GapBudget, *, is_reversed: bool
) -> Iterator[Row]:
    """The rows that answer a query, at most `query.count`.

    Args:
        latest: of a compaction: its open bucket, if that counts.

    Raises: ClientError, also while they are taken.
    """
    samples = _samples(series, query, latest)
    if query.aggregations:
        found = _Buckets(query, *samples).rows(gaps, is_reversed=is_reversed)
    else:
        found = _plain(query, *samples, is_reversed=is_reversed)
    return islice(found, query.count)


def _samples(
    series: TimeSeries, query: Query, latest: tuple[int, float] | None
) -> tuple[Sequence[int], Sequence[float], int]:
    """Returns the samples that the query's filters leave, and the place of the first one that it may look at.

    They are of all times if buckets look at their neighbours. Without filters, they are the series' own arrays.
    """
    timestamps, values = series.timestamps, series.values
    start, stop = series.first_kept(), len(timestamps)
    if not query.aggregations or not (query.fills_gaps or _TIME_WEIGHTED in query.aggregations):
        start, stop = series.places(query.first, query.last)
    if latest is None and query.timestamps is None and query.values is None:
        return timestamps, values, start
    if start or stop < len(timestamps):
        timestamps, values = timestamps[start:stop], values[start:stop]
    if latest is not None and query.first <= latest[0] <= query.last:
        timestamps, values = timestamps + array("Q", [latest[0]]), values + array("d", [latest[1]])
    if query.timestamps is not None:
        found = ((bisect_left(timestamps, each), bisect_right(timestamps, each)) for each in query.timestamps)
        timestamps, values = _at(timestamps, values, [start for start, stop in found if start < stop])
    if query.values is not None:
        lowest, highest = query.values
        chosen = [place for place, value in enumerate(values) if lowest <= value <= highest]
        timestamps, values = _at(timestamps, values, chosen)
    return timestamps, values, 0


def _at(timestamps: "array[int]", values: "array[float]", places: list[int]) -> tuple["array[int]", "array[float]"]:
    """The samples at some places."""
    return array("Q", [timestamps[place] for place in places]), array("d", [values[place] for place in places])


def _plain(
    query: Query, timestamps: Sequence[int], values: Sequence[float], lowest: int, *, is_reversed: bool
) -> Iterator[Row]:
    stop = bisect_right(timestamps, query.last, lowest)
    count = min(stop - lowest, query.count or stop)
    if is_reversed:
        return zip(timestamps[stop - count : stop][::-1], zip(values[stop - count : stop][::-1]))
    return zip(timestamps[lowest : lowest + count], zip(values[lowest : lowest + count]))


class _Buckets:
    """The buckets of one query."""

    def __init__(self, query: Query, timestamps: Sequence[int], values: Sequence[float], lowest: int) -> None:
        self.query = query
        self.timestamps = timestamps
        self.values = values
        self.lowest = lowest
        """The samples before this place do not count."""
        self.start = bisect_left(timestamps, query.first, lowest)
        self.stop = max(bisect_right(timestamps, query.last), self.start)
        self._nans = range(0)

    def _start_of(self, timestamp: int) -> int:
        return bucket_start(timestamp, self.query.bucket_ms, self.query.alignment_ms)

    def rows(self, gaps: GapBudget, *, is_reversed: bool) -> Iterator[Row]:
        """A row for each bucket."""
        if self.query.fills_gaps:
            return self._with_gaps(gaps, is_reversed=is_reversed)
        found = self._backwards() if is_reversed else self._forwards()
        rows = (self._row(start, places) for start, places in found)
        return (row for row in rows if row is not None)

    def _forwards(self) -> Iterator[tuple[int, range]]:
        """Where each bucket begins that has samples, and their places."""
        place = self.start
        while place < self.stop:
            start = self._start_of(self.timestamps[place])
            end = bisect_left(self.timestamps, start + self.query.bucket_ms, place, self.stop)
            yield start, range(place, end)
            place = end

    def _backwards(self) -> Iterator[tuple[int, range]]:
        place = self.stop
        while place > self.start:
            start = self._start_of(self.timestamps[place - 1])
            first = bisect_left(self.timestamps, max(start, 0), self.start, place)
            yield start, range(first, place)
            place = first

    def _with_gaps(self, gaps: GapBudget, *, is_reversed: bool) -> Iterator[Row]:
        """All buckets from the first to the last, but for those before the first sample of all or behind the last."""
        start, stop, query = self.start, self.stop, self.query
        has_earlier, has_later = start > self.lowest, stop < len(self.timestamps)
        if start == stop and not (has_earlier and has_later):
            return
        first = self._start_of(query.first if has_earlier else self.timestamps[start])
        last = self._start_of(query.last if has_later else self.timestamps[stop - 1])
        step, count = query.bucket_ms, 0
        filling: list[float] = []
        for begin in range(last, first - 1, -step) if is_reversed else range(first, last + 1, step):
            place = bisect_left(self.timestamps, max(begin, 0), start, stop)
            places = range(place, bisect_left(self.timestamps, begin + step, place, stop))
            row = self._row(begin, places) if places else None
            if row is None:
                count += 1
                gaps.spend(count)
                if not filling or _LAST in query.aggregations or _TIME_WEIGHTED in query.aggregations:
                    filling = [self._of_gap(each, begin) for each in query.aggregations]  # else the rows share it
                row = self._shown_at(begin), filling
            yield row

    def _shown_at(self, start: int) -> int:
        return min(max(start, 0) + self.query.shift_ms, INT64_MAX)

    def _row(self, start: int, places: range) -> Row | None:
        """The row of a bucket with samples, None if none of them counts."""
        chosen = slice(places.start, places.stop)
        timestamps, values = self.timestamps[chosen], self.values[chosen]
        found: list[float | None] = []
        may_have_nan = math.isnan(sum(values))  # opposite infinities look the same
        for aggregation in self.query.aggregations:
            counted: Samples = timestamps, values
            if may_have_nan:
                which = [place for place, value in enumerate(values) if aggregation.takes(value)]
                counted = [timestamps[place] for place in which], [values[place] for place in which]
            elif not aggregation.takes(0.0):
                counted = (), ()
            found.append(self._value(aggregation, start, counted) if counted[0] else None)
        if all(value is None for value in found):
            return None
        return self._shown_at(start), [
            self._of_gap(aggregation, start) if value is None else value
            for aggregation, value in zip(self.query.aggregations, found)
        ]

    def _value(self, aggregation: Aggregation, start: int, samples: Samples) -> float:
        if aggregation is not _TIME_WEIGHTED:
            return aggregation.result(aggregation.add(aggregation.initial, *samples))
        query = self.query
        state = aggregation.opened(max(start, query.first, 0), min(start + query.bucket_ms, query.last))
        before, after = self._before(samples[0][0]), self._after(samples[0][-1] + 1)
        if before is not None:
            state = aggregation.preceded(state, *before)
        state = aggregation.add(state, *samples)
        return aggregation.result(state if after is None else aggregation.followed(state, *after))

    def _nans_around(self, place: int) -> range:
        """Returns the run of NaNs at a place. The last run is kept, because all its buckets need it."""
        if place not in self._nans:
            start, stop = place, place + 1
            while start > self.lowest and math.isnan(self.values[start - 1]):
                start -= 1
            while stop < len(self.values) and math.isnan(self.values[stop]):
                stop += 1
            self._nans = range(start, stop)
        return self._nans

    def _before(self, timestamp: int) -> tuple[int, float] | None:
        """The last sample before a timestamp that is a number."""
        place = bisect_left(self.timestamps, timestamp) - 1
        if place >= self.lowest and math.isnan(self.values[place]):
            place = self._nans_around(place).start - 1
        return None if place < self.lowest else (self.timestamps[place], self.values[place])

    def _after(self, timestamp: int) -> tuple[int, float] | None:
        """The first sample from a timestamp on that is a number."""
        place = bisect_left(self.timestamps, timestamp, self.lowest)
        if place < len(self.values) and math.isnan(self.values[place]):
            place = self._nans_around(place).stop
        return None if place == len(self.values) else (self.timestamps[place], self.values[place])

    def _of_gap(self, aggregation: Aggregation, start: int) -> float:
        """The value of a bucket without samples that count."""
        first, last = max(start, self.query.first, 0), min(start + self.query.bucket_ms, self.query.last)
        if aggregation is _LAST:
            before = self._before(first)
            return math.nan if before is None else before[1]
        if aggregation is not _TIME_WEIGHTED:
            return aggregation.of_nothing
        before, after = self._before(first), self._after(last)
        if before is None or after is None or before == after:  # an inverted range can enclose one sample
            return math.nan
        slope = (after[1] - before[1]) / (after[0] - before[0])
        return before[1] + slope * ((first + last) / 2 - before[0])
