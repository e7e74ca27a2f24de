"""An index over documents (needs numpy).

It only grows: a document that changes gets a new place, and the old one is dead. So places are in the order in which
documents came or last changed, and nothing is taken out of a column. Once the dead documents are a third of all by
size, the living ones move together.

What a query finds is a *mask*: for each place whether it is meant. Masks are combined some thousand documents in a
microsecond.
"""

from array import array
from collections.abc import Callable, Sequence
from typing import Any, Final, cast

import numpy as np

from makoredis.base.record import record
from makoredis.search.arrays import Floats, Mask, Places
from makoredis.search.columns import column_of
from makoredis.search.definition import Definition, Kind
from makoredis.search.key_order import KeyOrder
from makoredis.search.text.entries import synonyms_of
from makoredis.search.text.texts import Texts

_DOCUMENT_BYTES: Final = 130
_PLACES_MIN: Final = 1024
_DEAD_SIZE_MIN: Final = 1 << 15
"""Dead documents of a smaller size in all stay, as long as any is alive."""
_SIZE_MIN: Final = 32
"""The size of a document without content."""


@record
class Document:
    """What an index takes of a key."""

    key: bytes
    values: Sequence[Sequence[Any]]
    """By attribute, what it has: nothing, one value, or several (JSON). For TEXT and TAG they are `str`, for
    NUMERIC `float`, for GEO (longitude, latitude), for VECTOR `bytes`, for GEOSHAPE `makoredis.search.shapes.Solid`."""
    score: float = 1.0
    language: str = "english"
    digest: int = 0
    """A hash of all that it is made of, in 64 bits; 0: unknown."""
    size: int = 0
    """The bytes that it is made of."""


class SortTexts:
    """The texts by which queries have sorted documents, by place. Those of documents that none has found are unread.

    Attributes:
        equals: by place, a place that has the same text, which is the same for all of one tag; -1: it is unread.
        tags: by tag, that place.
        size: their memory in bytes.
    """

    def __init__(self) -> None:
        self.texts: list[str | None] = []
        self.equals = array("i")
        self.tags: dict[str | None, int] = {}
        self.size = 0


