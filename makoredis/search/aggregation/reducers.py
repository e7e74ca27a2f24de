"""What GROUPBY computes of a group's rows: one value of all that they have of a property.

Where RediSearch estimates (COUNT_DISTINCTISH, QUANTILE) the result is exact. Left out: HLL and HLL_SUM, with which its
shards tell each other what they have counted.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from random import Random
from typing import Final, TypeAlias

from makoredis.base.errors import ClientError, printable
from makoredis.base.record import record
from makoredis.base.sums import plain_sum
from makoredis.search.aggregation.values import MISSING, Value, compare, hashable, number_of
from resp.numbers import parse_integer, strtod

_SAMPLE_MAX: Final = 1000

Reduce: TypeAlias = Callable[..., Value]
"""Gets for each property what the rows have of it, in their order; at least one row."""


@record
class Reducer:
    """A reducer with its arguments.

    Attributes:
        properties: whose values `reduce` gets. Without any it gets how many rows there are.
    """

    properties: tuple[bytes, ...]
    reduce: Reduce


def _items(values: Sequence[Value]) -> Iterator[Value]:
    """Values, those of lists one by one."""
    for value in values:
        if type(value) is list:
            yield from value
        elif value is not MISSING:
            yield value


def _numbers(values: Sequence[Value]) -> list[float]:
    numbers: list[float] = []
    for value in values:
        if type(value) is float:
            numbers.append(value)
        elif (number := number_of(value)) is not None:
            numbers.append(number)
    return numbers


# -- the reducers


def _sum(values: Sequence[Value]) -> float:
    numbers = _numbers(values)
    return plain_sum(numbers) if numbers else math.nan


def _average(values: Sequence[Value]) -> float:
    numbers = _numbers(values)
    return plain_sum(numbers) / len(numbers) if numbers else math.nan


def _deviation(values: Sequence[Value]) -> float:
    """Of a sample."""
    numbers = _numbers([*_items(values)])
    if len(numbers) < 2:
        return 0.0
    if not all(map(math.isfinite, numbers)):
        return math.nan
    try:
        mean = math.fsum(numbers) / len(numbers)
        return math.sqrt(math.fsum((number - mean) ** 2 for number in numbers) / (len(numbers) - 1))
    except OverflowError:
        return math.inf


def _quantile(share: float, values: Sequence[Value]) -> float:
    """The smallest number that at least this share of them does not exceed."""
    numbers = sorted(_numbers([*_items(values)]))
    return numbers[max(0, math.ceil(share * len(numbers)) - 1)] if numbers else math.nan


def _count_distinct(values: Sequence[Value]) -> float:
    found = {hashable(value) for value in values if value is not MISSING}
    return float(len(found - {None}))


def _list(values: Sequence[Value]) -> list[Value]:
    """Each different one once."""
    return list({hashable(value): value for value in _items(values)}.values())


def _first(values: Sequence[Value]) -> Value:
    return None if values[0] is MISSING else values[0]


def _first_by(is_descending: bool, values: Sequence[Value], keys: Sequence[Value]) -> Value:
    """The value of the row whose key is the least (or the greatest); that of the first row if none has a key."""
    best, best_key = values[0], None
    for value, key in zip(values, keys):
        if key is MISSING or key is None:
            continue
        order = 0 if best_key is None else compare(key, best_key)
        if best_key is None or (order > 0 if is_descending else order < 0):
            best, best_key = value, key
    return None if best is MISSING else best


def _sample(count: int, chance: Random, values: Sequence[Value]) -> list[Value]:
    present = [value for value in values if value is not MISSING]
    return present if len(present) <= count else chance.sample(present, count)


# -- their arguments


def _argument(name: str, arguments: Sequence[bytes], place: int) -> bytes:
    if place >= len(arguments):
        raise ClientError(f"Missing arguments for {name}")
    return arguments[place]


def _property(name: str, arguments: Sequence[bytes], place: int = 0) -> bytes:
    return _argument(name, arguments, place).removeprefix(b"@")


def _nothing_more(name: str, arguments: Sequence[bytes], place: int) -> None:
    if place < len(arguments):
        raise ClientError(f"Unknown argument `{printable(arguments[place])}` at position {place} for {name}")


def _simple(reduce: Reduce) -> Callable[[str, Sequence[bytes], Random], Reducer]:
    return lambda name, arguments, chance: Reducer((_property(name, arguments),), reduce)


def _make_count(name: str, arguments: Sequence[bytes], chance: Random) -> Reducer:
    if arguments:
        raise ClientError("Count accepts 0 values only")
    return Reducer((), float)


def _make_quantile(name: str, arguments: Sequence[bytes], chance: Random) -> Reducer:
    found = _property(name, arguments)
    if len(arguments) < 2:
        raise ClientError(f"Bad arguments for {name}: Expected an argument, but none provided")
    share = strtod(arguments[1])
    if share is None:
        raise ClientError(f"Bad arguments for {name}: Could not convert argument to expected type")
    if not 0 <= share <= 1:
        raise ClientError("Percentage must be between 0.0 and 1.0")
    if len(arguments) > 2 and not 1 <= (parse_integer(arguments[2]) or 0) <= _SAMPLE_MAX:
        raise ClientError("Invalid resolution")
    _nothing_more(name, arguments, 3)
    return Reducer((found,), partial(_quantile, share))


def _make_first(name: str, arguments: Sequence[bytes], chance: Random) -> Reducer:
    found, words = _property(name, arguments), [word.upper() for word in arguments]
    if len(words) < 2 or words[1] != b"BY":
        _nothing_more(name, arguments, 1)
        return Reducer((found,), _first)
    key = _property(name, arguments, 2)
    has_order = len(words) > 3 and words[3] in (b"ASC", b"DESC")
    _nothing_more(name, arguments, 3 + has_order)
    return Reducer((found, key), partial(_first_by, has_order and words[3] == b"DESC"))


def _make_sample(name: str, arguments: Sequence[bytes], chance: Random) -> Reducer:
    found = _property(name, arguments)
    if len(arguments) < 2:
        raise ClientError("Bad arguments for <sample size>: Expected an argument, but none provided")
    count = parse_integer(arguments[1])
    if count is None:
        raise ClientError("Bad arguments for <sample size>: Could not convert argument to expected type")
    if count < 0:
        raise ClientError("Bad arguments for <sample size>: Value is outside acceptable bounds")
    if count > _SAMPLE_MAX:
        raise ClientError("Sample size too large")
    return Reducer((found,), partial(_sample, count, chance))


_MAKERS: Final = {
    b"COUNT": _make_count,
    b"SUM": _simple(_sum),
    b"AVG": _simple(_average),
    b"MIN": _simple(lambda values: min(_numbers(values), default=math.inf)),
    b"MAX": _simple(lambda values: max(_numbers(values), default=-math.inf)),
    b"COUNT_DISTINCT": _simple(_count_distinct),
    b"COUNT_DISTINCTISH": _simple(_count_distinct),
    b"STDDEV": _simple(_deviation),
    b"TOLIST": _simple(_list),
    b"QUANTILE": _make_quantile,
    b"FIRST_VALUE": _make_first,
    b"RANDOM_SAMPLE": _make_sample,
}


def make_reducer(name: bytes, arguments: Sequence[bytes], chance: Random) -> Reducer:
    """The reducer that REDUCE asks for. Raises: ClientError."""
    make = _MAKERS.get(name.upper())
    if make is None:
        raise ClientError(f"No such reducer: {printable(name)}")
    return make(printable(name), arguments, chance)
