"""What FT.CREATE and FT.ALTER say of an index and its attributes.

Options stand in a fixed order only where RediSearch has one: those of a kind come before SORTABLE and NOINDEX.
SKIPINITIALSCAN is not stored, as each node makes the index of all keys that it has. Nor are ASYNC, NOSCOREIDX, and what
an algorithm is told of its own structures.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final

from makoredis.base.errors import ClientError, printable
from makoredis.base.record import changed
from makoredis.commands.arguments import INT64_MIN
from makoredis.commands.json.path import parse_query
from makoredis.commands.search.words import UNKNOWN, Words, bad_arguments
from makoredis.search.aggregation.expressions import parse
from makoredis.search.definition import (
    COMPRESSIONS,
    ELEMENT_BYTES,
    Attribute,
    Definition,
    Kind,
    VectorForm,
    language_named,
)

_Read = Callable[[Words], dict[str, Any]]
"""Reads what stands behind an option. Returns values for fields of `Attribute`."""

_ATTRIBUTES_MAX: Final = 1024
_TEXTS_MAX: Final = 128
_DIMENSION_MAX: Final = 2**32 - 1
_FLAGS: Final = (b"NOOFFSETS", b"NOHL", b"NOFIELDS", b"NOFREQS", b"MAXTEXTFIELDS")
SKIP_SCAN: Final = b"SKIPINITIALSCAN"
TEMPORARY: Final = b"TEMPORARY"
_WITHOUT_EFFECT: Final = (b"ASYNC", b"NOSCOREIDX")
_LISTS: Final = {b"PREFIX": "prefixes", b"STOPWORDS": "stop_words"}
_STRINGS: Final = {
    b"ON": "is_json",
    b"FILTER": "filter",
    b"SCORE": "score",
    b"SCORE_FIELD": "score_field",
    b"LANGUAGE": "language",
    b"LANGUAGE_FIELD": "language_field",
    b"PAYLOAD_FIELD": "payload_field",
    b"INDEXALL": "options",
}
_OPTIONS_OF_INDEX: Final = frozenset((*_FLAGS, SKIP_SCAN, *_WITHOUT_EFFECT, *_LISTS, *_STRINGS, TEMPORARY))
_PHONETICS: Final = frozenset((b"dm:en", b"dm:fr", b"dm:pt", b"dm:es"))
_BAD_PHONETIC = ClientError(
    "Matcher Format: <2 chars algorithm>:<2 chars language>. Support algorithms: double metaphone (dm). "
    "Supported languages: English (en), French (fr), Portuguese (pt) and Spanish (es)"
)


def parse_definition(name: bytes, arguments: Sequence[bytes]) -> Definition:
    """What stands behind the name in FT.CREATE. Raises: ClientError."""
    words = Words(arguments)
    given, options = _take_options(words)
    _check(given, options)
    if not words.take(b"SCHEMA"):
        raise ClientError(f"Unknown argument `{words.text()}`" if words else "No schema found")
    definition = Definition(name, **given, options=[flag for flag in (*_FLAGS, b"INDEXALL") if flag in options])
    return with_attributes(definition, words)


def options_of(arguments: Sequence[bytes]) -> list[bytes]:
    """Returns the flags among valid arguments of FT.CREATE, with SKIPINITIALSCAN and TEMPORARY."""
    return _take_options(Words(arguments))[1]


def _take_options(words: Words) -> tuple[dict[str, Any], list[bytes]]:
    """Reads an index's options. Returns the values for fields of `Definition`, and the flags. Raises: ClientError."""
    options: list[bytes] = []
    given: dict[str, Any] = {}
    while (option := words.peek()) in _OPTIONS_OF_INDEX:
        words.at += 1
        if option in _FLAGS or option == SKIP_SCAN:
            options.append(option)
        elif option in _LISTS:
            given[_LISTS[option]] = words.counted(option.decode())
        elif option in _STRINGS:
            given[_STRINGS[option]] = words.word(option.decode())
        elif option == TEMPORARY:
            words.integer("TEMPORARY", INT64_MIN)
            options.append(option)
    return given, options


def _check(given: dict[str, Any], options: list[bytes]) -> None:
    """Makes of words what a definition holds. Raises: ClientError."""
    kind = given.get("is_json", b"HASH")
    if kind.upper() not in (b"HASH", b"JSON"):
        raise ClientError(f"Invalid rule type: {printable(kind)}")
    given["is_json"] = kind.upper() == b"JSON"
    given["prefixes"] = given.get("prefixes") or [b""]
    if "filter" in given:
        parse(given["filter"])
    if "score" in given:
        score = Words([given["score"]])
        given["score"] = _between(score, 0, 1, "Invalid score")
    if "language" in given:
        if (language := language_named(given["language"])) is None:
            raise ClientError("Invalid language")
        given["language"] = language.encode()
    index_all = given.pop("options", b"DISABLE").upper()
    if index_all not in (b"ENABLE", b"DISABLE"):
        raise ClientError("Invalid argument for `INDEXALL`, use ENABLE/DISABLE")
    if index_all == b"ENABLE":
        options.append(b"INDEXALL")


