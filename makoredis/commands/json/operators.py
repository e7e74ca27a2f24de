"""What operators and functions in a JSONPath do.

An operand is a value of the document or a literal, or else

* `NOTHING`: a path that led nowhere, a function of what it does not take. It equals nothing, not even itself.
* `Nodes`: what a path has found if that is more than one value. A comparison is true if it is for any of them.
* `Results`: a list that a function has made.
"""

import math
import operator
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from typing import Any, Final

from makoredis.base.sums import plain_sum
from makoredis.data.json_text import INT64_END, Json, are_same, encode


class Nodes(list[Json]):
    """Several values that a path has found."""


class Results(Nodes):
    """Several values that a function has made."""


NOTHING: Final = object()
Operand = Any
Operator = Callable[[Operand, Operand], Operand]

_CONTAINERS: Final = (dict, list)
_SIZED: Final = (str, list, dict)
_PATTERNS_KEPT: Final = 64
_TEXT_MAX: Final = 1 << 24
"""What `concat` makes is not longer."""
_BYTES_PER_STEP: Final = 16
_LETTERS_PER_STEP: Final = 128
"""Strings are compared and joined at the speed of memory."""
_BYTES_PER_INSTRUCTION: Final = 64
"""Of a text, for each instruction of a pattern: what a step takes where RE2 is slowest."""


