"""What an index takes of a value: the attributes of a hash or a JSON document, each as its column wants it.

A reader is made once for each definition, as it runs for every change of a key that an index covers. A value that does
not fit one attribute is not indexed at all, as in RediSearch.
"""

import marshal
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final

from xxhash import xxh3_64_intdigest

from makoredis.base.errors import ClientError, printable
from makoredis.commands.json.path import parse_query
from makoredis.data import json_text, values
from makoredis.data.json_text import Json
from makoredis.data.values import Hash, Value
from makoredis.search.aggregation.expressions import parse, properties
from makoredis.search.aggregation.functions import BETWEEN_COORDINATES
from makoredis.search.aggregation.values import MISSING, number_of
from makoredis.search.aggregation.values import Value as Computed
from makoredis.search.definition import (
    Attribute,
    Definition,
    Kind,
    VectorForm,
    language_named,
)
from resp.numbers import parse_double, strtod

if TYPE_CHECKING:
    from makoredis.search.index import Document

Reader = Callable[[bytes, Any], "Document | None"]
"""Returns what an index takes of a key and its value; None: nothing. Raises: Unfit."""
_Convert = Callable[[Any], Sequence[Any]]
"""Makes of what is in a value what a column takes. Raises: ValueError with RediSearch's text."""
_Find = Callable[[Any], Any]
"""Finds something in a value; None: it is not there."""

_MARSHAL_VERSION: Final = 2
"""In later versions, equal values have different bytes if their objects are shared differently."""
_GEO_BYTES_MAX: Final = 128
_LONGITUDE_MAX: Final = 180
_LATITUDE_MAX: Final = 85.05112878


class Unfit(Exception):
    """A value cannot be indexed.

    Attributes:
        number: which attribute is the cause.
        text: why.
    """

    def __init__(self, number: int, text: str) -> None:
        super().__init__(text)
        self.number = number
        self.text = text


def type_of_documents(definition: Definition) -> type:
    """Returns the type of the values that an index covers."""
    return values.Document if definition.is_json else Hash


def reader_of(definition: Definition) -> Reader:
    """What reads the documents of an index."""
    from makoredis.search.index import Document

    find_of, converters = (_find_in_json, _FROM_JSON) if definition.is_json else (_find_in_hash, _FROM_HASH)
    columns = [(find_of(each.identifier), converters[Kind(each.kind)](each)) for each in definition.attributes]
    is_wanted = condition_of(definition, definition.filter) if definition.filter else None
    score_of = _score_reader(definition, find_of)
    language_of = _language_reader(definition, find_of)

    def read(key: bytes, value: Any) -> Document | None:
        taken: list[Sequence[Any]] = []
        contents = []
        try:
            if is_wanted is not None and not is_wanted(key, value):
                return None
            score, language = score_of(value), language_of(value)
            for find, convert in columns:
                contents.append(content := find(value))
                taken.append(() if content is None else convert(content))
        except MemoryError, OSError, ImportError:
            raise
        except Exception as error:  # noqa: BLE001 - one value must not end every node that indexes it
            raise Unfit(len(taken), str(error)) from None
        return Document(key, taken, score, language, *_digest_and_size((contents, score, language)))

    return read


def _digest_and_size(contents: Any) -> tuple[int, int]:
    try:
        source = marshal.dumps(contents, _MARSHAL_VERSION)
    except ValueError:  # a computed path may yield a subclass of list
        return 0, len(repr(contents))
    return xxh3_64_intdigest(source), len(source)


def texts_reader(definition: Definition) -> Callable[[Value | None, int], Sequence[str]]:
    """What reads a document's texts for an attribute, of which it gets the number, as they are."""
    kind = type_of_documents(definition)
    find_of, converters = (_find_in_json, _FROM_JSON) if definition.is_json else (_find_in_hash, _FROM_HASH)
    readers = [
        (find_of(each.identifier), converters[Kind.TAG if each.kind == Kind.TAG else Kind.TEXT](each))
        for each in definition.attributes
    ]

    def read(value: Value | None, number: int) -> Sequence[str]:
        if type(value) is not kind:
            return []
        find, convert = readers[number]
        try:
            content = find(value)
            return [] if content is None else convert(content)
        except ValueError:  # a JSON vector has no text
            return []

    return read


