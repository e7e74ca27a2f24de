"""What FT.SEARCH shows of a document: fields of a hash, or parts of a JSON document.

Numbers are shown with 12 digits where a query names them, and as they are where it takes all fields, as RediSearch
does.
"""

from collections.abc import Callable
from typing import Any, Final

from makoredis.commands.json.path import parse_query
from makoredis.commands.search.request import Request
from makoredis.data.json_text import Json, encode
from makoredis.data.values import Document, Hash, Value
from makoredis.search.aggregation.values import number_text
from makoredis.search.definition import Definition, Kind
from resp.numbers import strtod

Fields = dict[bytes, bytes | None]
"""By name, in order."""
FieldsOf = Callable[[bytes, Value], Fields]
"""Returns what is shown of a key's value."""

_KEY: Final = b"__key"


def fields_reader(definition: Definition, request: Request, check_reply: Callable[[int], None]) -> FieldsOf:
    """What a request shows of each document: never the fields that tell the index about it.

    Args:
        check_reply: gets the size of a JSON document's fields as they are made, because each is a copy.
    """
    read = _json_reader(definition, request, check_reply) if definition.is_json else _hash_reader(definition, request)
    hidden = definition.hidden_fields()
    if not hidden:
        return read

    def fields_of(key: bytes, value: Value) -> Fields:
        return {name: content for name, content in read(key, value).items() if name not in hidden}

    return fields_of


def _paths(definition: Definition, request: Request) -> list[tuple[bytes, bytes, bool]]:
    """RETURN's names, each with where it comes from, and whether that is a number."""
    paths = []
    for shown in request.shown.values():
        attribute = definition.attribute(shown.path)
        path = shown.path if attribute is None else attribute.identifier
        paths.append((shown.name, path, attribute is not None and attribute.kind == Kind.NUMERIC))
    return paths


# -- hashes


def _hash_reader(definition: Definition, request: Request) -> FieldsOf:
    if request.returned is None:
        return _all_fields
    paths = _paths(definition, request)

    def fields_of(key: bytes, value: Value) -> Fields:
        assert isinstance(value, Hash)
        fields: Fields = {}
        for name, path, is_number in paths:
            content = value.get(path)
            if content is not None:
                number = strtod(content) if is_number else None
                fields[name] = content if number is None else number_text(number)
            elif path == _KEY:
                fields[name] = key
        return fields

    return fields_of


def _all_fields(key: bytes, value: Value) -> Fields:
    assert isinstance(value, Hash)
    fields: Any = value.fields
    return dict(fields)


# -- JSON documents


def _json_reader(definition: Definition, request: Request, check_reply: Callable[[int], None]) -> FieldsOf:
    paths = [(b"$", b"$", False)] if request.returned is None else _paths(definition, request)
    if request.returned is None and request.sort_by is not None and request.has_arrays:
        attribute = definition.attribute(request.sort_by)
        paths += [] if attribute is None else [(attribute.name, attribute.identifier, False)]

    def fields_of(key: bytes, value: Value) -> Fields:
        assert isinstance(value, Document)
        fields: Fields = {}
        size = 0
        for name, path, _ in paths:
            if path == _KEY:
                fields[name] = key
            elif path.startswith(b"$"):
                found = [each for _, each in parse_query(path.decode(errors="surrogateescape")).find(value)]
                if found and not request.has_arrays:
                    fields[name] = value_text(found[0])
                elif found and found[0] != []:
                    fields[name] = encode(found)
                size += len(fields.get(name) or b"")
                check_reply(size)
        return fields

    return fields_of


def value_text(value: Json) -> bytes | None:
    """A single value: texts without quotes, numbers as they are always written."""
    if value is None:
        return None
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, int):
        return b"%d" % value
    return number_text(value) if isinstance(value, float) else encode(value)
