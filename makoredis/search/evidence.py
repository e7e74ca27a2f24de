"""What of a query each document has, and how often (needs numpy). This is what scorers look at."""

from collections.abc import Callable
from dataclasses import replace
from functools import lru_cache
from math import log, log2
from typing import Any, Final, TypeAlias

import numpy as np
from numpy.typing import NDArray

from makoredis.base.record import record
from makoredis.search.arrays import Floats, Mask, Places
from makoredis.search.matching import Matching
from makoredis.search.matching.expansion import Words, text_columns
from makoredis.search.query import nodes


@record
class Leaf:
    """Something that a document has or has not.

    Attributes:
        kind: `word`, `tag`, `document` (which any is: `*`), or `value` (such as a number).
        names: what it may be.
        has: whether a document has it.
        counts: how often, 0 where it has not.
        which: by document, the number of its name; None: there is one at most.
        frequencies: by name, how many documents have it; None: that makes no difference.
        total: how many documents there are.
        fields: where a word was looked for; None: everywhere.
    """

    kind: str
    names: list[str]
    weight: float
    has: Mask
    counts: Floats
    which: Places | None
    frequencies: list[int] | None
    total: int
    fields: tuple[bytes, ...] | None = None

    @property
    def documents(self) -> int:
        """About how many the index has that are so."""
        return self.total if self.frequencies is None else sum(self.frequencies)

    def name(self, rank: int) -> str:
        """What it is of a document."""
        return self.names[0 if self.which is None else self.which[rank]]

    def rarities(self) -> Floats | float:
        """By document, or one for all, how few others have its word: 0 if all do."""
        return self._of_each(_rarity)

    def rarity_steps(self) -> Floats | float:
        """The same in whole steps, as older scorers want it."""
        return self._of_each(_rarity_steps)

    def _of_each(self, rarity: Callable[[int, int], float]) -> Floats | float:
        if self.frequencies is None:
            return 1.0
        numbers = [rarity(self.total, each) for each in self.frequencies] or [0.0]
        if self.which is None:
            return numbers[0]
        by_document: Floats = np.array(numbers)[self.which]
        return by_document


@record
class Group:
    """Several of them.

    Attributes:
        kind: `all`, `any`, `vector` (a distance, and what else was asked for), or `either`: just one part, as if that
            were there alone.
    """

    kind: str
    parts: "list[Evidence]"
    weight: float

    @property
    def has(self) -> Mask:
        """Whether a document has any of them."""
        has: Mask = np.logical_or.reduce([part.has for part in self.parts])
        return has

    @property
    def documents(self) -> int:
        """As for a `Leaf`; 0: that is not known."""
        return 0 if self.kind == "all" else sum(part.documents for part in self.parts)


Evidence: TypeAlias = Leaf | Group


def evidence(matching: Matching, node: nodes.Node, places: Places) -> Evidence:
    """What of a query the documents have that it has found."""
    return _Look(matching, places).at(node, np.ones(len(places), np.bool_))


def terms(found: Evidence, count: int) -> list[list[str]]:
    """The words and tags that each of so many documents has, in the order of the query."""
    named: list[list[str]] = [[] for _ in range(count)]
    parts = [found]
    while parts:
        part = parts.pop()
        if isinstance(part, Group):
            parts += reversed(part.parts)
        elif part.kind in ("word", "tag"):
            for rank in np.flatnonzero(part.has).tolist():
                named[rank].append(part.name(rank))
    return named


