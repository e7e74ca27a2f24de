"""Which documents are meant by the nodes of a query that are about one attribute and no text (needs numpy).

An attribute that there is not, or of another kind, has none.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, TypeVar

import numpy as np

from makoredis.base.errors import ClientError
from makoredis.search.arrays import Floats, Mask, Places, firsts
from makoredis.search.columns.numbers import Numbers, is_between
from makoredis.search.columns.points import Points
from makoredis.search.columns.shapes import Shapes
from makoredis.search.columns.tags import Tags
from makoredis.search.columns.vectors import Vectors
from makoredis.search.matching.patterns import is_too_short, matcher
from makoredis.search.matching.vector_options import check_options
from makoredis.search.query import nodes
from makoredis.search.shapes.solids import parse_shape

if TYPE_CHECKING:
    from makoredis.search.matching import Matching

_Column = TypeVar("_Column")
_METRES: Final = {"m": 1.0, "km": 1000.0, "ft": 0.3048, "mi": 1609.34}


def _column(matching: "Matching", field: bytes, kind: type[_Column]) -> _Column | None:
    index = matching.index
    number = index.numbers.get(field)
    if number is None or not index.definition.attributes[number].is_searchable:
        return None
    column = index.columns[number]
    return column if isinstance(column, kind) else None


def _mask(matching: "Matching", places: Places) -> Mask:
    found = matching.nothing()
    found[places] = True
    return found


def _tags(matching: "Matching", node: nodes.Tags) -> Mask:
    column = _column(matching, node.field, Tags)
    found = matching.nothing()
    if column is not None:
        for value in node.values:
            if isinstance(value, nodes.Term):
                found[column.having(value.text)] = True
            elif not is_too_short(value, matching.index):
                found[column.matching(*matcher(value, column.normalized))] = True
    return found


def _few_tags(matching: "Matching", node: nodes.Tags) -> Places | None:
    """Of a single tag, whose places are in order."""
    column = _column(matching, node.field, Tags)
    if column is None or len(node.values) > 1 or not isinstance(node.values[0], nodes.Term):
        return None
    found = column.having(node.values[0].text)
    return found if len(found) <= matching.few_max else None


def _range(matching: "Matching", node: nodes.Range) -> Mask:
    column = _column(matching, node.field, Numbers)
    if column is None:
        return matching.nothing()
    found = matching.nothing()
    for places in column.between(node.low, node.high, node.excludes_low, node.excludes_high):
        found[places] = True
    return found


def _few_in_range(matching: "Matching", node: nodes.Range) -> Places | None:
    column = _column(matching, node.field, Numbers)
    if column is None:
        return None
    found = column.between(node.low, node.high, node.excludes_low, node.excludes_high)
    if sum(map(len, found)) > matching.few_max:
        return None
    places = np.sort(np.concatenate(found))
    return places[firsts(places)] if column.has_several else places


def _range_among(matching: "Matching", node: nodes.Range, places: Places) -> Mask | None:
    """Looks at the numbers of a few documents; None: they may have several."""
    column = _column(matching, node.field, Numbers)
    if column is None or column.has_several:
        return None
    return is_between(
        column.by_place(matching.index.size)[places], node.low, node.high, node.excludes_low, node.excludes_high
    )


def _circle(matching: "Matching", node: nodes.Circle) -> Mask:
    column = _column(matching, node.field, Points)
    if column is None:
        return matching.nothing()
    return _mask(matching, column.around(node.longitude, node.latitude, node.radius * _METRES[node.unit]))


def _shape(matching: "Matching", node: nodes.Shape) -> Mask:
    column = _column(matching, node.field, Shapes)
    if column is None:
        return matching.nothing()
    try:
        solid = parse_shape(node.shape, is_flat=column.is_flat)
    except ValueError as error:
        raise ClientError(f"Error querying geoshape index: {error}") from None
    return _mask(matching, column.related(node.relation, solid))


def _missing(matching: "Matching", node: nodes.Missing) -> Mask:
    number = matching.index.numbers.get(node.field)
    return matching.nothing() if number is None else ~matching.index.present(number)


# -- vectors


def _nearest(matching: "Matching", node: nodes.Nearest) -> Places:
    matching.distances[nodes.distance_name(node)] = np.empty(0)  # rows have this one first
    among = matching.find(node.node)
    column = _column(matching, node.field, Vectors)
    if column is not None and node.options:
        has_filter = not isinstance(node.node, nodes.Everything)
        check_options(node.options, column.form.algorithm, has_filter=has_filter)
    places, distances = _distances(matching, node, among)
    chosen = _nearest_rows(matching, places, distances, node.count) if node.count else np.empty(0, np.intp)
    found = places[chosen]
    _note_distances(matching, node, found, distances[chosen])
    return found


def _nearest_rows(matching: "Matching", places: Places, distances: Floats, count: int) -> Places:
    """Returns the ascending positions of the smallest distances. The index decides between equal ones."""
    if count >= len(distances):
        return np.arange(len(distances))
    most = np.partition(distances, count - 1)[count - 1]
    closer, equal = np.flatnonzero(distances < most), np.flatnonzero(distances == most)
    return np.sort(np.concatenate((closer, equal[matching.index.tie_order(places[equal])[: count - len(closer)]])))


def _near(matching: "Matching", node: nodes.Near) -> Mask:
    if node.radius < 0:
        raise ClientError(
            f"Error parsing vector similarity query: negative radius ({node.radius:g}) given in a range query"
        )
    places, distances = _distances(matching, node, np.flatnonzero(matching.index.everything()))
    chosen = np.flatnonzero(distances <= node.radius)
    if node.modifiers.distance_name:
        _note_distances(matching, node, places[chosen], distances[chosen])
    return _mask(matching, places[chosen])


def _distances(matching: "Matching", node: nodes.Nearest | nodes.Near, among: Places) -> tuple[Places, Floats]:
    column = _column(matching, node.field, Vectors)
    if column is None:
        return np.empty(0, np.intp), np.empty(0)
    size = column.form.vector_bytes
    if len(node.vector) != size:
        raise ClientError(
            f"Error parsing vector similarity query: query vector blob size ({len(node.vector)}) "
            f"does not match index's expected size ({size})."
        )
    return column.distances(node.vector, among)


def _note_distances(matching: "Matching", node: nodes.Nearest | nodes.Near, places: Places, distances: Floats) -> None:
    by_place = np.full(matching.index.size, np.nan)
    by_place[places] = distances
    matching.distances[nodes.distance_name(node)] = by_place


MEANINGS: Final[dict[type, Callable[["Matching", Any], Mask]]] = {
    nodes.Tags: _tags,
    nodes.Range: _range,
    nodes.Circle: _circle,
    nodes.Shape: _shape,
    nodes.Missing: _missing,
    nodes.Nearest: lambda matching, node: _mask(matching, _nearest(matching, node)),
    nodes.Near: _near,
}
FEW: Final[dict[type, Callable[["Matching", Any], Places | None]]] = {
    nodes.Tags: _few_tags,
    nodes.Range: _few_in_range,
    nodes.Nearest: _nearest,
}
"""As `Matching.few` says."""
AMONG: Final[dict[type, Callable[["Matching", Any, Places], Mask | None]]] = {nodes.Range: _range_among}
"""As `Matching.among` says; None: a mask has to tell."""
