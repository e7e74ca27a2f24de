"""Finds the digits that Redis prints for a double, by Grisu2 (Loitsch, 2010).

They read back as the same double, but for about one number in a thousand they are not the shortest or nearest such.
"""

import math
from fractions import Fraction
from functools import cache

_BITS = 64
_LOWEST_POWER, _POWER_STEP, _POWERS = -348, 8, 87
"""These are the powers of ten that Redis has in its table."""


def digits_of(number: float) -> tuple[int, int]:
    """Returns the digits of a positive, finite double, and the power of ten of the last one."""
    exponent = max(math.frexp(number)[1] - 53, -1074)
    whole = int(math.ldexp(number, -exponent))
    shift = _BITS - (4 * whole + 2).bit_length()
    power, factor, point = _scale(exponent - 2 - shift)
    bounds = (4 * whole - (1 if whole == 1 << 52 else 2), 4 * whole, 4 * whole + 2)
    lower, middle, upper = (((each << shift) * factor + (1 << _BITS - 1)) >> _BITS for each in bounds)
    upper, width, distance = upper - 1, upper - lower - 2, upper - 1 - middle
    place, unit = 9, 10**9 << point
    while upper % unit > width - (place < 0):
        place -= 1
        if place >= 0:
            unit //= 10
        else:
            upper, width, distance = 10 * upper, 10 * width, 10 * distance
    digits, rest = divmod(upper, unit)
    while width - rest >= unit and 2 * (distance - rest) > unit:
        digits, rest = digits - 1, rest + unit
    return digits, place - power


@cache
def _scale(exponent: int) -> tuple[int, int, int]:
    """Returns a power of ten, its first 64 bits, and the number of fractional bits in a product with them."""
    guess = int(-(exponent + _POWERS) * math.log10(2))
    power = _LOWEST_POWER + (guess - _LOWEST_POWER) // _POWER_STEP * _POWER_STEP
    while True:
        shift = math.floor(power * math.log2(10)) + 1 - _BITS
        point = -(exponent + shift + _BITS)
        if 32 <= point <= 60:
            return power, round(Fraction(10) ** power / Fraction(2) ** shift), point
        power += _POWER_STEP if point > 60 else -_POWER_STEP
