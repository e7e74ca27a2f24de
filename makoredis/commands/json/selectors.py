"""What JSONPaths are made of: selectors, which find children of a value, and expressions, which compute something.

A path is applied from the root on, selector by selector, to all that was found so far. Left out is what could run for
ever: whatever a client sends, a search ends after a number of steps that is in proportion to the document.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

from makoredis.base.errors import ClientError
from makoredis.commands.json.operators import NOTHING, OPERATORS, Nodes, Operand, Results, is_number, steps
from makoredis.data.effects.documents import Place
from makoredis.data.json_text import Json, encode
from makoredis.data.values import Document

Found = tuple[Place, Json]
"""A value, and where it is."""

STEPS_MIN: Final = 2_000_000
STEPS_PER_BYTE: Final = 4
"""How many steps a search may take, each of about 1 µs: so many for any document, and so many more for each byte of its
text. To look at everything in it, with several conditions, takes up to two for each byte."""
_KEYS_PER_STEP: Final = 8

_REPEATED_BYTES_PER_STEP: Final = 16
_PART_STEPS: Final = 0.25
"""A condition or an argument costs this much when it is evaluated, beside its operators and selectors."""


class Search:
    """One application of a path to a document."""

    __slots__ = ("from_root", "root", "steps_left")

    def __init__(self, document: Document) -> None:
        self.root = document.root
        self.steps_left = float(STEPS_MIN + STEPS_PER_BYTE * document.text_bytes)
        self.from_root: dict[Path, Operand] = {}
        """What paths within filters that begin at the root have found."""

    def spend(self, steps: float) -> None:
        """Raises: ClientError when there were too many."""
        self.steps_left -= steps
        if self.steps_left < 0:
            raise ClientError("ERR the path takes too many steps for this document")


Selector = Callable[[Json, Search], Iterable[tuple[str | int, Json]]]
"""Some children of a value, each with its name or index."""
Expression = Callable[[Json, Search], Operand]
"""What an expression is for a value, which `@` stands for."""


class Path:
    """A compiled path. As an expression it is what it finds from the root (`$`) or the current value (`@`) on."""

    __slots__ = ("is_from_root", "keys", "selectors")

    def __init__(self, selectors: Sequence[Selector | None], keys: Place | None, is_from_root: bool) -> None:
        self.selectors = selectors
        """None goes down to the value itself and all within it."""
        self.keys = keys
        """The names and indexes of a path that leads to one place at most."""
        self.is_from_root = is_from_root

    def find(self, start: Json, search: Search) -> list[Found]:
        """All that it leads to, in the order of the document; what is reached in two ways is there twice."""
        if self.keys is not None:
            return _find_one(self.keys, start)
        found: list[Found] = [((), start)]
        for select in self.selectors:
            if not found:
                break
            if select is None:
                found = [each for place, value in found for each in _descend(place, value, search)]
                continue
            before, found = found, []
            for place, value in before:
                search.spend(_steps(place, value))
                found += [((*place, key), child) for key, child in select(value, search)]
        return found

    def __call__(self, current: Json, search: Search) -> Operand:
        if not self.is_from_root:
            return _operand(self.find(current, search))
        if self not in search.from_root:
            search.from_root[self] = _operand(self.find(search.root, search))
        return search.from_root[self]


def _find_one(keys: Place, value: Json) -> list[Found]:
    """What `Path.find` gives for a path that leads to one place at most."""
    place = []
    for key in keys:
        if isinstance(key, str):
            if type(value) is not dict or key not in value:
                return []
        else:
            if type(value) is not list:
                return []
            key = _element(key, len(value))
            if key >= len(value):
                return []
        place.append(key)
        value = value[key]
    return [(tuple(place), value)]


def _operand(found: list[Found]) -> Operand:
    return NOTHING if not found else found[0][1] if len(found) == 1 else Nodes(value for _, value in found)


def _children(value: Json) -> Iterable[tuple[str | int, Json]]:
    if type(value) is dict:
        return value.items()
    return enumerate(value) if type(value) is list else ()


def _steps(place: Place, value: Json) -> int:
    """How many steps it takes to look at all children of a value. What is far inside has long places."""
    size = len(value) if type(value) is dict or type(value) is list else 1
    return size * (1 + len(place) // _KEYS_PER_STEP)


def _descend(place: Place, value: Json, search: Search) -> Iterator[Found]:
    """The value and all within it that may have children, each before its children."""
    waiting = [(place, value)]
    while waiting:
        place, value = waiting.pop()
        search.spend(_steps(place, value))
        yield place, value
        inner = [((*place, key), child) for key, child in _children(value) if isinstance(child, dict | list)]
        waiting += reversed(inner)


# -- selectors


def every(value: Json, search: Search) -> Iterable[tuple[str | int, Json]]:
    return _children(value)


def _union(value: Json, keys: list[str | int], tried_count: int, search: Search) -> list[tuple[str | int, Json]]:
    """Returns the children with some keys. A repeated child costs its size, since repetitions multiply along a path."""
    if tried_count > 1:
        search.spend(tried_count // _KEYS_PER_STEP)
        seen: set[str | int] = set()
        for key in keys:
            if key in seen:
                search.spend(1 + len(encode(value[key])) // _REPEATED_BYTES_PER_STEP)
            seen.add(key)
    return [(key, value[key]) for key in keys]


def members(names: Sequence[str]) -> Selector:
    def select(value: Json, search: Search) -> Iterable[tuple[str | int, Json]]:
        if type(value) is not dict:
            return ()
        return _union(value, [name for name in names if name in value], len(names), search)

    return select


def _element(index: int, size: int) -> int:
    """Negative indexes count from the end; what is before the beginning is the first."""
    return index if index >= 0 else max(index + size, 0)


def elements(indexes: Sequence[int]) -> Selector:
    def select(value: Json, search: Search) -> Iterable[tuple[str | int, Json]]:
        if type(value) is not list:
            return ()
        places = [_element(index, len(value)) for index in indexes]
        return _union(value, [at for at in places if at < len(value)], len(indexes), search)

    return select


def slice_of(start: int, end: int | None, step: int) -> Selector:
    def select(value: Json, search: Search) -> Iterable[tuple[str | int, Json]]:
        if type(value) is not list:
            return ()
        return [(at, value[at]) for at in range(*slice(start, end, step).indices(len(value)))]

    return select


def filtered(test: Expression) -> Selector:
    def select(value: Json, search: Search) -> Iterable[tuple[str | int, Json]]:
        return [(key, child) for key, child in _children(value) if test(child, search)]

    return select


# -- expressions


def constant(value: Json) -> Expression:
    return lambda current, search: value


def applied(compute: Callable[..., Operand], arguments: Sequence[Expression]) -> Expression:
    """A function of other expressions."""

    def evaluate(current: Json, search: Search) -> Operand:
        operands = [argument(current, search) for argument in arguments]
        search.spend(steps(compute, operands) + _PART_STEPS * len(operands))
        try:
            return compute(*operands)
        except OverflowError, ValueError:  # a number is too large, infinite or NaN
            return NOTHING

    return evaluate


def operations(first: Expression, rest: Sequence[tuple[str, Expression]]) -> Expression:
    """Returns operators with their second operands, one after the other. `&&` and then `||` come last in `rest`."""
    computed = [(name, operand) for name, operand in rest if name in OPERATORS]
    expression = _computed(first, computed) if computed else first
    for logical in ("&&", "||"):
        if tests := [operand for name, operand in rest if name == logical]:
            expression = _until(logical == "||", [condition(expression), *tests])
    return expression


def _until(decisive: bool, tests: Sequence[Expression]) -> Expression:
    """Returns an expression that evaluates conditions until one has the decisive result, and pays only for those."""

    def evaluate(current: Json, search: Search) -> Operand:
        for test in tests:
            search.spend(_PART_STEPS)
            if test(current, search) is decisive:
                return decisive
        return not decisive

    return evaluate


def _computed(first: Expression, rest: Sequence[tuple[str, Expression]]) -> Expression:
    def evaluate(current: Json, search: Search) -> Operand:
        result = first(current, search)
        for name, operand in rest:
            second = operand(current, search)
            compute = OPERATORS[name]
            search.spend(steps(compute, (result, second)))
            result = compute(result, second)
        return result

    return evaluate


def _holds(result: Operand) -> bool:
    """Whether the result of an operator or function is true, or there at all."""
    return result if type(result) is bool else result is not NOTHING and result != Results()


def condition(expression: Expression) -> Expression:
    """Whether a condition holds. What a path leads to only has to be there, even if it is false."""
    if isinstance(expression, Path):
        return lambda current, search: expression(current, search) is not NOTHING
    return lambda current, search: _holds(expression(current, search))


def negated(test: Expression) -> Expression:
    return lambda current, search: not test(current, search)


def minus(value: Operand) -> Operand:
    return -value if is_number(value) else NOTHING


def plus(value: Operand) -> Operand:
    return value if is_number(value) else NOTHING
