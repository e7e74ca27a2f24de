"""From a keyspace's catalog to sections."""

import re
from collections.abc import Callable, Iterator, Mapping
from itertools import count
from typing import Final

from makoredis.base.record import record
from makoredis.data.rdb_io.module import ModuleWriter
from makoredis.data.rdb_io.writer import Writer
from makoredis.search.catalog import definitions, dictionaries
from makoredis.search.definition import Attribute, Definition, Kind, VectorForm
from makoredis.search.rdb import types
from makoredis.search.rdb.types import Has, Option

_KINDS: Final = {kind: number for number, kind in types.KINDS.items()}
_TEXTS_OF_FEW: Final = 32
_SEVERAL_PLACES: Final = re.compile(rb"^\$.*([*?:,]|\.\.)").search
"""In a JSONPath: it may lead to several values."""


@record
class Section:
    """One to be written."""

    name: bytes
    version: int
    write: Callable[[ModuleWriter], None]


def sections(catalog: Mapping[bytes, bytes]) -> Iterator[Section]:
    """What a file has of the indexes and dictionaries that there are; nothing if there are none."""
    indexes, lists = list(definitions(catalog)), dict(dictionaries(catalog))
    if indexes:
        yield Section(types.INDEXES, types.INDEXES_WRITTEN, lambda writer: _write_indexes(writer, indexes))
    if lists:
        yield Section(types.DICTIONARIES, types.DICTIONARIES_WRITTEN, lambda writer: _write_dictionaries(writer, lists))


def are_same(name: bytes, first: bytes, second: bytes) -> bool:
    """Whether two contents of an entry mean the same to Redis: one may say more, such as an option's usual value."""
    return first == second or _written({name: first}) == _written({name: second})


def _written(catalog: Mapping[bytes, bytes]) -> bytearray:
    writer = Writer()
    for section in sections(catalog):
        section.write(ModuleWriter(writer))
    return writer.out


def _write_dictionaries(writer: ModuleWriter, lists: dict[bytes, list[bytes]]) -> None:
    writer.unsigned(types.AFTER_KEYS)
    writer.unsigned(len(lists))
    for name, terms in lists.items():
        _text(writer, name)
        writer.unsigned(len(terms))
        for term in terms:
            _text(writer, term)
            writer.double(1.0)


def _write_indexes(writer: ModuleWriter, indexes: list[Definition]) -> None:
    writer.unsigned(types.BEFORE_KEYS)
    writer.unsigned(len(indexes))
    for definition in indexes:
        _write_definition(writer, definition)


def _text(writer: ModuleWriter, text: bytes) -> None:
    writer.string(text + b"\0")


def _texts(writer: ModuleWriter, texts: list[bytes]) -> None:
    writer.unsigned(len(texts))
    for text in texts:
        _text(writer, text)


# -- indexes


def _write_definition(writer: ModuleWriter, definition: Definition) -> None:
    _text(writer, definition.name)
    writer.unsigned(_has(definition))
    writer.unsigned(len(definition.attributes))
    texts, sortables = count(), count()
    for attribute in definition.attributes:
        is_text = attribute.kind == Kind.TEXT and attribute.is_searchable
        text_number = next(texts) if is_text else types.NO_TEXT
        sort_number = next(sortables) if attribute.is_sortable else types.NOT_SORTABLE
        _write_attribute(writer, attribute, text_number, sort_number)
        if attribute.vector is not None:
            _write_vector(writer, attribute.vector, has_several=bool(_SEVERAL_PLACES(attribute.identifier)))
    _text(writer, b"JSON" if definition.is_json else b"HASH")
    _texts(writer, definition.prefixes)
    fields = (definition.filter, definition.language_field, definition.score_field, definition.payload_field)
    for text in fields:
        _texts(writer, [text] if text else [])
    writer.double(definition.score)
    writer.unsigned(types.LANGUAGES.index(definition.language))
    writer.unsigned(b"INDEXALL" in definition.options)
    if definition.stop_words is not None:
        writer.unsigned(len(definition.stop_words))
        for word in sorted(definition.stop_words):
            writer.string(word)
    if definition.synonyms:
        _write_synonyms(writer, definition.synonyms)
    writer.signed(types.NOT_TEMPORARY)
    _texts(writer, sorted(definition.aliases))


