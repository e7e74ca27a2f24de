"""What the query language is made of: words, numbers, marks. Dialect 1 and the later ones differ in it.

As in Redis, the longest token wins (`1.5` is a number, `1a` a word), and what is no token, such as a comma, is nothing.
"""

import re
from functools import cache
from typing import Final


class Token:
    """A part of a query.

    Attributes:
        kind: a mark is its own kind, all others have names; empty: the query's end.
        text: what counts of it, with its escapes. Marks have none, but for arrows, which errors show with what is next.
        position: by character, where it begins.
    """

    def __init__(self, kind: str, text: str | None, position: int) -> None:
        self.kind = kind
        self.text = text
        self.position = position


_PLAIN: Final = r"[0-9A-Za-z_\x80-\U0010ffff]"
ESCAPABLE: Final = r"[!-/:-@\[-`{-~\ \t-\r]"
"""The characters that a backslash makes part of a word in a query: punctuation and white space."""
_ESCAPE: Final = rf"\\{ESCAPABLE}"
_LETTER: Final = rf"(?:{_PLAIN}|{_ESCAPE})"
_WORD: Final = rf"(?>(?:{_PLAIN}+|{_ESCAPE})+)"
_END: Final = rf"(?!{_LETTER}|\*)"
_BLANKS: Final = r"[\ \t-\r]*"
_NO_MARK: Final = r"(?![\ |(){}:;~%\[\]])"
"""These characters begin no token but a mark, so the other kinds need not be tried one by one."""

_NUMBER_1: Final = rf"""(?>
    -[0-9]+(?:\.[0-9]+)?(?:[eE]-?[0-9]+)? | [0-9]+\.[0-9]+(?:[eE]-?[0-9]+)? | [0-9]+[eE]-[0-9]+
    | [0-9]+(?:[eE][0-9]+)?(?!{_LETTER}))"""
_VALUE_1: Final = rf"(?:{_NUMBER_1}|{_WORD})"
DIALECT_1: Final = rf"""{_NO_MARK} (?:
      (?P<number> {_NUMBER_1}(?!\*) | [-+']?inf{_END})
    | (?P<infix> \*{_VALUE_1}\*) | (?P<suffix> \*{_VALUE_1}) | (?P<prefix> {_VALUE_1}\*)
    | (?P<word> {_WORD})
    | (?P<field> @{_WORD})
    | (?P<parameter> \${_WORD})
    ) | (?P<mark> => | [-"|(){{}}:;~*%\[\]])
    """

_DIGITS: Final = r"(?:[0-9]+\.?[0-9]*|\.[0-9]+)"
_NUMBER_2: Final = rf"""(?>
    [-+]{_DIGITS}(?:[eE][-+]?[0-9]+)? | (?:[0-9]+\.[0-9]*|\.[0-9]+)(?:[eE][-+]?[0-9]+)? | [0-9]+[eE][-+][0-9]+
    | [0-9]+[eE][0-9]+(?!{_LETTER}))"""
_SIZE: Final = rf"(?>[0-9]+(?!{_LETTER}|\.))"
_QUOTED: Final = r"""(?:"(?:\\"|[^"])+"|'(?:\\'|[^'])+')"""
_VALUE_2: Final = rf"(?:{_NUMBER_2}|{_SIZE}|\$?{_WORD}|{_QUOTED})"
_OPERAND: Final = rf"(?:{_NUMBER_2}|{_SIZE}|[-+]?[iI][nN][fF]|[-+]?\${_LETTER})"
DIALECT_2: Final = rf"""{_NO_MARK} (?:
      (?P<number> {_NUMBER_2}(?!\*) | [-+]?[iI][nN][fF]{_END})
    | (?P<size> {_SIZE}(?!\*))
    | (?P<as> [aA][sS]{_END})
    | (?P<ismissing> [iI][sS][mM][iI][sS][sS][iI][nN][gG]{_END})
    | (?P<wildcard> w(?:"(?:[^"\\]|\\.)+"|'(?:[^'\\]|\\.)+'))
    | (?P<infix> \*{_VALUE_2}\*) | (?P<suffix> \*{_VALUE_2}) | (?P<prefix> {_VALUE_2}\*)
    | (?P<word> {_WORD}) | (?P<empty> "" | '')
    | (?P<quoted> {_QUOTED})
    | (?P<compared> @{_WORD}{_BLANKS}(?:[=!]=|[<>]=?)(?={_BLANKS}{_OPERAND}))
    | (?P<field> @{_WORD})
    | (?P<parameter> \${_WORD})
    | (?P<nearest> =>{_BLANKS}\[)
    ) | (?P<mark> => | [-"|(){{}}:;~*%\[\]])
    """

_COMPARED: Final = rf"@({_WORD}){_BLANKS}([=!<>]+)"
_INNER: Final = {
    "field": slice(1, None),
    "parameter": slice(1, None),
    "quoted": slice(1, -1),
    "wildcard": slice(2, -1),
    "infix": slice(1, -1),
    "suffix": slice(1, None),
    "prefix": slice(-1),
}
"""What counts of some kinds."""


@cache
def _compiled(expression: str) -> re.Pattern[str]:
    """It takes some 30 ms, which nobody has to wait for who does not search."""
    return re.compile(expression, re.VERBOSE | re.DOTALL)


def tokenize(text: str, language: str) -> list[Token]:
    """A query's tokens in one of the dialects; the last one is its end."""
    tokens: list[Token] = []
    for match in _compiled(language).finditer(text):
        kind, part, position = match.lastgroup, match[0], match.start()
        assert kind is not None
        if kind in _INNER:
            tokens.append(Token(kind, part[_INNER[kind]], position))
        elif kind == "mark":
            tokens.append(Token(part, text[position + 1 : position + 3] if part == "=>" else None, position))
        elif kind == "nearest":
            tokens.append(Token("=>[", text[position + 1 : position + 3], match.end() - 1))
        elif kind == "empty":
            tokens.append(Token("word", "", position))
        elif kind == "compared" and (compared := _compiled(_COMPARED).fullmatch(part)):
            tokens += Token("field", compared[1], position), Token(compared[2], compared[2], position)
        else:
            tokens.append(Token(kind, part, position))
    tokens.append(Token("", None, tokens[-1].position if tokens else 0))
    return tokens