def _between(words: Words, least: float, most: float, error: str) -> float:
    try:
        value = words.number("")
    except ClientError:
        raise ClientError(error) from None
    if not least <= value <= most:
        raise ClientError(error)
    return value


# -- attributes


def with_attributes(definition: Definition, words: Words) -> Definition:
    """An index with some more attributes. Raises: ClientError."""
    if not words:
        raise ClientError("Fields arguments are missing")
    attributes = list(definition.attributes)
    names = {attribute.name for attribute in attributes}
    while words:
        if len(attributes) == _ATTRIBUTES_MAX:
            raise ClientError(f"Schema is limited to {_ATTRIBUTES_MAX} fields")
        identifier = name = words.word("")
        if words.take(b"AS"):
            if not words:
                raise ClientError("AS requires an argument")
            name = words.word("")
        if name in names:
            raise ClientError(f"Duplicate field in schema - {printable(name)}")
        names.add(name)
        attributes.append(_parse_attribute(words, identifier, name, definition))
    texts = [each for each in attributes if each.kind == Kind.TEXT and each.is_searchable]
    if len(texts) > _TEXTS_MAX:
        raise ClientError(f"Schema is limited to {_TEXTS_MAX} TEXT fields")
    return changed(definition, attributes=attributes)


def _parse_attribute(words: Words, identifier: bytes, name: bytes, definition: Definition) -> Attribute:
    shown = printable(name)
    if not words:
        raise ClientError(f"Field `{shown}` does not have a type")
    kind = Kind.__members__.get(words.peek().decode(errors="replace"))
    if kind is None:
        raise ClientError(f"Invalid field type for field `{shown}`")
    words.at += 1
    given: dict[str, Any] = {"separator": b"" if definition.is_json else b","} if kind is Kind.TAG else {}
    if kind is Kind.VECTOR:
        _check_path(identifier, name, definition)
        given["vector"] = _parse_vector(words)
    _parse_options(words, _OPTIONS[kind], given)
    if kind is not Kind.VECTOR:
        _parse_common(words, kind, given, is_json=definition.is_json)
    if not given.get("is_searchable", True) and given.get("has_missing"):
        raise ClientError(f"'Field cannot be defined with both `NOINDEX` and `INDEXMISSING` `{shown}` '")
    if kind is Kind.TEXT:
        _check_path(identifier, name, definition)
    return Attribute(identifier, name, kind, **given)


def _check_path(identifier: bytes, name: bytes, definition: Definition) -> None:
    if definition.is_json:
        try:
            parse_query(identifier.decode(errors="surrogateescape"))
        except ClientError:
            raise ClientError(
                f"Invalid JSONPath '{printable(identifier)}' in attribute '{printable(name)}' "
                f"in index '{printable(definition.name)}'"
            ) from None


def _parse_options(words: Words, options: dict[bytes, _Read], given: dict[str, Any]) -> None:
    """Those of a kind, in any order."""
    while (read := options.get(words.peek())) is not None:
        words.at += 1
        given.update(read(words))


def _parse_common(words: Words, kind: Kind, given: dict[str, Any], *, is_json: bool) -> None:
    while words:
        if words.take(b"SORTABLE"):
            given["is_sortable"] = True
            is_as_it_is = kind is Kind.NUMERIC or is_json or given.get("is_case_sensitive", False)
            given["is_unnormalized"] = words.take(b"UNF") or is_as_it_is
        elif words.take(b"NOINDEX"):
            given["is_searchable"] = False
        else:
            break


def _constant(**given: Any) -> _Read:
    return lambda words: given


def _separator(words: Words) -> dict[str, Any]:
    if not words:
        raise ClientError("SEPARATOR requires an argument")
    separator = words.word("")
    if len(separator) != 1:
        raise ClientError(f"Tag separator must be a single character. Got `{printable(separator)}`")
    return {"separator": separator}


def _phonetic(words: Words) -> dict[str, Any]:
    if not words:
        raise ClientError("PHONETIC requires an argument")
    matcher = words.word("")
    if matcher not in _PHONETICS:
        raise _BAD_PHONETIC
    return {"phonetic": matcher}


_MISSING: Final = {b"INDEXMISSING": _constant(has_missing=True)}
_OF_STRINGS: Final = {
    **_MISSING,
    b"INDEXEMPTY": _constant(has_empty=True),
    b"WITHSUFFIXTRIE": _constant(has_suffixes=True),
}
_OPTIONS: Final[dict[Kind, dict[bytes, _Read]]] = {
    Kind.TEXT: {
        **_OF_STRINGS,
        b"NOSTEM": _constant(is_stemmed=False),
        b"WEIGHT": lambda words: {"weight": words.number("weight")},
        b"PHONETIC": _phonetic,
    },
    Kind.TAG: {**_OF_STRINGS, b"SEPARATOR": _separator, b"CASESENSITIVE": _constant(is_case_sensitive=True)},
    Kind.NUMERIC: _MISSING,
    Kind.GEO: _MISSING,
    Kind.VECTOR: _MISSING,
    Kind.GEOSHAPE: {**_MISSING, b"FLAT": _constant(is_flat=True), b"SPHERICAL": _constant(is_flat=False)},
}

