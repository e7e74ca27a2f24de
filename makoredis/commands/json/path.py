"""JSONPath, as RedisJSON has it: finds places in a document, or computes something from what is there.

The text is compiled once, by recursive descent, into selectors and expressions (`selectors`). The dialect is older than
RFC 9535 and differs in what names may be made of, in operators, and in that a path may stand in an expression:
`$.price * 2`.
"""

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Final, TypeVar

from makoredis.base.errors import ClientError
from makoredis.commands.json.operators import FUNCTIONS, NOTHING, OPERATORS, Results
from makoredis.commands.json.selectors import (
    Expression,
    Found,
    Path,
    Search,
    Selector,
    applied,
    condition,
    constant,
    elements,
    every,
    filtered,
    members,
    minus,
    negated,
    operations,
    plus,
    slice_of,
)  # fmt: skip
from makoredis.data.effects.documents import Place
from makoredis.data.json_text import INT64_END, Json
from makoredis.data.values import Document

NESTING_MAX: Final = 64
"""How many brackets of a path may be inside each other."""
_KEPT: Final = 1024
_KEPT_LENGTH_MAX: Final = 1000
"""So many compiled paths are kept, if their text is not longer."""

_Item = TypeVar("_Item")

_OR, _AND, _NOT, _COMPARE, _ADD, _MULTIPLY = range(6)
"""How tightly operators bind."""
_TIGHTNESS: Final = {
    **dict.fromkeys(OPERATORS, _COMPARE),
    **{"||": _OR, "&&": _AND, "+": _ADD, "-": _ADD, "*": _MULTIPLY, "/": _MULTIPLY, "%": _MULTIPLY},
}

_NAME = re.compile(r"[-A-Za-z0-9_`+#%$^/:]+")
_STRING = re.compile(r""""((?:[^"\\]|\\["\\])*)"|'((?:[^'\\]|\\['\\])*)'""")
_INTEGER = re.compile(r"-?(?:[1-9][0-9]*|[0-9])")
_NUMBER = re.compile(r"-?(?:[1-9][0-9]*|[0-9])(?:\.[0-9]+)?")
_SLICE = re.compile(r"(-?[0-9]+)? *: *(-?[0-9]+)? *(?:: *([1-9][0-9]*)?)?")
_WORD_OPERATOR = r"(?:in|nin|subsetof|anyof|noneof|sizeof|size|empty)(?![A-Za-z0-9_])"
_OPERATOR = re.compile(rf"\|\||&&|[<>=!]=|=~|[<>]|[-+*/%]|{_WORD_OPERATOR}")
_SIGN = re.compile(r"[-+](?![0-9])")
_CONSTANT = re.compile(r"true|false|null")
_FUNCTION = re.compile(r"([A-Za-z][A-Za-z0-9_]*) *\(")
_METHOD = re.compile(r" *\. *([A-Za-z][A-Za-z0-9_]*) *\(")
_CONSTANTS: Final = {"true": True, "false": False, "null": None}


