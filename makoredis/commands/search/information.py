"""FT.INFO: what an index is made of, and what it takes.

Figures that are about RediSearch's own structures are those of what is here in their place, or 0: an index has no
garbage collector, and nobody looks at the clock. Failures are documents that are
not indexed now, however often that was tried.
"""

import math
from collections.abc import Iterable, Sequence
from typing import Any, Final

from makoredis.base.record import Wire, field, from_wire_text, to_wire_text
from makoredis.commands.search.cursors import cursor_figures
from makoredis.commands.search.engine import engine_of
from makoredis.commands.search.questions import Asker, question
from makoredis.data.access import Access
from makoredis.search.definition import COMPRESSIONS, Attribute, Definition, Kind, VectorForm
from makoredis.search.words import stop_words_of
from resp.replies import Double, Map, Reply, Simple

_MEGABYTE: Final = 1 << 20
_DOCUMENT_BYTES: Final = 150
"""What a document takes beside its key and its attributes."""
_NO_ERROR: Final = b"N/A"


class Refusals(Wire):
    """Documents that are not indexed."""

    count: int = 0
    text: str = ""
    """Why the last one was not."""
    key: bytes = b""


class Figures(Wire):
    """What one shard knows of its part of an index."""

    documents: int
    place_max: int
    """How many places there are, dead ones too."""
    terms: int
    """Different words and stems of all texts."""
    lacking: int
    """So many documents are still to be read."""
    uses: int
    key_bytes: int
    column_bytes: list[int]
    records: int
    """How many words texts have, and in how many documents each other attribute is, but vectors and shapes."""
    refusals: Refusals
    refusals_of: list[Refusals] = field(default_factory=list)
    """By the attribute that was the cause."""


# -- what there is


def _find(access: Access, definition: Definition, words: Sequence[bytes]) -> Figures:
    from makoredis.search.text.column import TextColumn

    kept = engine_of(access.space).current(access, definition, shows_progress=True)
    index, lacking = kept.index, kept.lacking if kept.is_building else 0
    others = [number for number, column in enumerate(index.columns) if not isinstance(column, TextColumn)]
    counted = [number for number in others if definition.attributes[number].kind not in (Kind.VECTOR, Kind.GEOSHAPE)]
    present = [int((index.present(number) & index.everything()).sum()) for number in counted]
    by_cause: list[list[tuple[bytes, str]]] = [[] for _ in definition.attributes]
    for key, (number, text) in index.refusals.items():
        by_cause[number].append((key, text))
    return Figures(
        documents=len(index),
        place_max=index.size,
        terms=sum(len(column) for column in index.columns if isinstance(column, TextColumn)),
        lacking=lacking,
        uses=index.uses,
        key_bytes=sum(map(len, index.places)),
        column_bytes=[column.memory_bytes() for column in index.columns],
        records=len(index.texts) + sum(present),
        refusals=_refusals((key, text) for key, (_, text) in index.refusals.items()),
        refusals_of=list(map(_refusals, by_cause)),
    )


def _refusals(found: Iterable[tuple[bytes, str]]) -> Refusals:
    pairs = list(found)
    return Refusals(len(pairs), to_wire_text(pairs[-1][1]), pairs[-1][0]) if pairs else Refusals()


# -- how it is shown


def _show(definition: Definition, words: Sequence[bytes], found: list[Figures], asker: Asker) -> Reply:
    documents, records = sum(each.documents for each in found), sum(each.records for each in found)
    lacking = sum(each.lacking for each in found)
    rows: list[tuple[Any, Any]] = [
        (b"index_name", Simple(definition.name)),
        (b"index_options", list(map(Simple, _options(definition)))),
        (b"index_definition", _definition_reply(definition)),
        (b"attributes", [_attribute_reply(each, asker.protocol) for each in definition.attributes]),
        (b"num_docs", documents),
        (b"max_doc_id", sum(each.place_max for each in found)),
        (b"num_terms", sum(each.terms for each in found)),
        (b"num_records", records),
        *_size_rows(definition, found, documents, records),
        (b"hash_indexing_failures", sum(each.refusals.count for each in found)),
        (b"total_indexing_time", Double(0)),
        (b"indexing", int(lacking > 0)),
        (b"percent_indexed", Double(documents / (documents + lacking) if lacking else 1)),
        (b"number_of_uses", max(each.uses for each in found)),
        (b"cleaning", 0),
        (b"gc_stats", Map([(Simple(name), Double(0)) for name in _COLLECTOR])),
        (b"cursor_stats", Map([(Simple(name), value) for name, value in cursor_figures(definition.name, asker)])),
    ]
    if definition.stop_words is not None:
        words = [word.encode(errors="surrogateescape") for word in stop_words_of(definition)]
        rows.append((b"stopwords_list", sorted(words)))
    rows += [
        (b"dialect_stats", Map([(Simple(b"dialect_%d" % dialect), 0) for dialect in range(1, 5)])),
        (b"Index Errors", _errors_reply([each.refusals for each in found], has_status=True)),
        (b"field statistics", _statistics(definition, found)),
    ]
    return Map([(Simple(name), value) for name, value in rows])


