"""From a section to entries of a keyspace's catalog."""

from collections.abc import Callable
from typing import Any, Final

from makoredis.base.errors import printable
from makoredis.base.record import record, wire_encode
from makoredis.data.rdb_io.module import ModuleReader
from makoredis.search.catalog import dictionary_entry, encode_dictionary, index_entry
from makoredis.search.definition import Attribute, Definition, Kind, VectorForm
from makoredis.search.rdb import types
from makoredis.search.rdb.types import Has, Option


@record
class Section:
    """What was read."""

    entries: dict[bytes, bytes]
    """As in `Keyspace.catalog`."""
    left_out: list[str]
    """What there is no such thing for here, and why."""


def read_section(name: bytes, version: int, content: ModuleReader) -> Section | None:
    """Reads a section of a file. One of a version that is not known is left out, and its content not read.

    Returns: None if it is not one of search.
    Raises: BadFormat.
    """
    if name not in _SECTIONS:
        return None
    what, versions, read = _SECTIONS[name]
    if version not in versions:
        return Section({}, [f"{what} of search, in a form that is not known ({version})"])
    place = content.unsigned()
    return read(content, version, place)


def _read_dictionaries(content: ModuleReader, version: int, place: int) -> Section:
    entries = {}
    if place == types.AFTER_KEYS:  # older ones write an empty section in the other place
        for _ in range(content.unsigned()):
            name = _text(content)
            entries[dictionary_entry(name)] = encode_dictionary(
                sorted(_scored_text(content) for _ in range(content.unsigned()))
            )
    return Section(entries, [])


def _read_indexes(content: ModuleReader, version: int, place: int) -> Section:
    section = Section({}, [])
    for _ in range(content.unsigned()):
        definition = _read_definition(content, version)
        if definition.language:
            section.entries[index_entry(definition.name)] = wire_encode(definition)
        else:
            section.left_out.append(f"index {printable(definition.name)}, whose language is not known")
    return section


_SECTIONS: Final[dict[bytes, tuple[str, range, Callable[[ModuleReader, int, int], Section]]]] = {
    types.INDEXES: ("indexes", range(17, types.VERSION_MAX + 1), _read_indexes),
    types.DICTIONARIES: ("dictionaries", range(types.DICTIONARIES_WRITTEN + 1), _read_dictionaries),
}


def _text(content: ModuleReader) -> bytes:
    """Most texts end with a zero byte."""
    return content.string()[:-1]


def _scored_text(content: ModuleReader) -> bytes:
    text = _text(content)
    content.double()
    return text


def _optional(content: ModuleReader) -> bytes:
    return _text(content) if content.unsigned() else b""


# -- indexes


def _read_definition(content: ModuleReader, version: int) -> Definition:
    """The language is empty if it is not known."""
    name = _text(content)
    has = content.unsigned()
    attributes = [_read_attribute(content, version) for _ in range(content.unsigned())]
    is_json = _text(content) == b"JSON"
    given: dict[str, Any] = {"prefixes": [_text(content) for _ in range(content.unsigned())]}
    for field in ("filter", "language_field", "score_field", "payload_field"):
        given[field] = _optional(content)
    given["score"] = content.double()
    language = content.unsigned()
    given["language"] = types.LANGUAGES[language] if language < len(types.LANGUAGES) else b""
    is_of_all = version >= types.WITH_INDEXALL and bool(content.unsigned())
    if has & Has.STOP_WORDS:
        given["stop_words"] = [content.string() for _ in range(content.unsigned())]
    if has & Has.SYNONYMS:
        given["synonyms"] = _read_synonyms(content)
    content.unsigned()  # how long it lives
    given["aliases"] = [_text(content) for _ in range(content.unsigned())]
    return Definition(name, is_json, attributes=attributes, options=_options(has, is_of_all=is_of_all), **given)


