"""In which order documents are found: how much speaks for each (needs numpy).

`evidence` is what of a query each document has, and how often; the scorers differ in what they make of it. All numbers
are Redis's, so also those that are of no use: a stem counts beside its word, and tags count as words do. Only where a
word stands for several others, Redis may overlook some of them in an intersection; here all count.
"""

from collections.abc import Callable
from math import tanh
from typing import Final, Protocol, TypeAlias

import numpy as np

from makoredis.base.record import record
from makoredis.search.arrays import Floats, Places
from makoredis.search.distances import distances
from makoredis.search.evidence import Evidence, Group, Leaf, evidence
from makoredis.search.index import SearchIndex
from makoredis.search.matching import Matching
from makoredis.search.query.nodes import Node

_K: Final = float(np.float32(1.2))
_B: Final = 0.75

Explanation: TypeAlias = "str | list[str | list[Explanation]]"
"""A sentence, or one with those it is made of behind it."""


@record
class Yardstick:
    """How fitness is measured.

    Attributes:
        scorer: one of `SCORERS`.
        payload: what HAMMING compares with those of the documents.
        payload_of: the payload of a key.
        stretch: the higher, the later BM25STD.TANH comes near 1.
        counts_tags: whether tags count as words do.
    """

    scorer: bytes = b"BM25STD"
    payload: bytes = b""
    payload_of: Callable[[bytes], bytes] = lambda key: b""
    stretch: int = 4
    counts_tags: bool = True


USUAL: Final = Yardstick()


@record
class Found:
    """Documents, and what scorers know of them."""

    index: SearchIndex
    places: Places
    evidence: Evidence
    lengths: Floats
    mean_length: float
    """Of all that the index has."""
    importance: Floats
    """What the documents say of themselves."""
    yardstick: Yardstick
    nothing: Floats
    """0 for each of them. Not to be changed."""


def scores(matching: Matching, node: Node, places: Places, yardstick: Yardstick = USUAL) -> Floats:
    """How well documents fit a query.

    Args:
        places: of documents that the query has found.
    """
    if not len(places):
        return np.zeros(0)
    found = SCORERS[yardstick.scorer].scores(_look(matching, node, places, yardstick))
    return np.where(np.isnan(found), 0.0, found)  # an infinite weight times 0 has no place in an order


def explain(matching: Matching, node: Node, place: int, yardstick: Yardstick = USUAL) -> Explanation:
    """How a document's score comes about, in Redis's words."""
    return SCORERS[yardstick.scorer].explain(_look(matching, node, np.array([place]), yardstick))


def _look(matching: Matching, node: Node, places: Places, yardstick: Yardstick) -> Found:
    index, seen = matching.index, evidence(matching, node, places)
    texts = index.texts
    mean_length = texts.words / max(1, len(index))
    lengths, importance = texts.lengths(places), index.scores()[places]
    return Found(index, places, seen, lengths, mean_length, importance, yardstick, np.zeros(len(places)))


class Scorer(Protocol):
    """A way to tell how well documents fit."""

    def scores(self, found: Found) -> Floats: ...

    def explain(self, found: Found) -> Explanation:
        """That of the only document."""
        ...


# -- those that add up what words are worth


def _only(numbers: Floats | float) -> float:
    """That of the only document."""
    return float(np.ravel(numbers)[0])


class _Sum:
    """What they have in common; `total` is the name of what is added up."""

    total = ""

    def worth(self, leaf: Leaf, found: Found) -> Floats:
        """What a word speaks for each document."""
        raise NotImplementedError

    def sentence(self, leaf: Leaf, worth: float, found: Found) -> str:
        """The same for one document."""
        raise NotImplementedError

    def sum(self, each: Evidence, found: Found) -> Floats:
        """What all speaks for each document."""
        if isinstance(each, Leaf):
            is_mute = each.kind == "tag" and not found.yardstick.counts_tags
            return found.nothing if is_mute else self.worth(each, found)
        parts: Floats = sum([self.sum(part, found) for part in each.parts], found.nothing)
        return each.weight * parts

    def reasons(self, each: Evidence, found: Found) -> Explanation:
        """The same for one document, in words."""
        if isinstance(each, Leaf):
            return self.sentence(each, float(self.worth(each, found)[0]), found)
        parts = [part for part in each.parts if part.has[0]]
        if each.kind == "either":
            return self.reasons(parts[0], found)
        total = sum(float(self.sum(part, found)[0]) for part in parts)
        return [f"(Weight {each.weight:.2f} * {self.total} {total:.2f})", [self.reasons(part, found) for part in parts]]