_COLLECTOR: Final = (
    b"bytes_collected", b"total_ms_run", b"total_cycles", b"average_cycle_time_ms", b"last_run_time_ms",
    b"gc_numeric_trees_missed", b"gc_blocks_denied",
)  # fmt: skip


def _size_rows(
    definition: Definition, found: list[Figures], documents: int, records: int
) -> list[tuple[bytes, Double | int]]:
    """How much an index takes, and on average."""
    sizes = dict.fromkeys(Kind, 0)
    for number, attribute in enumerate(definition.attributes):
        sizes[Kind(attribute.kind)] += sum(each.column_bytes[number] for each in found)
    keys, table = sum(each.key_bytes for each in found), _DOCUMENT_BYTES * sum(each.place_max for each in found)
    inverted = sum(sizes.values()) - sizes[Kind.VECTOR] - sizes[Kind.GEOSHAPE]
    return [
        (b"inverted_sz_mb", Double(inverted / _MEGABYTE)),
        (b"vector_index_sz_mb", Double(sizes[Kind.VECTOR] / _MEGABYTE)),
        (b"total_inverted_index_blocks", len(definition.attributes)),
        (b"offset_vectors_sz_mb", Double(0)),
        (b"doc_table_size_mb", Double(table / _MEGABYTE)),
        (b"sortable_values_size_mb", Double(0)),
        (b"key_table_size_mb", Double(keys / _MEGABYTE)),
        (b"tag_overhead_sz_mb", Double(0)),
        (b"text_overhead_sz_mb", Double(0)),
        (b"total_index_memory_sz_mb", Double((sum(sizes.values()) + keys + table) / _MEGABYTE)),
        (b"geoshapes_sz_mb", Double(sizes[Kind.GEOSHAPE] / _MEGABYTE)),
        (b"records_per_doc_avg", Double(records / documents if documents else math.nan)),
        (b"bytes_per_record_avg", Double(inverted / records if records else math.nan)),
        (b"offsets_per_term_avg", Double(0)),
        (b"offset_bits_per_record_avg", Double(0)),
    ]


def _options(definition: Definition) -> list[bytes]:
    options = {*definition.options, *((b"NOHL",) if b"NOOFFSETS" in definition.options else ())}
    return [each for each in (b"NOFREQS", b"NOFIELDS", b"NOOFFSETS", b"NOHL", b"MAXTEXTFIELDS") if each in options]


def _definition_reply(definition: Definition) -> Map:
    rows: list[tuple[bytes, Any]] = [
        (b"key_type", Simple(b"JSON" if definition.is_json else b"HASH")),
        (b"prefixes", list(map(Simple, definition.prefixes))),
        (b"filter", definition.filter),
        (b"default_language", definition.language if definition.language != b"english" else b""),
        (b"language_field", definition.language_field),
        (b"default_score", Double(definition.score)),
        (b"score_field", definition.score_field),
        (b"payload_field", definition.payload_field),
        (b"indexes_all", b"true" if b"INDEXALL" in definition.options else b"false"),
    ]
    return Map([(Simple(name), Simple(value) if isinstance(value, bytes) else value) for name, value in rows if value])


