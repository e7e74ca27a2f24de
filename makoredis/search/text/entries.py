"""What a word is found by: itself, its stem (`+run`), how it sounds (`<RN`), and its groups of synonyms (`~1`).

An index has an entry for each of them, and a query's word asks for several: `running` finds `+run`, which all words of
that stem have, and `run`, which has no entry but itself.
"""

from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from makoredis.base.errors import ClientError
from makoredis.search.definition import Attribute, Definition, Kind
from makoredis.search.query.nodes import Term
from makoredis.search.words import lower_case

SIGNS: Final = ("+", "<", "~")
"""With what entries begin that are no words."""

_STEMMED_MIN: Final = 4
"""Words of fewer bytes are their own stems in a text."""
_STEMMED_MAX: Final = 256
"""Words of more characters are their own stems everywhere. The stemmer's time grows with the square of the length."""
_SOUND_MIN: Final = 3
"""Words of fewer bytes have no sound there."""
_SOUND_LETTERS_MAX: Final = 4

Synonyms = dict[str, list[str]]
"""By word, the entries of its groups."""


@lru_cache(1 << 16)
def stem_of(word: str, language: str) -> str:
    """A word's stem; the word if there is none."""
    import snowballstemmer  # few servers need it

    # Its `stemmer()` would prefer PyStemmer of any version, and version 3 has other stems.
    stemmer = getattr(snowballstemmer, f"{language.title()}Stemmer", None)
    try:
        word.encode()
    except UnicodeEncodeError:
        return word  # not UTF-8
    if stemmer is None or len(word) > _STEMMED_MAX:
        return word
    return str(stemmer().stemWord(word))  # An instance is not safe for threads.


@lru_cache(1 << 16)
def sound_of(word: str) -> str:
    """How a word sounds in English, roughly: equal for `John` and `Jon`; empty for a number."""
    from makoredis.search.text.metaphone import primary_code  # few indexes need it

    return primary_code(word, _SOUND_LETTERS_MAX)


def synonyms_of(definition: Definition) -> Synonyms:
    """An index's groups, by the words that are in them."""
    synonyms: Synonyms = {}
    for group, words in definition.synonyms:
        entry = "~" + group.decode(errors="surrogateescape")
        for word in words:
            synonyms.setdefault(lower_case(word.decode(errors="surrogateescape")), []).append(entry)
    return synonyms


def entries_in_text(word: str, attribute: Attribute, language: str, synonyms: Synonyms) -> Iterable[str]:
    """What a text has for a word of its, the word aside."""
    size = len(word.encode(errors="surrogateescape"))
    if attribute.is_stemmed and size >= _STEMMED_MIN:
        stem = stem_of(word, language)
        if stem != word:
            yield "+" + stem
    yield from synonyms.get(word, ())
    if attribute.phonetic and size >= _SOUND_MIN and (sound := sound_of(word)):
        yield "<" + sound


def entries_of_term(term: Term, definition: Definition, synonyms: Synonyms) -> list[str]:
    """What a query's word asks for: first itself, then all that it is expanded to. Raises: ClientError."""
    attributes, expander = text_attributes(definition, term.fields), term.modifiers.expander
    is_stemmed = any(attribute.is_stemmed for attribute in attributes)
    if term.is_verbatim or not term.text or not (is_stemmed or term.fields is None):
        return [term.text]
    entries = [term.text]
    if expander in ("DEFAULT", "SYNONYM"):
        entries += synonyms.get(term.text, ())
    if expander == "PHONETIC" or (expander == "DEFAULT" and _has_sound(term, attributes)):
        entries.append("<" + sound_of(term.text))
    if expander in ("DEFAULT", "SBSTEM"):
        stem = stem_of(term.text, term.modifiers.language or definition.language.decode())
        entries += ["+" + stem] if stem == term.text else ["+" + stem, stem]
    return entries


def expansion_of(term: Term, definition: Definition, synonyms: Synonyms) -> list[Term]:
    """The same as words, each with the attributes that it is looked for in: stems are only where texts have them."""
    stemmed = tuple(each.name for each in text_attributes(definition, term.fields) if each.is_stemmed)
    everywhere = {term.text, *synonyms.get(term.text, ())}
    return [
        Term(entry, term.fields if term.fields is None or entry in everywhere or entry[:1] == "<" else stemmed)
        for entry in entries_of_term(term, definition, synonyms)
    ]


def _has_sound(term: Term, attributes: list[Attribute]) -> bool:
    """Whether words that sound alike are meant, too. Raises: ClientError."""
    is_possible = any(attribute.phonetic for attribute in attributes)
    if term.modifiers.has_phonetics is None:
        return is_possible and sound_of(term.text) != ""
    if not is_possible:
        raise ClientError("field does not support phonetics")
    return term.modifiers.has_phonetics


def text_attributes(definition: Definition, fields: tuple[bytes, ...] | None) -> list[Attribute]:
    """Those that a query looks at."""
    return [
        attribute
        for attribute in definition.attributes
        if attribute.kind == Kind.TEXT and attribute.is_searchable and (fields is None or attribute.name in fields)
    ]