class _Bm25Standard(_Sum):
    """BM25STD: rare words are worth more, and the same word less and less, the longer the text the sooner."""

    total = "children BM25"

    def worth(self, leaf: Leaf, found: Found) -> Floats:
        if leaf.kind == "value" or not found.mean_length:
            return found.nothing  # without any texts Redis has no numbers at all
        spread = _K * (1 - _B + _B * found.lengths / found.mean_length)
        worth: Floats = leaf.weight * leaf.rarities() * leaf.counts * (_K + 1) / (leaf.counts + spread)
        return worth

    def sentence(self, leaf: Leaf, worth: float, found: Found) -> str:
        if leaf.kind == "value":
            return "Irrelevant token -> score is 0"
        name, count = leaf.name(0), f"F {leaf.counts[0]:.2f}"
        rarity = _only(leaf.rarities())
        return (
            f"{name}: ({worth:.2f} = Weight {leaf.weight:.2f} * IDF {rarity:.2f} * ({count} * (k1 1.2 + 1))"
            f" / ({count} + k1 1.2 * (1 - b 0.75 + b 0.75 * Doc Len {found.lengths[0]:.0f}"
            f" / Average Doc Len {found.mean_length:.2f})))"
        )

    def scores(self, found: Found) -> Floats:
        return found.importance * self.sum(found.evidence, found)

    def explain(self, found: Found) -> Explanation:
        words = self.sum(found.evidence, found)[0]
        text = f"Final BM25 : words BM25 {words:.2f} * document score {found.importance[0]:.2f}"
        return [text, [self.reasons(found.evidence, found)]]


class _Bm25Tanh(_Bm25Standard):
    """BM25STD.TANH: the same, below 1."""

    def scores(self, found: Found) -> Floats:
        stretched = super().scores(found) * (1 / found.yardstick.stretch)
        return np.fromiter(map(tanh, stretched.tolist()), np.float64, len(stretched))  # numpy's is a little different

    def explain(self, found: Found) -> Explanation:
        score = super().scores(found)[0]
        text = f"Final Normalized BM25 : tanh(stretch factor 1/{found.yardstick.stretch} * Final BM25 {score:.2f})"
        return [text, [super().explain(found)]]


class _Bm25Normed(_Bm25Standard):
    """BM25STD.NORM: the same in proportion to the best document of the shard. It is explained as BM25STD."""

    def scores(self, found: Found) -> Floats:
        scores = super().scores(found)
        best = scores.max(initial=0.0)
        return scores / best if best > 0 else scores


class _Bm25(_Sum):
    """BM25: of old, without the texts' lengths. Words next to each other are worth more."""

    total = "children BM25"

    def worth(self, leaf: Leaf, found: Found) -> Floats:
        rarity = leaf.rarity_steps() if leaf.kind in ("word", "tag") else 1.0
        worth: Floats = leaf.weight * rarity * leaf.counts / (leaf.counts + _K * (0.5 + 0.5 * found.mean_length))
        return worth

    def sentence(self, leaf: Leaf, worth: float, found: Found) -> str:
        if not leaf.counts[0]:
            return "Frequency 0 -> value 0"
        rarity = f" * IDF {_only(leaf.rarity_steps()):.2f}" if leaf.kind in ("word", "tag") else ""
        count = f"F {leaf.counts[0]:.0f}"
        return (
            f"({worth:.2f} = Weight {leaf.weight:.2f}{rarity} * {count} / ({count} + k1 1.2 * (1 - b 0.5 + b 0.5"
            f" * Average Len {found.mean_length:.2f})))"
        )

    def scores(self, found: Found) -> Floats:
        return found.importance * self.sum(found.evidence, found) / distances(found.index, found.evidence, found.places)

    def explain(self, found: Found) -> Explanation:
        words, slop = self.sum(found.evidence, found)[0], distances(found.index, found.evidence, found.places)[0]
        text = f"Final BM25 : words BM25 {words:.2f} * document score {found.importance[0]:.2f} / slop {slop:.0f}"
        return [text, [self.reasons(found.evidence, found)]]


