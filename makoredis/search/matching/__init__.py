"""Which documents a query means (needs numpy).

What a part of a query finds is a mask. Where it finds few documents, it can say so at once (`few`), and only these are
looked at for what else is asked of them: most queries are small.

`texts` answers the nodes about words (over `expansion` and `closeness`), and `attributes` those about other kinds of
attribute (over `patterns` and `vector_options`).
"""

from collections.abc import Callable, Iterable
from typing import Any

import numpy as np

from makoredis.search.arrays import Floats, Mask, Places
from makoredis.search.index import SearchIndex
from makoredis.search.matching.attributes import AMONG, FEW, MEANINGS
from makoredis.search.matching.expansion import Words, entries_of, text_columns
from makoredis.search.matching.texts import FEW as FEW_TEXTS
from makoredis.search.matching.texts import MEANINGS as TEXT_MEANINGS
from makoredis.search.query import nodes
from makoredis.search.query.nodes import Node
from makoredis.search.text.counts import Counts


class Matching:
    """One query's look at one index.

    Attributes:
        distances: by name (`nodes.distance_name`) how far each document's vector is away, by place; NaN: not known.
        is_cut: whether a part of a word stands for more words than were looked for.
    """

    def __init__(self, index: SearchIndex) -> None:
        self.index = index
        self.distances: dict[bytes, Floats] = {}
        self.is_cut = False
        self._counts: dict[tuple[tuple[int, int], ...], Counts] = {}
        self._entries: dict[int, tuple[Words, list[str]]] = {}
        """By the id of a node, which is kept so that no other gets that id."""

    def find(self, node: Node) -> Places:
        """The documents that a query means, in order. Raises: ClientError."""
        found, index = self.few(node), self.index
        if found is None:
            return (self.mask(node) & index.everything()).nonzero()[0]
        return found.copy() if len(index) == index.size else found[index.everything()[found]]

    def mask(self, node: Node) -> Mask:
        """The same as a mask, and perhaps dead ones. Not to be changed."""
        return _MEANINGS[type(node)](self, node)

    def few(self, node: Node) -> Places | None:
        """The same as places in order; None: they are many, or not to be had for less than a mask."""
        look = _FEW.get(type(node))
        return None if look is None else look(self, node)

    def among(self, node: Node, places: Places) -> Mask:
        """Which of some documents a node means."""
        look = AMONG.get(type(node))
        found = None if look is None else look(self, node, places)
        return self.mask(node)[places] if found is None else found

    @property
    def few_max(self) -> int:
        """With more documents a mask is quicker."""
        return self.index.size >> 4

    def entries(self, node: Words) -> list[str]:
        """Returns what a word stands for. Finding, combining and ranking all ask for that. Not to be changed."""
        known = self._entries.get(id(node))
        if known is None:
            known = self._entries[id(node)] = node, entries_of(self.index, node)
        return known[1]

    def counts(self, entries: Iterable[str], fields: tuple[bytes, ...] | None) -> Counts:
        """How often documents have any of some entries in certain attributes. Who ranks them asks for the same."""
        columns = text_columns(self.index, fields)
        forms = [(form, column.share(entry)) for entry in entries for column in columns for form in column.forms(entry)]
        known = self._counts.get(key := tuple(forms))
        if known is None:
            known = self._counts[key] = Counts(self.index.texts, forms, self.index.size, self.few_max)
        return known

    def nothing(self) -> Mask:
        return np.zeros(self.index.size, np.bool_)


def _union(matching: Matching, node: nodes.Union) -> Mask:
    found = matching.nothing()
    for each in node.nodes:
        found |= matching.mask(each)
    return found


def _optional(matching: Matching, node: nodes.Optional) -> Mask:
    matching.mask(node.node)  # every shard has to know the same distances, whether or not it computes scores
    return matching.index.everything()


def _keys(matching: Matching, node: nodes.Keys) -> Mask:
    found, places = matching.nothing(), matching.index.places
    found[[places[key] for key in node.keys if key in places]] = True
    return found


_MEANINGS: dict[type, Callable[[Matching, Any], Mask]] = {
    nodes.Everything: lambda matching, node: matching.index.everything(),
    nodes.Nothing: lambda matching, node: matching.nothing(),
    nodes.Union: _union,
    nodes.Not: lambda matching, node: ~matching.mask(node.node),
    nodes.Optional: _optional,
    nodes.Keys: _keys,
    **MEANINGS,
    **TEXT_MEANINGS,
}
_FEW: dict[type, Callable[[Matching, Any], Places | None]] = {**FEW, **FEW_TEXTS}