# -- vectors

_METRICS: Final = (b"L2", b"IP", b"COSINE")
_ALGORITHMS: Final = {
    b"FLAT": {b"INITIAL_CAP": 0, b"BLOCK_SIZE": 1},
    b"HNSW": {b"INITIAL_CAP": 0, b"M": 1, b"EF_CONSTRUCTION": 1, b"EF_RUNTIME": 1, b"EPSILON": 0},
    b"SVS-VAMANA": {
        **dict.fromkeys((b"GRAPH_MAX_DEGREE", b"CONSTRUCTION_WINDOW_SIZE", b"SEARCH_WINDOW_SIZE"), 1),
        **{b"COMPRESSION": 0, b"TRAINING_THRESHOLD": 1, b"REDUCE": 1, b"EPSILON": 0},
    },
}
"""Their own parameters, and the least that each may be."""


def _parse_vector(words: Words) -> VectorForm:
    """`algorithm count parameter value …`."""
    algorithm = words.word("vector similarity algorithm").upper()
    own = _ALGORITHMS.get(algorithm)
    if own is None:
        raise bad_arguments("vector similarity algorithm", UNKNOWN)
    count = words.integer("vector similarity number of parameters")
    if count % 2:
        raise ClientError(_odd_count(algorithm, count))
    given: dict[bytes, Any] = {}
    name = algorithm.decode()
    for number in range(count // 2):
        if not words:
            raise ClientError(f"Expected {count} parameters but got {2 * number}")
        parameter = words.peek()
        what = f"vector similarity {name} index `{parameter.decode(errors='replace')}`"
        if parameter not in own and parameter not in (b"TYPE", b"DIM", b"DISTANCE_METRIC"):
            raise ClientError(f"Bad arguments for algorithm {name}: {words.text()}")
        words.at += 1
        given[parameter] = _parse_parameter(words, parameter, own, what)
    for parameter in (b"TYPE", b"DIM", b"DISTANCE_METRIC"):
        if parameter not in given:
            raise ClientError(
                f"Missing mandatory parameter: cannot create {name} index "
                f"without specifying {parameter.decode()} argument"
            )
    element, dimension, metric = given.pop(b"TYPE"), given.pop(b"DIM"), given.pop(b"DISTANCE_METRIC")
    if algorithm == b"SVS-VAMANA":
        _check_vamana(element, given)
    return VectorForm(algorithm, element, dimension, metric, list(given.items()))


def _check_vamana(element: bytes, given: dict[bytes, Any]) -> None:
    """Raises: ClientError for options that need others."""
    if element not in (b"FLOAT16", b"FLOAT32"):
        raise ClientError("Not supported data type is given. Expected: FLOAT16, FLOAT32")
    compression = COMPRESSIONS[given.get(b"COMPRESSION", 0)]
    if b"TRAINING_THRESHOLD" in given and b"COMPRESSION" not in given:
        raise ClientError("TRAINING_THRESHOLD is irrelevant when compression was not requested")
    if given.get(b"TRAINING_THRESHOLD", 1024) < 1024:
        raise ClientError("Invalid TRAINING_THRESHOLD: cannot be lower than DEFAULT_BLOCK_SIZE (1024)")
    if b"REDUCE" in given and not compression.startswith(b"LeanVec"):
        raise ClientError("REDUCE is irrelevant when compression is not of type LeanVec")


def _parse_parameter(words: Words, parameter: bytes, own: dict[bytes, int], what: str) -> Any:
    known = {b"TYPE": tuple(ELEMENT_BYTES), b"DISTANCE_METRIC": _METRICS}.get(parameter)
    if known is not None:
        value = words.word(what).upper()
        if value not in known:
            raise bad_arguments(what, UNKNOWN)
        return value
    if parameter == b"COMPRESSION":
        names = [name.upper() for name in COMPRESSIONS[1:]]
        if words.peek() not in names:
            raise bad_arguments(what, UNKNOWN)
        return 1 + names.index(words.word(what).upper())
    if parameter == b"EPSILON":
        return words.number(what, 0)
    if parameter == b"DIM":
        return words.integer(what, 1, _DIMENSION_MAX)
    return words.integer(what, own[parameter])


def _odd_count(algorithm: bytes, count: int) -> str:
    text = "Bad number of arguments for vector similarity index: got {} but expected even number "
    if algorithm == b"FLAT":
        return text.format(count) + "as algorithm parameters (should be submitted as named arguments)"
    return text.format(count) + "(as algorithm parameters should be submitted as named arguments)"
