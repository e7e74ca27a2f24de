"""In which order documents come (needs numpy)."""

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
_CASELESS: Final = (Kind.TEXT, Kind.TAG)


def smallest(keys: Floats, count: int) -> Places:
    """Where the smallest of some numbers are (none is NaN), in their order; of equal ones the first."""
    if count >= len(keys) or len(keys) <= _FEW:
        return keys.argsort(kind="stable")[:count]
    limit = np.partition(keys, count - 1)[count - 1]
    below = np.flatnonzero(keys < limit)
    chosen = np.concatenate((below, np.flatnonzero(keys == limit)[: count - len(below)]))
    ordered: Places = chosen[np.argsort(keys[chosen], kind="stable")]
    return ordered


def by_number(places: Places, numbers: Floats, count: int, *, is_descending: bool) -> Places:
    """The first documents in the order of a number by place; those that have none (NaN) are the last ones."""
    if is_descending:
        places, numbers = places[::-1], -numbers
    keys = numbers[places]
    has_none = np.isnan(keys)
    if not has_none.any():
        return places[smallest(keys, count)]
    with_number = places[~has_none]
    first = with_number[smallest(numbers[with_number], count)]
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
    kept.is_read += bytes(added)
    kept.size += 9 * added
    for place in places[~np.frombuffer(kept.is_read, np.bool_)[places]].tolist():
        kept.texts[place] = text = _text_at(index, number, place)
        kept.is_read[place] = True
        kept.size += getsizeof(text) if text else 0
    return kept.texts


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
