"""Reads of documents what an aggregation needs of them: a column for each property."""

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any, Final

from makoredis.base.errors import ReplyTooLong
from makoredis.commands.json.path import parse_query
from makoredis.commands.search.documents import json_value
from makoredis.commands.search.engine import searched
from makoredis.commands.search.ranking import payload_reader, yardstick_of
from makoredis.commands.search.request import Request
from makoredis.data.access import Access
from makoredis.data.json_text import decode, encode
from makoredis.search.aggregation.steps import Origin, Source
from makoredis.search.aggregation.values import MISSING, JsonValues, Value
from makoredis.search.definition import Attribute, Kind
from makoredis.search.query.nodes import Node

if TYPE_CHECKING:
    from makoredis.search.aggregation.documents import Column
    from makoredis.search.arrays import Places
    from makoredis.search.matching import Matching

SCORE: Final = b"__score"
"""The property that has how well a document fits (ADDSCORES)."""
_KEY: Final = b"__key"
"""A property that each document has, if it has no field of that name."""
_FEW: Final = 1000
"""Of so many documents texts are read rather than kept for the next time."""


class Reader:
    """Reads properties of documents that a query has found."""

    def __init__(self, access: Access, matching: "Matching", node: Node, request: Request) -> None:
        """Raises: ClientError if there is no such scorer."""
        self._access = searched(access)
        self._matching = matching
        self._index = matching.index
        self._node = node
        self._bytes_max = access.reply_bytes_max()
        self._has_arrays = request.has_arrays
        self._yardstick = yardstick_of(request, payload_reader(self._access, matching.index.definition))

    def columns(self, sources: Iterable[Source | None], places: "Places") -> "list[Column | None]":
        """Returns what documents have of some properties, with None for a missing source.

        Raises: ReplyTooLong if the columns are larger than the documents by more than a reply may be. Each column is a
            copy, and a request may load one field under any number of names.
        """
        from makoredis.search.aggregation.documents import column_bytes

        whole = Source(Origin.DOCUMENT, b"$") if self._index.definition.is_json else Source(Origin.EVERYTHING)
        columns: list[Column | None] = []
        excess, document_bytes = -self._bytes_max, -1
        for source in sources:
            if excess > 0 and document_bytes < 0:
                document_bytes = column_bytes(self._column(whole, places))
            if excess > max(0, document_bytes):
                raise ReplyTooLong
            columns.append(None if source is None else self._column(source, places))
            excess += column_bytes(columns[-1])
        return columns

    def _column(self, source: Source, places: "Places") -> "Column":
        from makoredis.search.aggregation.documents import Numbers, Values, texts

        attribute, index = source.attribute, self._index
        if source.origin is Origin.QUERY:
            return self._of_query(source.path, places)
        if index.definition.is_json:
            return Values(self._of_json(source, places))
        if source.origin is Origin.EVERYTHING:
            return Values([{} if value is None else dict(value.fields) for value in self._values(places)])
        if attribute is not None and attribute.kind == Kind.NUMERIC:
            column: Any = index.columns[index.numbers[attribute.name]]
            return Numbers(column.by_place(index.size)[places])
        if attribute and (source.origin is Origin.SORTED or (not attribute.is_sortable and len(places) > _FEW)):
            return self._kept_texts(attribute, places)
        contents = [None if value is None else value.get(source.path) for value in self._values(places)]
        if source.path == _KEY:
            contents = [content or index.keys[place] for content, place in zip(contents, places.tolist())]
        return texts(contents)

    def reads_values(self, source: Source) -> bool:
        """Whether a column of many documents holds parts of their values that the index does not."""
        attribute = source.attribute
        if source.origin is Origin.QUERY or self._index.definition.is_json or attribute is None:
            return source.origin is not Origin.QUERY
        return source.origin is not Origin.SORTED and attribute.kind not in (Kind.NUMERIC, Kind.TAG)

    def _of_query(self, name: bytes, places: "Places") -> "Column":
        """What the query says of documents."""
        from makoredis.search.aggregation.documents import Numbers, Values
        from makoredis.search.evidence import evidence, terms
        from makoredis.search.scoring import scores

        if name in self._matching.distances:
            return Numbers(self._matching.distances[name][places])
        if name == SCORE:
            return Numbers(scores(self._matching, self._node, places, self._yardstick))
        found = terms(evidence(self._matching, self._node, places), len(places))
        return Values([[term.encode(errors="surrogateescape") for term in each] for each in found])

    def _kept_texts(self, attribute: Attribute, places: "Places") -> "Column":
        from makoredis.search.aggregation.documents import texts
        from makoredis.search.sorting import shared_texts

        shared, positions = shared_texts(self._index, self._index.numbers[attribute.name], places)
        return texts(shared) if positions is None else texts(shared).take(positions)

    def _values(self, places: "Places") -> Iterator[Any]:
        """None for those that have expired by now."""
        scan, keys = self._access.scan, self._index.keys
        return (scan(keys[place]) for place in places.tolist())

    def _of_json(self, source: Source, places: "Places") -> list[Value]:
        """The first value of a path, or all of them as a text that `with_arrays` reads."""
        if not source.path.startswith(b"$"):
            keys = self._index.keys
            return [keys[place] if source.path == _KEY else MISSING for place in places.tolist()]
        query = parse_query(source.path.decode(errors="surrogateescape"))
        found = map(query.values, self._values(places))
        if self._has_arrays:
            return [encode(each) if each else MISSING for each in found]
        return [json_value(each[0]) if each else MISSING for each in found]


def with_arrays(column: "Column", source: Source) -> "Column":
    """A column of JSON documents in which all that a path has found is no text any more."""
    from makoredis.search.aggregation.documents import Values

    is_path = source.origin is not Origin.QUERY and source.path.startswith(b"$")
    return Values([*map(all_found, column.values())]) if is_path else column


def all_found(text: Value) -> Value:
    if text is MISSING:
        return MISSING
    first = decode(text)[0]
    if type(first) is list:
        if not first:
            return MISSING
        first = first[0]
    return JsonValues(json_value(first), text)
