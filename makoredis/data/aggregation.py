"""How samples of a time series become one: averages, extremes and others, each a fold.

The *state* of a fold is a tuple of numbers, those that RedisTimeSeries keeps of a compaction's open bucket. So one
implementation serves queries, which fold all samples of a bucket at once, and compactions, which add one at a time.

A bucket is `opened`; it may be told which sample comes before its first (`preceded`); its samples are added; it may be
told which comes behind its last (`followed`). Only the time-weighted average looks at its neighbours.
"""

import math
import sys
from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import Final

from makoredis.base.sums import plain_sum

State = tuple[float, ...]
_MAX: Final = sys.float_info.max


class Aggregation(ABC):
    """One kind.

    Attributes:
        name: as TS.INFO shows it.
        form: of the state in RDB files: `d` for each double, `u` for each integer.
        initial: the state without samples.
        of_nothing: the value of a bucket without samples.
    """

    form = "d"
    initial: State = (0.0,)
    of_nothing = math.nan

    def __init__(self, name: bytes) -> None:
        self.name = name

    def takes(self, value: float) -> bool:
        """Whether a value counts; NaN mostly does not."""
        return value == value

    def opened(self, start: int, end: int) -> State:
        """A bucket that begins: `start` ≤ timestamp < `end`."""
        return self.initial

    def preceded(self, state: State, timestamp: int, value: float) -> State:
        return state

    @abstractmethod
    def add(self, state: State, timestamps: Sequence[int], values: Sequence[float]) -> State:
        """Adds samples, at least one, in their order. All of them count."""

    def followed(self, state: State, timestamp: int, value: float) -> State:
        return state

    def succeeding(self, state: State, start: int, end: int) -> State:
        """The bucket that begins behind one with samples."""
        return self.opened(start, end)

    @abstractmethod
    def result(self, state: State) -> float:
        """The value of a bucket with samples."""


class _Extremes(Aggregation):
    form = "dd"
    initial = (-_MAX, _MAX)

    def add(self, state: State, timestamps: Sequence[int], values: Sequence[float]) -> State:
        highest, lowest = state
        return max(highest, max(values)), min(lowest, min(values))


class _Max(_Extremes):
    def result(self, state: State) -> float:
        return state[0]


class _Min(_Extremes):
    def result(self, state: State) -> float:
        return state[1]


class _Range(_Extremes):
    def result(self, state: State) -> float:
        return state[0] - state[1]


class _Single(Aggregation):
    """The state is the result."""

    def result(self, state: State) -> float:
        return state[0]


class _Sum(_Single):
    of_nothing = 0.0

    def add(self, state: State, timestamps: Sequence[int], values: Sequence[float]) -> State:
        return (plain_sum(values, state[0]),)


class _Count(_Single):
    of_nothing = 0.0

    def add(self, state: State, timestamps: Sequence[int], values: Sequence[float]) -> State:
        return (state[0] + len(values),)


class _CountNan(_Count):
    def takes(self, value: float) -> bool:
        return value != value


class _CountAll(_Count):
    def takes(self, value: float) -> bool:
        return True


class _Last(_Single):
    initial = (math.nan,)

    def add(self, state: State, timestamps: Sequence[int], values: Sequence[float]) -> State:
        return (values[-1],)


class _First(_Single):
    """Its second number says whether there is none yet."""

    form = "du"
    initial = (0.0, 1)

    def add(self, state: State, timestamps: Sequence[int], values: Sequence[float]) -> State:
        return (values[0], 0) if state[1] else state


class _Average(Aggregation):
    """Sum and count; or, once the sum would be infinite, the average itself: then the third number is 1."""

    form = "ddu"
    initial = (0.0, 0.0, 0)

    def add(self, state: State, timestamps: Sequence[int], values: Sequence[float]) -> State:
        total, count, is_average = state
        if not is_average:
            grown = plain_sum(values, total)
            if math.isfinite(grown):
                return grown, count + len(values), 0
            if len(values) > 1:  # the sum goes on up to the value that overflows, as it does in a compaction
                for value in values:
                    state = self.add(state, timestamps, (value,))
                return state
            total /= max(count, 1)
        for value in values:
            count += 1
            total += value / count - total / count
        return total, count, 1

    def result(self, state: State) -> float:
        total, count, is_average = state
        return total if is_average else total / max(count, 1)


