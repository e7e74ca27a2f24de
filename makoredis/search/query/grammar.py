"""What all dialects of the query language have in common.

An operand goes on for as long as the next token is stronger than what is before the operand: if `|` is stronger than
two nodes side by side, `a b|c` is `a (b|c)`, else it is `(a b)|c`. Both sets of strengths are odd, and a group takes in
what comes next to it: `(a b) => {$slop: 1} c` is one group of three. All that is as in Redis, as scores, slops and what
is found depend on it.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache
from typing import Any, ClassVar, Final, TypeAlias

from makoredis.base.errors import ClientError, printable
from makoredis.search.definition import Definition, Kind
from makoredis.search.query.nodes import (
    PLAIN,
    Circle,
    Fuzzy,
    Intersection,
    Modifiers,
    Near,
    Nearest,
    Node,
    Not,
    Nothing,
    Optional,
    Range,
    Term,
    Union,
)
from makoredis.search.query.options import QueryOptions
from makoredis.search.query.tokens import ESCAPABLE, Token, tokenize
from makoredis.search.words import lower_case, stop_words_of
from resp.numbers import strtod

TOO_DEEP: Final = "Parser stack overflow. Try moving nested parentheses more to the left"
_DEPTH_MAX: Final = 200
"""So deep expressions may be within each other."""
_ESCAPE: Final = re.compile(rf"\\({ESCAPABLE})")
_INTEGER: Final = re.compile(r"[+-]?[0-9]{1,18}")
_BOOLEANS: Final = {"true": True, "1": True, "false": False, "0": False}
_VECTOR_OPTIONS: Final = (
    *("ef_runtime", "epsilon", "hybrid_policy", "batch_size"),
    *("search_window_size", "search_buffer_capacity", "use_search_history"),
)
_UNITS: Final = ("m", "km", "mi", "ft")
_TEXTS: Final = (Kind.TEXT, Kind.TAG)
_NAMES: Final = ("weight", "slop", "inorder", "phonetic")
_modifiers: Callable[..., Modifiers] = lru_cache(16)(Modifiers)
"""A frozen dataclass takes long to build, and nearly all requests need the same two."""


class Group:
    """An intersection or a union that may still grow."""

    def __init__(
        self, is_union: bool, nodes: list[Node], modifiers: Modifiers, fields: tuple[bytes, ...] | None
    ) -> None:
        self.is_union = is_union
        self.nodes = nodes
        self.modifiers = modifiers
        self.fields = fields


Draft: TypeAlias = Node | Group
"""A node, or what will be one."""
Operands: TypeAlias = Mapping[str, Callable[[Any, Token], Draft | None]]
"""By kind of the first token, what reads an operand. It returns None if there are only stop words."""


def finished(draft: Draft) -> Node:
    if isinstance(draft, Group):
        return (Union if draft.is_union else Intersection)(tuple(draft.nodes), draft.modifiers, draft.fields)
    return draft


def unescaped(text: str) -> str:
    return _ESCAPE.sub(r"\1", text) if "\\" in text else text


def fault_of_circle(circle: Circle) -> str | None:
    """What is wrong with it, if something is."""
    if circle.unit not in _UNITS:
        return "Invalid GeoFilter unit"
    if abs(circle.latitude) > 90 or abs(circle.longitude) > 180:
        return "Invalid GeoFilter lat/lon"
    return "Invalid GeoFilter radius" if circle.radius <= 0 else None


class Grammar:
    """Reads one query.

    Attributes:
        token: the next one.
        fields: where words may be, here; None: anywhere.
        operands: those that may be here.
        questions: how many attributes were asked for something.
    """

    language: ClassVar[str]
    strengths: ClassVar[Mapping[str, int]]
    """By kind of token, those that may follow an operand. `=>` gives it modifiers, `=>[` ends a query, `|` begins an
    alternative, all others an operand that has to be met, too."""
    side_by_side: ClassVar[int]
    """The strength of two operands next to each other."""
    joins_right: ClassVar[bool]
    """Whether a group takes in what is on its left, too."""

    def __init__(self, text: bytes, definition: Definition, options: QueryOptions, operands: Operands) -> None:
        self.text = text.decode(errors="surrogateescape")
        self.definition = definition
        self.options = options
        self.stop_words = frozenset[str]() if options.keeps_stop_words else stop_words_of(definition)
        self.tokens = self.tokenized()
        self.at = 0
        self.token = self.tokens[0]
        self.fields = options.fields
        self.operands = operands
        self.word_modifiers = _modifiers(language=options.language, expander=options.expander)
        self.group_modifiers = _modifiers(slop=options.slop, is_in_order=options.is_in_order)
        self.refusal: ClientError | None = None
        self.questions = 0
        self._depth = 0

    def tokenized(self) -> list[Token]:
        return tokenize(self.text, self.language)

    def query(self) -> Node:
        """Reads all of it. Raises: ClientError."""
        return self.done(self.expression(-1) if self.token.kind else None)

    def done(self, found: Draft | None) -> Node:
        """The query's meaning, if nothing is behind it. Raises: ClientError."""
        if self.token.kind:
            raise self.misplaced()
        if self.refusal is not None:
            raise self.refusal
        return Nothing() if found is None else finished(found)

    def take(self) -> Token:
        """The next token; it is passed."""
        token = self.token
        self.at += 1
        self.token = self.tokens[self.at]
        return token

    def expect(self, *kinds: str) -> Token:
        """The next token, which has to be of such a kind. Raises: ClientError."""
        if self.token.kind not in kinds:
            raise self.misplaced()
        return self.take()

    def refuse(self, text: str) -> None:
        """Something is wrong with a value. The error is raised only if the query is right otherwise."""
        self.refusal = self.refusal or ClientError(text)

    def misplaced(self) -> ClientError:
        """For the next token."""
        return self.error("Syntax error", self.token)

    def error(self, text: str, token: Token) -> ClientError:
        """An error text with where it happened. Marks are not shown, but what was before them."""
        at = self.tokens.index(token)
        near = next((each.text for each in reversed(self.tokens[: at + 1]) if each.text is not None), "")
        return ClientError(f"{text} at offset {self.offset(token)} near {near}")

    def offset(self, token: Token) -> int:
        """By byte, where it begins."""
        return len(self.text[: token.position].encode(errors="surrogateescape"))

    # -- expressions

    def expression(self, strength: int) -> Draft | None:
        """Reads operands, as long as what comes is stronger. Raises: ClientError."""
        self._depth += 1
        if self._depth > _DEPTH_MAX:
            raise ClientError(TOO_DEEP)
        read = self.operands.get(self.token.kind)
        if read is None:
            raise self.misplaced()
        questions = self.questions
        found = self.continued(read(self, self.take()), strength, questions)
        self._depth -= 1
        return found

    def continued(self, left: Draft | None, strength: int, questions: int) -> Draft | None:
        """An operand with what belongs to it, as far as that is stronger.

        Args:
            questions: how many there were before the operand.
        """
        while self.strengths.get(self.token.kind, -1) > strength:
            if self.token.kind == "=>":
                left = self.modified(left)
            elif self.token.kind == "=>[":
                if strength >= 0 or self._depth > 1:
                    raise self.misplaced()
                break
            elif self.token.kind == "|":
                left = self.alternative(left, is_text=self.questions == questions)
            else:
                left = self.joined(left, self.expression(self.side_by_side), is_union=False)
        return left

    def alternative(self, left: Draft | None, *, is_text: bool) -> Draft | None:
        """`|`, and what is behind it."""
        self.expect("|")
        return self.joined(left, self.expression(self.strengths["|"]), is_union=True)

    def joined(self, left: Draft | None, right: Draft | None, *, is_union: bool) -> Draft | None:
        """Both, or either; of a group, if one of them is."""
        if left is None or right is None:
            return right if left is None else left
        for group, other in ((left, right), (right, left)) if self.joins_right else ((left, right),):
            if isinstance(group, Group) and group.is_union is is_union and group.fields is self.fields:
                group.nodes.append(finished(other))
                return group
        return self.group([finished(left), finished(right)], is_union=is_union)

    def group(self, nodes: list[Node], *, is_union: bool = False) -> Group:
        return Group(is_union, nodes, PLAIN if is_union else self.group_modifiers, self.fields)

    def range(self, name: bytes, low: float, high: float, excludes_low: bool, excludes_high: bool) -> Range:
        if low > high and any(each.kind in _TEXTS and not each.has_empty for each in self.definition.attributes):
            self.refuse(f"Invalid numeric range (min > max): @{printable(name)}:[{low:f} {high:f}]")
        return Range(name, low, high, excludes_low, excludes_high)

    def circle(self, name: bytes, longitude: float, latitude: float, radius: float, unit: str) -> Circle:
        circle = Circle(name, longitude, latitude, radius, unit.lower())
        if (fault := fault_of_circle(circle)) is not None:
            self.refuse(fault)
        return circle

    def within(self, names: Sequence[bytes], strength: int) -> Draft | None:
        """An operand whose words have to be in one of these attributes."""
        outside = self.fields
        self.fields = tuple(
            [
                attribute.name
                for attribute in self.definition.attributes
                if attribute.name in names
                and attribute.kind == Kind.TEXT
                and attribute.is_searchable
                and (outside is None or attribute.name in outside)
            ]
        )
        found = self.expression(strength)
        self.fields = outside
        return found

    # -- operands

    def parenthesized(self, token: Token) -> Draft | None:
        found = self.expression(-1)
        self.expect(")")
        return found

    def negated(self, token: Token) -> Draft | None:
        found = self.expression(self.strengths["-"])
        return None if found is None else Not(finished(found), fields=self.fields)

    def optional(self, token: Token) -> Draft | None:
        found = self.expression(self.strengths["~"])
        return None if found is None else Optional(finished(found), fields=self.fields)

    def term(self, text: str, *, is_verbatim: bool = False) -> Term:
        text = lower_case(unescaped(text))
        return Term(text, self.fields, is_verbatim or self.options.is_verbatim, self.word_modifiers)

    def fuzzy(self, token: Token) -> Draft:
        """A word between as many `%` as may be changed of it."""
        distance = 1
        while distance < 3 and self.token.kind == "%":
            self.take()
            distance += 1
        text = self.fuzzy_text()
        for _ in range(distance):
            self.expect("%")
        return Fuzzy(lower_case(text), distance, self.fields, finds_empty=self.options.dialect > 1)

    def fuzzy_text(self) -> str:
        """The word of it, without escapes. Raises: ClientError."""
        raise NotImplementedError

    # -- modifiers

    def modified(self, draft: Draft | None) -> Draft | None:
        """`=> {$name: value; …}`."""
        self.expect("=>")
        self.expect("{")
        while self.token.kind in ("parameter", ";"):
            if self.token.kind == "parameter":
                name = self.take()
                self.expect(":")
                draft = self._modified_by(draft, name.text or "", self.modifier_value())
                if self.token.kind != "}":
                    self.expect(";")
            else:
                self.take()
        self.expect("}")
        return draft

    def modifier_value(self) -> str:
        """Raises: ClientError."""
        raise NotImplementedError

    def _modified_by(self, draft: Draft | None, name: str, value: str) -> Draft | None:
        if draft is None:
            return None
        modifiers, option = draft.modifiers, name.lower()
        weight = strtod(value.encode(errors="surrogateescape")) if option == "weight" else None
        if weight is not None and weight >= 0:
            modifiers = replace(modifiers, weight=weight)
        elif option == "slop" and _INTEGER.fullmatch(value) and int(value) >= -1:
            modifiers = replace(modifiers, slop=int(value))
        elif option == "inorder" and value.lower() in _BOOLEANS:
            modifiers = replace(modifiers, is_in_order=_BOOLEANS[value.lower()] or self.options.is_in_order)
        elif option == "phonetic" and value.lower() in _BOOLEANS:
            modifiers = replace(modifiers, has_phonetics=_BOOLEANS[value.lower()])
        elif option == "yield_distance_as" and value and isinstance(draft, Near | Nearest):
            given = modifiers.distance_name.decode(errors="surrogateescape")
            if given and given.lower() != f"__{draft.field.decode(errors='surrogateescape')}_score".lower():
                raise ClientError(f"Distance field was specified twice for vector query: {given} and {value}")
            modifiers = replace(modifiers, distance_name=value.encode(errors="surrogateescape"))
        elif option in _VECTOR_OPTIONS and value and isinstance(draft, Near | Nearest):
            return replace(draft, options=(*draft.options, (name, value)))
        elif not value or option in _NAMES:
            raise ClientError(f"Invalid value ({value}) for `{name}`")
        else:
            raise ClientError(f"Invalid attribute {name}")
        if isinstance(draft, Group):
            draft.modifiers = modifiers
            return draft
        return replace(draft, modifiers=modifiers)
