"""What an index keeps of each attribute, by its kind (needs numpy).

`rows` (what they share) → `numbers`, `tags`, `points`, `shapes`, `vectors` (over `elements`).
"""

from collections.abc import Callable, Sequence
from typing import Any, Final, Protocol

from makoredis.search.arrays import Places
from makoredis.search.columns.numbers import Numbers
from makoredis.search.columns.points import Points
from makoredis.search.columns.shapes import Shapes
from makoredis.search.columns.tags import Tags
from makoredis.search.columns.vectors import Vectors
from makoredis.search.definition import Attribute, Definition, Kind
from makoredis.search.text.column import TextColumn


class Column(Protocol):
    """What an index keeps of one attribute."""

    def put(self, place: int, values: Sequence[Any]) -> None:
        """Takes the values of a new document, at least one. Places come in ascending order."""
        ...

    def renumber(self, places: Places) -> None:
        """Documents move.

        Args:
            places: by old place the new one, in the same order; -1: the document is dead.
        """
        ...

    def memory_bytes(self) -> int:
        """About how much it takes."""
        ...


def column_of(definition: Definition, attribute: Attribute) -> Column:
    """An empty column."""
    return _COLUMNS[Kind(attribute.kind)](definition, attribute)


def _vectors(definition: Definition, attribute: Attribute) -> Vectors:
    assert attribute.vector is not None
    return Vectors(attribute.vector)


_COLUMNS: Final[dict[Kind, Callable[[Definition, Attribute], Column]]] = {
    Kind.TEXT: TextColumn,
    Kind.TAG: lambda definition, attribute: Tags(attribute),
    Kind.NUMERIC: lambda definition, attribute: Numbers(),
    Kind.GEO: lambda definition, attribute: Points(),
    Kind.VECTOR: _vectors,
    Kind.GEOSHAPE: lambda definition, attribute: Shapes(attribute.is_flat),
}