class _TfIdf(_Sum):
    """TFIDF: how often words are there, more for rare ones, in proportion to the word that is there most, or to all."""

    total = "total children TFIDF"

    def __init__(self, *, by_length: bool) -> None:
        self._by_length = by_length

    def worth(self, leaf: Leaf, found: Found) -> Floats:
        rarity = leaf.rarity_steps() if leaf.kind in ("word", "tag") else 1.0
        worth: Floats = leaf.weight * leaf.counts * rarity
        return worth

    def sentence(self, leaf: Leaf, worth: float, found: Found) -> str:
        count, weight = leaf.counts[0], leaf.weight
        if leaf.kind in ("word", "tag"):
            rarity = _only(leaf.rarity_steps())
            return f"(TFIDF {worth:.2f} = Weight {weight:.2f} * TF {count:.0f} * IDF {rarity:.2f})"
        return f"(TFIDF {worth:.2f} = Weight {weight:.2f} * Frequency {count:.0f})"

    def scores(self, found: Found) -> Floats:
        norms = self._norms(found)
        near = distances(found.index, found.evidence, found.places)
        scores = found.importance * self.sum(found.evidence, found) / np.maximum(norms, 1) / near
        return np.where(norms, scores, 0.0)

    def _norms(self, found: Found) -> Floats:
        return found.lengths if self._by_length else found.index.texts.most(found.places)

    def explain(self, found: Found) -> Explanation:
        norm = self._norms(found)[0]
        if not found.importance[0]:
            return "Document score is 0"
        if not norm:
            return f"Document {'length' if self._by_length else 'max frequency'} is 0"
        words, slop = self.sum(found.evidence, found)[0], distances(found.index, found.evidence, found.places)[0]
        text = (
            f"Final TFIDF : words TFIDF {words:.2f} * document score {found.importance[0]:.2f} / norm {norm:.0f}"
            f" / slop {slop:.0f}"
        )
        return [text, [self.reasons(found.evidence, found)]]


class _DisMax(_Sum):
    """DISMAX: how often words are there; of several that would do, the one that is there most."""

    def worth(self, leaf: Leaf, found: Found) -> Floats:
        return leaf.weight * leaf.counts

    def sentence(self, leaf: Leaf, worth: float, found: Found) -> str:
        return f"DISMAX {worth:.2f} = Weight {leaf.weight:.2f} * Frequency {leaf.counts[0]:.0f}"

    def sum(self, each: Evidence, found: Found) -> Floats:
        if isinstance(each, Group) and each.kind == "any" and each.parts:
            most: Floats = np.maximum.reduce([self.sum(part, found) for part in each.parts])
            return each.weight * most
        return super().sum(each, found)

    def reasons(self, each: Evidence, found: Found) -> Explanation:
        if isinstance(each, Leaf) or each.kind == "either":
            return super().reasons(each, found)
        if each.kind == "vector":
            return self.reasons(each.parts[1], found)
        worth = self.sum(each, found)[0]
        parts = [self.reasons(part, found) for part in each.parts if part.has[0]]
        children = worth / each.weight if each.weight else 0.0
        return [f"{worth:.2f} = Weight {each.weight:.2f} * children DISMAX {children:.2f}", parts]

    def scores(self, found: Found) -> Floats:
        return self.sum(found.evidence, found)

    def explain(self, found: Found) -> Explanation:
        return self.reasons(found.evidence, found)


# -- those that ask the document alone


class _DocumentScore:
    """DOCSCORE: what a document says of its own importance."""

    def scores(self, found: Found) -> Floats:
        return found.importance

    def explain(self, found: Found) -> Explanation:
        return f"Document's score is {found.importance[0]:.2f}"


class _Hamming:
    """HAMMING: in how many bits a document's payload differs from the request's."""

    def scores(self, found: Found) -> Floats:
        return np.array([self._score(found, place) for place in found.places.tolist()], np.float64)

    @staticmethod
    def _bits(found: Found, place: int) -> int | None:
        own, other = found.yardstick.payload, found.yardstick.payload_of(found.index.keys[place])
        if not own or len(own) != len(other):
            return None
        return (int.from_bytes(own, "big") ^ int.from_bytes(other, "big")).bit_count()

    def _score(self, found: Found, place: int) -> float:
        bits = self._bits(found, place)
        return 0.0 if bits is None else 1 / (bits + 1)

    def explain(self, found: Found) -> Explanation:
        bits = self._bits(found, int(found.places[0]))
        if bits is None:
            return "Payloads provided to scorer vary in length"
        result = f"Result is (1 / count + 1) = {1 / (bits + 1):.2f}"
        return f"String length is {len(found.yardstick.payload)}. Bit count is {bits}. {result}"


SCORERS: Final[dict[bytes, Scorer]] = {
    b"BM25STD": _Bm25Standard(),
    b"BM25STD.TANH": _Bm25Tanh(),
    b"BM25STD.NORM": _Bm25Normed(),
    b"BM25": _Bm25(),
    b"TFIDF": _TfIdf(by_length=False),
    b"TFIDF.DOCNORM": _TfIdf(by_length=True),
    b"DISMAX": _DisMax(),
    b"DOCSCORE": _DocumentScore(),
    b"HAMMING": _Hamming(),
}
"""By name, all that a request may ask for."""
