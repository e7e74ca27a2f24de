"""In which order documents come (needs numpy)."""

from array import array
from collections.abc import Callable, Sequence
from functools import partial
from heapq import nlargest, nsmallest
from sys import getsizeof
from typing import Any, Final

import numpy as np

from makoredis.search.arrays import Floats, Places
from makoredis.search.definition import Attribute, Kind
from makoredis.search.index import SearchIndex, SortTexts

_FEW: Final = 200
"""So many numbers are sorted as quickly as divided."""
_TAG_BYTES: Final = 70
"""An entry of `SortTexts.tags`."""
_CASELESS: Final = (Kind.TEXT, Kind.TAG)


def smallest(keys: Floats, count: int) -> Places:
    """Where the smallest of some numbers are (none is NaN), in their order; of equal ones the first."""
    if count >= len(keys) or len(keys) <= _FEW:
        return keys.argsort(kind="stable")[:count]
    divided = keys.copy()
    divided.partition(count - 1)
    limit = divided[count - 1]
    chosen = (keys <= limit).nonzero()[0]
    if len(chosen) > count + _FEW:  # many are equal to the last one
        below = (keys < limit).nonzero()[0]
        chosen = np.concatenate((below, (keys == limit).nonzero()[0][: count - len(below)]))
    ordered: Places = chosen[keys[chosen].argsort(kind="stable")[:count]]
    return ordered


def by_number(places: Places, numbers: Floats, count: int, *, is_descending: bool) -> Places:
    """The first documents in the order of a number by place; those that have none (NaN) are the last ones."""
    places = places[::-1] if is_descending else places
    keys = -numbers[places] if is_descending else numbers[places]
    has_none = np.isnan(keys)
    if not np.count_nonzero(has_none):
        return places[smallest(keys, count)]
    first = places[~has_none][smallest(keys[~has_none], count)]
    return np.concatenate((first, places[has_none][: count - len(first)]))


def by_text(places: Places, texts: "Texts", count: int, *, is_descending: bool) -> Places:
    """The same for texts."""
    if is_descending:
        places = places[::-1]
    has_text = [place for place in places.tolist() if texts[place] is not None]
    text_of: Any = texts.__getitem__
    first = (nlargest if is_descending else nsmallest)(count, has_text, key=text_of)
    if len(first) < count and len(has_text) < len(places):
        first += [place for place in places.tolist() if texts[place] is None][: count - len(first)]
    return np.array(first, np.intp)


class Unkept:
    """Texts by place that are read each time."""

    def __init__(self, read: Callable[[int], str | None]) -> None:
        self._read = read

    def __getitem__(self, place: int) -> str | None:
        return self._read(place)


Texts = list[str | None] | Unkept


def texts_of(index: SearchIndex, number: int, places: Places) -> Texts:
    """Returns the first value of another attribute by place, as it is compared, at least for some documents.

    They are read when a query sorts them, and kept for the next time. A bounded index keeps only tags, and what is
    declared sortable.
    """
    attribute = index.definition.attributes[number]
    if index.is_bounded and not attribute.is_sortable and attribute.kind != Kind.TAG:
        index.sort_texts.pop(number, None)
        return Unkept(partial(_text_at, index, number))
    kept = index.sort_texts.setdefault(number, SortTexts())
    added = index.size - len(kept.texts)
    kept.texts += [None] * added
    kept.equals += array("i", [-1]) * added
    kept.size += 12 * added
    is_tag = attribute.kind == Kind.TAG
    for place in places[np.frombuffer(kept.equals, np.intc)[places] < 0].tolist():
        text = _text_at(index, number, place)
        kept.equals[place] = equal = kept.tags.setdefault(text, place) if is_tag else place
        kept.texts[place] = text if equal == place else kept.texts[equal]
        if equal == place:
            kept.size += (getsizeof(text) if text else 0) + _TAG_BYTES * is_tag
    return kept.texts


def shared_texts(index: SearchIndex, number: int, places: Places) -> tuple[list[str | None], Places | None]:
    """Returns the same as a list, and for each document its position there; None: the list has one for each.

    Many documents have the same tag, which is listed once.
    """
    known, kept = texts_of(index, number, places), index.sort_texts.get(number)
    if kept is None or not 0 < 2 * len(kept.tags) <= len(places):
        return list(map(known.__getitem__, places.tolist())), None
    equals = np.frombuffer(kept.equals, np.intc)[places]
    is_used = np.zeros(index.size, np.bool_)
    is_used[equals] = True
    used = is_used.nonzero()[0]
    positions = np.empty(index.size, np.intp)
    positions[used] = np.arange(len(used))
    return list(map(known.__getitem__, used.tolist())), positions[equals]


def _text_at(index: SearchIndex, number: int, place: int) -> str | None:
    key = index.keys[place]
    is_there = index.places.get(key) == place and index.present(number)[place]
    return sort_text(index.definition.attributes[number], index.texts_of(key, number)) if is_there else None


def sort_text(attribute: Attribute, texts: Sequence[str]) -> str | None:
    """As what a document's value of an attribute is compared and shown, where one sorts by it."""
    if not texts:
        return None
    is_folded = attribute.is_sortable and not attribute.is_unnormalized and attribute.kind in _CASELESS
    return texts[0].casefold() if is_folded else texts[0]