def _has(definition: Definition) -> Has:
    options, attributes = definition.options, definition.attributes
    texts = [each for each in attributes if each.kind == Kind.TEXT]
    has = {
        Has.OFFSETS: b"NOOFFSETS" not in options,
        Has.HIGHLIGHTS: b"NOOFFSETS" not in options and b"NOHL" not in options,
        Has.FIELDS: b"NOFIELDS" not in options,
        Has.FREQUENCIES: b"NOFREQS" not in options,
        Has.MANY_TEXTS: b"MAXTEXTFIELDS" in options or sum(each.is_searchable for each in texts) > _TEXTS_OF_FEW,
        Has.STOP_WORDS: definition.stop_words is not None,
        Has.SYNONYMS: bool(definition.synonyms),
        Has.PHONETICS: any(each.phonetic for each in texts),
        Has.SUFFIXES: any(each.has_suffixes for each in texts),
        Has.NAMES: any(each.name != each.identifier for each in attributes),
        Has.VECTORS: any(each.kind == Kind.VECTOR for each in attributes),
        Has.SHAPES: any(each.kind == Kind.GEOSHAPE for each in attributes),
        Has.TEXTS_WITHOUT_EMPTY: any(each.kind in (Kind.TEXT, Kind.TAG) and not each.has_empty for each in attributes),
    }
    return Has(sum(flag for flag, is_set in has.items() if is_set))


def _write_synonyms(writer: ModuleWriter, synonyms: list[tuple[bytes, list[bytes]]]) -> None:
    """By word, each with its groups."""
    groups: dict[bytes, list[bytes]] = {}
    for group, words in synonyms:
        for word in words:
            groups.setdefault(word, []).append(group)
    writer.unsigned(len(groups))
    for word, names in sorted(groups.items()):
        _text(writer, word)
        _texts(writer, sorted(names))


def _write_attribute(writer: ModuleWriter, attribute: Attribute, text_number: int, sort_number: int) -> None:
    _text(writer, attribute.name)
    _texts(writer, [attribute.identifier] if attribute.identifier != attribute.name else [])
    writer.unsigned(_KINDS[Kind(attribute.kind)])
    writer.unsigned(_option(attribute))
    writer.signed(sort_number)
    if attribute.kind == Kind.TEXT:
        writer.unsigned(text_number)
        writer.double(attribute.weight)
    elif attribute.kind == Kind.TAG:
        writer.unsigned(types.TRIMMED | (types.CASE_SENSITIVE if attribute.is_case_sensitive else 0))
        writer.string(attribute.separator or types.NO_SEPARATOR)
    elif attribute.kind == Kind.GEOSHAPE:
        writer.unsigned(0 if attribute.is_flat else types.SPHERICAL)


def _option(attribute: Attribute) -> Option:
    options = {
        Option.SORTABLE: attribute.is_sortable,
        Option.UNF: attribute.is_unnormalized,
        Option.NOINDEX: not attribute.is_searchable,
        Option.INDEXMISSING: attribute.has_missing,
        Option.INDEXEMPTY: attribute.has_empty,
        Option.NOSTEM: not attribute.is_stemmed,
        Option.PHONETIC: bool(attribute.phonetic),
        Option.WITHSUFFIXTRIE: attribute.has_suffixes,
    }
    return Option(sum(option for option, is_set in options.items() if is_set))


def _write_vector(writer: ModuleWriter, form: VectorForm, *, has_several: bool) -> None:
    """An algorithm that Redis 8.0 has not becomes HNSW.

    Args:
        has_several: whether a document may have several.
    """
    is_flat = form.algorithm == b"FLAT"
    writer.unsigned(form.vector_bytes)
    for number in (types.FLAT,) if is_flat else (types.IN_TIERS, types.HNSW, 0):
        writer.unsigned(number)
    writer.unsigned(types.ELEMENTS.index(form.element))
    writer.unsigned(form.dimension)
    writer.unsigned(types.METRICS.index(form.metric))
    writer.unsigned(has_several)
    writer.unsigned(types.BLOCK_SIZE)  # for how many there is room at the beginning
    options = {**types.HNSW_OPTIONS, **dict(form.options)}
    for number in (types.BLOCK_SIZE,) if is_flat else [int(options[name]) for name in types.HNSW_OPTIONS]:
        writer.unsigned(number)
