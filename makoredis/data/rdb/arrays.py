"""Arrays ⇄ RDB: the number of elements, the last index that ARINSERT wrote, and each index with its element.

Redis stores an element as a number if that number prints as the same text. Strings serve for all, so only they are
written here.
"""

import math
from collections.abc import Iterator
from decimal import Decimal

from makoredis.data.rdb.grisu import digits_of
from makoredis.data.rdb_io.errors import BadFormat, EmptyCollection
from makoredis.data.rdb_io.reader import Reader
from makoredis.data.rdb_io.writer import Writer
from makoredis.data.values.array import INDEX_MAX, Array
from resp.numbers import format_double

_STRING, _INTEGER, _FLOAT, _SHORT_STRING = range(4)
_PRINTED_AS_INTEGER_MAX = 1 << 62
_ZEROS_MAX = 7


def write_array(writer: Writer, value: Array) -> Iterator[None]:
    """Writes an array that does not change meanwhile, one element in each step."""
    writer.length(len(value))
    writer.length(1 if value.cursor else 0)
    if value.cursor:
        writer.length(value.cursor - 1)
    for index, element in value.items():
        writer.length(index)
        writer.length(_STRING)
        writer.string(element)
        yield


def read_array(reader: Reader) -> Array:
    """Raises: BadFormat."""
    count, has_cursor = reader.length(), reader.length()
    if has_cursor > 1:
        raise BadFormat("an array with an unknown kind of cursor")
    value = Array(_read_index(reader) + 1 if has_cursor else 0)
    for _ in range(count):
        if value.put(_read_index(reader), _read_element(reader)) is not None:
            raise BadFormat("an array that repeats an index")
    if not count:
        raise EmptyCollection("an empty array")
    return value


def _read_index(reader: Reader) -> int:
    index = reader.length()
    if index > INDEX_MAX:
        raise BadFormat("an array with an impossible index")
    return index


def _read_element(reader: Reader) -> bytes:
    form = reader.length()
    if form in (_STRING, _SHORT_STRING):
        return reader.string()
    if form == _INTEGER:
        return b"%d" % reader.integer(8, signed=True)
    if form == _FLOAT:
        return float_text(reader.double())
    raise BadFormat("an array element of an unknown kind")


def float_text(number: float) -> bytes:
    """Returns the element that Redis stores as this double."""
    text = format_double(number)
    if math.isfinite(number) and (not number.is_integer() or abs(number) > _PRINTED_AS_INTEGER_MAX):
        digits, power = digits_of(abs(number))
        if (exact := Decimal(f"{digits}e{power}")) != Decimal(repr(abs(number))):
            has_exponent = power > _ZEROS_MAX if number.is_integer() else b"e" in text
            text = b"-" * (number < 0) + format(exact, "e" if has_exponent else "f").encode()
    return text + b".0" if math.isfinite(number) and text.lstrip(b"-").isdigit() else text