def _options(has: int, *, is_of_all: bool) -> list[bytes]:
    options = {
        b"NOOFFSETS": not has & Has.OFFSETS,
        b"NOHL": has & Has.OFFSETS and not has & Has.HIGHLIGHTS,
        b"NOFIELDS": not has & Has.FIELDS,
        b"NOFREQS": not has & Has.FREQUENCIES,
        b"MAXTEXTFIELDS": has & Has.MANY_TEXTS,
        b"INDEXALL": is_of_all,
    }
    return [option for option, is_set in options.items() if is_set]


def _read_synonyms(content: ModuleReader) -> list[tuple[bytes, list[bytes]]]:
    """They are written by word, each with its groups."""
    groups: dict[bytes, list[bytes]] = {}
    for _ in range(content.unsigned()):
        word = _text(content)
        for _ in range(content.unsigned()):
            groups.setdefault(_text(content), []).append(word)
    return sorted((group, sorted(words)) for group, words in groups.items())


def _read_attribute(content: ModuleReader, version: int) -> Attribute:
    name = _text(content)
    has_path = version >= types.WITH_PATHS and content.unsigned()
    identifier = _text(content) if has_path else name
    kind = types.KINDS.get(content.unsigned())
    if kind is None:
        raise content.reader.fail("an attribute of several kinds")
    option = content.unsigned()
    content.signed()  # its place among those to sort by
    given: dict[str, Any] = {}
    if kind is Kind.TEXT or option & Option.OF_ANY_KIND:
        content.unsigned()  # its place among the texts
        given["weight"] = content.double()
    if kind is Kind.TAG or option & Option.OF_ANY_KIND:
        given["is_case_sensitive"] = bool(content.unsigned() & types.CASE_SENSITIVE)
        given["separator"] = content.string().strip(types.NO_SEPARATOR)
    if kind is Kind.VECTOR:
        given["vector"] = _read_vector(content, version)
    if kind is Kind.GEOSHAPE or option & Option.OF_ANY_KIND:
        given["is_flat"] = version < types.WITH_COORDINATES or content.unsigned() != types.SPHERICAL
    return Attribute(
        identifier,
        name,
        kind,
        is_sortable=bool(option & Option.SORTABLE),
        is_unnormalized=bool(option & Option.UNF),
        is_searchable=not option & Option.NOINDEX,
        has_missing=bool(option & Option.INDEXMISSING),
        has_empty=bool(option & Option.INDEXEMPTY),
        is_stemmed=not option & Option.NOSTEM,
        phonetic=b"dm:en" if option & Option.PHONETIC else b"",  # all languages have the same
        has_suffixes=bool(option & Option.WITHSUFFIXTRIE),
        **given,
    )


def _read_vector(content: ModuleReader, version: int) -> VectorForm:
    if version >= types.WITH_VECTOR_BYTES:
        content.unsigned()
    algorithm = content.unsigned()
    if algorithm == types.IN_TIERS:
        algorithm = content.unsigned()
        content.unsigned()  # how many wait
    element, dimension, metric = content.unsigned(), content.unsigned(), content.unsigned()
    if version >= types.WITH_SEVERAL_VECTORS:
        content.unsigned()  # whether a document may have several
    has_capacity = version < types.WITHOUT_CAPACITY
    if has_capacity:
        content.unsigned()
    options: list[tuple[bytes, float]] = []
    if algorithm == types.HNSW:
        options = [(name, content.unsigned()) for name in types.HNSW_OPTIONS]
        if not has_capacity:
            content.double()  # EPSILON
        if version >= types.WITH_QUANTIZATION:
            content.unsigned()  # COMPRESSION, which has no effect here
            content.unsigned()  # from how many vectors it is trained
        if version >= types.WITH_RERANK:
            content.unsigned()
    elif algorithm == types.FLAT:
        if has_capacity:
            content.unsigned()  # BLOCK_SIZE
    else:
        for _ in range(5):  # what SVS-VAMANA is told of its graph
            content.unsigned()
        content.double()
    try:
        names = types.ALGORITHMS[algorithm], types.ELEMENTS[element], dimension, types.METRICS[metric]
    except IndexError:
        raise content.reader.fail("vectors of an unknown form") from None
    return VectorForm(*names, [option for option in options if types.HNSW_OPTIONS[option[0]] != option[1]])
