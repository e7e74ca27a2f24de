"""Commands that only read JSON documents."""

import re
from typing import Any, Final

import msgspec

from makoredis.base.errors import ClientError, ReplyTooLong
from makoredis.commands.arguments import OTHER, each_option, int64, wrong_arity
from makoredis.commands.json.arguments import NO_DOCUMENT, NO_PATH, document, json, query, text
from makoredis.commands.json.path import Query, parse_query
from makoredis.commands.registry import command
from makoredis.data.access import Access
from makoredis.data.json_text import Json, are_same, encode
from makoredis.data.values import Document
from makoredis.data.values.document import memory_bytes
from resp.replies import Boolean, Double, Map, Reply, Simple

NOT_AN_INTEGER: Final = ClientError("Couldn't parse as integer")
WRONG_FORMAT: Final = ClientError("ERR wrong reply format")
NO_FORMAT_IN_RESP2: Final = ClientError("ERR FORMAT argument is not supported on RESP2")
_REPLY_BYTES_MAX: Final = 1 << 29
_LAYOUT = re.compile(rb'"[^"\\]*(?:\\.[^"\\]*)*"|\n *|: ')
_TYPES: Final = {
    **{dict: b"object", list: b"array", str: b"string", bool: b"boolean", int: b"integer", float: b"number"},
    type(None): b"null",
}


def wrong_kind(expected: str) -> ClientError:
    return ClientError(f"WRONGTYPE wrong type of path value - expected {expected}")


def expanded(value: Json, is_deep: bool) -> Any:
    """A value as RESP3 has it. An array or object is a text of JSON, unless it is to be expanded, too."""
    if value is None or type(value) is int:
        return value if value is None or -(1 << 63) <= value < 1 << 63 else Double(value)
    if type(value) is bool:
        return Boolean(value)
    if type(value) is float:
        return Double(value)
    if type(value) is str:
        return value.encode() if is_deep else encode(value)
    if not is_deep:
        return encode(value)
    if type(value) is list:
        return [expanded(element, True) for element in value]
    return Map([(name.encode(), expanded(member, True)) for name, member in value.items()])


def _check_size(access: Access, size: int) -> None:
    """Raises: ClientError if a reply would be too long for its client, or a text for a string."""
    access.check_reply(size)
    if size > _REPLY_BYTES_MAX:
        raise ClientError("ERR the reply would be too long")


def _texts(access: Access, values: list[Json]) -> list[bytes]:
    """Each value as text. Raises: ClientError if they are too long: what is nested is there again and again."""
    texts, size = [], 0
    for value in values:
        texts.append(encode(value))
        size += len(texts[-1])
        _check_size(access, size)
    return texts


# -- JSON.GET and its like


@command("JSON.GET", "Returns what is at one or more paths of a JSON document, as text.")
def json_get(access: Access, key: bytes, *options: bytes) -> Reply:
    layout: dict[bytes, bytes] = {}
    paths, reply_format = [], b"STRING"
    for option, values in each_option(options, _GET_OPTIONS):
        if option == b"FORMAT":
            reply_format = _reply_format(access, values[0])
        elif option in _SPACINGS:
            layout[option] = values[0]
        elif option == OTHER:
            if values[0].upper() in _GET_OPTIONS and values[0]:
                raise wrong_arity("json.get")
            paths.append(values[0])
    queries = [parse_query(text(path)) for path in paths or [b"."]]
    found = document(access, key)
    if found is None:
        return None
    if reply_format != b"STRING":
        return _expanded_results(access, queries, found, reply_format == b"EXPAND")
    is_legacy = all(each.is_legacy for each in queries)
    results: dict[str, bytes] = {}
    size = 0
    for each in queries:
        if each.text not in results:
            results[each.text] = _result(access, each, found, is_legacy)
            size += len(results[each.text])
            _check_size(access, size)
    if len(queries) == 1:
        return _laid_out(access, results[queries[0].text], layout)
    members = [b"%b:%b" % (encode(path), result) for path, result in results.items()]
    return _laid_out(access, b"{%b}" % b",".join(members), layout)


_SPACINGS: Final = (b"INDENT", b"NEWLINE", b"SPACE")
_GET_OPTIONS: Final = {**dict.fromkeys(_SPACINGS, 1), b"FORMAT": 1, b"NOESCAPE": 0, OTHER: 1}


