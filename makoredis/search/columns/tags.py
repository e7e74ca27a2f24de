"""TAG (needs numpy)."""

from array import array
from collections.abc import Callable, Iterable, Sequence

import numpy as np

from makoredis.search.arrays import Mask, Places
from makoredis.search.columns.rows import renumbered, seen
from makoredis.search.definition import Attribute

_TAG_BYTES = 200
"""What a tag takes without its text and places."""


class Tags:
    """For each tag the places of its documents.

    Attributes:
        places: by tag, as `normalized` has it.
    """

    def __init__(self, attribute: Attribute) -> None:
        self.places: dict[str, array[int]] = {}
        self._bytes = 0
        self._separator = attribute.separator.decode(errors="surrogateescape")
        self._is_case_sensitive = attribute.is_case_sensitive
        self._has_empty = attribute.has_empty

    def normalized(self, tag: str) -> str:
        """In lower case, unless the attribute is CASESENSITIVE."""
        return tag if self._is_case_sensitive else tag.lower()

    def put(self, place: int, values: Sequence[str]) -> None:
        for tag in self._tags(values):
            places = self.places.get(tag)
            if places is None:
                places = self.places[tag] = array("q")
                self._bytes += _TAG_BYTES + len(tag)
            places.append(place)
            self._bytes += 8

    def _tags(self, values: Sequence[str]) -> Iterable[str]:
        """Each tag once."""
        if self._separator:
            values = [tag.strip() for value in values for tag in value.split(self._separator)]
        tags = dict.fromkeys(values if self._is_case_sensitive else map(str.lower, values))
        if not self._has_empty:
            tags.pop("", None)
        return tags

    def renumber(self, places: Places) -> None:
        for tag in list(self.places):
            moved, _ = renumbered(self.places[tag], places)
            if moved:
                self.places[tag] = moved
            else:
                del self.places[tag]
        self._bytes = sum(_TAG_BYTES + len(tag) + 8 * len(places) for tag, places in self.places.items())

    def memory_bytes(self) -> int:
        return self._bytes

    def having(self, tag: str) -> Places:
        """Where there is a tag."""
        places = self.places.get(self.normalized(tag))
        return np.empty(0, np.intp) if places is None else seen(places).copy()  # a traceback may keep it

    def matching(self, matches: Callable[[str], object]) -> Places:
        """Where there are tags that match."""
        found = [seen(places) for tag, places in self.places.items() if matches(tag)]
        return np.concatenate(found) if found else np.empty(0, np.intp)

    def living(self, alive: Mask) -> list[str]:
        """The tags of living documents."""
        return [tag for tag, places in self.places.items() if alive[seen(places)].any()]
