"""Which documents come first, and what decides it: how well they fit, or an attribute."""

import math
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from makoredis.base.errors import ClientError, printable
from makoredis.commands.search.request import Request
from makoredis.data.access import Access
from makoredis.data.values import Hash
from makoredis.search.definition import Definition
from makoredis.search.query import nodes
from makoredis.search.query.nodes import Node

if TYPE_CHECKING:
    from makoredis.search.arrays import Floats, Places
    from makoredis.search.matching import Matching
    from makoredis.search.scoring import Yardstick
    from makoredis.search.sorting import Texts

SortKey = float | bytes | None
"""None: a document has nothing of what it is sorted by."""
_USUAL_SCORER = b"BM25STD"
_LAZY_DIALECT = 4
"""From this one on documents are in an order of fitness only if the query has words."""


class Ranking:
    """The first documents in their order."""

    def __init__(self, places: "Places", scores: "Floats", sort_key_of: Callable[[int], SortKey]) -> None:
        self.places = places
        self.scores = scores
        self.sort_key_of = sort_key_of


def payload_reader(access: Access, definition: Definition) -> Callable[[bytes], bytes]:
    """What reads the payload of a key's document; only hashes have one."""

    def read(key: bytes) -> bytes:
        value = access.scan(key) if definition.payload_field else None
        return (value.get(definition.payload_field) or b"") if isinstance(value, Hash) else b""

    return read


def yardstick_of(request: Request, payload_of: Callable[[bytes], bytes]) -> "Yardstick":
    """What a request says of scores. Raises: ClientError."""
    from makoredis.search.scoring import SCORERS, Yardstick

    scorer = request.scorer or _USUAL_SCORER
    if scorer not in SCORERS:
        raise ClientError(f"No such scorer {printable(scorer)}")
    return Yardstick(scorer, request.payload, payload_of, request.tanh_factor)


def rank(
    matching: "Matching", request: Request, node: Node, places: "Places", count: int, yardstick: "Yardstick"
) -> Ranking:
    """The first of the documents that were found. Raises: ClientError."""
    import numpy as np

    from makoredis.search.scoring import scores
    from makoredis.search.sorting import smallest

    sort_key_of: Callable[[int], SortKey] = lambda place: None  # noqa: E731 - there is none
    places = matching.index.ordered(places)
    if request.sort_by is not None:
        places, sort_key_of = _by_attribute(matching, request, places, count)
    elif _is_by_score(request, node):
        found = scores(matching, node, places, yardstick)
        best = smallest(-found, count)
        return Ranking(places[best], found[best], sort_key_of)
    places = places[:count]
    if not request.has_scores:
        return Ranking(places, np.zeros(len(places)), sort_key_of)
    return Ranking(places, scores(matching, node, places, yardstick), sort_key_of)


def _is_by_score(request: Request, node: Node) -> bool:
    counts_all = request.dialect < _LAZY_DIALECT if request.counts_all is None else request.counts_all
    return counts_all or _has_words(node)


def _has_words(node: Node) -> bool:
    if isinstance(node, nodes.Intersection | nodes.Union):
        return any(_has_words(each) for each in node.nodes)
    if isinstance(node, nodes.Not | nodes.Optional | nodes.Nearest):
        return _has_words(node.node)
    return isinstance(node, nodes.Term | nodes.Affix | nodes.Wildcard | nodes.Fuzzy | nodes.Phrase)


def _by_attribute(
    matching: "Matching", request: Request, places: "Places", count: int
) -> "tuple[Places, Callable[[int], SortKey]]":
    """The first documents, and what each has of the attribute, or of a distance of that name. Raises: ClientError."""
    from makoredis.search.columns.numbers import Numbers
    from makoredis.search.sorting import by_number, by_text, texts_of

    index, name = matching.index, request.sort_by
    assert name is not None
    numbers, number = matching.distances.get(name), index.numbers.get(name)
    if number is None and numbers is None:
        raise ClientError(f"Property `{printable(name)}` not loaded nor in schema")
    if number is not None:
        column = index.columns[number]
        numbers = column.by_place(index.size) if isinstance(column, Numbers) else None
    if numbers is not None:
        return by_number(places, numbers, count, is_descending=request.is_descending), partial(_number, numbers)
    assert number is not None
    texts = texts_of(index, number, places)
    return by_text(places, texts, count, is_descending=request.is_descending), partial(_text, texts)


def _number(numbers: "Floats", place: int) -> SortKey:
    value = float(numbers[place])
    return None if math.isnan(value) else value


def _text(texts: "Texts", place: int) -> SortKey:
    text = texts[place]
    return None if text is None else text.encode(errors="surrogateescape")
