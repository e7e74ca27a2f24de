"""Numbers as Redis 7.2 writes and reads them.

* An integer (`string2ll`): 64 bits, no sign but a minus, no leading zeros, no spaces.
* A double, such as a score: read as C's `strtod` does, but whole, without spaces, over- or underflow, and no NaN;
  written with as few digits as tell it from others, so 0.1 comes back as `0.1` (before 7.2 as `0.10000000000000001`).
* A long double, the number of INCRBYFLOAT and HINCRBYFLOAT: x87's 80 bits on the machines that Redis is used on, 64 of
  them mantissa; written with 17 decimals less the zeros at the end. Python has no such type, so `LongDouble` computes
  with integers, rounding (half to even) where the hardware does. So 10.1 + 0.1 is `10.2`, and 1e10 + 0.1 is
  `10000000000.09999999962747097`, digit for digit what Redis answers.

Left out: a negative zero of a long double, since Redis never shows it.
"""

from __future__ import annotations

import math
import re
from typing import Any, Final

import msgspec
from mypy_extensions import i64

_SHORT_DIGITS: Final = 18
"""So many digits cannot overflow 64 bits."""
_SMALL_END: Final = 1000
_SMALL_TEXTS: Final = [b"%d" % number for number in range(_SMALL_END)]
_THREE_DIGITS: Final = [b"%03d" % number for number in range(1000)]
_MINUS: Final = 45
_POINT: Final = 46
_ZERO: Final = 48
_FRACTION_BYTES_MAX: Final = 40
"""A fraction of this length can neither overflow nor underflow."""
_read_fraction: Final[Any] = msgspec.json.Decoder(float).decode
_write_fraction: Final[Any] = msgspec.json.Encoder().encode
"""msgspec converts doubles as exactly as `float` and `repr` do, and four times as fast."""
_INTEGER: Final = re.compile(rb"0|-?[1-9][0-9]{0,18}")
_DECIMAL: Final = re.compile(rb"([+-]?)(?:([0-9]+)(?:\.([0-9]*))?|\.([0-9]+))(?:[eE]([+-]?[0-9]+))?")
_HEXADECIMAL: Final = re.compile(
    rb"([+-]?)0[xX](?:([0-9a-fA-F]+)(?:\.([0-9a-fA-F]*))?|\.([0-9a-fA-F]+))(?:[pP]([+-]?[0-9]+))?"
)
_INFINITY: Final = re.compile(rb"[+-]?inf(?:inity)?", re.IGNORECASE)
_NONZERO: Final = re.compile(rb"[+-]?(?:0x[0.]*[1-9a-f]|[0.]*[1-9])", re.IGNORECASE)
"""The start of a number that is not zero as written."""

LONG_DOUBLE_TEXT_BYTES_MAX: Final = 5 * 1024 - 1
_MANTISSA_BITS: Final = 64
_EXPONENT_MIN: Final = -16445
"""Of the last bit: the smallest positive number is 2**-16445."""
_MAGNITUDE_BITS_MAX: Final = 16384
"""Numbers from 2**16384 on are infinite."""
_DECIMAL_EXPONENT_LIMIT: Final = 20_000
"""Beyond this, either way, a number of at most 5,119 digits is infinite or zero without a computation."""
_DECIMALS: Final = 17
_WHOLE_MAX: Final = 2.0**62
"""Up to here a double without a fraction is written as an integer."""
_DECIMALS_SHORT: Final = 7
"""With fewer decimals a double has no exponent."""
_DIGITS_AT_ONCE: Final = 4000
"""Python converts at most 4,300 digits between text and integer; a long double may have 4,950."""
_POWER_AT_ONCE: Final[int] = 10**_DIGITS_AT_ONCE


def _parse_short(text: bytes) -> int | None:
    size: i64 = len(text)
    is_negative = text[0] == _MINUS
    at: i64 = 1 if is_negative else 0
    if at == size or (text[at] == _ZERO and size > 1):
        return None
    value: i64 = 0
    while at < size:
        digit: i64 = text[at] - _ZERO
        if not 0 <= digit <= 9:
            return None
        value = 10 * value + digit
        at += 1
    return int(-value if is_negative else value)


def parse_integer(text: bytes | bytearray) -> int | None:
    """Reads a 64-bit signed integer in its one spelling; None if it is not one."""
    if isinstance(text, bytes) and 0 < len(text) <= _SHORT_DIGITS:
        return _parse_short(text)
    if not _INTEGER.fullmatch(text):
        return None
    value = int(text)
    return value if -(2**63) <= value < 2**63 else None


