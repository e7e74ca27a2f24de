"""TAG (needs numpy)."""

import re
from array import array
from collections.abc import Callable, Iterable, Sequence

import numpy as np

from makoredis.search.arrays import Mask, Places
from makoredis.search.columns.rows import renumbered, seen
from makoredis.search.definition import Attribute
from makoredis.search.text.vocabulary import Vocabulary
from makoredis.search.words import lower_case

_TAG_BYTES = 208
"""What a tag takes without its text and places."""
_SIGMA, _FINAL_SIGMA = "\u03c3", "\u03c2"
_SIGMA_AT_END = re.compile(rf"(?<=[^\W\d_]){_SIGMA}(?![^\W\d_])")
"""This finds the sigmas that end a word, where Greek has the final form."""


class Tags:
    """For each tag the places of its documents.

    Attributes:
        places: by tag, as `normalized` has it.
    """

    def __init__(self, attribute: Attribute) -> None:
        self.places: dict[str, array[int]] = {}
        self._vocabulary = Vocabulary()
        """The same tags in their order, for queries that give a prefix."""
        self._bytes = 0
        self._separator = attribute.separator.decode(errors="surrogateescape")
        self._is_case_sensitive = attribute.is_case_sensitive
        self._has_empty = attribute.has_empty

    def normalized(self, tag: str) -> str:
        """Returns a tag in lower case, unless the attribute is CASESENSITIVE.

        A capital sigma has two small forms, and the end of a prefix need not end a word. So both count as one letter.
        """
        return tag if self._is_case_sensitive else lower_case(tag).replace(_FINAL_SIGMA, _SIGMA)

    def put(self, place: int, values: Sequence[str]) -> None:
        for tag in self._tags(values):
            places = self.places.get(tag)
            if places is None:
                places = self.places[tag] = array("q")
                self._vocabulary.add(tag)
                self._bytes += _TAG_BYTES + len(tag)
            places.append(place)
            self._bytes += 8

    def _tags(self, values: Sequence[str]) -> Iterable[str]:
        """Each tag once."""
        if self._separator:
            values = [tag.strip() for value in values for tag in value.split(self._separator)]
        tags = dict.fromkeys(map(self.normalized, values))
        if not self._has_empty:
            tags.pop("", None)
        return tags

    def renumber(self, places: Places) -> None:
        self._vocabulary = Vocabulary()
        for tag in list(self.places):
            moved, _ = renumbered(self.places[tag], places)
            if moved:
                self.places[tag] = moved
                self._vocabulary.add(tag)
            else:
                del self.places[tag]
        self._bytes = sum(_TAG_BYTES + len(tag) + 8 * len(places) for tag, places in self.places.items())

    def memory_bytes(self) -> int:
        return self._bytes

    def having(self, tag: str) -> Places:
        """Where there is a tag."""
        places = self.places.get(self.normalized(tag))
        return np.empty(0, np.intp) if places is None else seen(places).copy()  # a traceback may keep it

    def matching(self, prefix: str, matches: Callable[[str], object]) -> Places:
        """Returns the documents with a tag that matches. Only the tags that begin with `prefix` are tried."""
        tags: Iterable[str] = self.places
        if prefix:
            tags = (tag for lexicon in self._vocabulary.lexicons() for tag in lexicon.beginning(prefix))
        found = [seen(self.places[tag]) for tag in tags if matches(tag)]
        return np.concatenate(found) if found else np.empty(0, np.intp)

    def living(self, alive: Mask) -> list[str]:
        """Returns the tags of living documents, with the final sigmas that `normalized` has replaced."""
        tags = [tag for tag, places in self.places.items() if alive[seen(places)].any()]
        return tags if self._is_case_sensitive else [_SIGMA_AT_END.sub(_FINAL_SIGMA, tag) for tag in tags]
