"""Which documents have a query's words next to each other (needs numpy).

Values of one attribute are far from each other. Attributes are not: where one ends, the next begins.
"""

from collections.abc import Sequence

import numpy as np

from makoredis.search.arrays import Mask, Places
from makoredis.search.index import SearchIndex
from makoredis.search.matching.expansion import entries_of, forms_of, is_words
from makoredis.search.query import nodes
from makoredis.search.text.texts import DOCUMENT_BITS, Texts


def _sought(index: SearchIndex, node: nodes.Node) -> set[int] | None:
    """The forms that a node means, with all its parts; None: it is not about words."""
    if is_words(node):
        return set(forms_of(index, entries_of(index, node), node.fields))
    if isinstance(node, nodes.Phrase):
        parts: Sequence[nodes.Node] = node.words
    elif isinstance(node, nodes.Intersection | nodes.Union):
        parts = node.nodes
    elif isinstance(node, nodes.Optional):
        parts = [node.node]
    else:
        return None
    found = [forms for each in parts if (forms := _sought(index, each)) is not None]
    return set[int]().union(*found) if found else None


def close(index: SearchIndex, parts: Sequence[nodes.Node], slop: int, is_in_order: bool, found: Mask) -> Mask:
    """Those of the documents that have the words of all nodes with at most `slop` others between them."""
    sought = [forms for each in parts if (forms := _sought(index, each)) is not None]
    if not sought:
        return found
    close = np.zeros(index.size, np.bool_)
    if is_in_order and not slop and len(set[int]().union(*sought)) == sum(map(len, sought)):
        close[_in_a_row(index.texts, [*map(index.texts.offsets, sought)])] = True
        return close & found
    candidates = np.flatnonzero(found & index.everything())
    check = _is_in_order if is_in_order else _is_together
    positions = zip(*[_by_document(index.texts.positions(forms), candidates) for forms in sought])
    close[candidates] = [check(each, slop) for each in positions]
    return close


def _by_document(positions: Places, places: Places) -> list[list[int]]:
    """What of some positions is in each document."""
    begins, ends = positions.searchsorted([places << DOCUMENT_BITS, places + 1 << DOCUMENT_BITS]).tolist()
    numbers = positions.tolist()
    return [numbers[begin:end] for begin, end in zip(begins, ends)]


def _in_a_row(texts: Texts, offsets: Sequence[Places]) -> Places:
    """The documents that have several things, no two of them in one place, one behind the other."""
    rarest = min(range(len(offsets)), key=lambda number: len(offsets[number]))
    starts = offsets[rarest] - rarest
    for number, each in enumerate(offsets):
        if number != rarest:
            starts = starts[each.take(each.searchsorted(starts + number), mode="clip") == starts + number]
    places = texts.places_at(starts)
    are_whole: Mask = places == texts.places_at(starts + len(offsets) - 1)
    return places[are_whole]


def _is_in_order(positions: Sequence[list[int]], slop: int) -> bool:
    """Whether there is a way from the first list to the last that never goes back, and leaves out few words.

    A word that is asked for twice may be one and the same.
    """
    nexts = [0] * len(positions)
    for first in positions[0]:
        last = first
        for number in range(1, len(positions)):
            each, at = positions[number], nexts[number]
            while at < len(each) and each[at] < last:
                at += 1
            if at == len(each):
                return False
            nexts[number], last = at, each[at]
            if last - first - number > slop:
                break
        else:
            return True
    return False


def _is_together(positions: Sequence[list[int]], slop: int) -> bool:
    """Whether one of each list are near each other, in any order. One alone is near nothing."""
    if not all(positions):
        return False
    nexts = [0] * len(positions)
    while True:
        here = [each[at] for each, at in zip(positions, nexts, strict=True)]
        low = min(here)
        if 0 < max(here) - low <= slop + len(positions) - 1:
            return True
        behind = here.index(low)
        nexts[behind] += 1
        if nexts[behind] == len(positions[behind]):
            return False
