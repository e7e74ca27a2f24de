"""The query language of dialects 2, 3 and 4. Values may be parameters, and attributes have to be of the right kind."""

import re
from collections.abc import Mapping
from math import inf
from typing import ClassVar, Final

from makoredis.base.errors import ClientError
from makoredis.search.definition import Attribute, Definition, Kind
from makoredis.search.query.grammar import Draft, Grammar, Operands, finished, unescaped
from makoredis.search.query.nodes import (
    PLAIN,
    Affix,
    Everything,
    Missing,
    Modifiers,
    Near,
    Nearest,
    Node,
    Not,
    Nothing,
    Phrase,
    Range,
    Shape,
    Tags,
    Term,
    Wildcard,
)
from makoredis.search.query.options import QueryOptions
from makoredis.search.query.tokens import DIALECT_2, Token
from makoredis.search.words import lower_case
from resp.numbers import strtod

_FIELD_STRENGTH: Final = 14
_WORDS: Final = ("word", "as", "ismissing", "quoted")
_VALUES: Final = (*_WORDS, "number", "size", "parameter")
_AFFIXES: Final = ("prefix", "suffix", "infix")
_COMPARISONS: Final = ("==", "!=", "<", "<=", ">", ">=")
_RELATIONS: Final = ("WITHIN", "CONTAINS", "INTERSECTS", "DISJOINT")
_QUOTED_WORD: Final = re.compile(r"(?:[^ \t,./(){}\[\]:;~!@#%^&*\-=+|'`\"<>?\\]|\\.?)+", re.DOTALL)
_ENDLESS: Final = (inf, -inf)
_DIGIT: Final = re.compile("[1-9]")
_SIZE: Final = re.compile("[0-9]{1,18}")
_STRENGTHS: Final = {
    "|": 3, "ismissing": 4, "field": 5, "quoted": 7, "word": 8, "as": 8, '"': 9, "(": 10, "~": 11, "-": 11, "=>": 13,
    "=>[": 13, "number": 17, "size": 18, "prefix": 22, "suffix": 22, "infix": 22, "%": 23, "parameter": 24,
    "wildcard": 25,
}  # fmt: skip


class Number:
    """One of a query: as it is, or by a parameter's name.

    Attributes:
        is_excluded: whether it has a parenthesis.
    """

    def __init__(self, value: float | str, is_negative: bool, is_excluded: bool) -> None:
        self.value = value
        self.is_negative = is_negative
        self.is_excluded = is_excluded


def _number_in(text: str, limits: tuple[float, ...]) -> float | None:
    """A parameter's value; None also if it is beyond what a double can be, and so became one of these limits."""
    value = strtod(text.encode(errors="surrogateescape"))
    return None if value in limits and _DIGIT.search(text.lower().partition("e")[0]) else value


