"""AROP: one figure for the elements in a range of an array. Redis computes it in C's long double."""

import math
import operator
import struct
from collections.abc import Callable, Iterable, Iterator
from decimal import Context
from fractions import Fraction
from functools import reduce

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import INT64_MAX, INT64_MIN, wrong_arity
from makoredis.commands.arrays.arguments import array_at, parse_index
from makoredis.commands.long_doubles import Number, add, parse_number
from makoredis.commands.registry import command
from makoredis.data.access import Access
from makoredis.data.rdb.arrays import float_text
from resp.numbers import parse_integer
from resp.replies import Reply

_BITWISE = {b"AND": operator.and_, b"OR": operator.or_, b"XOR": operator.xor}
_NUMERIC: dict[bytes, Callable[[Number, Number], Number]] = {b"SUM": add, b"MIN": min, b"MAX": max}
_DIGITS = 17
_TAG_BITS = 0b11
"""Redis keeps a decimal fraction as a double if these bits of it are zero."""


@command("AROP", "Returns the sum, an extreme, a bitwise combination or a count of the elements in a range.")
def arop(access: Access, key: bytes, start: bytes, end: bytes, name: bytes, *operands: bytes) -> Reply:
    first, last, name = parse_index(start), parse_index(end), name.upper()
    if name not in (*_BITWISE, *_NUMERIC, b"MATCH", b"USED"):
        raise ClientError("ERR unknown operation")
    if len(operands) != (name == b"MATCH"):
        raise ClientError("ERR MATCH requires a value argument") if name == b"MATCH" else wrong_arity("AROP")
    value = array_at(access, key)
    elements = (element for _, element in (() if value is None else value.items(first, last)))
    if name == b"USED":
        return sum(1 for _ in elements)
    if name == b"MATCH":
        return operator.countOf(elements, operands[0])
    numbers = _numbers(elements)
    if name in _BITWISE:
        integers = [int(number) for number in numbers if INT64_MIN <= number <= INT64_MAX]
        return reduce(_BITWISE[name], integers) if integers else None
    initial = next(numbers, None)
    return None if initial is None else _text(reduce(_NUMERIC[name], numbers, initial))


def _numbers(elements: Iterable[bytes]) -> Iterator[Number]:
    """Yields the elements that are numbers."""
    for element in elements:
        number: Number | None = parse_integer(element)
        if number is None:
            number = parse_number(element)
            if isinstance(number, Fraction) and _is_kept_as_double(element):
                number = Fraction(float(element))
        if number is not None:
            yield number


def _is_kept_as_double(element: bytes) -> bool:
    if not element.lstrip(b"-").replace(b".", b"", 1).isdigit():
        return False
    number = float(element)
    return not struct.pack("<d", number)[0] & _TAG_BITS and float_text(number) == element


def _text(number: Number) -> bytes:
    """Returns a number as C's `%.17Lg` writes it."""
    if isinstance(number, float):
        return b"nan" if math.isnan(number) else b"%g" % number
    context = Context(prec=_DIGITS)
    rounded = context.divide(number.numerator, number.denominator).normalize(context)
    exponent = rounded.adjusted()
    if -4 <= exponent < _DIGITS:
        return f"{rounded:f}".encode()
    return f"{rounded.scaleb(-exponent, context):f}e{exponent:+03d}".encode()
