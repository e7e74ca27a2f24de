"""How a text becomes words: between blanks and punctuation, in lower case, without stop words.

A backslash makes the next character part of a word. A line break is no separator, it is left out (as Redis does it).
Chinese is not divided into words, so new indexes cannot have that language.
"""

import re
from collections.abc import Iterator
from typing import Final

from makoredis.search.definition import Definition

SEPARATORS: Final = " \t,./(){}[]:;~!@#$%^&*-=+|'`\"<>?"
_SEPARATORS: Final = re.escape(SEPARATORS)
_WORD: Final = re.compile(rf"(?:[^{_SEPARATORS}\\]|\\.?)+", re.DOTALL)
_ESCAPE: Final = re.compile(r"\\(.?)", re.DOTALL)
_CONTROLS: Final = dict.fromkeys((*range(32), 127))
_BLANKS: Final = bytes.maketrans(SEPARATORS.encode(), b" " * len(SEPARATORS))
_LEFT_OUT: Final = bytes(_CONTROLS.keys() - {ord("\t")})

_COMMON: Final = """
a an and are as at be but by for if in into is it no not of on or such that the their then there these they this to was
will with
"""
STOP_WORDS: Final = frozenset(_COMMON.split())
"""Those of an index that names none."""


def stop_words_of(definition: Definition) -> frozenset[str]:
    """The words that an index leaves out."""
    if definition.stop_words is None:
        return STOP_WORDS
    return frozenset(lower_case(word.decode(errors="surrogateescape")) for word in definition.stop_words)


def lower_case(text: str) -> str:
    """Each character by itself: a sigma at a word's end is like any other."""
    return text.replace("\u03a3", "\u03c3").lower()


def without_backslashes(text: str) -> str:
    """Replaces each backslash and the character behind it by that character."""
    return _ESCAPE.sub(r"\1", text)


def words_of(text: str) -> list[str]:
    """A text's words in order, stop words too."""
    if "\\" not in text and (text.isascii() or text.isprintable()):  # so that all white space is between words
        text = text.partition("\0")[0]
        return lower_case(text.encode().translate(_BLANKS, _LEFT_OUT).decode()).split()
    return [word for word, _, _ in words_with_places(text)]


def words_with_places(text: str) -> Iterator[tuple[str, int, int]]:
    """The same, each with its beginning and end in the text."""
    end = text.find("\0")
    for match in _WORD.finditer(text, 0, len(text) if end < 0 else end):
        word = lower_case(without_backslashes(match[0]).translate(_CONTROLS))
        if word:
            yield word, match.start(), match.end()
