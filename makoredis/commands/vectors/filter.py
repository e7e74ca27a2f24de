"""The expressions of VSIM's FILTER: `.year > 1980 and .genre in ["action", "war"]`.

A selector stands for a field of the element's attributes, a JSON object. An element that lacks one of the selected
fields does not match, whatever the rest says; nor does one whose attributes are no JSON.

Values are numbers (true and false are 1 and 0), strings, null and lists. Operators never fail: what is no number counts
as 0, unless it is a string that spells one, and a division by zero is infinite, as in C.

An expression becomes a program for a stack (Dijkstra's shunting yard), so its depth costs no recursion.
"""

import math
import re
from collections.abc import Callable, Iterator
from typing import Any, Final

import msgspec

from makoredis.base.errors import ClientError
from resp.numbers import strtod

TOKENS_MAX: Final = 1000
"""Values, operators and parentheses in an expression. Each takes some 0.2 µs for each element that it is tried on."""

_SPACE = re.compile(r"\s*", re.ASCII)
_NUMBER = re.compile(r"-?[0-9][0-9.eE]*", re.ASCII)
_STRING = re.compile(r"""(["'])((?:(?!\1)[^\\]|\\.)*)\1""", re.DOTALL)
_SELECTOR = re.compile(r"\.([A-Za-z0-9_-]+)", re.ASCII)
_NULL = re.compile(r"null(?![A-Za-z])", re.ASCII)
_OPERATOR = re.compile(r"\*\*|>=|<=|==|!=|&&|\|\||[()!*/%+<>-]|not|and|or|in", re.ASCII)
_UNKNOWN = re.compile(r"[A-Za-z+*%/!()<>=|&-]*", re.ASCII)
_ESCAPED = re.compile(r"\\(.)", re.DOTALL)
_ESCAPES = {"n": "\n", "r": "\r", "t": "\t"}

_decode = msgspec.json.Decoder().decode


class Filter:
    """A compiled expression."""

    def __init__(self, text: str) -> None:
        """Raises: ClientError."""
        self._fields: list[str] = []
        self._steps: list[tuple[int, Any]] = []
        self._depth = 0
        """How many values the steps so far leave on the stack."""
        try:
            self._compile(_tokens(text))
        except _Wrong as wrong:
            at = wrong.at if wrong.at < len(text) else 0
            raise ClientError(f"ERR syntax error in FILTER expression near: {text[at:]}") from None

    def _compile(self, tokens: Iterator[tuple[str, Any]]) -> None:
        """Operators wait until those that bind more tightly are written."""
        waiting: list[str] = []
        for number, (kind, item) in enumerate(tokens):
            if number == TOKENS_MAX:
                raise ClientError("ERR FILTER expression is too long")
            if kind == "selector":
                self._add(_FIELD, len(self._fields))
                self._fields.append(item)
            elif kind == "value":
                self._add(_VALUE, item)
            elif item in ("(", "!"):
                waiting.append(item)
            elif item == ")":
                self._write(waiting, _OR)
                if not waiting:
                    raise _Wrong
                waiting.pop()
            else:
                precedence = _OPERATORS[item][0]
                self._write(waiting, precedence + (precedence == _POWER))  # 2 ** 3 ** 2 is 2 ** 9
                waiting.append(item)
        self._write(waiting, _OR)
        if waiting or self._depth != 1:
            raise _Wrong

    def _write(self, waiting: list[str], precedence: int) -> None:
        """Adds the operators, back to a parenthesis, that bind at least as tightly as that."""
        while waiting and waiting[-1] != "(" and _OPERATORS[waiting[-1]][0] >= precedence:
            _, operands, function = _OPERATORS[waiting.pop()]
            self._add(operands, function)

    def _add(self, operands: int, item: Any) -> None:
        if self._depth < operands:
            raise _Wrong
        self._depth += 1 - max(operands, 0)
        self._steps.append((operands, item))

    def matches(self, attributes: bytes | None) -> bool:
        """Whether an element with these attributes is wanted."""
        if attributes is None:
            return False
        try:
            document = _decode(attributes)
            fields = [_value(document[name]) for name in self._fields]
        except msgspec.DecodeError, RecursionError, OverflowError, LookupError, TypeError:
            return False  # no JSON, no object, no such field, or one that no expression can use
        stack: list[Any] = []
        for operands, item in self._steps:
            if operands == 2:
                second = stack.pop()
                stack[-1] = item(stack[-1], second)
            elif operands == 1:
                stack[-1] = item(stack[-1])
            else:
                stack.append(fields[item] if operands == _FIELD else item)
        return _truth(stack[0])


# -- reading


class _Wrong(Exception):
    """A syntax error, and the place from which on the expression is shown."""

    def __init__(self, at: int = 0) -> None:
        self.at = at


def _tokens(text: str) -> Iterator[tuple[str, Any]]:
    """Values, selectors and operators, each behind its kind."""
    at, wants_operand = _after(_SPACE, text, 0), True
    while at < len(text):
        if text[at] == "[":
            items, at = _items(text, at + 1)
            yield "value", _OneOf(items)
        elif (wants_operand or text[at] != "-") and (literal := _literal(text, at)) is not None:
            item, at = literal
            yield "value", item
        elif null := _NULL.match(text, at):
            at = null.end()
            yield "value", None
        elif selector := _SELECTOR.match(text, at):
            at = selector.end()
            yield "selector", selector[1]
        elif operator := _OPERATOR.match(text, at):
            at = _after(_SPACE, text, operator.end())
            yield "operator", _SPELLINGS.get(operator[0], operator[0])
            wants_operand = operator[0] != ")"
            continue
        else:
            raise _Wrong(_after(_UNKNOWN, text, at))
        at = _after(_SPACE, text, at)
        wants_operand = False


