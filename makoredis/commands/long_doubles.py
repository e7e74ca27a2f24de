"""C's long doubles as Python numbers, for commands that compare them as well as add them.

A finite one is an exact `int` or `Fraction`, and a `float` is an infinity or NaN.
"""

import math
from fractions import Fraction

from resp.numbers import LongDouble

Number = int | Fraction | float

LARGEST = (2**64 - 1) << (16384 - 64)
_EXACT_BITS = 64


def parse_number(text: bytes) -> Number | None:
    """Returns None for what Redis calls no valid float."""
    parsed = LongDouble.parse(text)
    return None if parsed is None else _number(parsed)


def add(first: Number, second: Number) -> Number:
    """Returns the sum, rounded to a long double."""
    if isinstance(first, float) or isinstance(second, float):
        return sum([each for each in (first, second) if isinstance(each, float)])
    total = first + second
    return total if isinstance(total, int) and total.bit_length() <= _EXACT_BITS else _number(_long_double(total))


def decimal_text(number: Number) -> bytes:
    """Returns a finite number as INCRBYFLOAT writes it."""
    return _long_double(Fraction(number)).format()


def _number(value: LongDouble) -> Number:
    if not value.is_finite:
        return math.inf if value.mantissa > 0 else -math.inf
    return Fraction(value.mantissa << max(0, value.exponent), 1 << max(0, -value.exponent))


def _long_double(number: int | Fraction) -> LongDouble:
    """The denominator is a power of two."""
    return LongDouble(number.numerator, 1 - number.denominator.bit_length())
