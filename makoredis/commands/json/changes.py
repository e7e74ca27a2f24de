"""Commands that change numbers, booleans and strings within JSON documents."""

import math
import operator
from collections.abc import Callable
from typing import Any, Final

from makoredis.base.errors import ClientError
from makoredis.commands.json.arguments import check_copies, existing, json, notify, put, text
from makoredis.commands.json.path import parse_query
from makoredis.commands.json.reads import expanded, wrong_kind
from makoredis.commands.registry import command
from makoredis.data.access import Access
from makoredis.data.effects import JsonAppend
from makoredis.data.effects.documents import Place, value_at
from makoredis.data.json_text import INT64_END, UINT64_END, Json, encode
from makoredis.data.values import Document
from resp.replies import Reply

_OVERFLOW: Final = ClientError("ERR numeric overflow")
_NOT_A_NUMBER: Final = ClientError("ERR result is not a number")
_NUMBERS: Final = (int, float)
_EXPONENT_MAX: Final = 64
"""With a larger one no base but 0, 1 and -1 gives a result of 64 bits."""

Operation = Callable[[Any, Any], Any]


@command("JSON.NUMINCRBY", "Adds to a number in a JSON document.")
def json_numincrby(access: Access, key: bytes, path: bytes, number: bytes) -> Reply:
    return _compute(access, key, path, number, operator.add, b"json.numincrby")


@command("JSON.NUMMULTBY", "Multiplies a number in a JSON document.")
def json_nummultby(access: Access, key: bytes, path: bytes, number: bytes) -> Reply:
    return _compute(access, key, path, number, operator.mul, b"json.nummultby")


@command("JSON.NUMPOWBY", "Raises a number in a JSON document to a power.")
def json_numpowby(access: Access, key: bytes, path: bytes, number: bytes) -> Reply:
    return _compute(access, key, path, number, _power, b"json.numpowby")


def _power(base: Any, exponent: Any) -> Any:
    if type(base) is int and type(exponent) is int:
        if exponent < 0 or (exponent > _EXPONENT_MAX and abs(base) > 1):
            raise _OVERFLOW
        return base**exponent
    return math.pow(base, exponent)


def _compute(access: Access, key: bytes, path: bytes, raw: bytes, compute: Operation, event: bytes) -> Reply:
    """Changes all numbers at a path. The reply is text, but for RESP3."""
    where, operand = parse_query(text(path)), json(raw)
    found = existing(access, key)
    if type(operand) not in _NUMBERS:
        raise ClientError("bad input number")
    results: list[Json] = []
    changed: dict[Place, Json] = {}
    for place, value in where.find(found):
        if type(value) in _NUMBERS:
            in_array = bool(place) and type(place[-1]) is int
            changed[place] = _result(changed.get(place, value), operand, compute, in_array)
            results.append(changed[place])
        else:
            results.append(None)
    _replace(access, key, changed, event)
    if access.protocol == 3:
        return [expanded(result, True) for result in results]
    if not where.is_legacy:
        return encode(results)
    if not changed:
        raise ClientError("ERR Path does not exist or does not contains a number")
    return encode(list(changed.values())[-1])


def _replace(access: Access, key: bytes, changed: dict[Place, Json], event: bytes) -> None:
    """Puts new values in the place of old ones, if there are any."""
    if changed:
        values = list(changed.values())
        put(access, key, list(changed), encode(values), values)
        notify(access, event, key)


def _result(value: Any, operand: Any, compute: Operation, in_array: bool) -> int | float:
    """Integers stay integers, of which only elements of arrays may need the 64th bit. Raises: ClientError."""
    end = UINT64_END if in_array else INT64_END
    if type(value) is int and type(operand) is int and value < end and operand < end:
        result: int = compute(value, operand)
        if not -INT64_END <= result < end:
            raise _OVERFLOW
        return result
    try:
        number = float(compute(float(value), float(operand)))
    except ArithmeticError, ValueError:
        number = math.inf
    if not math.isfinite(number):
        raise _OVERFLOW if in_array else _NOT_A_NUMBER
    return number


@command("JSON.TOGGLE", "Turns true into false, and false into true.")
def json_toggle(access: Access, key: bytes, path: bytes) -> Reply:
    where = parse_query(text(path))
    found = existing(access, key)
    results: list[int | None] = []
    changed: dict[Place, Json] = {}
    for place, value in where.find(found):
        if type(value) is bool:
            changed[place] = not changed.get(place, value)
            results.append(int(changed[place]))
        else:
            results.append(None)
    _replace(access, key, changed, b"json.toggle")
    if not where.is_legacy:
        return results
    if not changed:
        raise ClientError("ERR Path does not exist or not a bool")
    return encode(list(changed.values())[-1])


@command("JSON.STRAPPEND", "Appends to a string in a JSON document.")
def json_strappend(access: Access, key: bytes, first: bytes, *options: bytes) -> Reply:
    """The path comes before the string, and may be missing."""
    where = parse_query(text(first) if options else ".")
    raw = options[0] if options else first
    suffix, found = json(raw), existing(access, key)
    if type(suffix) is not str:
        raise wrong_kind("string")
    matches = where.find(found)
    places = [place for place, value in matches if type(value) is str]
    if places:
        check_copies(len(places), raw)
        access.apply(JsonAppend(access.database.id, key, places, suffix))
        notify(access, b"json.strappend", key)
    if not where.is_legacy:
        return [_length(found, place) if type(value) is str else None for place, value in matches]
    if not places:
        raise ClientError("ERR Path does not exist or not a string")
    return _length(found, places[-1])


def _length(found: Document, place: Place) -> int:
    return len(value_at(found.root, place).encode())