def _after(pattern: re.Pattern[str], text: str, at: int) -> int:
    """Where a pattern ends that matches everywhere."""
    found = pattern.match(text, at)
    assert found is not None
    return found.end()


def _literal(text: str, at: int) -> tuple[float | str, int] | None:
    """The number or string at a place and where it ends; None if there is something else."""
    if number := _NUMBER.match(text, at):
        value = strtod(number[0].encode())
        if value is None:
            raise _Wrong(number.end())
        return value, number.end()
    if string := _STRING.match(text, at):
        return _ESCAPED.sub(lambda found: _ESCAPES.get(found[1], found[1]), string[2]), string.end()
    if text[at : at + 1] in ("'", '"'):
        raise _Wrong(len(text))
    return None


def _items(text: str, at: int) -> tuple[list[float | str], int]:
    """The items of a list, from behind its bracket, and where it ends."""
    items = []
    at = _after(_SPACE, text, at)
    while text[at : at + 1] != "]":
        literal = _literal(text, at)
        if literal is None:
            raise _Wrong(at)
        items.append(literal[0])
        at = _after(_SPACE, text, literal[1])
        if text[at : at + 1] == ",":
            at = _after(_SPACE, text, at + 1)
        elif text[at : at + 1] != "]":
            raise _Wrong(at)
    return items, at + 1


# -- computing


def _value(item: Any) -> Any:
    """A field of a JSON object as expressions see it.

    Raises: TypeError for an object; OverflowError for an integer that is too large for a float.
    """
    if isinstance(item, int):
        return float(item)
    if isinstance(item, list):
        return [_value(each) for each in item]
    if isinstance(item, dict):
        raise TypeError
    return item


def _number(value: Any) -> float:
    if type(value) is float:
        return value
    if isinstance(value, str):
        return strtod(value.encode("utf-8", "surrogateescape")) or 0.0
    return float(value is True)


def _truth(value: Any) -> bool:
    """Lists are true, also empty ones."""
    return value is not None and value != 0 and value != ""


def _equal(first: Any, second: Any) -> bool:
    if type(first) is type(second) and isinstance(first, float | str):
        return bool(first == second)
    if first is None or second is None:
        return first is second
    return _number(first) == _number(second)


class _OneOf:
    """A list that stands in the expression. It may be a long one, so `in` does not go over it."""

    def __init__(self, items: list[float | str]) -> None:
        self._strings = {item for item in items if isinstance(item, str)}
        self._numbers = {item for item in items if isinstance(item, float)}
        self._numbers_of_strings = set(map(_number, self._strings))

    def holds(self, value: Any) -> bool:
        """Whether one of the items equals a value."""
        if isinstance(value, str):
            return value in self._strings or _number(value) in self._numbers
        number = _number(value)
        return value is not None and (number in self._numbers or number in self._numbers_of_strings)


def _is_in(first: Any, second: Any) -> bool:
    """Whether the first is an item of the second, or a part of its text."""
    if isinstance(second, _OneOf):
        return second.holds(first)
    if isinstance(second, list):
        return any(_equal(first, each) for each in second)
    return isinstance(first, str) and isinstance(second, str) and first in second


def _power(first: Any, second: Any) -> float:
    base = _number(first)
    try:
        return math.pow(base, _number(second))
    except OverflowError:
        return math.inf
    except ValueError:
        return math.nan if base else math.inf


def _quotient(first: Any, second: Any) -> float:
    dividend, divisor = _number(first), _number(second)
    if divisor:
        return dividend / divisor
    return math.copysign(math.inf, dividend) * math.copysign(1.0, divisor) if dividend else math.nan


def _remainder(first: Any, second: Any) -> float:
    try:
        return math.fmod(_number(first), _number(second))
    except ValueError:
        return math.nan


_OR, _AND, _COMPARISON, _SUM, _PRODUCT, _POWER, _NOT = range(7)
"""What binds more tightly has a higher number."""
_OPERATORS: dict[str, tuple[int, int, Callable[..., Any]]] = {
    "!": (_NOT, 1, lambda value: not _truth(value)),
    "**": (_POWER, 2, _power),
    "*": (_PRODUCT, 2, lambda first, second: _number(first) * _number(second)),
    "/": (_PRODUCT, 2, _quotient),
    "%": (_PRODUCT, 2, _remainder),
    "+": (_SUM, 2, lambda first, second: _number(first) + _number(second)),
    "-": (_SUM, 2, lambda first, second: _number(first) - _number(second)),
    ">": (_COMPARISON, 2, lambda first, second: _number(first) > _number(second)),
    ">=": (_COMPARISON, 2, lambda first, second: _number(first) >= _number(second)),
    "<": (_COMPARISON, 2, lambda first, second: _number(first) < _number(second)),
    "<=": (_COMPARISON, 2, lambda first, second: _number(first) <= _number(second)),
    "==": (_COMPARISON, 2, _equal),
    "!=": (_COMPARISON, 2, lambda first, second: not _equal(first, second)),
    "in": (_COMPARISON, 2, _is_in),
    "&&": (_AND, 2, lambda first, second: _truth(first) and _truth(second)),
    "||": (_OR, 2, lambda first, second: _truth(first) or _truth(second)),
}
"""Precedence, number of operands, function."""
_SPELLINGS = {"not": "!", "and": "&&", "or": "||"}
_VALUE, _FIELD = 0, -1
"""What stands for the number of operands where a step is no operator."""
