"""What a request asks for: its query, narrowed by what the options say."""

from dataclasses import replace
from typing import Final

from makoredis.base.errors import ClientError, printable
from makoredis.commands.search.request import CircleFilter, NumberFilter, Request
from makoredis.search.definition import Definition, Kind, language_named, refuse_chinese
from makoredis.search.query import nodes
from makoredis.search.query.grammar import fault_of_circle
from makoredis.search.query.nodes import Node
from makoredis.search.query.parser import QueryOptions, parse

_EXPANDERS: Final = (b"", b"DEFAULT", b"SBSTEM", b"SYNONYM", b"PHONETIC")
"""What finds more than the words themselves: here always all of it, or nothing for any other name."""


def meaning_of(definition: Definition, request: Request) -> Node:
    """The query with FILTER, GEOFILTER and INKEYS, read once for one index. Raises: ClientError."""
    if request.meaning is None or request.meaning[0] is not definition:
        request.meaning = definition, _read(definition, request)
    return request.meaning[1]


def _read(definition: Definition, request: Request) -> Node:
    language = language_named(request.language) if request.language else ""
    if language is None:
        raise ClientError("No such language")
    if language.encode() != definition.language:
        refuse_chinese(language)
    options = QueryOptions(
        dialect=request.dialect,
        parameters=request.parameters or {},
        is_verbatim=request.is_verbatim or request.expander.upper() not in _EXPANDERS,
        keeps_stop_words=request.keeps_stop_words,
        expander=printable(request.expander) or "DEFAULT",
        language=language,
        slop=request.slop,
        is_in_order=request.is_in_order,
        fields=tuple(request.fields) or None,
    )
    node = parse(request.query, definition, options)
    filters = [_filter(definition, request, each) for each in request.filters]
    if request.keys is not None:
        filters.append(nodes.Keys(tuple(request.keys)))
    return _narrowed(node, filters) if filters else node


def _filter(definition: Definition, request: Request, given: NumberFilter | CircleFilter) -> Node:
    """Raises: ClientError."""
    is_number = isinstance(given, NumberFilter)
    attribute = definition.attribute(given.field)
    if attribute is None or attribute.kind != (Kind.NUMERIC if is_number else Kind.GEO):
        if request.dialect == 1:
            return nodes.Nothing()
        name = printable(given.field)
        if attribute is None:
            raise ClientError(f"Unknown Field '{name}'" if is_number else f"Unknown Field, field: {name}")
        raise ClientError(f"Field is not a {'numeric' if is_number else 'geo'} field, field: {name}")
    if isinstance(given, NumberFilter):
        return nodes.Range(given.field, given.low, given.high, given.excludes_low, given.excludes_high)
    circle = nodes.Circle(given.field, given.longitude, given.latitude, given.radius, given.unit)
    if (fault := fault_of_circle(circle)) is not None:
        raise ClientError(fault)
    return circle


def _narrowed(node: Node, filters: list[Node]) -> Node:
    """A query for the nearest vectors looks for them among what is left."""
    if isinstance(node, nodes.Nearest):
        return replace(node, node=_narrowed(node.node, filters))
    return nodes.Intersection((*filters, node))