def condition_of(definition: Definition, expression: bytes) -> Callable[[bytes, Any], bool]:
    """What says whether a document meets an expression. One that lacks what that is about does not.

    In RediSearch it meets FILTER if it came when there was an index, until the server starts again.
    """
    node = parse(expression)
    names = properties(node)
    readers = [_property(definition, name) for name in names]
    compute = node.bind({name: place for place, name in enumerate(names)})

    def is_wanted(key: bytes, value: Any) -> bool:
        try:
            return bool(compute([read(key, value) for read in readers]))
        except ClientError:
            return False

    return is_wanted


def _property(definition: Definition, name: bytes) -> Callable[[bytes, Any], Computed]:
    """Reads what an expression calls so, of a key's value."""
    attribute = next((each for each in definition.attributes if name in (each.name, each.identifier)), None)
    path = name if attribute is None else attribute.identifier
    if path == b"__key":
        return lambda key, value: key
    if definition.is_json:
        try:
            values = parse_query(path.decode(errors="surrogateescape")).values
        except ClientError:  # an invalid path finds nothing, as in `_find_in_json`
            return lambda key, value: MISSING
        return lambda key, value: next(map(json_value, values(value)), MISSING)
    if attribute is not None and attribute.kind == Kind.NUMERIC:
        return lambda key, value: MISSING if (text := value.get(path)) is None else number_of(text)
    return lambda key, value: MISSING if (text := value.get(path)) is None else text


def json_value(value: Json) -> Computed:
    if type(value) is str:
        return value.encode()
    if value is None:
        return None
    return float(value) if isinstance(value, int | float) else json_text.encode(value)


def _score_reader(definition: Definition, find_of: Callable[[bytes], _Find]) -> Callable[[Any], float]:
    usual = definition.score
    if not definition.score_field:
        return lambda value: usual
    find = find_of(definition.score_field)

    def read(value: Any) -> float:
        content = find(value)
        content = content[0] if type(content) is list else content
        score = parse_double(content) if isinstance(content, bytes) else content
        return float(score) if isinstance(score, (float, int)) else usual

    return read


def _language_reader(definition: Definition, find_of: Callable[[bytes], _Find]) -> Callable[[Any], str]:
    usual = definition.language.decode()
    if not definition.language_field:
        return lambda value: usual
    find = find_of(definition.language_field)

    def read(value: Any) -> str:
        content = find(value)
        content = content[0] if type(content) is list else content
        return (language_named(content) if isinstance(content, bytes | str) else None) or usual

    return read


# -- hashes


def _find_in_hash(identifier: bytes) -> _Find:
    return lambda value: value.get(identifier)


def _parse_number(content: bytes) -> float | None:
    """Too large ones are infinite; none is hexadecimal."""
    return None if b"x" in content or b"X" in content else strtod(content)


def _text(content: bytes) -> Sequence[str]:
    return (content.decode(errors="surrogateescape"),)


def _number(content: bytes) -> Sequence[float]:
    value = _parse_number(content)
    if value is None:
        raise ValueError(f"Invalid numeric value: '{printable(content)}'")
    return (value,)


def _point(content: bytes) -> Sequence[tuple[float, float]]:
    """`longitude,latitude`, also with a space."""
    if len(content) > _GEO_BYTES_MAX:
        raise ValueError(f"Geo string cannot be longer than {_GEO_BYTES_MAX} bytes")
    words = BETWEEN_COORDINATES.split(content, 1)
    longitude, latitude = _parse_number(words[0]), _parse_number(words[-1])
    if len(words) != 2 or longitude is None or latitude is None:
        raise ValueError("Invalid geo string")
    if abs(longitude) > _LONGITUDE_MAX or abs(latitude) > _LATITUDE_MAX:
        raise ValueError(f"Invalid geo coordinates: {longitude:f}, {latitude:f}")
    return ((longitude, latitude),)


def _blob(form: VectorForm) -> _Convert:
    size = form.vector_bytes

    def convert(content: bytes) -> Sequence[bytes]:
        if len(content) != size:
            raise ValueError(f"Could not add vector with blob size {len(content)} (expected size {size})")
        return (content,)

    return convert


def _vector_form(attribute: Attribute) -> VectorForm:
    assert attribute.vector is not None
    return attribute.vector


def _shape(attribute: Attribute) -> _Convert:
    from makoredis.search.shapes.solids import parse_shape

    def convert(content: bytes) -> Sequence[Any]:
        try:
            return (parse_shape(content.decode(errors="surrogateescape"), is_flat=attribute.is_flat),)
        except ValueError as error:
            raise ValueError(f"Error indexing geoshape: {error}") from None

    return convert