class _Parser:
    """Reads a path by recursive descent; `at` is where it is."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.at = 0
        self.nesting = 0

    def query(self) -> Expression:
        """The whole text."""
        expression = self.operation(_ADD)
        self.space()
        if self.at < len(self.text):
            raise self.fail("EOI")
        return expression

    def fail(self, expected: str) -> ClientError:
        at = self.at
        return ClientError(
            f"Error occurred at position {at}, Error at position {at}: expected one of the following: {expected}"
        )

    def space(self) -> None:
        while self.text.startswith(" ", self.at):
            self.at += 1

    def take(self, token: str) -> bool:
        """Passes over spaces, and the token if it is there."""
        self.space()
        found = self.text.startswith(token, self.at)
        self.at += len(token) * found
        return found

    def need(self, token: str) -> None:
        if not self.take(token):
            raise self.fail(f"'{token}'")

    def match(self, pattern: "re.Pattern[str]") -> "re.Match[str] | None":
        """Passes over what the pattern finds here."""
        found = pattern.match(self.text, self.at)
        if found is not None:
            self.at = found.end()
        return found

    def opens(self) -> None:
        """A bracket was taken."""
        self.nesting += 1
        if self.nesting > NESTING_MAX:
            raise ClientError(f"Error occurred at position 0, JSONPath nesting too deep (max depth {NESTING_MAX})")

    def closes(self, token: str) -> None:
        self.need(token)
        self.nesting -= 1

    # -- paths

    def path(self, is_from_root: bool) -> Path:
        """What stands behind `$` or `@`."""
        selectors: list[Selector | None] = []
        keys: Place | None = ()
        if not _OPERATOR.match(self.text, self.at) and (name := self.match(_NAME)):
            selectors, keys = [members([name[0]])], (name[0],)
        elif self.text.startswith("*", self.at):
            selectors, keys = [self.star()], None
        while (step := self.step()) is not None:
            found, key = step
            selectors += found
            keys = None if keys is None or key is None else (*keys, key)
        return Path(selectors, keys, is_from_root)

    def star(self) -> Selector:
        self.need("*")
        return every

    def step(self) -> tuple[list[Selector | None], str | int | None] | None:
        """The next selectors, and their name or index if they have only one; None at the path's end."""
        if _METHOD.match(self.text, self.at):
            return None
        down: list[Selector | None] = []
        if self.take(".."):
            down = [None]
        elif not self.take(".") and not self.text.startswith("[", self.at):
            return None
        if self.take("["):
            self.opens()
            selector, key = self.bracket()
            self.closes("]")
        elif self.text.startswith("*", self.at):
            selector, key = self.star(), None
        elif name := self.match(_NAME):
            selector, key = members([name[0]]), name[0]
        else:
            raise self.fail("<string>, '*', '['")
        return [*down, selector], None if down else key

    def bracket(self) -> tuple[Selector, str | int | None]:
        """What stands between brackets."""
        self.space()
        if self.text.startswith("*", self.at):
            return self.star(), None
        if self.take("?"):
            return filtered(condition(self.operation(_OR))), None
        if bounds := self.match(_SLICE):
            start, end, step = [None if bound is None else _saturated(bound) for bound in bounds.groups()]
            return slice_of(start or 0, end, step or 1), None
        if self.text.startswith(("'", '"'), self.at):
            names = self.listed(self.string)
            return members(names), names[0] if len(names) == 1 else None
        indexes = self.listed(self.integer)
        return elements(indexes), indexes[0] if len(indexes) == 1 else None

    def listed(self, read: Callable[[], _Item]) -> list[_Item]:
        """One thing or several, with commas between them."""
        found = [read()]
        while self.take(","):
            self.space()
            found.append(read())
        return found

    def string(self) -> str:
        found = self.match(_STRING)
        if found is None:
            raise self.fail("<string>")
        return re.sub(r"\\(.)", r"\1", found[1] if found[2] is None else found[2])

    def integer(self) -> int:
        found = self.match(_INTEGER)
        if found is None:
            raise self.fail("'<number>[,<number>,...]', '<string>[,<string>,...]', ['start:end:steps'], '*', '?'")
        return _saturated(found[0])

    # -- expressions

    def operation(self, tightness: int) -> Expression:
        """Operands with operators that bind at least so tightly."""
        self.space()
        is_condition = tightness <= _NOT and self.text.startswith("!", self.at)
        first = self.negation() if is_condition else self.operand()
        rest: list[tuple[str, Expression]] = []
        while name := self.operator(tightness):
            second = self.operation(_TIGHTNESS[name] + 1)
            if _TIGHTNESS[name] <= _AND:
                second = condition(second)
            rest.append((name, second))
        return operations(first, rest) if rest else first

    def operator(self, tightness: int) -> str | None:
        """The next operator, if it binds at least so tightly."""
        self.space()
        found = _OPERATOR.match(self.text, self.at)
        if found is None or _TIGHTNESS[found[0]] < tightness:
            return None
        self.at = found.end()
        return found[0]

    def negation(self) -> Expression:
        """`!`, any number of times, and a condition."""
        is_negated = False
        while self.take("!"):
            is_negated = not is_negated
        test = condition(self.operation(_COMPARE))
        return negated(test) if is_negated else test

    def operand(self) -> Expression:
        """One value with its sign."""
        self.space()
        sign = self.match(_SIGN)
        self.space()
        value = self.value()
        return value if sign is None else applied(minus if sign[0] == "-" else plus, [value])

    def value(self) -> Expression:
        """One value, and what is asked of it."""
        if self.take("("):
            self.opens()
            expression = self.operation(_OR)
            self.closes(")")
            return expression
        expression = self.term()
        if self.take("~"):
            return applied(FUNCTIONS["keys"][1], [expression])
        before = self.nesting
        while method := self.match(_METHOD):
            expression = self.call(method[1], [expression])
            self.opens()
        self.nesting = before
        return expression

    def term(self) -> Expression:
        if self.text.startswith(("$", "@"), self.at):
            self.at += 1
            return self.path(self.text[self.at - 1] == "$")
        if function := self.match(_FUNCTION):
            return self.call(function[1], [])
        return constant(self.literal())

    def call(self, name: str, arguments: list[Expression]) -> Expression:
        """A function whose `(` was taken. With a wrong number of arguments, or unknown, it gives nothing."""
        self.opens()
        if not self.take(")"):
            arguments += self.listed(lambda: self.operation(_ADD))
            self.need(")")
        self.nesting -= 1
        count, compute = FUNCTIONS.get(name, (0, None))
        is_right = count == len(arguments) or count < 0 < len(arguments)
        return constant(NOTHING) if compute is None or not is_right else applied(compute, arguments)

    def literal(self) -> Json:
        """A number, a string, a constant, or an array or object of such."""
        self.space()
        if found := self.match(_NUMBER):
            number = float(found[0])
            return number if "." in found[0] or abs(number) >= INT64_END else int(found[0])
        if found := self.match(_CONSTANT):
            return _CONSTANTS[found[0]]
        if self.take("["):
            return self.container("]", self.literal)
        if self.take("{"):
            return dict(self.container("}", self.member))
        return self.string()

    def container(self, end: str, read: Callable[[], _Item]) -> list[_Item]:
        self.opens()
        self.space()
        found = [] if self.text.startswith(end, self.at) else self.listed(read)
        self.closes(end)
        return found

    def member(self) -> tuple[str, Json]:
        name = self.string()
        self.need(":")
        return name, self.literal()


