"""What an index keeps of a TEXT attribute (needs numpy): its words, and what they are found by.

In which documents they are is in `texts`.
"""

from collections.abc import Iterable, Sequence
from typing import Final
from weakref import proxy

from makoredis.search.arrays import Places
from makoredis.search.definition import Attribute, Definition
from makoredis.search.text.entries import entries_in_text, synonyms_of
from makoredis.search.text.texts import Texts
from makoredis.search.text.vocabulary import Vocabulary
from makoredis.search.words import stop_words_of, words_of

_WEIGHT_MAX: Final = 255
"""So that counts have room enough for the longest texts that there may be."""
_STEM_SHARE: Final = 0.2
"""How much of an attribute's weight a stem has."""
_WORD_BYTES: Final = 500
"""About what a word takes here."""


class _Words(dict[str, int]):
    """The forms of an attribute's words in one language; 0: the word is not counted."""

    def __init__(self, column: "TextColumn", language: str) -> None:
        self._column: TextColumn = proxy(column)  # a cycle would keep a dropped index in memory
        self._language = language

    def __missing__(self, word: str) -> int:
        self[word] = form = self._column.take(word, self._language)
        return form


class TextColumn:
    """One of them.

    Attributes:
        texts: where the words of all of the index's TEXT columns are.
        vocabulary: all entries that there are.
    """

    def __init__(self, definition: Definition, attribute: Attribute) -> None:
        self.attribute = attribute
        self.texts = Texts()
        self.vocabulary = Vocabulary()
        self._stop_words = stop_words_of(definition)
        self._synonyms = synonyms_of(definition)
        self._weight = int(min(max(1.0, attribute.weight), _WEIGHT_MAX))
        self._stem_weight = max(1, int(self._weight * _STEM_SHARE))
        self._words: dict[str, _Words] = {}
        """By language."""
        self._forms: dict[str, tuple[int, ...]] = {}
        """By entry, all that it stands for."""

    def put(self, place: int, values: Sequence[str]) -> None:
        """Takes the texts of the newest document."""
        if not self.attribute.is_searchable:
            return
        texts = self.texts
        words = self._words.get(texts.language)
        if words is None:
            words = self._words[texts.language] = _Words(self, texts.language)
        for number, text in enumerate(values):
            if number:
                texts.end_value()
            found = words_of(text) if text or not self.attribute.has_empty else [""]
            texts.add([*filter(None, map(words.__getitem__, found))], self._weight)

    def take(self, word: str, language: str) -> int:
        """The form of a word that is new in a language; 0: it is not counted."""
        if word in self._stop_words:
            return 0
        entries = [word, *self.entries_of(word, language)]
        form = self.texts.peaks.add_form([(entry, self.share(entry)) for entry in entries])
        for entry in entries:
            self._add(entry, (form,))
        return form

    def _add(self, entry: str, forms: tuple[int, ...]) -> None:
        known = self._forms.get(entry)
        if known is None and entry:
            self.vocabulary.add(entry)
        self._forms[entry] = forms if known is None else known + forms

    def counts_word(self, word: str) -> bool:
        """Whether a word is no stop word."""
        return word not in self._stop_words

    def entries_of(self, word: str, language: str) -> Iterable[str]:
        """What a text has for a word of its, the word aside."""
        return entries_in_text(word, self.attribute, language, self._synonyms)

    def forms(self, entry: str) -> tuple[int, ...]:
        """What of `texts` an entry stands for."""
        return self._forms.get(entry, ())

    def share(self, entry: str) -> int:
        """As how much it counts where a document has an entry."""
        return self._stem_weight if entry[:1] == "+" else self._weight

    def places(self, entry: str) -> Places:
        """The documents that have an entry, dead ones too, some more than once."""
        return self.texts.occurrences(self.forms(entry))[0]

    def renumber(self, places: Places) -> None:
        """Documents have moved, and forms have other numbers."""
        renamed, forms = self.texts.renamed, self._forms
        for language, words in self._words.items():
            self._words[language] = kept = _Words(self, language)
            kept.update((word, renamed[form]) for word, form in words.items() if renamed[form])
        self._forms, self.vocabulary = {}, Vocabulary()
        for entry, old in forms.items():
            if new := tuple(renamed[form] for form in old if renamed[form]):
                self._add(entry, new)

    def __len__(self) -> int:
        """How many entries there are."""
        return len(self._forms)

    def memory_bytes(self) -> int:
        """About how much it takes."""
        return _WORD_BYTES * len(self._forms)
