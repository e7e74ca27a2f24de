"""What a word may have been meant to be: words that an index or a dictionary has, and that differ in few letters."""

from collections.abc import Iterator
from functools import lru_cache

import numpy as np

from makoredis.search.catalog import decode_dictionary
from makoredis.search.index import SearchIndex
from makoredis.search.matching.expansion import text_columns
from makoredis.search.query import nodes
from makoredis.search.query.nodes import Node, Term
from makoredis.search.text.entries import SIGNS
from makoredis.search.text.vocabulary import Lexicon
from makoredis.search.words import lower_case


def terms_of(node: Node) -> Iterator[Term]:
    """The words that are in a query, tags too."""
    if isinstance(node, Term):
        yield node
    elif isinstance(node, nodes.Tags):
        yield from (value for value in node.values if isinstance(value, Term))
    elif isinstance(node, nodes.Phrase):
        yield from node.words
    elif isinstance(node, nodes.Intersection | nodes.Union):
        for each in node.nodes:
            yield from terms_of(each)
    elif isinstance(node, nodes.Not | nodes.Optional | nodes.Nearest):
        yield from terms_of(node.node)


def is_known(index: SearchIndex, word: str) -> bool:
    """Whether a document has that word."""
    alive = index.everything()
    return any(alive[column.places(word)].any() for column in text_columns(index, None))


def similar(index: SearchIndex, term: Term, distance: int) -> dict[str, int]:
    """Words of the attributes that a term is about, and how many documents have each anywhere."""
    found: dict[str, int] = {}
    alive = index.everything()
    columns = text_columns(index, term.fields)
    for column in columns:
        for lexicon in column.vocabulary.lexicons():
            for word in lexicon.near(term.text, distance):
                if word[0] not in SIGNS and alive[column.places(word)].any():
                    places = np.concatenate([each.places(word) for each in text_columns(index, None)])
                    found[word] = len(np.unique(places[alive[places]]))
    return found


class Dictionary:
    """Words that are found in any case."""

    def __init__(self, words: list[str]) -> None:
        self._written = {lower_case(word): word for word in sorted(words, reverse=True)}
        self._lexicon = Lexicon(sorted(self._written))

    def __contains__(self, word: str) -> bool:
        return word in self._written

    def near(self, word: str, distance: int) -> list[str]:
        """Words that differ in so few letters."""
        return [self._written[each] for each in self._lexicon.near(word, distance)]


@lru_cache(8)
def dictionary_of(content: bytes) -> Dictionary:
    """A dictionary as it is stored."""
    return Dictionary([word.decode(errors="surrogateescape") for word in decode_dictionary(content)])