_FROM_HASH: Final[dict[Kind, Callable[[Attribute], _Convert]]] = {
    Kind.TEXT: lambda attribute: _text,
    Kind.TAG: lambda attribute: _text,
    Kind.NUMERIC: lambda attribute: _number,
    Kind.GEO: lambda attribute: _point,
    Kind.VECTOR: lambda attribute: _blob(_vector_form(attribute)),
    Kind.GEOSHAPE: _shape,
}

# -- JSON documents


def _find_in_json(identifier: bytes) -> _Find:
    """All that a path leads to; None: nothing."""
    try:
        query = parse_query(identifier.decode(errors="surrogateescape"))
    except ClientError:
        return lambda value: None

    def find(value: values.Document) -> list[Json] | None:
        try:
            return query.values(value) or None
        except ClientError as error:
            raise ValueError(error.text) from None

    return find


def _several(found: list[Json], kinds: tuple[type, ...], misfit: str) -> list[Any]:
    """What is not null, of one array or of several values.

    Args:
        kinds: the types that fit.
        misfit: what is said if there is another.
    """
    if len(found) == 1:
        if type(found[0]) is not list:
            if found[0] is not None and type(found[0]) not in kinds:
                raise ValueError(f"Invalid JSON type: {_MISFITS[type(found[0])]}")
            return [] if found[0] is None else found
        found = found[0]
    found = [each for each in found if each is not None]
    if any(type(each) not in kinds for each in found):
        raise ValueError(misfit)
    return found


_OF_NUMBERS: Final = "Numeric type can represent only NUMERIC field"
_MISFITS: Final[dict[type, str]] = {
    str: "String type can represent only TEXT, TAG, GEO or GEOMETRY field",
    int: _OF_NUMBERS,
    float: _OF_NUMBERS,
    bool: "Boolean type can be represent only TAG field",
    dict: "Object type can represent only GEOMETRY fields",
}


def _json_texts(found: list[Json]) -> Sequence[str]:
    return _several(found, (str,), "TEXT/TAG fields can only contain strings or nulls")


def _json_tags(found: list[Json]) -> Sequence[str]:
    if len(found) == 1 and type(found[0]) is bool:
        return ("true" if found[0] else "false",)
    return _json_texts(found)


def _json_numbers(found: list[Json]) -> Sequence[float]:
    numbers = _several(found, (int, float), "NUMERIC fields can only contain numeric or nulls")
    return [float(number) for number in numbers]


def _json_points(found: list[Json]) -> Sequence[tuple[float, float]]:
    return [point for text in _json_texts(found) for point in _point(text.encode(errors="surrogateescape"))]


def _json_shapes(attribute: Attribute) -> _Convert:
    parse = _shape(attribute)

    def convert(found: list[Json]) -> Sequence[Any]:
        if len(found) != 1:
            raise ValueError("Unsupported field type")
        if type(found[0]) is list:
            raise ValueError("Invalid JSON type: Array type cannot represent GEOMETRY field")
        if type(found[0]) is dict:
            raise ValueError("Object type is not supported")
        return [shape for text in _json_texts(found) for shape in parse(text.encode(errors="surrogateescape"))]

    return convert


def _json_vectors(form: VectorForm) -> _Convert:
    """An array of numbers, an array of such, or several of them."""

    def convert(found: list[Json]) -> Sequence[bytes]:
        from makoredis.search.columns.elements import encode

        if len(found) == 1:
            if type(found[0]) is not list:
                return _several(found, (), "")
            found = found if not found[0] or type(found[0][0]) in (int, float) else found[0]
            if not found[0]:
                raise ValueError("Empty array for vector field on JSON document")
        return [encode(form, vector) for vector in found if vector is not None]

    return convert


_FROM_JSON: Final[dict[Kind, Callable[[Attribute], _Convert]]] = {
    Kind.TEXT: lambda attribute: _json_texts,
    Kind.TAG: lambda attribute: _json_tags,
    Kind.NUMERIC: lambda attribute: _json_numbers,
    Kind.GEO: lambda attribute: _json_points,
    Kind.VECTOR: lambda attribute: _json_vectors(_vector_form(attribute)),
    Kind.GEOSHAPE: _json_shapes,
}
