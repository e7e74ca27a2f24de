"""Commands that change arrays within JSON documents."""

from collections.abc import Callable
from typing import Any

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import int64, wrong_arity
from makoredis.commands.json.arguments import TOO_DEEP, check_copies, existing, inner_first, json, notify, text
from makoredis.commands.json.path import Query, parse_query
from makoredis.commands.json.reads import NO_FORMAT_IN_RESP2, NOT_AN_INTEGER, WRONG_FORMAT, expanded
from makoredis.commands.registry import command
from makoredis.data.access import Access
from makoredis.data.effects import JsonSplice
from makoredis.data.json_text import Json, encode, fits
from resp.numbers import parse_integer
from resp.replies import Reply

Splice = Callable[[list[Json]], list[tuple[int, int]]]
"""For an array, where elements are replaced and how many."""


@command("JSON.ARRAPPEND", "Appends values to an array in a JSON document.")
def json_arrappend(access: Access, key: bytes, path: bytes, *values: bytes) -> Reply:
    if not values:
        raise wrong_arity("json.arrappend")
    return _insert(access, key, path, values, lambda array: [(len(array), 0)], b"json.arrappend")


@command("JSON.ARRINSERT", "Inserts values into an array of a JSON document, before an index.")
def json_arrinsert(access: Access, key: bytes, path: bytes, raw_index: bytes, *values: bytes) -> Reply:
    index = int64(raw_index, NOT_AN_INTEGER)

    def place(array: list[Json]) -> list[tuple[int, int]]:
        at = index if index >= 0 else len(array) + index
        if not 0 <= at <= len(array):
            raise ClientError("ERR index out of bounds")
        return [(at, 0)]

    return _insert(access, key, path, values, place, b"json.arrinsert")


def _insert(access: Access, key: bytes, path: bytes, values: tuple[bytes, ...], splice: Splice, event: bytes) -> Reply:
    elements = [json(value) for value in values]
    raw = b"[" + b",".join(values) + b"]"
    return _splice(access, key, parse_query(text(path)), splice, event, raw, elements)


@command("JSON.ARRTRIM", "Removes all elements of an array but those from one index to another.")
def json_arrtrim(access: Access, key: bytes, path: bytes, raw_start: bytes, raw_stop: bytes) -> Reply:
    start, stop = int64(raw_start, NOT_AN_INTEGER), int64(raw_stop, NOT_AN_INTEGER)

    def others(array: list[Json]) -> list[tuple[int, int]]:
        size = len(array)
        first = max(start + size, 0) if start < 0 else min(start, size)
        end = max(max(stop + size, 0) if stop < 0 else min(stop, size - 1), -1) + 1
        if first >= end:
            return [(0, size)]
        return [(end, size - end), (0, first)]

    return _splice(access, key, parse_query(text(path)), others, b"json.arrtrim")


def _splice(
    access: Access, key: bytes, where: Query, splice: Splice, event: bytes, raw: bytes = b"[]", elements: Json = ()
) -> Reply:
    """Replaces elements of all arrays at a path. Returns their new sizes, or with the older kind of paths the last."""
    found = existing(access, key)
    matches = where.find(found)
    arrays = inner_first(matches, list)
    check_copies(len(arrays), raw)
    sizes: list[int | None] = [None] * len(matches)
    for _, (place, array) in arrays:  # an error does not roll back, so all are checked before the first change
        if not fits(raw, elements, len(place)):
            raise TOO_DEEP
        splice(array)
    for number, (place, array) in arrays:
        places = [(place, start, removed) for start, removed in splice(array)]
        access.apply(JsonSplice(access.database.id, key, places, raw))
        sizes[number] = len(array)
    if arrays:
        notify(access, event, key)
    if not where.is_legacy:
        return sizes
    if not arrays:
        raise ClientError("ERR Path does not exist or not an array")
    return sizes[arrays[-1][0]]


@command("JSON.ARRPOP", "Removes an element from an array of a JSON document, and returns it.")
def json_arrpop(access: Access, key: bytes, *options: bytes) -> Reply:
    """`[FORMAT format] [path [index]]`; an index that is none is the last."""
    reply_format = b"STRINGS"
    if len(options) > 1 and options[0].upper() == b"FORMAT":
        reply_format, options = options[1], options[2:]
        if reply_format not in (b"STRINGS", b"EXPAND1", b"EXPAND"):
            raise WRONG_FORMAT
        if access.protocol < 3:
            raise NO_FORMAT_IN_RESP2
    where = parse_query(text(options[0]) if options else ".")
    if where.is_legacy and reply_format != b"STRINGS":
        raise ClientError("Legacy paths are supported only with FORMAT STRINGS")
    given = parse_integer(options[1]) if len(options) > 1 else None
    index = -1 if given is None else given
    found = existing(access, key)
    matches = where.find(found)
    arrays = inner_first(matches, list)
    is_changed = any(array for _, (_, array) in arrays)
    popped: list[Any] = [None] * len(matches)
    for number, (place, array) in arrays:
        if not array:
            continue
        at = max(index + len(array), 0) if index < 0 else min(index, len(array) - 1)
        element = array[at]
        access.apply(JsonSplice(access.database.id, key, [(place, at, 1)], b"[]"))
        is_text = reply_format == b"STRINGS"
        popped[number] = encode(element) if is_text else expanded(element, reply_format == b"EXPAND")
    if is_changed:
        notify(access, b"json.arrpop", key)
    if not where.is_legacy:
        return popped
    if not arrays:
        raise ClientError("ERR Path does not exist or not an array")
    last: Reply = popped[arrays[-1][0]]
    return last
