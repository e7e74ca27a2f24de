"""Which entries of an index a node of a query asks for (needs numpy)."""

from collections.abc import Callable, Iterable, Iterator
from typing import TypeAlias, TypeGuard

import numpy as np

from makoredis.search.index import SearchIndex
from makoredis.search.matching.patterns import is_too_short
from makoredis.search.query import nodes
from makoredis.search.text.column import TextColumn
from makoredis.search.text.entries import entries_of_term
from makoredis.search.text.vocabulary import Lexicon, Look
from makoredis.search.words import lower_case, without_backslashes

Words: TypeAlias = nodes.Term | nodes.Affix | nodes.Wildcard | nodes.Fuzzy
"""Nodes that mean one word of a text, whichever it is."""


def is_words(node: nodes.Node) -> TypeGuard[Words]:
    """Whether a node is one of them."""
    return isinstance(node, Words)


def text_columns(index: SearchIndex, fields: tuple[bytes, ...] | None) -> list[TextColumn]:
    """The columns that a node looks at; with NOFIELDS always all."""
    if b"NOFIELDS" in index.definition.options:
        fields = None
    numbers = index.numbers  # INFIELDS may name attributes that the index lacks
    columns = index.columns if fields is None else [index.columns[numbers[name]] for name in fields if name in numbers]
    return [column for column in columns if isinstance(column, TextColumn)]


def entries_of(index: SearchIndex, node: Words) -> list[str]:
    """Any of these entries is what a node means."""
    if isinstance(node, nodes.Term):
        return entries_of_term(node, index.definition, index.synonyms)
    entries = _similar(index, node)[: index.expansions_max]
    has_empty = isinstance(node, nodes.Fuzzy) and node.finds_empty and len(node.text) <= node.distance
    return [*entries, ""] if has_empty else entries


def means_more(index: SearchIndex, node: Words) -> bool:
    """Whether there are more entries than `entries_of` may have."""
    return not isinstance(node, nodes.Term) and len(_similar(index, node)) > index.expansions_max


def _similar(index: SearchIndex, node: nodes.Affix | nodes.Wildcard | nodes.Fuzzy) -> list[str]:
    """What a part of a word, or a pattern, stands for. There may be too many."""
    if is_too_short(node, index):
        return []
    method, arguments = _question(node)
    looks = []
    for column in text_columns(index, node.fields):
        finds_stems = isinstance(node, nodes.Fuzzy) or not column.attribute.has_suffixes
        looks.append((column, Look(method, arguments, index.expansions_max + 1, finds_stems)))
    found = [column.vocabulary.first(look) for column, look in looks]
    if len(index) < index.size and sum(map(len, found)) > index.expansions_max:
        found = [_living(index, column, look) for column, look in looks]
    return found[0] if len(found) == 1 else sorted({entry for each in found for entry in each})


def _living(index: SearchIndex, column: TextColumn, look: Look) -> list[str]:
    """Returns the first entries that a current document has. Those of dead documents must not use up the limit."""
    wanted = look.words_max
    while True:
        entries = column.vocabulary.first(look)
        pairs = [(entry, form) for entry in entries for form in column.forms(entry)]
        places, which = index.texts.occurrences([form for _, form in pairs])
        used = np.flatnonzero(np.bincount(which[index.everything()[places]]))
        living = list(dict.fromkeys(pairs[at][0] for at in used.tolist()))
        if len(living) >= wanted or len(entries) < look.words_max:
            return living[:wanted]
        look = look._replace(words_max=2 * look.words_max)


def forms_of(index: SearchIndex, entries: Iterable[str], fields: tuple[bytes, ...] | None) -> list[int]:
    """What of the index's texts has any of these entries in certain attributes."""
    columns = text_columns(index, fields)
    return [form for entry in entries for column in columns for form in column.forms(entry)]


def _question(
    node: nodes.Affix | nodes.Wildcard | nodes.Fuzzy,
) -> tuple[Callable[..., Iterator[str]], tuple[str | int, ...]]:
    """What of a lexicon to ask for it, and with what."""
    if isinstance(node, nodes.Fuzzy):
        return Lexicon.near, (node.text, node.distance)
    if isinstance(node, nodes.Wildcard):
        return Lexicon.like, (lower_case(without_backslashes(node.pattern)),)
    if node.has_before:
        return Lexicon.containing, (lower_case(node.text), not node.has_behind)
    return Lexicon.beginning, (lower_case(node.text),)
