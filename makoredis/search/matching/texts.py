"""Which documents have a query's words (needs numpy)."""

import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from makoredis.search.arrays import Mask, Places
from makoredis.search.matching.closeness import close
from makoredis.search.matching.expansion import Words, forms_of, means_more
from makoredis.search.query import nodes

if TYPE_CHECKING:
    from makoredis.search.matching import Matching


def _words(matching: "Matching", node: Words) -> Mask:
    found, index = matching.nothing(), matching.index
    matching.is_cut = matching.is_cut or means_more(index, node)
    found[index.texts.occurrences(forms_of(index, matching.entries(node), node.fields))[0]] = True
    return found


def _word(matching: "Matching", node: nodes.Term) -> Mask:
    return matching.counts(matching.entries(node), node.fields).mask(matching.index.size)


def _few_of_word(matching: "Matching", node: nodes.Term) -> Places | None:
    return matching.counts(matching.entries(node), node.fields).places


def _phrase(matching: "Matching", node: nodes.Phrase) -> Mask:
    return _close(matching, node.words, 0, True) if len(node.words) > 1 else matching.mask(node.words[0])


def _intersection(matching: "Matching", node: nodes.Intersection) -> Mask:
    slop, is_in_order = node.modifiers.slop, node.modifiers.is_in_order
    if slop < 0 and not is_in_order:
        return _all(matching, node.nodes)
    return _close(matching, node.nodes, sys.maxsize if slop < 0 else slop, is_in_order)


def _close(matching: "Matching", sought: tuple[nodes.Node, ...], slop: int, is_in_order: bool) -> Mask:
    return close(matching.index, sought, slop, is_in_order, _all(matching, sought))


def _few_of_all(matching: "Matching", node: nodes.Intersection) -> Places | None:
    """Begins with the first part that finds few, and asks the others about these. Ranges take longer: they are last."""
    if node.modifiers.slop >= 0 or node.modifiers.is_in_order:
        return None
    for part in sorted(node.nodes, key=lambda part: isinstance(part, nodes.Range)):
        found = matching.few(part)
        if found is not None:
            for other in node.nodes:
                if other is not part:
                    found = found[matching.among(other, found)]
            return found
    return None


def _all(matching: "Matching", sought: tuple[nodes.Node, ...]) -> Mask:
    found = matching.index.everything()
    for each in sought:
        found = found & matching.mask(each)
    return found


MEANINGS: dict[type, Callable[["Matching", Any], Mask]] = {
    nodes.Term: _word,
    nodes.Affix: _words,
    nodes.Wildcard: _words,
    nodes.Fuzzy: _words,
    nodes.Phrase: _phrase,
    nodes.Intersection: _intersection,
}
FEW: dict[type, Callable[["Matching", Any], Places | None]] = {
    nodes.Term: _few_of_word,
    nodes.Intersection: _few_of_all,
}
"""As `Matching.few` says."""
