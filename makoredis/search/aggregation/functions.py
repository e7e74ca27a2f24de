"""The functions that expressions have.

Each gets its arguments' values and returns one; None where there is no result.
"""

import math
import re
from collections.abc import Callable
from functools import partial
from typing import Final

from makoredis.base.errors import ClientError, printable
from makoredis.base.record import record
from makoredis.search.aggregation.dates import Date, date_of, days_of, format_date, parse_date
from makoredis.search.aggregation.values import MISSING, UNDEFINED, Value, long_bytes, number_of, plain, text_of

_MANY: Final = 0xFFFF
_PARTS_MAX: Final = 1024
"""Of a text that is split."""
_FORMAT_BYTES_MAX: Final = 32 << 20
"""One call may name a long value any number of times."""
_DATE_BYTES_MAX: Final = 1023
_EARTH_RADIUS_M: Final = 6372797.560856
BETWEEN_COORDINATES: Final = re.compile(rb"[ ,]\s*")
"""What is between a longitude and a latitude in a text."""
_TYPE_NUMBERS: Final = {float: 1, bytes: 3, type(None): 4, list: 6}
"""By which RediSearch calls types in its errors."""


@record
class Function:
    """What an expression calls by name."""

    run: Callable[..., Value]
    count_min: int
    """Of arguments."""
    count_max: int


# -- what arguments have to be


def _wrong_type(name: str, place: int, value: Value, check: str) -> ClientError:
    number = _TYPE_NUMBERS[type(plain(value))]
    return ClientError(f"Invalid type ({number}) for argument {place} in function '{name}'. {check} was false.")


def _text(name: str, place: int, value: Value) -> bytes:
    found = plain(value)
    if type(found) is not bytes:
        raise _wrong_type(name, place, value, "VALIDATE_ARG__STRING(v, 0)")
    return found


def _integer(name: str, place: int, value: Value) -> int:
    found = plain(value)
    if type(found) is not float:
        raise _wrong_type(name, place, value, "VALIDATE_ARG__TYPE(v, RSValue_Number)")
    return int(max(-(2.0**31), min(found, 2.0**31 - 1))) if found == found else 0


# -- numbers


def _numeric(compute: Callable[[float], float]) -> Function:
    def run(value: Value) -> float:
        number = number_of(value)
        return math.nan if number is None else compute(number)

    return Function(run, 1, 1)


def _logarithm(compute: Callable[[float], float], number: float) -> float:
    if number == 0:
        return -math.inf
    return compute(number) if number > 0 else UNDEFINED


def _rounded(compute: Callable[[float], int], number: float) -> float:
    return float(compute(number)) if math.isfinite(number) else number


def _exponential(number: float) -> float:
    try:
        return math.exp(number)
    except OverflowError:
        return math.inf


# -- texts


def _lower(value: Value) -> Value:
    text = plain(value)
    return text.lower() if type(text) is bytes else None


def _upper(value: Value) -> Value:
    text = plain(value)
    return text.upper() if type(text) is bytes else None


def _substr(value: Value, offset: Value, length: Value) -> bytes:
    """A negative offset counts from the end, and a negative length leaves off so much there."""
    start, count = _integer("substr", 1, offset), _integer("substr", 2, length)
    text = plain(value)
    if type(text) is not bytes:
        raise ClientError("Invalid type for substr. Expected string")
    start = start if start >= 0 else len(text) + start
    if start < 0:  # before the beginning there is nothing
        return b""
    end = start + count if count >= 0 else max(start, len(text) + count)
    return text[start:end]


def _to_number(value: Value) -> float:
    number = number_of(value)
    if number is None:
        text = plain(value)
        shown = printable(text) if type(text) is bytes else "(null)"
        raise ClientError(f"to_number: cannot convert string '{shown}'")
    return number


def _format(pattern: Value, *values: Value) -> bytes:
    """`%s` stands for the next value, `%%` for a percent sign."""
    if long_bytes([*values]) > _FORMAT_BYTES_MAX:
        raise ClientError(f"The values of format are longer than {_FORMAT_BYTES_MAX >> 20} MiB")
    rest = iter(values)

    def show(found: "re.Match[bytes]") -> bytes:
        if found[1] == b"%":
            return b"%"
        value = next(rest, MISSING) if found[1] else MISSING
        if value is MISSING:
            raise ClientError("Not enough arguments for format" if found[1] else "Bad format string!")
        if found[1] != b"s":
            raise ClientError("Unknown format specifier passed")
        return b"(null)" if value is None else text_of(value)

    return re.sub(b"%(.?)", show, _text("format", 0, pattern), flags=re.DOTALL)


def _split(value: Value, separators: Value = b",", blanks: Value = b" ") -> list[Value]:
    """The parts between any of the separators, without blanks around them; those that are empty are left out."""
    text = _text("split", 0, value)
    separators, blanks = _text("split", 1, separators), _text("split", 2, blanks)
    if len(separators) > 1:
        text = text.translate(bytes.maketrans(separators, separators[:1] * len(separators)))
    parts = text.split(separators[:1]) if separators else [text]
    return [stripped for part in parts if (stripped := part.strip(blanks))][:_PARTS_MAX]


