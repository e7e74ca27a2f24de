"""The query language of dialect 1. Attributes that there are not find nothing, as do those of another kind."""

from collections.abc import Mapping
from typing import ClassVar, Final

from makoredis.search.definition import Definition
from makoredis.search.query.grammar import Draft, Grammar, Operands, unescaped
from makoredis.search.query.nodes import Affix, Everything, Node, Phrase, Tags, Term
from makoredis.search.query.options import QueryOptions
from makoredis.search.query.tokens import DIALECT_1, Token
from makoredis.search.words import lower_case

_FIELD_STRENGTH: Final = 15
_WORDS: Final = ("word", "number")
_AFFIXES: Final = ("prefix", "suffix", "infix")
_STRENGTHS: Final = {
    "~": 1, '"': 3, "-": 5, "number": 6, "stop": 7, "word": 9, "prefix": 10, "suffix": 10, "infix": 10, "%": 11,
    "(": 13, "field": 15, "|": 17, "=>": 19,
}  # fmt: skip


class Grammar1(Grammar):
    language: ClassVar[str] = DIALECT_1
    strengths: ClassVar[Mapping[str, int]] = _STRENGTHS
    side_by_side: ClassVar[int] = 16
    joins_right: ClassVar[bool] = False

    def __init__(self, text: bytes, definition: Definition, options: QueryOptions) -> None:
        super().__init__(text, definition, options, _OPERANDS)

    def tokenized(self) -> list[Token]:
        return [
            Token("stop", token.text, token.position)
            if token.kind == "word" and lower_case(token.text or "") in self.stop_words
            else token
            for token in super().tokenized()
        ]

    def query(self) -> Node:
        if self.token.kind == "*":
            self.take()
            return self.done(Everything())
        return super().query()

    # -- operands

    def words(self, token: Token) -> Draft:
        """Words in a row are a group. Of numbers, only the first two belong to it."""
        first = self.term(token.text or "")
        if self.token.kind not in _WORDS:
            return first
        group = self.group([first, self.term(self.take().text or "")])
        while self.token.kind == "word":
            group.nodes.append(self.term(self.take().text or ""))
        return group

    def stop_word(self, token: Token) -> None:
        return None

    def quoted(self, token: Token) -> Draft:
        words = [self.term(self.expect(*_WORDS).text or "", is_verbatim=True)]
        if self.token.kind in _WORDS:
            while self.token.kind != '"':
                word = self.expect(*_WORDS, "stop")
                if word.kind != "stop":
                    words.append(self.term(word.text or "", is_verbatim=True))
        self.expect('"')
        return words[0] if len(words) == 1 else Phrase(tuple(words), self.fields)

    def affix(self, token: Token) -> Affix:
        return Affix(unescaped(token.text or ""), token.kind != "prefix", token.kind != "suffix", self.fields)

    def fuzzy_text(self) -> str:
        return unescaped(self.expect(*_WORDS, "stop").text or "")

    def modifier_value(self) -> str:
        return self.expect(*_WORDS).text or ""

    # -- attributes

    def field(self, token: Token) -> Draft | None:
        """`@name:` or `@one|two:`, and what is asked of it."""
        names = [unescaped(token.text or "").encode(errors="surrogateescape")]
        while self.token.kind == "|":
            self.take()
            names.append((self.expect(*_WORDS).text or "").encode(errors="surrogateescape"))
        self.expect(":")
        if len(names) == 1 and self.token.kind in "{[":
            found = self._tags(names[0]) if self.token.kind == "{" else self._numbers(names[0])
            return None if self.definition.attribute(names[0]) is None else found
        return self.within(names, _FIELD_STRENGTH)

    def _tags(self, name: bytes) -> Tags:
        """`{one|two}`. A closing brace may be left out, or be there more than once."""
        values: list[Term | Affix] = []
        written: list[tuple[str, ...]] = []
        while self.token.kind == ("|" if values else "{"):
            self.take()
            value, words = self._tag()
            values.append(value)
            written.append(words)
            while self.token.kind == "}":
                self.take()
        return Tags(name, tuple(values), written=tuple(written))

    def _tag(self) -> tuple[Term | Affix, tuple[str, ...]]:
        token = self.expect(*_WORDS, *_AFFIXES, "stop")
        words = [token.text or ""]
        if token.kind in _AFFIXES:
            affix = self.affix(token)
            return affix, (affix.text,)
        if token.kind != "stop" and self.token.kind in _WORDS:
            while self.token.kind in _WORDS or self.token.kind == "stop":
                if self.token.kind != "stop":
                    words.append(self.token.text or "")
                self.take()
            words = [lower_case(unescaped(word)) for word in words]
        return Term(" ".join(map(unescaped, words))), tuple(words)

    def _numbers(self, name: bytes) -> Draft:
        """`[low high]`, or `[longitude latitude radius unit]`."""
        self.expect("[")
        (low, excludes_low), (high, excludes_high) = self._number(), self._number()
        if self.token.kind == "]":
            self.take()
            return self.range(name, low, high, excludes_low, excludes_high)
        radius, _ = self._number()
        unit = self.expect("word").text or ""
        self.expect("]")
        return self.circle(name, low, high, radius, unit)

    def _number(self) -> tuple[float, bool]:
        """A number, and whether it has a parenthesis."""
        marks = []
        while self.token.kind in ("-", "("):
            marks.append(self.take().kind)
        number = float((self.expect("number").text or "").lstrip("'"))
        return -number if marks.count("-") % 2 else number, "(" in marks


_OPERANDS: Final[Operands] = {
    "word": Grammar1.words,
    "number": Grammar1.words,
    "stop": Grammar1.stop_word,
    '"': Grammar1.quoted,
    "prefix": Grammar1.affix,
    "suffix": Grammar1.affix,
    "infix": Grammar1.affix,
    "%": Grammar.fuzzy,
    "-": Grammar.negated,
    "~": Grammar.optional,
    "(": Grammar.parenthesized,
    "field": Grammar1.field,
}