class SearchIndex:
    """One index of one keyspace.

    Attributes:
        places: by key, where its document is.
        keys: by place, whose document it is, also of dead ones.
        texts_of: reads a document's texts again: of a key, by the number of the attribute.
        texts: what the TEXT columns keep together.
        affix_min: an affix of fewer bytes finds nothing.
        expansions_max: so many words stand for an affix or a pattern.
        uses: how many commands have asked it.
        refusals: documents that do not fit, by key: the number of the attribute that is the cause, and why.
    """

    def __init__(
        self,
        definition: Definition,
        texts_of: Callable[[bytes, int], Sequence[str]],
    ) -> None:
        self.definition = definition
        self.affix_min, self.expansions_max = 2, 200
        self.texts_of = texts_of
        self.synonyms = synonyms_of(definition)
        self.columns = [column_of(definition, attribute) for attribute in definition.attributes]
        self.texts = Texts()
        for column, attribute in zip(self.columns, definition.attributes):
            if attribute.kind == Kind.TEXT:
                cast("Any", column).texts = self.texts
        self.numbers = {attribute.name: number for number, attribute in enumerate(definition.attributes)}
        """By attribute name, which column it is."""
        self.places: dict[bytes, int] = {}
        self.keys: list[bytes] = []
        self.uses = 0
        self.refusals: dict[bytes, tuple[int, str]] = {}
        self.languages: list[str] = []
        self._is_alive = np.zeros(_PLACES_MIN, np.bool_)
        self._scores = np.zeros(_PLACES_MIN, np.float64)
        self._present = np.zeros((len(self.columns), _PLACES_MIN), np.bool_)
        self.is_bounded = False
        """Whether values may be on disk, so that a query must not hold long texts of all documents."""
        self.sort_texts: dict[int, SortTexts] = {}
        """By the number of an attribute (`sorting`)."""
        self._digests = array("Q")
        self._sizes = array("q")
        """Both are by place."""
        self._live_size = self._dead_size = 0
        self._key_order: KeyOrder | None = None

    def break_ties_by_key(self) -> None:
        """Has `ordered` go by the keys from now on."""
        if self._key_order is None:
            self._key_order = KeyOrder(self.keys)

    def ordered(self, places: Places) -> Places:
        """Returns ascending places in the order of results that have no other. Without replicas it is theirs."""
        return places if self._key_order is None else self._key_order.sorted(places)

    def tie_order(self, places: Places) -> Places:
        """Returns the positions in `places` of what `ordered` returns."""
        return np.arange(len(places)) if self._key_order is None else places.searchsorted(self.ordered(places))

    def __len__(self) -> int:
        return len(self.places)

    def memory_bytes(self) -> int:
        """What it counts against `maxmemory`: all that it holds, also of dead documents."""
        size = sum([column.memory_bytes() for column in self.columns]) + self.texts.memory_bytes()
        return _DOCUMENT_BYTES * len(self.keys) + size + sum(each.size for each in self.sort_texts.values())

    def put(self, document: Document) -> None:
        """Takes a document, in the place of an earlier one of that key, unless that has the same content."""
        place = self.places.get(document.key)
        if place is None or not document.digest or self._digests[place] != document.digest:
            self._forget(document.key)
            self._add(document)
            self._free_dead()

    def _add(self, document: Document) -> None:
        place = len(self.keys)
        if place == len(self._is_alive):
            self._grow()
        self.keys.append(document.key)
        self.languages.append(document.language)
        self.places[document.key] = place
        self._digests.append(document.digest)
        self._sizes.append(_SIZE_MIN + document.size)
        self._live_size += self._sizes[place]
        if self._key_order is not None:
            self._key_order.follow()
        self.texts.begin(document.language)
        self._is_alive[place] = True
        self._scores[place] = document.score
        for number, values in enumerate(document.values):
            if values:
                self._present[number, place] = True
                try:
                    self.columns[number].put(place, values)
                except MemoryError, OSError, ImportError:
                    raise
                except Exception as error:  # noqa: BLE001 - one value must not end every node that indexes it
                    self.refuse(document.key, number, f"{type(error).__name__}: {error}")
                    return

    def remove(self, key: bytes) -> None:
        """Forgets a document, if it is there."""
        self._forget(key)
        self._free_dead()

    def _forget(self, key: bytes) -> None:
        self.refusals.pop(key, None)
        place = self.places.pop(key, None)
        if place is not None:
            self._is_alive[place] = False
            self.texts.forget(place)
            self._live_size -= self._sizes[place]
            self._dead_size += self._sizes[place]

    def _free_dead(self) -> None:
        if 2 * self._dead_size > self._live_size and (self._dead_size > _DEAD_SIZE_MIN or not self.places):
            self._move_together()

    def refuse(self, key: bytes, number: int, text: str) -> None:
        """Notes that a document does not fit; it is not found then."""
        self.remove(key)
        self.refusals[key] = number, text

    def _grow(self) -> None:
        more = len(self._is_alive)
        self._is_alive = np.pad(self._is_alive, (0, more))
        self._scores = np.pad(self._scores, (0, more))
        self._present = np.pad(self._present, ((0, 0), (0, more)))

    def _move_together(self) -> None:
        self.sort_texts.clear()
        alive = np.flatnonzero(self.everything())
        places = np.full(self.size, -1, np.intp)
        places[alive] = np.arange(len(alive))
        self.keys = [self.keys[place] for place in alive]
        self.languages = [self.languages[place] for place in alive]
        self.places = {key: place for place, key in enumerate(self.keys)}
        spare = max(_PLACES_MIN, len(alive) // 2)
        self._is_alive = np.pad(self._is_alive[alive], (0, spare))
        self._scores = np.pad(self._scores[alive], (0, spare))
        self._present = np.pad(self._present[:, alive], ((0, 0), (0, spare)))
        self._digests = array("Q", np.frombuffer(self._digests, np.uint64)[alive].tobytes())
        self._sizes = array("q", np.frombuffer(self._sizes, np.int64)[alive].tobytes())
        self._dead_size = 0
        if self._key_order is not None:
            self._key_order.renumber(places, self.keys)
        self.texts.keep(alive)
        for column in self.columns:
            column.renumber(places)

    @property
    def size(self) -> int:
        """How long a mask is."""
        return len(self.keys)

    def everything(self) -> Mask:
        """All documents. Not to be changed."""
        return self._is_alive[: self.size]

    def scores(self) -> Floats:
        """What the documents say of their own importance, by place (SCORE_FIELD). Not to be changed."""
        return self._scores[: self.size]

    def present(self, number: int) -> Mask:
        """The documents, dead ones too, that have a value for an attribute. Not to be changed."""
        return self._present[number, : self.size]
