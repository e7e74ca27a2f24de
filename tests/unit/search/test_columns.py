"""What columns find, also where documents have several values, and after they have moved."""

import struct
from collections.abc import Sequence
from typing import Any

import numpy as np
import pytest

from makoredis.base.errors import ClientError
from makoredis.search.definition import Attribute, Definition, Kind, VectorForm
from makoredis.search.index import Document, SearchIndex
from makoredis.search.matching import Matching
from makoredis.search.query import nodes
from makoredis.search.query.nodes import Affix, Circle, Missing, Modifiers, Near, Nearest, Node, Range, Tags, Term


def index_of(documents: Sequence[Sequence[Any]], kind: Kind, **options: Any) -> SearchIndex:
    """One with an attribute `a`; documents are called 0, 1 and so on."""
    definition = Definition(b"idx", attributes=[Attribute(b"a", b"a", kind, **options)])
    index = SearchIndex(definition, lambda key, number: [])
    for number, values in enumerate(documents):
        index.put(Document(b"%d" % number, [values]))
    return index


def found(index: SearchIndex, node: Node) -> list[int]:
    return [int(index.keys[place]) for place in Matching(index).find(node)]


def vector(*numbers: float) -> bytes:
    return struct.pack(f"<{len(numbers)}f", *numbers)


def form(metric: bytes = b"L2", dimension: int = 2) -> VectorForm:
    return VectorForm(b"FLAT", b"FLOAT32", dimension, metric)


def test_numbers() -> None:
    index = index_of([[1.0], [2.0, 5.0], [], [3.0]], Kind.NUMERIC)
    assert found(index, Range(b"a", 2, 3)) == [1, 3]
    assert found(index, Range(b"a", 2, 5, excludes_low=True, excludes_high=True)) == [3]
    assert found(index, Range(b"b", 0, 9)) == []
    assert found(index, Missing(b"a")) == [2]
    np.testing.assert_array_equal(index.columns[0].by_place(4), [1, 2, np.nan, 3])  # type: ignore[attr-defined]
    index.put(Document(b"4", [[7.0, 8.0]]))
    np.testing.assert_array_equal(index.columns[0].by_place(5), [1, 2, np.nan, 3, 7])  # type: ignore[attr-defined]


def test_tags() -> None:
    index = index_of([["Red, green "], ["blue", "RED"], [",,"], ["dark red"]], Kind.TAG, separator=b",")
    assert found(index, Tags(b"a", (Term("red"),))) == [0, 1]
    assert found(index, Tags(b"a", (Term("BLUE"), Affix("gr", False, True)))) == [0, 1]
    assert found(index, Tags(b"a", (Affix("red", True, False),))) == [0, 1, 3]
    assert found(index, Tags(b"a", (nodes.Wildcard("?l*"),))) == [1]


def test_points_are_found_over_the_poles_and_the_date_line() -> None:
    index = index_of([[(179.9, 0.0)], [(-179.9, 0.0)], [(0.0, 85.0), (0.0, 0.0)], [(180.0, 85.0)]], Kind.GEO)
    assert found(index, Circle(b"a", 180.0, 0.0, 12, "km")) == [0, 1]
    assert found(index, Circle(b"a", 0.0, 85.0, 1200, "km")) == [2, 3]
    assert found(index, Circle(b"a", 0.0, 85.0, 1100, "km")) == [2]


def test_the_nearest_vector_of_a_document_counts() -> None:
    index = index_of([[vector(9, 9), vector(1, 0)], [vector(2, 0)], [vector(0, 0)], []], Kind.VECTOR, vector=form())
    matching = Matching(index)
    assert matching.find(Nearest(nodes.Everything(), b"a", 2, vector(0, 0))).tolist() == [0, 2]
    np.testing.assert_array_equal(matching.distances[b"__a_score"], [1, np.nan, 0, np.nan])
    assert found(index, Nearest(nodes.Keys((b"0", b"1")), b"a", 1, vector(3, 0))) == [1]
    assert found(index, Near(b"a", 1.0, vector(2, 0))) == [0, 1]


def test_equal_distances_are_decided_by_who_came_first() -> None:
    index = index_of([[vector(1, 0)], [vector(0, 1)], [vector(0, 0)], [vector(-1, 0)]], Kind.VECTOR, vector=form())
    assert found(index, Nearest(nodes.Everything(), b"a", 3, vector(0, 0))) == [0, 1, 2]


def test_a_range_of_vectors_shows_distances_if_they_have_a_name() -> None:
    matching = Matching(index_of([[vector(1, 0)]], Kind.VECTOR, vector=form(b"COSINE")))
    matching.find(Near(b"a", 2, vector(0, 5)))
    assert not matching.distances
    matching.find(Near(b"a", 2, vector(0, 5), Modifiers(distance_name=b"far")))
    assert matching.distances[b"far"].tolist() == [1.0]


@pytest.mark.parametrize(
    ("node", "text"),
    [
        (Near(b"a", 1, b"abc"), "query vector blob size (3) does not match index's expected size (8)."),
        (Near(b"a", -1, vector(0, 0)), "negative radius (-1) given in a range query"),
    ],
)
def test_what_no_vector_can_be_compared_with(node: Node, text: str) -> None:
    with pytest.raises(ClientError, match="Error parsing vector similarity query: ") as error:
        found(index_of([], Kind.VECTOR, vector=form()), node)
    assert error.value.text.endswith(text)


MOVING: list[tuple[Kind, dict[str, Any], list[Any], Node]] = [
    (Kind.NUMERIC, {}, [1.0, 2.0], Range(b"a", 2, 2)),
    (Kind.TAG, {}, ["a", "b"], Tags(b"a", (Term("b"),))),
    (Kind.GEO, {}, [(0.0, 0.0), (9.0, 9.0)], Circle(b"a", 9, 9, 1, "km")),
    (Kind.VECTOR, {"vector": form(b"COSINE")}, [vector(0, 1), vector(1, 0)], Near(b"a", 0.5, vector(5, 0))),
]


@pytest.mark.parametrize(("kind", "options", "values", "node"), MOVING, ids=[row[0].name for row in MOVING])
def test_documents_are_found_after_they_moved(kind: Kind, options: Any, values: list[Any], node: Node) -> None:
    index = index_of([[values[number % 2]] for number in range(40)], kind, **options)
    size = index.size
    for turn in range(60):  # so many changes that living documents move together
        for number in range(40):
            index.put(Document(b"%d" % number, [[values[(number + turn) % 2]]]))
    assert index.size < size * 60
    assert found(index, node) == list(range(0, 40, 2))
    for number in range(38):
        index.remove(b"%d" % number)
    assert found(index, node) == [38]