def _starts_with(value: Value, prefix: Value) -> float:
    return float(_text("startswith", 0, value).startswith(_text("startswith", 1, prefix)))


def _contains(value: Value, part: Value) -> float:
    """How often; places may overlap."""
    text, part = _text("contains", 0, value), _text("contains", 1, part)
    if len(part) < 2:
        return float(text.count(part))
    count, place = 0, text.find(part)
    while place >= 0:
        count, place = count + 1, text.find(part, place + 1)
    return float(count)


def _length(value: Value) -> float:
    return float(len(_text("strlen", 0, value)))


# -- times


def _time_format(value: Value, pattern: Value = b"%FT%TZ") -> Value:
    text = plain(pattern)
    if type(text) is not bytes:
        raise _wrong_type("time", 1, pattern, "VALIDATE_ARG__TYPE(v, RSValue_String)")
    number = number_of(value)
    date = date_of(int(number)) if number is not None and math.isfinite(number) else None
    if date is None:
        return None
    shown = format_date(date, text.decode(errors="surrogateescape")).encode(errors="surrogateescape")
    return shown if 0 < len(shown) <= _DATE_BYTES_MAX else None


def _parse_time(value: Value, pattern: Value) -> Value:
    text, pattern = _text("parsetime", 0, value), _text("parsetime", 1, pattern)
    seconds = parse_date(text.decode(errors="surrogateescape"), pattern.decode(errors="surrogateescape"))
    return None if seconds is None else float(seconds)


def _of_time(compute: Callable[[int], int]) -> Function:
    """A function of Unix seconds; there is no result for what is before 1970, or no number."""

    def run(value: Value) -> Value:
        number = number_of(value)
        if number is None or not 0 <= number < math.inf or date_of(int(number)) is None:
            return None
        return float(compute(int(number)))

    return Function(run, 1, 1)


def _of_date(compute: Callable[[Date], int]) -> Function:
    def run(seconds: int) -> int:
        date = date_of(seconds)
        assert date is not None
        return compute(date)

    return _of_time(run)


# -- places on earth


def _distance(*values: Value) -> float:
    """In metres, between two places, each given as `longitude,latitude` or as two numbers."""
    if len(values) == 4:
        places = (*map(number_of, values),)
    elif len(values) == 2:
        places = (*_place(values[0]), *_place(values[1]))
    elif number_of(values[0]) is None:
        places = (*_place(values[0]), number_of(values[1]), number_of(values[2]))
    else:
        places = (number_of(values[0]), number_of(values[1]), *_place(values[2]))
    if any(number is None or not math.isfinite(number) for number in places):
        return math.nan
    west, south, east, north = (math.radians(number) for number in places if number is not None)
    across, along = math.sin((north - south) / 2), math.sin((east - west) / 2)
    squared = across * across + math.cos(south) * math.cos(north) * along * along
    return math.floor(200 * _EARTH_RADIUS_M * math.asin(min(1.0, math.sqrt(max(0.0, squared)))) + 0.5) / 100


def _place(value: Value) -> tuple[float | None, float | None]:
    text = plain(value)
    if type(text) is not bytes:
        return None, None
    words = BETWEEN_COORDINATES.split(text, 1)
    place = number_of(words[0]), number_of(words[-1])
    if len(words) != 2 or None in place:
        raise ClientError("Invalid geo string")
    return place


FUNCTIONS: Final = {
    b"log": _numeric(partial(_logarithm, math.log)),
    b"log2": _numeric(partial(_logarithm, math.log2)),
    b"floor": _numeric(partial(_rounded, math.floor)),
    b"ceil": _numeric(partial(_rounded, math.ceil)),
    b"abs": _numeric(abs),
    b"sqrt": _numeric(lambda number: math.sqrt(number) if number >= 0 else UNDEFINED),
    b"exp": _numeric(_exponential),
    b"lower": Function(_lower, 1, 1),
    b"upper": Function(_upper, 1, 1),
    b"substr": Function(_substr, 3, 3),
    b"format": Function(_format, 1, _MANY),
    b"split": Function(_split, 1, 3),
    b"to_number": Function(_to_number, 1, 1),
    b"to_str": Function(text_of, 1, 1),
    b"startswith": Function(_starts_with, 2, 2),
    b"contains": Function(_contains, 2, 2),
    b"strlen": Function(_length, 1, 1),
    b"timefmt": Function(_time_format, 1, 2),
    b"parsetime": Function(_parse_time, 2, 2),
    b"minute": _of_time(lambda seconds: seconds - seconds % 60),
    b"hour": _of_time(lambda seconds: seconds - seconds % 3600),
    b"day": _of_time(lambda seconds: seconds - seconds % 86_400),
    b"month": _of_date(lambda date: days_of(date.year, date.month, 1) * 86_400),
    b"year": _of_date(lambda date: date.year),
    b"monthofyear": _of_date(lambda date: date.month - 1),
    b"dayofmonth": _of_date(lambda date: date.day),
    b"dayofweek": _of_date(lambda date: date.weekday),
    b"dayofyear": _of_date(lambda date: date.day_of_year),
    b"geodistance": Function(_distance, 2, 4),
}
"""By name in lower case. `exists`, `case` and `matched_terms` need more than values: the expression has them."""