def _reply_format(access: Access, word: bytes) -> bytes:
    """Raises: ClientError."""
    if access.protocol < 3:
        raise NO_FORMAT_IN_RESP2
    if word not in (b"STRING", b"EXPAND1", b"EXPAND"):
        raise WRONG_FORMAT
    return word


def _result(access: Access, path: Query, found: Document, is_legacy: bool) -> bytes:
    """All that a path leads to or computes; with the older kind of paths, the first. Raises: ClientError."""
    values = path.values(found)
    if not is_legacy or path.path is None:
        return b"[%b]" % b",".join(_texts(access, values))
    if not values:
        raise NO_PATH
    return encode(values[0])


def _expanded_results(access: Access, paths: list[Query], found: Document, is_deep: bool) -> list[Any]:
    results: list[Any] = []
    size = 0
    for path in paths:
        values = path.values(found)
        size += sum(map(len, _texts(access, values)))  # that is about as long
        _check_size(access, size)
        results.append([expanded(value, is_deep) for value in values])
    return results


def _laid_out(access: Access, text: bytes, layout: dict[bytes, bytes]) -> bytes:
    """A text with INDENT, NEWLINE and SPACE where they belong, if any was given."""
    if not layout:
        return text
    indent, newline, space = [layout.get(part, b"") for part in _SPACINGS]

    def replace(found: "re.Match[bytes]") -> bytes:
        token = found[0]
        if token[:1] == b'"':
            return token
        return b":" + space if token == b": " else newline + indent * (len(token) - 1)

    formatted = msgspec.json.format(text, indent=1)
    spaces, lines = formatted.count(b" "), formatted.count(b"\n")
    _check_size(access, len(formatted) + lines * len(newline) + spaces * max(len(indent), len(space)))
    return _LAYOUT.sub(replace, formatted)


@command("JSON.MGET", "Returns what is at a path of several JSON documents, as text.")
def json_mget(access: Access, *arguments: bytes) -> Reply:
    *keys, path = arguments
    texts: list[bytes | None] = []
    size = 0
    for key in keys:
        texts.append(_get_leniently(access, key, text(path)))
        size += len(texts[-1] or b"")
        access.check_reply(size)
    return texts


def _get_leniently(access: Access, key: bytes, path: str) -> bytes | None:
    """As JSON.GET, with null for any fault."""
    try:
        where = parse_query(path)
        found = document(access, key)
        return None if found is None else _result(access, where, found, where.is_legacy)
    except ReplyTooLong:
        raise
    except ClientError as error:
        error.__traceback__ = None  # a constant would keep the frames of every call
        return None


@command("JSON.RESP", "Returns what is at a path of a JSON document, as replies of the protocol.")
def json_resp(access: Access, key: bytes, *options: bytes) -> Reply:
    where = query(options)
    found = document(access, key)
    if found is None:
        return None
    values = where.values(found)
    _texts(access, values)  # that is about as long
    if not where.is_legacy or where.path is None:
        return [_as_resp(value) for value in values]
    if not values:
        raise NO_PATH
    first: Reply = _as_resp(values[0])
    return first


def _as_resp(value: Json) -> Any:
    """Arrays begin with `[`, objects with `{`."""
    if type(value) is list:
        return [Simple(b"["), *map(_as_resp, value)]
    if type(value) is dict:
        return [Simple(b"{"), *(part for name, member in value.items() for part in (name.encode(), _as_resp(member)))]
    return Simple(b"true" if value else b"false") if type(value) is bool else expanded(value, True)


# -- types and sizes


@command("JSON.TYPE", "Returns the type of what is at a path.")
def json_type(access: Access, key: bytes, *options: bytes) -> Reply:
    where = query(options)
    found = document(access, key)
    types: Any = None if found is None else [_TYPES[type(value)] for _, value in where.find(found)]
    if where.is_legacy and types is not None:
        types = types[0] if types else None
    reply: Reply = [types] if access.protocol == 3 else types
    return reply


@command("JSON.STRLEN", "Returns the length of a string in a JSON document, in bytes.")
def json_strlen(access: Access, key: bytes, *options: bytes) -> Reply:
    where = query(options)
    found = document(access, key)
    if not where.is_legacy:
        return [len(value.encode()) if type(value) is str else None for _, value in _find(where, found)]
    if found is None:
        return None
    value = _first(where, found)
    if type(value) is not str:
        raise wrong_kind("string")
    return len(value.encode())