def steps(compute: Callable[..., Operand], operands: Sequence[Operand]) -> int:
    """About how many steps an operator or function takes, each as long as to compare two numbers."""
    size, letters, pairs = 0, 0, 1
    for each in operands:
        if type(each) is str:
            letters += len(each)
        elif isinstance(each, _CONTAINERS):
            size += len(encode(each))
            pairs *= len(each)
    if compute in _WITH_PATTERNS:
        patterns = operands[1] if isinstance(operands[1], Nodes) else operands[1:]
        return pairs + (1 + (size + letters) // _BYTES_PER_INSTRUCTION) * sum(map(_instructions, patterns))
    return pairs + size // _BYTES_PER_STEP + letters // _LETTERS_PER_STEP


def _instructions(pattern: Operand) -> int:
    """How many of its instructions a pattern may have to go through for each character."""
    compiled = _pattern(pattern) if type(pattern) is str else None
    return 0 if compiled is None else int(compiled.programsize)


def is_number(value: Operand) -> bool:
    """Of bool, which is an int to Python, as well."""
    return type(value) is int or type(value) is float


def _equal(first: Json, second: Json) -> bool:
    """Whether two single operands are equal; numbers are by their value."""
    if type(first) in _CONTAINERS:
        return type(first) is type(second) and are_same(first, second)
    if type(first) is type(second):
        return first is not NOTHING and bool(first == second)
    return is_number(first) and is_number(second) and bool(first == second)


def _ordered(compare: Operator) -> Operator:
    """An operator of order; what has no order compares as false."""

    def test(first: Json, second: Json) -> bool:
        if (is_number(first) and is_number(second)) or (type(first) is type(second) and isinstance(first, str | bool)):
            return bool(compare(first, second))
        return first is None and second is None and compare is not operator.lt and compare is not operator.gt

    return test


def _any(test: Operator, takes_lists: bool = False) -> Operator:
    """The operator on each pair, where several values stand on a side. One that takes lists gets what a function has
    made as a whole."""

    def test_any(first: Operand, second: Operand) -> bool:
        if isinstance(first, Nodes) and not (takes_lists and isinstance(first, Results)):
            return any(test_any(each, second) for each in first)
        if isinstance(second, Nodes):
            return any(test(first, each) for each in second)
        return bool(test(first, second))

    return test_any


def _not(test: Operator) -> Operator:
    return lambda first, second: not test(first, second)


def _is_in(first: Operand, second: Operand) -> bool:
    if not isinstance(second, list) or (first not in second and not isinstance(first, Nodes)):
        return False  # most are not, and `in` is quick; but to Python 1 and True are equal
    return any(_any(_equal)(first, each) for each in second)


def _set_relation(combine: Callable[[Iterable[bool]], bool]) -> Operator:
    """A relation between the elements of two arrays."""

    def test(first: Operand, second: Operand) -> bool:
        if isinstance(first, Nodes) and not isinstance(first, Results):
            return any(test(each, second) for each in first)
        return isinstance(first, list) and combine(_is_in(each, second) for each in first)

    return test


def _has_size(value: Operand, size: Operand) -> bool:
    return is_number(size) and math.isfinite(size) and isinstance(value, _SIZED) and len(value) == math.trunc(size)


def _is_empty(value: Operand, expected: Operand) -> bool:
    return type(expected) is bool and isinstance(value, _SIZED) and (len(value) == 0) is expected


@lru_cache(_PATTERNS_KEPT)
def _pattern(text: str) -> Any:
    """A compiled pattern, None for a bad one. RE2's time is linear, whatever a client sends."""
    import re2  # few need it

    options = re2.Options()
    options.log_errors = False
    try:
        return re2.compile(text, options)
    except re2.error:
        return None


def _finds(text: Operand, pattern: Operand) -> bool:
    compiled = _pattern(pattern) if type(text) is str and type(pattern) is str else None
    return compiled is not None and compiled.search(text) is not None


def _matches(text: Operand, pattern: Operand) -> bool:
    return type(pattern) is str and _finds(text, f"^(?:{pattern})$")


def _arithmetic(compute: Operator) -> Operator:
    """An operator on numbers. Integers stay integers while they fit into 64 bits."""

    def apply(first: Operand, second: Operand) -> Operand:
        if not (is_number(first) and is_number(second)):
            return NOTHING
        try:
            result = compute(first, second)
            if type(result) is int and not -INT64_END <= result < INT64_END:
                result = float(result)
        except ArithmeticError, ValueError:
            return NOTHING
        return result if math.isfinite(result) else NOTHING

    return apply


def _remainder(first: Operand, second: Operand) -> Operand:
    """With the sign of the first number, as in C."""
    if type(first) is type(second) is int:
        return first - second * (abs(first) // abs(second)) * (1 if (first < 0) is (second < 0) else -1)
    return math.fmod(first, second)


_finds_any = _any(_finds)
_WITH_PATTERNS: Final = (_finds_any, _finds, _matches)

OPERATORS: Final[dict[str, Operator]] = {
    "==": _any(_equal),
    "!=": _not(_any(_equal)),
    "<": _any(_ordered(operator.lt)),
    "<=": _any(_ordered(operator.le)),
    ">": _any(_ordered(operator.gt)),
    ">=": _any(_ordered(operator.ge)),
    "=~": _finds_any,
    "in": _is_in,
    "nin": _not(_is_in),
    "subsetof": _set_relation(all),
    "anyof": _set_relation(any),
    "noneof": _not(_set_relation(any)),
    "size": _any(_has_size, takes_lists=True),
    "sizeof": _any(_has_size, takes_lists=True),
    "empty": _any(_is_empty, takes_lists=True),
    "+": _arithmetic(operator.add),
    "-": _arithmetic(operator.sub),
    "*": _arithmetic(operator.mul),
    "/": _arithmetic(operator.truediv),
    "%": _arithmetic(_remainder),
}
"""By their text."""


# -- functions


def _length(value: Operand) -> Operand:
    is_sized = isinstance(value, _SIZED) and (not isinstance(value, Nodes) or isinstance(value, Results))
    return len(value) if is_sized else NOTHING


def _count(value: Operand) -> Operand:
    return len(value) if isinstance(value, Nodes) else int(value is not NOTHING)


def _value(value: Operand) -> Operand:
    return value if not isinstance(value, Nodes) else value[0] if len(value) == 1 else NOTHING


def _numeric(compute: Callable[[Any], Any]) -> Callable[[Operand], Operand]:
    """A function of one number. An integer that needs more than 64 bits is none."""

    def apply(value: Operand) -> Operand:
        result = compute(value) if is_number(value) else NOTHING
        return NOTHING if type(result) is int and abs(result) >= INT64_END else result

    return apply


def _concat(*parts: Operand) -> Operand:
    are_texts = all(type(part) is str for part in parts)
    return "".join(parts) if are_texts and sum(map(len, parts)) <= _TEXT_MAX else NOTHING


def _aggregate(compute: Callable[[Sequence[float]], float]) -> Callable[[Operand], Operand]:
    """A function of an array of numbers, to a double."""

    def apply(values: Operand) -> Operand:
        if not isinstance(values, list) or not values or not all(map(is_number, values)):
            return NOTHING
        return float(compute([float(value) for value in values]))

    return apply


def _average(values: Sequence[float]) -> float:
    return plain_sum(values) / len(values)


def _deviation(values: Sequence[float]) -> float:
    mean = _average(values)
    return math.sqrt(plain_sum((value - mean) ** 2 for value in values) / len(values))


def _index(values: Operand, at: Operand) -> Operand:
    if not isinstance(values, list) or not is_number(at) or not -len(values) <= math.trunc(at) < len(values):
        return NOTHING
    return values[math.trunc(at)]


def _keys(value: Operand) -> Operand:
    if isinstance(value, Nodes):
        return Results(name for each in value if type(each) is dict for name in each)
    return Results(value) if type(value) is dict else NOTHING


def _append(values: Operand, value: Operand) -> Operand:
    """Only the reply has one more element; the document stays as it is."""
    if value is NOTHING:
        return NOTHING
    before = values if isinstance(values, list) else [] if values is NOTHING else [values]
    return Results([*before, list(value) if isinstance(value, Nodes) else value])


FUNCTIONS: Final[dict[str, tuple[int, Callable[..., Operand]]]] = {
    "length": (1, _length),
    "count": (1, _count),
    "value": (1, _value),
    "ceiling": (1, _numeric(math.ceil)),
    "floor": (1, _numeric(math.floor)),
    "abs": (1, _numeric(abs)),
    "concat": (-1, _concat),
    "sum": (1, _aggregate(plain_sum)),
    "min": (1, _aggregate(min)),
    "max": (1, _aggregate(max)),
    "avg": (1, _aggregate(_average)),
    "stddev": (1, _aggregate(_deviation)),
    "first": (1, lambda values: _index(values, 0)),
    "last": (1, lambda values: _index(values, -1)),
    "index": (2, _index),
    "keys": (1, _keys),
    "append": (2, _append),
    "match": (2, _matches),
    "search": (2, _finds),
}
"""By name: how many arguments they take (-1: any number but none), and what they do."""
