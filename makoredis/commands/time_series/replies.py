"""How time series are shown, which differs by more than the encoding between RESP2 and RESP3."""

import math
from collections.abc import Iterable, Sequence
from operator import itemgetter
from typing import Any

from resp.numbers import format_double
from resp.replies import Double, Map, Raw, Simple

_WHOLE_MAX = 2.0**52
"""Numbers from 1 to here are written out."""
_DIGITS_MAX = 2.0**56
"""And those from there to here, if they do not end with a zero."""

Pair = tuple[bytes, bytes | None]
"""A label and its value."""
Row = tuple[int, Sequence[float]]
"""A timestamp with a value, or with one for each aggregation."""


def format_value(value: float) -> bytes:
    """A sample's value for RESP2: with the fewest digits, and with an exponent below 1."""
    magnitude = abs(value)
    if 1 <= magnitude < 10_000:  # as a score is written, which is faster
        return format_double(value)
    if 1 <= magnitude < _WHOLE_MAX:
        whole = int(value)
        return b"%d" % whole if whole == value else repr(value).encode()
    if not magnitude:
        return b"-0" if math.copysign(1.0, value) < 0 else b"0"
    if not math.isfinite(value):
        return b"NaN" if math.isnan(value) else b"Infinity" if value > 0 else b"-Infinity"
    digits, exponent = _scientific(magnitude)
    sign = "-" if value < 0 else ""
    if 1 <= magnitude < _DIGITS_MAX and exponent + 1 == len(digits):
        return f"{sign}{digits}".encode()
    point = "." if len(digits) > 1 else ""
    return f"{sign}{digits[0]}{point}{digits[1:]}E{exponent}".encode()


def _scientific(magnitude: float) -> tuple[str, int]:
    """The digits of a positive number, and the power of ten that the first stands for."""
    mantissa, _, exponent = repr(magnitude).partition("e")
    whole, _, fraction = mantissa.partition(".")
    digits = (whole + fraction).lstrip("0")
    return digits.rstrip("0"), int(exponent or 0) + len(digits) - len(fraction) - 1


def row_reply(timestamp: int, values: Sequence[float], protocol: int) -> list[Any]:
    if protocol == 2:
        return [timestamp, *(Simple(format_value(value)) for value in values)]
    return [timestamp, *map(Double, values)]


def rows_reply(rows: Sequence[Row], protocol: int) -> Raw:
    """The rows encoded at once, which takes a quarter of the time."""
    form, write = (b"+%b\r\n", format_value) if protocol == 2 else (b",%b\r\n", format_double)
    count = len(rows[0][1]) if rows else 0
    row_form = b"*%d\r\n:%%d\r\n" % (1 + count) + form * count
    columns = [map(write, column) for column in zip(*map(itemgetter(1), rows))]
    return Raw(b"*%d\r\n" % len(rows) + b"".join(map(row_form.__mod__, zip(map(itemgetter(0), rows), *columns))))


def pairs_reply(pairs: Iterable[tuple[Any, Any]], protocol: int) -> Any:
    """Pairs, such as labels: a map, or an array of arrays."""
    return [[name, value] for name, value in pairs] if protocol == 2 else Map(list(pairs))