class Grammar2(Grammar):
    language: ClassVar[str] = DIALECT_2
    strengths: ClassVar[Mapping[str, int]] = _STRENGTHS
    side_by_side: ClassVar[int] = 12
    joins_right: ClassVar[bool] = True

    def __init__(self, text: bytes, definition: Definition, options: QueryOptions) -> None:
        super().__init__(text, definition, options, _OPERANDS)
        self._tagged: tuple[bytes, ...] = ()

    def query(self) -> Node:
        """Reads all of it; parentheses around a `*` make no difference. Raises: ClientError."""
        depth = next(at for at, token in enumerate(self.tokens) if token.kind != "(")
        if self.tokens[depth].kind == "*":
            for kind in [*"(" * depth, "*", *")" * depth]:
                self.expect(kind)
            found: Draft | None = Everything()
        else:
            found = self.expression(-1) if self.token.kind else None
        if self.token.kind == "=>[":
            self.take()
            found = self._nearest(finished(found or Everything()))
            if self.token.kind == "=>":
                found = self.modified(found)
        return self.done(found)

    def alternative(self, left: Draft | None, *, is_text: bool) -> Draft | None:
        """All alternatives.

        Where attributes are asked for something, unions are Redis's: in `one|two|three @name:four` there has to be a
        four, but not in `one|two @name:three`; and texts behind attributes are a union of their own.
        Those unions nest without a limit, so a list is their stack: compiled code would overflow the real one.
        """
        strength, is_first = self.strengths["|"], True
        outer: list[tuple[Draft | None, int]] = []
        while self.token.kind == "|" or len(outer) > 0:
            if self.token.kind == "|":
                self.take()
                questions = self.questions
                right = self.expression(strength if is_first or not is_text else self.strengths["field"])
            else:
                inner = left
                left, questions = outer.pop()
                right, is_text, is_first = self.continued(inner, strength, questions), False, False
            if not is_first and not is_text and self.token.kind == "|" and self.questions == questions:
                outer.append((left, questions))
                left, is_text, is_first = right, True, True
            else:
                left = self.joined(left, right, is_union=True)
                is_text, is_first = is_text and self.questions == questions, False
        return left

    # -- parameters

    def parameter(self, name: str) -> str:
        """A parameter's value; empty if there is none, for which the query is refused later."""
        value = self.options.parameters.get(name.encode(errors="surrogateescape"))
        if value is None:
            self.refuse(f"No such parameter `{name}`")
            return ""
        return value.decode(errors="surrogateescape")

    def value_of(self, token: Token) -> str:
        text = token.text or ""
        return self.parameter(text) if token.kind == "parameter" else text

    def number_of(self, number: Number) -> float:
        if isinstance(number.value, float):
            return number.value
        text = self.parameter(number.value)
        value = _number_in(text, (0.0, *_ENDLESS))
        if value is None:
            self.refuse(f"Invalid numeric value ({text}) for parameter `{number.value}`")
            return 0.0
        return -value if number.is_negative else value

    def bound_of(self, number: Number, endless: float) -> float:
        """The same for an end of a range, which may be endless in one direction."""
        if isinstance(number.value, float):
            return number.value
        text = self.parameter(number.value).removeprefix("(")
        value = _number_in(text, _ENDLESS) if text else 0.0
        value = -value if value and number.is_negative else value
        if value is None or value == -endless:
            self.refuse(f"Bad {'lower' if endless < 0 else 'upper'} range: {text}")
            return 0.0
        return value

    # -- texts

    def term(self, text: str, *, is_verbatim: bool = False) -> Term:
        if not text and self.fields is not self.options.fields:
            self.check_emptiness(self.fields or ())
        return super().term(text, is_verbatim=is_verbatim or not text)

    def check_emptiness(self, names: tuple[bytes, ...]) -> None:
        """Refuses to look for an empty text where there are none."""
        if not any(each.has_empty for each in self.definition.attributes if each.name in names):
            self.refuse("Use `INDEXEMPTY` in field creation in order to index and query for empty strings")

    def word(self, token: Token) -> Term | None:
        text = token.text or ""
        return None if lower_case(text) in self.stop_words else self.term(text)

    def number(self, token: Token) -> Term:
        return self.term(token.text or "", is_verbatim=True)

    def placeholder(self, token: Token) -> Term:
        """`$name`."""
        text = self.value_of(token)
        return self.term(text, is_verbatim=strtod(text.encode(errors="surrogateescape")) is not None)

    def quoted(self, token: Token) -> Phrase | Nothing:
        words = _QUOTED_WORD.findall(token.text or "")
        if not words:
            return Nothing()
        return Phrase(tuple([self.term(word, is_verbatim=True) for word in words]), self.fields)

    def affix(self, token: Token, *, is_tag: bool = False) -> Affix:
        text = token.text or ""
        if text[0] == "$":
            value = self.parameter(text[1:])
            text = value if is_tag else lower_case(value)
        elif text[0] in "\"'":
            text = text[1:-1]
        return Affix(unescaped(text), token.kind != "prefix", token.kind != "suffix", self.fields)

    def wildcard(self, token: Token) -> Wildcard:
        text = token.text or ""
        return Wildcard(self.parameter(text[1:]) if text[0] == "$" else text, self.fields)

    def fuzzy_text(self) -> str:
        return unescaped(self.value_of(self.expect(*_VALUES)))

    def unclosed(self, token: Token) -> Draft:
        """A quote without a second one."""
        if self.token.kind == "parameter":
            self.take()
        raise self.misplaced()

    def modifier_value(self) -> str:
        token = self.expect(*_VALUES)
        value = self.value_of(token)
        if self.refusal is not None and not value and token.kind == "parameter":
            raise self.refusal
        return value

    # -- attributes

    def attribute(self, token: Token) -> Attribute:
        """Raises: ClientError."""
        self.questions += 1
        name = unescaped(token.text or "")
        found = self.definition.attribute(name.encode(errors="surrogateescape"))
        if found is None:
            raise self.error("Unknown field", token)
        return found

    def check(self, token: Token, attribute: Attribute, kind: Kind) -> None:
        """Refuses to ask an attribute for what it does not have. Raises: ClientError."""
        if attribute.kind != kind:
            raise self.error(f"Expected a {kind.name} field", token)

    def field(self, token: Token) -> Draft | None:
        """`@name:` or `@one|two:`, and what is asked of it."""
        attribute = self.attribute(token)
        if self.token.kind in _COMPARISONS:
            return self._compared(token, attribute)
        names = [attribute.name]
        while self.token.kind == "|":
            self.check(token, attribute, Kind.TEXT)
            self.take()
            token = self.expect(*_WORDS, "number", "size")
            attribute = self.attribute(token)
            names.append(attribute.name)
        if len(names) > 1:
            self.check(token, attribute, Kind.TEXT)
        self.expect(":")
        if len(names) == 1 and self.token.kind == "{":
            return self._tags(token, attribute)
        if len(names) == 1 and self.token.kind == "[":
            return self._bracket(token, attribute)
        outside, self.operands = self.operands, _TEXTS
        found = self.within(names, _FIELD_STRENGTH)
        self.operands = outside
        self.check(token, attribute, Kind.TEXT)
        return found

    def missing(self, token: Token) -> Draft | None:
        """`ismissing(@name)`, or a plain word."""
        if self.token.kind != "(":
            return self.word(token)
        self.take()
        token = self.expect("field")
        attribute = self.attribute(token)
        self.expect(")")
        if not attribute.has_missing:
            raise self.error("'ismissing' requires defining the field with 'INDEXMISSING'", token)
        return Missing(attribute.name)

    def _tags(self, token: Token, attribute: Attribute) -> Tags:
        """`{one|two*|w'thr?e'}`."""
        values: list[Term | Affix | Wildcard] = []
        written: list[tuple[str, ...]] = []
        while self.token.kind == ("|" if values else "{"):
            self.take()
            value, words = self._tag()
            values.append(value)
            written.append(words)
        self.expect("}")
        self.check(token, attribute, Kind.TAG)
        self._tagged += (attribute.name,)
        if ("",) in written:
            self.check_emptiness(self._tagged)
        return Tags(attribute.name, tuple(values), written=tuple(written))

    def _tag(self) -> tuple[Term | Affix | Wildcard, tuple[str, ...]]:
        token = self.expect(*_VALUES, *_AFFIXES, "wildcard")
        if token.kind in _AFFIXES:
            affix = self.affix(token, is_tag=True)
            return affix, (affix.text,)
        if token.kind == "wildcard":
            wildcard = self.wildcard(token)
            return wildcard, (wildcard.pattern,)
        words = [self.value_of(token)]
        while self.token.kind in _VALUES:
            words.append(self.value_of(self.take()))
        if len(words) > 1:
            words = [lower_case(unescaped(word)) for word in words]
        return Term(" ".join(map(unescaped, words))), tuple(words)

    # -- numbers

    def signed_number(self, *, is_excluded: bool = False) -> Number:
        """Raises: ClientError."""
        is_negative = False
        while self.token.kind == "-":
            self.take()
            is_negative = not is_negative
        token = self.expect("number", "size", "parameter")
        if token.kind == "parameter":
            return Number(token.text or "", is_negative, is_excluded)
        value = float(token.text or "")
        return Number(-value if is_negative else value, False, is_excluded)

    def _compared(self, token: Token, attribute: Attribute) -> Draft:
        """`@name>=5` and the like."""
        comparison = self.take().kind
        number = self.signed_number()
        self.check(token, attribute, Kind.NUMERIC)
        value, name = self.number_of(number), attribute.name
        if comparison[0] == "<":
            return Range(name, -inf, value, excludes_high=comparison == "<")
        if comparison[0] == ">":
            return Range(name, value, inf, excludes_low=comparison == ">")
        equal = Range(name, value, value)
        return Not(equal, fields=self.fields) if comparison == "!=" else equal

    def _bracket(self, token: Token, attribute: Attribute) -> Draft:
        """`[…]`: a range of numbers, a circle, a shape, or what is near a vector."""
        self.expect("[")
        if self.token.kind in _WORDS:
            return self._relation(token, attribute)
        numbers: list[Number] = []
        while len(numbers) < 2 and (not numbers or self.token.kind != "]"):
            is_excluded = self.token.kind == "("
            if is_excluded:
                self.take()
            numbers.append(self.signed_number(is_excluded=is_excluded))
        if self.token.kind != "]" and not any(number.is_excluded for number in numbers):
            numbers.append(self.signed_number())
            unit = self.expect(*_VALUES)
            self.expect("]")
            self.check(token, attribute, Kind.GEO)
            longitude, latitude, radius = map(self.number_of, numbers)
            return self.circle(attribute.name, longitude, latitude, radius, self.value_of(unit))
        if len(numbers) == 1 and numbers[0].is_excluded:
            raise self.misplaced()
        self.expect("]")
        self.check(token, attribute, Kind.NUMERIC)
        if len(numbers) == 1:
            value = self.number_of(numbers[0])
            return self.range(attribute.name, value, value, False, False)
        low, high = numbers
        ends = self.bound_of(low, -inf), self.bound_of(high, inf)
        return self.range(attribute.name, *ends, low.is_excluded, high.is_excluded)

    def _relation(self, token: Token, attribute: Attribute) -> Draft:
        """`[WITHIN $shape]` or `[VECTOR_RANGE 0.5 $vector]`."""
        command = self.take()
        name = (command.text or "").upper()
        if self.token.kind == "parameter" and self.tokens[self.at + 1].kind == "]":
            parameter = self.take()
            if name not in _RELATIONS:
                raise ClientError(f"Syntax error: Expecting a geoshape predicate at offset {self.offset(parameter)}")
            self.expect("]")
            self.check(token, attribute, Kind.GEOSHAPE)
            return Shape(attribute.name, name, self.value_of(parameter))
        radius, vector = self.signed_number(), self.expect("parameter")
        if name != "VECTOR_RANGE":
            raise self.error("Syntax error: expecting vector similarity range command", command)
        self.expect("]")
        self.check(token, attribute, Kind.VECTOR)
        value = self.value_of(vector).encode(errors="surrogateescape")
        return Near(attribute.name, self.number_of(radius), value, parameter=vector.text or "")

    # -- vectors

    def _nearest(self, node: Node) -> Nearest:
        """`KNN 10 @name $vector EF_RUNTIME 5 AS distance]`."""
        command, count = self.expect(*_WORDS), self.expect("size", "parameter")
        token = self.expect("field")
        attribute, vector = self.attribute(token), self.expect("parameter")
        self.check(token, attribute, Kind.VECTOR)
        if (command.text or "").upper() != "KNN":
            raise self.error("Syntax error: Expecting Vector Similarity command", command)
        options, modifiers = [], PLAIN
        while self.token.kind in ("word", "ismissing", "quoted"):
            options.append((self.take().text or "", self.value_of(self.expect(*_VALUES))))
        if self.token.kind == "as":
            self.take()
            name = self.value_of(self.expect(*_VALUES))
            modifiers = Modifiers(distance_name=name.encode(errors="surrogateescape"))
        self.expect("]")
        value = self.value_of(vector).encode(errors="surrogateescape")
        size = self.size_of(count)
        return Nearest(node, attribute.name, size, value, tuple(options), modifiers, vector.text or "")

    def size_of(self, token: Token) -> int:
        text = self.value_of(token)
        if not _SIZE.fullmatch(text):
            self.refuse(f"Invalid numeric value ({text}) for parameter `{token.text}`")
            return 0
        return int(text)


_OPERANDS: Final[Operands] = {
    "word": Grammar2.word,
    "as": Grammar2.word,
    "number": Grammar2.number,
    "size": Grammar2.number,
    "parameter": Grammar2.placeholder,
    "quoted": Grammar2.quoted,
    '"': Grammar2.unclosed,
    "prefix": Grammar2.affix,
    "suffix": Grammar2.affix,
    "infix": Grammar2.affix,
    "wildcard": Grammar2.wildcard,
    "%": Grammar.fuzzy,
    "-": Grammar.negated,
    "~": Grammar.optional,
    "(": Grammar.parenthesized,
    "ismissing": Grammar2.missing,
    "field": Grammar2.field,
}
_TEXTS: Final[Operands] = {kind: read for kind, read in _OPERANDS.items() if kind != "field"} | {
    "ismissing": Grammar2.word
}
"""What may be within `@name:`."""