def _saturated(digits: str) -> int:
    """An index; what has more than 64 bits is as good as the largest that has not."""
    if len(digits) < 19:
        return int(digits)
    return -INT64_END if digits[0] == "-" else INT64_END - 1


class Query:
    """What a client gave as a path.

    Attributes:
        text: as it was given.
        is_legacy: whether it is of the older kind, which means one value and not all that match.
        path: None if it computes something; only reading commands take that.
    """

    __slots__ = ("expression", "is_legacy", "path", "text")

    def __init__(self, text: str) -> None:
        self.text = text
        self.is_legacy = not _IS_JSONPATH.match(text)
        rooted = text if not self.is_legacy else "$" if text == "." else f"${text}" if text[:1] == "." else f"$.{text}"
        self.expression = _Parser(rooted).query()
        expression = self.expression
        self.path = expression if isinstance(expression, Path) and expression.is_from_root else None

    @property
    def is_root(self) -> bool:
        return self.path is not None and not self.path.selectors

    def find(self, document: Document) -> list[Found]:
        """All that matches, and where.

        Raises: ClientError if this is no path, or takes too long.
        """
        if self.path is None:
            raise ClientError("ERR computed/projection expressions are only supported by JSON.GET/JSON.MGET/JSON.RESP")
        return self.path.find(document.root, Search(document))

    def find_new(self, document: Document) -> list[Place]:
        """The places of members that could be added, for a path that leads nowhere.

        Raises: ClientError if such a path names no single member.
        """
        path = self.path
        if path is None or path.keys is None:
            raise ClientError("Err wrong static path")
        *way, last = path.keys
        if isinstance(last, int):
            raise ClientError("ERR array index out of range")
        parents = Path(path.selectors[:-1], tuple(way), True).find(document.root, Search(document))
        return [(*place, last) for place, value in parents if type(value) is dict and last not in value]

    def values(self, document: Document) -> list[Json]:
        """All values that match or are computed."""
        if self.path is not None:
            return [value for _, value in self.find(document)]
        result = self.expression(document.root, Search(document))
        if isinstance(result, Results):
            return result
        return [] if result is NOTHING else [result]


_IS_JSONPATH = re.compile(r"\$(?:$|[.\[~])|\(|[-+] *(?:\$(?:$|[.\[~])|\()|[A-Za-z_][A-Za-z0-9_]* *\(")
"""All else is of the older kind, also `$name`."""

_cached_query = lru_cache(_KEPT)(Query)


def parse_query(text: str) -> Query:
    """Compiles a path. Raises: ClientError that says where it is wrong."""
    return _cached_query(text) if len(text) <= _KEPT_LENGTH_MAX else Query(text)