class _Look:
    """At some documents. Ranks are numbers of these."""

    def __init__(self, matching: Matching, places: Places) -> None:
        self.matching = matching
        self.index = matching.index
        self.places = places

    def at(self, node: nodes.Node, among: Mask) -> Evidence:
        """What a node says of those documents for which it counts, and which are what it means if it is a demand."""
        look = _LOOKS.get(type(node))
        return self.plain("value", "", among, 0.0) if look is None else look(self, node, among)

    def has(self, node: nodes.Node) -> Mask:
        """Whether the documents are what a node means."""
        return self.matching.among(node, self.places)

    def plain(self, kind: str, name: str, has: Mask, count: float, weight: float = 1.0) -> Leaf:
        """What is no word, and counts so often."""
        return Leaf(kind, [name], weight, has, has * np.float64(count), None, None, len(self.index))

    def any_of(self, leaves: list[Evidence], weight: float) -> Evidence:
        """Entries that stand for each other, of which there may be none."""
        if not leaves:
            return self.plain("value", "", np.zeros(len(self.places), np.bool_), 0.0)
        return leaves[0] if len(leaves) == 1 else Group("any", leaves, weight)

    def words(self, node: Words, among: Mask) -> Evidence:
        """A word, and all that it stands for: each of them counts, but of an affix only the first."""
        entries = self.matching.entries(node)
        if not isinstance(node, nodes.Term):
            return Group("any", [self.first(entries, node.fields, among, 1.0)], node.modifiers.weight)
        leaves: list[Evidence] = []
        for entry in entries:
            leaf = self.single(entry, node.fields, among, node.modifiers.weight if entry == node.text else 1.0)
            if leaf is not None:
                leaves.append(leaf)
        return self.any_of(leaves, 1.0)

    def single(self, entry: str, fields: tuple[bytes, ...] | None, among: Mask, weight: float) -> Leaf | None:
        """How often documents have an entry that they have in certain attributes; None: there are none."""
        meant = self.matching.counts([entry], fields)
        if not meant:
            return None
        everywhere = meant if fields is None else self.matching.counts([entry], None)
        documents = everywhere.living(self.index.everything())
        if not documents:
            return None
        counts = everywhere.of(self.places) * among
        if meant is not everywhere:
            counts *= meant.of(self.places) > 0
        return self.leaf([entry], weight, counts, None, [documents], fields)

    def first(self, entries: list[str], fields: tuple[bytes, ...] | None, among: Mask, weight: float) -> Leaf:
        """Of several entries, only the first that a document has in certain attributes, and how often it has it."""
        columns, meant = text_columns(self.index, None), text_columns(self.index, fields)
        found = [
            (form, number, column.share(entry), column in meant)
            for number, entry in reversed([*enumerate(entries)])
            for column in columns
            for form in column.forms(entry)
        ]
        forms, numbers, shares, are_meant = map(np.array, zip(*found)) if found else [np.zeros(0, np.intp)] * 4
        places, which = self.index.texts.occurrences(forms.tolist())
        by_place = np.full(self.index.size, -1)
        by_place[self.places] = np.arange(len(self.places))
        ranks, is_meant, each = by_place[places], are_meant[which] > 0, numbers[which]
        documents = self._documents(each, places, len(entries))
        documents *= np.bincount(each[is_meant], minlength=len(entries)) > 0
        chosen = np.full(len(among) + 1, -1)
        chosen[ranks[is_meant]] = each[is_meant]  # what is assigned last stays: the first entry
        has = (ranks >= 0) & (chosen[ranks] == each)
        counts = np.bincount(ranks[has], shares[which[has]], len(among)) * among
        return self.leaf(entries, weight, counts, chosen[:-1], documents.tolist(), fields)

    def _documents(self, each: Places, places: Places, count: int) -> Places:
        """How many documents have each of so many entries.

        Args:
            each: by place, the number of the entry that is there.
        """
        are_alive = self.index.everything()[places]
        pairs = np.sort(each[are_alive] * self.index.size + places[are_alive])
        different = pairs[np.flatnonzero(np.diff(pairs, prepend=-1))]
        return np.bincount(different // max(1, self.index.size), minlength=count)

    def leaf(
        self,
        entries: list[str],
        weight: float,
        counts: NDArray[Any],
        which: Places | None,
        documents: list[int],
        fields: tuple[bytes, ...] | None = None,
    ) -> Leaf:
        """Entries, of which each document has one, or -1: none.

        Args:
            documents: how many of all have each of them.
        """
        if b"NOFREQS" in self.index.definition.options:
            counts = np.minimum(counts, 1)
        which = which if len(entries) > 1 else None
        return Leaf("word", entries, weight, counts > 0, counts, which, documents, len(self.index), fields)


@lru_cache(1024)
def _rarity(total: int, documents: int) -> float:
    """Of a word that so many of all documents have; in part in single precision, as Redis has it."""
    half = np.float32(0.5)
    return log(float(1 + (np.float32(max(0, total - documents)) + half) / (np.float32(documents) + half)))


def _rarity_steps(total: int, documents: int) -> float:
    return log2(1 + (total + 1) / max(1, documents)) // 1


def _phrase(look: _Look, node: nodes.Phrase, among: Mask) -> Evidence:
    if len(node.words) == 1:
        return look.at(node.words[0], among)
    return Group("all", [look.at(word, among) for word in node.words], node.modifiers.weight)


def _intersection(look: _Look, node: nodes.Intersection, among: Mask) -> Evidence:
    """Its rarest parts come first, as Redis explains them."""
    parts = [look.at(each, among) for each in node.nodes]
    if not node.modifiers.is_in_order:
        parts.sort(key=lambda part: part.documents)
    return parts[0] if len(parts) == 1 else Group("all", parts, node.modifiers.weight)


def _union(look: _Look, node: nodes.Union, among: Mask) -> Evidence:
    parts = [look.at(each, among if isinstance(each, _CHOICES) else among & look.has(each)) for each in node.nodes]
    return parts[0] if len(parts) == 1 else Group("any", parts, node.modifiers.weight)


def _optional(look: _Look, node: nodes.Optional, among: Mask) -> Evidence:
    """Its weight is in the place of that of the part."""
    has = among & look.has(node.node)
    part = replace(look.at(node.node, has), weight=node.modifiers.weight)
    return Group("either", [part, look.plain("value", "", among & ~has, 1.0, 0.0)], 1.0)


def _tags(look: _Look, node: nodes.Tags, among: Mask) -> Evidence:
    leaves: list[Evidence] = []
    for value in node.values:
        tag = nodes.Tags(node.field, (value,))
        documents = len(look.matching.find(tag))
        if documents:
            has, weight = look.has(tag) & among if len(node.values) > 1 else among, node.modifiers.weight
            text = value.pattern if isinstance(value, nodes.Wildcard) else value.text
            leaves.append(Leaf("tag", [text], weight, has, has.astype(np.float64), None, [documents], len(look.index)))
    return look.any_of(leaves, node.modifiers.weight)


def _nearest(look: _Look, node: nodes.Nearest, among: Mask) -> Evidence:
    distance = look.plain("value", "", among, 0.0)
    if isinstance(node.node, nodes.Everything):
        return distance
    return Group("vector", [distance, look.at(node.node, among)], 1.0)


_CHOICES: Final = (nodes.Term, nodes.Affix, nodes.Wildcard, nodes.Fuzzy, nodes.Union)
"""Nodes that look for themselves which documents are what they mean."""

_LOOKS: Final[dict[type, Callable[[_Look, Any, Mask], Evidence]]] = {
    nodes.Term: _Look.words,
    nodes.Affix: _Look.words,
    nodes.Wildcard: _Look.words,
    nodes.Fuzzy: _Look.words,
    nodes.Phrase: _phrase,
    nodes.Intersection: _intersection,
    nodes.Union: _union,
    nodes.Optional: _optional,
    nodes.Tags: _tags,
    nodes.Nearest: _nearest,
    nodes.Everything: lambda look, node, among: look.plain("document", "*", among, 1.0),
    nodes.Range: lambda look, node, among: look.plain("value", "", among, 1.0),
    nodes.Circle: lambda look, node, among: look.plain("value", "", among, 1.0),
}
"""All others are worth nothing."""
