"""What a row has of a property: how it is compared, shown, and taken as a number.

It is a `float`, `bytes`, a list of such, None, or MISSING. None is a value: JSON's null, or what a function gives that
has no result; a group's property is None where its rows had none. As a condition each is what it is in Python, so 0,
empty ones and None do not hold.
"""

import re
from collections.abc import Callable
from math import copysign, isinf, nan
from typing import Any, Final, TypeAlias

from makoredis.base.errors import ClientError, printable

Value: TypeAlias = Any
MISSING: Final = False
"""In the place of a value: the row has no such property. Rows go from shard to shard, which is why it is so plain."""
UNDEFINED: Final = copysign(nan, -1)
"""What 0 / 0 is, for one; it is shown with this sign."""

_SHORT_BYTES: Final = 64
"""Limits do not count so much of each text: it is less than the document's key takes."""
_COUNTED_BYTES_MIN: Final = 1024
_WHOLE_MAX: Final = 2.0**63
_NUMBER: Final = re.compile(
    rb"\s*[+-]?(?:[0-9]+(?:\.[0-9]*)?(?:[eE][+-]?[0-9]+)?|\.[0-9]+(?:[eE][+-]?[0-9]+)?|inf|infinity|nan)", re.IGNORECASE
)


class JsonValues:
    """All that a path has found in a document: it counts as the first, but is shown as a whole.

    Attributes:
        first: what it counts as.
        text: a JSON array.
    """

    __slots__ = ("first", "text")

    def __init__(self, first: Value, text: bytes) -> None:
        self.first = first
        self.text = text

    def __eq__(self, other: object) -> bool:
        return isinstance(other, JsonValues) and bool(self.first == other.first)

    def __hash__(self) -> int:
        return hash(self.first)

    def __bool__(self) -> bool:
        return bool(self.first)


def plain(value: Value) -> Value:
    """What a value counts as."""
    return value.first if type(value) is JsonValues else value


def hashable(value: Value) -> Value:
    """The same with tuples in the place of lists."""
    return tuple(map(hashable, value)) if type(value) is list else value


def number_of(value: Value) -> float | None:
    """A value as a number, if it is one or reads as one."""
    if type(value) is float:
        return value
    if type(value) is bytes:
        number = float(value) if _NUMBER.fullmatch(value) else None
        return None if number is not None and isinf(number) and b"n" not in value.lower() else number
    return number_of(value.first) if type(value) is JsonValues else None


def number_text(number: float) -> bytes:
    """As it is shown: an integer in full, others with 12 digits."""
    if -_WHOLE_MAX <= number < _WHOLE_MAX and number == int(number):
        return b"%d" % int(number)
    return b"%.12g" % number if number == number else b"nan" if copysign(1, number) > 0 else b"-nan"


def text_of(value: Value) -> bytes:
    """Empty for what is neither a text nor a number."""
    value = plain(value)
    if type(value) is float:
        return number_text(value)
    return value if type(value) is bytes else b""


def compare(first: Value, second: Value) -> int:
    """Below 0 if the first is less, above if it is more. A number and a text that is none are compared as texts."""
    return _compare(first, second, None)


def compare_strictly(first: Value, second: Value) -> int:
    """The same. Raises: ClientError for a number and a text that is none."""
    return _compare(first, second, _refuse)


def are_equal(first: Value, second: Value) -> bool:
    """Whether they are the same, where a text may stand for a number."""
    first, second = plain(first), plain(second)
    if type(first) is type(second):
        return _order(first, second) == 0
    if first is None or second is None:
        return False
    if float in (type(first), type(second)):
        return number_of(first) == number_of(second)
    return text_of(first) == text_of(second)


def _compare(first: Value, second: Value, refuse: Callable[[Value], None] | None) -> int:
    first, second = plain(first), plain(second)
    if type(first) is type(second):
        return _order(first, second)
    if first is None or second is None:
        return -1 if first is None else 1
    if float in (type(first), type(second)):
        numbers = number_of(first), number_of(second)
        if None not in numbers:
            return _order(*numbers)
        if refuse is not None:
            refuse(second if type(first) is float else first)
    return _order(_compared_text(first), _compared_text(second))


def _refuse(value: Value) -> None:
    text = printable(value) if type(value) is bytes else "(null)"
    raise ClientError(f"Error converting string '{text}' to number")


def _compared_text(value: Value) -> bytes:
    return b"%f" % value if type(value) is float else text_of(value)


def _order(first: Any, second: Any) -> int:
    """Of two values of one type. Only the first elements of lists count."""
    if type(first) is list:
        return compare(first[0], second[0]) if first and second else len(first) - len(second)
    return 0 if first is None else (first > second) - (first < second)


def long_bytes(value: Value) -> int:
    """Returns the size of the texts in a value, without the first `_SHORT_BYTES` of each."""
    if type(value) is bytes:
        return max(0, len(value) - _SHORT_BYTES)
    if type(value) is JsonValues:
        return len(value.text)
    return sum(map(long_bytes, value.values() if type(value) is dict else value)) if type(value) in (list, dict) else 0


def is_short(value: Value) -> bool:
    """Returns whether a computed value is too small to count against a row's limit."""
    return type(value) is float or long_bytes(value) < _COUNTED_BYTES_MIN