class _Variance(Aggregation):
    """Sum, sum of squares, and count."""

    form = "ddu"
    initial = (0.0, 0.0, 0)

    def __init__(self, name: bytes, *, is_of_sample: bool, is_deviation: bool) -> None:
        """
        Args:
            is_of_sample: the values stand for more than themselves, so one degree of freedom is lost.
            is_deviation: the root is wanted.
        """
        super().__init__(name)
        self._is_of_sample = is_of_sample
        self._is_deviation = is_deviation

    def add(self, state: State, timestamps: Sequence[int], values: Sequence[float]) -> State:
        total, squares, count = state
        return plain_sum(values, total), plain_sum([value * value for value in values], squares), count + len(values)

    def result(self, state: State) -> float:
        total, squares, count = state
        if count <= self._is_of_sample:
            return 0.0
        mean = total / count
        variance = (squares - 2 * total * total / count + mean * mean * count) / count
        if self._is_of_sample:
            variance = variance * count / (count - 1)
        if not self._is_deviation:
            return variance
        return math.sqrt(variance) if variance >= 0 else math.nan


class _TimeWeighted(Aggregation):
    """The area under the line through the samples, by the time that it spans.

    Its state: the area; the last sample's timestamp and value; where the bucket begins and ends; where the area does;
    whether no sample came before; how many were added; and whether they come backwards, which is never.
    """

    form = "duduuuuuuu"
    initial = (0.0, 0, 0.0, 0, 0, 0, 0, 1, 0, 0)

    def opened(self, start: int, end: int) -> State:
        return 0.0, 0, 0.0, start, end, 0, 0, 1, 0, 0

    def preceded(self, state: State, timestamp: int, value: float) -> State:
        return state[0], timestamp, value, *state[3:7], 0, *state[8:]

    def add(self, state: State, timestamps: Sequence[int], values: Sequence[float]) -> State:
        area, last_timestamp, last, start, end, first_timestamp, _, is_first, count, is_backwards = state
        for timestamp, value in zip(timestamps, values):
            if count:
                area += (last + value) * (timestamp - last_timestamp) / 2
            elif is_first:
                first_timestamp = timestamp
            else:
                first_timestamp = start
                at_start = _between(start, last_timestamp, last, timestamp, value)
                area += (at_start + value) * (timestamp - start) / 2
            last_timestamp, last = timestamp, value
            count += 1
        return area, last_timestamp, last, start, end, first_timestamp, last_timestamp, is_first, count, is_backwards

    def followed(self, state: State, timestamp: int, value: float) -> State:
        area, last_timestamp, last, start, end, first_timestamp, _, *others = state
        area += (_between(end, last_timestamp, last, timestamp, value) + last) * (end - last_timestamp) / 2
        return area, last_timestamp, last, start, end, first_timestamp, end, *others

    def succeeding(self, state: State, start: int, end: int) -> State:
        return self.preceded(self.opened(start, end), int(state[1]), state[2])

    def result(self, state: State) -> float:
        span = abs(state[6] - state[5])
        return state[0] / span if span else state[2]


def _between(at: float, before: float, value_before: float, after: float, value_after: float) -> float:
    """The value at a time on the line through two samples."""
    return value_before + (at - before) * (value_after - value_before) / ((after - before) or 1)


TIME_WEIGHTED: Final = 13
AGGREGATIONS: Final[dict[int, Aggregation]] = {
    1: _Min(b"MIN"),
    2: _Max(b"MAX"),
    3: _Sum(b"SUM"),
    4: _Average(b"AVG"),
    5: _Count(b"COUNT"),
    6: _First(b"FIRST"),
    7: _Last(b"LAST"),
    8: _Range(b"RANGE"),
    9: _Variance(b"STD.P", is_of_sample=False, is_deviation=True),
    10: _Variance(b"STD.S", is_of_sample=True, is_deviation=True),
    11: _Variance(b"VAR.P", is_of_sample=False, is_deviation=False),
    12: _Variance(b"VAR.S", is_of_sample=True, is_deviation=False),
    TIME_WEIGHTED: _TimeWeighted(b"TWA"),
    14: _CountNan(b"COUNTNAN"),
    15: _CountAll(b"COUNTALL"),
}
"""By the numbers that RDB files have for them."""

BY_NAME: Final = {aggregation.name: number for number, aggregation in AGGREGATIONS.items()}


def bucket_start(timestamp: int, bucket_ms: int, alignment: int) -> int:
    """Where the bucket of a timestamp begins, below 0 if the first is cut off there.

    Args:
        alignment: a timestamp at which some bucket begins.
    """
    return timestamp - (timestamp - alignment) % bucket_ms