@command("JSON.ARRLEN", "Returns the number of elements of an array in a JSON document.")
def json_arrlen(access: Access, key: bytes, *options: bytes) -> Reply:
    where = query(options)
    found = document(access, key)
    if not where.is_legacy:
        return [len(value) if type(value) is list else None for _, value in _find(where, found)]
    if found is None:
        return None
    value = _first(where, found)
    if type(value) is not list:
        raise ClientError("ERR Path does not exist or not an array")
    return len(value)


@command("JSON.OBJLEN", "Returns the number of members of an object in a JSON document.")
def json_objlen(access: Access, key: bytes, *options: bytes) -> Reply:
    where = query(options)
    found = document(access, key)
    if not where.is_legacy:
        if found is None:
            raise ClientError("ERR Path does not exist or not an object")
        return [len(value) if type(value) is dict else None for _, value in where.find(found)]
    values = [] if found is None else where.find(found)
    if values and type(values[0][1]) is not dict:
        raise wrong_kind("object")
    return len(values[0][1]) if values else None


@command("JSON.OBJKEYS", "Returns the names of an object's members in a JSON document.")
def json_objkeys(access: Access, key: bytes, *options: bytes) -> Reply:
    where = query(options)
    found = document(access, key)
    if not where.is_legacy:
        return [_names(value) if type(value) is dict else None for _, value in _find(where, found)]
    values = [] if found is None else where.find(found)
    if values and type(values[0][1]) is not dict:
        raise ClientError("ERR Path does not exist or not an object")
    return _names(values[0][1]) if values else None


def _names(members: dict[str, Json]) -> Any:
    return [name.encode() for name in members]


def _find(where: Query, found: Document | None) -> Any:
    if found is None:
        raise NO_DOCUMENT
    return where.find(found)


def _first(where: Query, found: Document) -> Json:
    values = where.find(found)
    if not values:
        raise NO_PATH
    return values[0][1]


@command("JSON.ARRINDEX", "Returns where a value first is in an array of a JSON document.")
def json_arrindex(access: Access, key: bytes, path: bytes, raw: bytes, *options: bytes) -> Reply:
    """Start and stop, which is excluded and 0 for the end, may be behind the value."""
    if len(options) > 2:
        raise wrong_arity("json.arrindex")
    start, stop = [int64(option, NOT_AN_INTEGER) for option in (*options, b"0", b"0")[:2]]
    where, value = parse_query(text(path)), json(raw)
    found = document(access, key)
    if found is None:
        raise NO_PATH
    if not where.is_legacy:
        return [_index(array, value, start, stop) for _, array in where.find(found)]
    index = _index(_first(where, found), value, start, stop)
    if index is None:
        raise wrong_kind("array")
    return index


def _index(array: Json, value: Json, start: int, stop: int) -> int | None:
    """Where a value is in an array; -1 if it is not, None if this is no array."""
    if type(array) is not list:
        return None
    size = len(array)
    start = max(start + size, 0) if start < 0 else min(start, size - 1)
    stop = max(stop + size, 0) if stop < 0 else min(stop or size, size)
    while 0 <= start < stop:
        try:
            start = array.index(value, start, stop)
        except ValueError:
            break
        if are_same(array[start], value):  # to Python 1, 1.0 and True are equal
            return start
        start += 1
    return -1


@command("JSON.DEBUG", "Returns how much memory a value in a JSON document takes.")
def json_debug(access: Access, subcommand: bytes, *arguments: bytes) -> Reply:
    if subcommand.upper() == b"HELP":
        return [b"MEMORY <key> [path] - reports memory usage", b"HELP                - this message"]
    if subcommand.upper() != b"MEMORY":
        raise ClientError("ERR unknown subcommand - try `JSON.DEBUG HELP`")
    if not arguments:
        raise wrong_arity("json.debug")
    where = query(arguments[1:])
    found = document(access, arguments[0])
    if not where.is_legacy:
        return [] if found is None else [memory_bytes(value) for _, value in where.find(found)]
    return 0 if found is None else memory_bytes(_first(where, found))
