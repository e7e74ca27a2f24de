"""Few documents are found in a way of their own, and are the same as those that a mask has."""

from random import Random

import numpy as np
import pytest

from makoredis.search.columns import numbers
from makoredis.search.definition import Attribute, Definition, Kind
from makoredis.search.index import Document, SearchIndex
from makoredis.search.matching import Matching
from makoredis.search.query.nodes import Affix, Intersection, Keys, Modifiers, Node, Not, Range, Tags, Term, Union
from makoredis.search.scoring import SCORERS, Yardstick, scores

ATTRIBUTES = [
    Attribute(b"text", b"text", Kind.TEXT),
    Attribute(b"title", b"title", Kind.TEXT, weight=3.0),
    Attribute(b"tag", b"tag", Kind.TAG, separator=b","),
    Attribute(b"number", b"number", Kind.NUMERIC),
]


def _index(rng: Random, numbers_max: int) -> SearchIndex:
    """One in which documents have changed, and some are gone."""
    index = SearchIndex(Definition(b"idx", attributes=ATTRIBUTES), lambda key, number: [])
    for _ in range(900):
        texts = [" ".join(f"word{int(rng.expovariate(0.1))}" for _ in range(rng.randrange(5))) for _ in range(2)]
        tags = [f"t{rng.randrange(60)},t{rng.randrange(3)}"]
        values = [float(rng.randrange(50)) for _ in range(rng.randint(0, numbers_max))]
        index.put(Document(b"%d" % rng.randrange(700), [[texts[0]], [texts[1]], tags, values]))
    for number in range(0, 700, 9):
        index.remove(b"%d" % number)
    return index


def _node(rng: Random, depth: int = 2) -> Node:
    kind = rng.randrange(9 if depth else 5)
    if kind < 2:
        return Term(f"word{rng.randrange(40)}", rng.choice((None, None, (b"title",))))
    if kind == 2:
        return Tags(b"tag", tuple(Term(f"t{rng.randrange(60)}") for _ in range(rng.randint(1, 2))))
    if kind == 3:
        low = rng.randrange(50)
        return Range(b"number", low, low + rng.choice((0, 1, 30)), rng.random() < 0.3, rng.random() < 0.3)
    if kind == 4:
        return rng.choice((Keys((b"1", b"2", b"none")), Affix("word1", False, True)))
    parts = tuple(_node(rng, depth - 1) for _ in range(rng.randint(2, 3)))
    if kind == 5:
        return rng.choice((Union(parts), Not(parts[0])))
    return Intersection(parts, Modifiers(slop=rng.choice((-1, -1, 5))))


@pytest.mark.parametrize("numbers_max", [1, 3])
def test_few_documents_are_those_of_the_mask(numbers_max: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(numbers, "_RUN", 200)
    rng = Random(numbers_max)
    index = _index(rng, numbers_max)
    yardsticks = [Yardstick(scorer) for scorer in SCORERS]
    for _ in range(200):
        node, yardstick = _node(rng), rng.choice(yardsticks)
        found = Matching(index).find(node)
        worth = scores(Matching(index), node, found, yardstick)
        with monkeypatch.context() as patch:
            patch.setattr(Matching, "few_max", -1)
            expected = np.flatnonzero(Matching(index).mask(node) & index.everything())
            assert found.tolist() == expected.tolist(), node
            np.testing.assert_array_equal(worth, scores(Matching(index), node, expected, yardstick), str(node))