def integer_text(number: i64) -> bytes:
    """Writes a 64-bit integer. Compiled, joining groups of digits is faster than formatting them."""
    if number < _SMALL_END:
        return _SMALL_TEXTS[number] if number >= 0 else b"%d" % int(number)
    high = number // 1000
    low = _THREE_DIGITS[number - 1000 * high]
    if high < _SMALL_END:
        return _SMALL_TEXTS[high] + low
    return b"%b%b%b" % (integer_text(high // 1000), _THREE_DIGITS[high % 1000], low)


def _is_fraction(text: bytes) -> bool:
    """Returns whether a text is a short number with a point and no exponent, as JSON writes it."""
    size: i64 = len(text)
    if not 3 <= size <= _FRACTION_BYTES_MAX:
        return False
    first: i64 = 1 if text[0] == _MINUS else 0
    point: i64 = 0
    at = first
    while at < size:
        byte: i64 = text[at]
        if byte == _POINT and point == 0 and at > first:
            point = at
        elif not _ZERO <= byte <= _ZERO + 9:
            return False
        at += 1
    return 0 < point < size - 1 and (text[first] != _ZERO or point == first + 1)


def strtod(text: bytes) -> float | None:
    """Reads a double as the C function does: infinite if it is too large, zero if it is too small. None if it is not
    one as a whole, or NaN."""
    if _is_fraction(text):
        value: float = _read_fraction(text)
        return value
    if text.isdigit() or _DECIMAL.fullmatch(text) or _INFINITY.fullmatch(text):
        return float(text)
    if not _HEXADECIMAL.fullmatch(text):
        return None
    try:
        return float.fromhex(text.decode())
    except OverflowError:
        return -math.inf if text.startswith(b"-") else math.inf


def parse_double(text: bytes) -> float | None:
    """Reads a double; None if Redis would call it no valid float. Infinities are valid, if they are spelled out."""
    value = strtod(text)
    if value is None or (math.isinf(value) and not _INFINITY.fullmatch(text)):
        return None
    return None if value == 0 and _NONZERO.match(text) else value


def format_double(value: float) -> bytes:
    """Writes a double with the fewest digits that tell it from others; the infinities as `inf` and `-inf`."""
    if -_WHOLE_MAX <= value <= _WHOLE_MAX:
        whole = int(value)
        if float(whole) == value:
            return b"-0" if whole == 0 and math.copysign(1.0, value) < 0 else integer_text(whole)
        if abs(value) >= 0.001:
            text: bytes = _write_fraction(value)
            is_plain = abs(value) < 10_000 or len(text) - text.find(b".") <= _DECIMALS_SHORT
            return text if is_plain else _with_exponent(text.decode())
    return repr(value).encode() if math.isinf(value) or math.isnan(value) else _with_exponent(repr(value))


def _with_exponent(text: str) -> bytes:
    """Redis's spelling of a double whose digits are Python's: which numbers have an exponent, and how it looks."""
    sign = "-" if text[0] == "-" else ""
    mantissa, _, exponent = text.lstrip("-").partition("e")
    whole, _, fraction = mantissa.partition(".")
    digits = (whole + fraction).lstrip("0")
    power = int(exponent or 0) - len(fraction)
    magnitude = power + len(digits) - 1
    if power >= 0 and magnitude < len(digits) + 7:
        return f"{sign}{digits}{'0' * power}".encode()
    if -_DECIMALS_SHORT < power < 0 and magnitude < 0:
        return f"{sign}0.{'0' * (-magnitude - 1)}{digits}".encode()
    point = "." if len(digits) > 1 else ""
    return f"{sign}{digits[0]}{point}{digits[1:]}e{magnitude:+d}".encode()


def format_human_double(value: float) -> bytes:
    """Writes a double with 17 decimals less the zeros at the end, as coordinates are."""
    if math.isinf(value):
        return b"inf" if value > 0 else b"-inf"
    return _without_trailing_zeros(b"%.17f" % value)


class LongDouble:
    """An 80-bit floating-point number: `mantissa * 2**exponent`, or infinite (then the mantissa is its sign)."""

    __slots__ = ("exponent", "is_finite", "mantissa")

    def __init__(self, mantissa: int, exponent: int, is_finite: bool = True) -> None:
        """Rounds to the nearest representable number."""
        self.mantissa, self.exponent = _round(mantissa, exponent)
        self.is_finite = is_finite and self.mantissa.bit_length() + self.exponent <= _MAGNITUDE_BITS_MAX

    @staticmethod
    def parse(text: bytes) -> LongDouble | None:
        """Reads a long double; None if Redis would call it no valid float. Infinities are valid, if spelled out."""
        if len(text) > LONG_DOUBLE_TEXT_BYTES_MAX:
            return None
        if _INFINITY.fullmatch(text):
            return LongDouble(-1 if text.startswith(b"-") else 1, 0, is_finite=False)
        if found := _DECIMAL.fullmatch(text):
            base, exponent_base, digit_bits = 10, 10, 0
        elif found := _HEXADECIMAL.fullmatch(text):
            base, exponent_base, digit_bits = 16, 2, 4
        else:
            return None
        sign, whole, fraction, only_fraction, exponent_text = found.groups(default=b"")
        fraction = only_fraction or fraction
        digits = _digits_to_integer(whole + fraction, base)
        if not digits:
            return LongDouble(0, 0)
        if len(exponent_text) > _DIGITS_AT_ONCE:
            return None
        exponent = int(exponent_text or b"0") - len(fraction) * (digit_bits or 1)
        if abs(exponent) > (_DECIMAL_EXPONENT_LIMIT if base == 10 else 4 * _DECIMAL_EXPONENT_LIMIT):
            return None
        value = _scaled(-digits if sign == b"-" else digits, exponent_base, exponent)
        return value if value.is_finite and value.mantissa else None

    def __add__(self, other: LongDouble) -> LongDouble:
        """The sum, rounded once. Not to be used on two infinities of opposite sign: check `is_finite` first."""
        if not (self.is_finite and other.is_finite):
            return other if self.is_finite else self
        exponent = min(self.exponent, other.exponent)
        mantissa = (self.mantissa << (self.exponent - exponent)) + (other.mantissa << (other.exponent - exponent))
        return LongDouble(mantissa, exponent)

    def format(self) -> bytes:
        """Writes it with 17 decimals less the zeros at the end, never in scientific notation."""
        if not self.is_finite:
            return b"inf" if self.mantissa > 0 else b"-inf"
        scaled = abs(self.mantissa) * 10**_DECIMALS
        scaled = scaled << self.exponent if self.exponent >= 0 else _shift_right(scaled, -self.exponent)
        digits = _integer_to_digits(scaled).rjust(_DECIMALS + 1, b"0")
        text = _without_trailing_zeros(digits[:-_DECIMALS] + b"." + digits[-_DECIMALS:])
        return b"-" + text if self.mantissa < 0 and text != b"0" else text

    def __repr__(self) -> str:
        return f"LongDouble({self.format().decode()})"


def _round(mantissa: int, exponent: int) -> tuple[int, int]:
    """Rounds to 64 bits, half to even; fewer for numbers below the normal range."""
    excess = max(mantissa.bit_length() - _MANTISSA_BITS, _EXPONENT_MIN - exponent)
    if excess <= 0:
        return mantissa, exponent
    rounded = _shift_right(abs(mantissa), excess)
    return (-rounded if mantissa < 0 else rounded), exponent + excess


def _shift_right(value: int, bits: int) -> int:
    """Divides by a power of two and rounds half to even."""
    quotient = value >> bits
    remainder = value & ((1 << bits) - 1)
    half = 1 << (bits - 1)
    if remainder > half or (remainder == half and quotient & 1):
        quotient += 1
    return quotient


def _scaled(digits: int, base: int, exponent: int) -> LongDouble:
    """`digits * base**exponent`, correctly rounded."""
    if base == 2:
        return LongDouble(digits, exponent)
    if exponent >= 0:
        return LongDouble(digits * 10**exponent, 0)
    divisor = 10**-exponent
    # Enough bits that one more for "there is a remainder" decides the rounding.
    shift = max(_MANTISSA_BITS + 2 + divisor.bit_length() - digits.bit_length(), 0)
    quotient, remainder = divmod(abs(digits) << shift, divisor)
    quotient = quotient << 1 | (remainder != 0)
    return LongDouble(-quotient if digits < 0 else quotient, -shift - 1)


def _digits_to_integer(digits: bytes, base: int) -> int:
    if base == 16 or len(digits) <= _DIGITS_AT_ONCE:
        return int(digits, base)
    head, tail = digits[:-_DIGITS_AT_ONCE], digits[-_DIGITS_AT_ONCE:]
    return int(head) * _POWER_AT_ONCE + int(tail)


def _integer_to_digits(value: int) -> bytes:
    head, tail = divmod(value, _POWER_AT_ONCE)
    return b"%d%0*d" % (head, _DIGITS_AT_ONCE, tail) if head else b"%d" % tail


def _without_trailing_zeros(text: bytes) -> bytes:
    text = text.rstrip(b"0").removesuffix(b".")
    return b"0" if text in (b"-0", b"", b"-") else text