def _attribute_reply(attribute: Attribute, protocol: int) -> Any:
    rows: list[tuple[bytes, Any]] = [
        (b"identifier", Simple(attribute.identifier)),
        (b"attribute", Simple(attribute.name)),
        (b"type", Simple(Kind(attribute.kind).name)),
    ]
    if attribute.kind == Kind.TEXT:
        rows.append((b"WEIGHT", Double(attribute.weight)))
    elif attribute.kind == Kind.TAG:
        rows.append((b"SEPARATOR", Simple(attribute.separator)))
    elif attribute.kind == Kind.GEOSHAPE:
        rows.append((b"coord_system", Simple(b"FLAT" if attribute.is_flat else b"SPHERICAL")))
    elif attribute.vector is not None:
        form = attribute.vector
        rows += [
            (b"algorithm", Simple(form.algorithm)),
            (b"data_type", Simple(form.element)),
            (b"dim", form.dimension),
            (b"distance_metric", Simple(form.metric)),
        ]
        if form.algorithm == b"HNSW":
            options = {b"M": 16, b"EF_CONSTRUCTION": 200, **dict(form.options)}
            rows += [(b"M", int(options[b"M"])), (b"ef_construction", int(options[b"EF_CONSTRUCTION"]))]
        elif form.algorithm == b"SVS-VAMANA":
            rows += _vamana_rows(form)
    pairs = [(Simple(name), value) for name, value in rows]
    flags = [Simple(name) for name, is_set in _flags(attribute) if is_set]
    if protocol == 2:
        return [*(each for pair in pairs for each in pair), *flags]
    return Map([*pairs, (Simple(b"flags"), flags)])


def _vamana_rows(form: VectorForm) -> list[tuple[bytes, Any]]:
    options = {b"GRAPH_MAX_DEGREE": 32, b"CONSTRUCTION_WINDOW_SIZE": 200, **dict(form.options)}
    compression = COMPRESSIONS[int(options.get(b"COMPRESSION", 0))]
    rows: list[tuple[bytes, Any]] = [
        (b"graph_max_degree", int(options[b"GRAPH_MAX_DEGREE"])),
        (b"construction_window_size", int(options[b"CONSTRUCTION_WINDOW_SIZE"])),
        (b"compression", Simple(compression)),
    ]
    if compression != COMPRESSIONS[0]:
        rows.append((b"training_threshold", int(options.get(b"TRAINING_THRESHOLD", 10_240))))
    if compression.startswith(b"LeanVec"):
        rows.append((b"reduced_dim", int(options.get(b"REDUCE", form.dimension // 2))))
    return rows


def _flags(attribute: Attribute) -> list[tuple[bytes, bool]]:
    return [
        (b"CASESENSITIVE", attribute.is_case_sensitive),
        (b"SORTABLE", attribute.is_sortable),
        (b"UNF", attribute.is_unnormalized),
        (b"NOSTEM", not attribute.is_stemmed),
        (b"NOINDEX", not attribute.is_searchable),
        (b"WITHSUFFIXTRIE", attribute.has_suffixes),
        (b"INDEXEMPTY", attribute.has_empty),
        (b"INDEXMISSING", attribute.has_missing),
    ]


def _errors_reply(refusals: Sequence[Refusals], *, has_status: bool = False) -> Map:
    last = next((each for each in refusals if each.count), None)
    rows: list[tuple[bytes, Any]] = [
        (b"indexing failures", sum(each.count for each in refusals)),
        (b"last indexing error", Simple(from_wire_text(last.text) if last else _NO_ERROR)),
        (b"last indexing error key", last.key if last else _NO_ERROR),
    ]
    if has_status:
        rows.append((b"background indexing status", Simple(b"OK")))
    return Map([(Simple(name), value) for name, value in rows])


def _statistics(definition: Definition, found: list[Figures]) -> list[Map]:
    """Of each attribute."""
    replies = []
    for number, attribute in enumerate(definition.attributes):
        rows: list[tuple[bytes, Any]] = [
            (b"identifier", Simple(attribute.identifier)),
            (b"attribute", Simple(attribute.name)),
            (b"Index Errors", _errors_reply([each.refusals_of[number] for each in found])),
        ]
        if attribute.kind == Kind.VECTOR:
            rows += [(b"memory", sum(each.column_bytes[number] for each in found)), (b"marked_deleted", 0)]
        replies.append(Map([(Simple(name), value) for name, value in rows]))
    return replies


question("FT.INFO", "Returns what an index is made of, and what it takes.", _find, _show, Figures)
