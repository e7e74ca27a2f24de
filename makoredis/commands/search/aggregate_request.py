"""What a request of FT.AGGREGATE says: options of the query as FT.SEARCH has them, and steps behind them."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Final

from makoredis.base.errors import ClientError, printable
from makoredis.base.record import record
from makoredis.commands.search.request import OPTIONS, Request, read_limit
from makoredis.commands.search.words import Words, bad_arguments
from makoredis.search.aggregation.steps import Apply, Arrange, Count, Filter, Group, Load, Step

_ROWS_MAX: Final = 2**31
_SORT_KEYS_MAX: Final = 8
_STEPS_MAX: Final = 10_000
_UINT32_MAX: Final = 2**32 - 1


@record
class CursorOptions:
    """WITHCURSOR. 0: the usual."""

    count: int = 0
    idle_max_ms: int = 0


@dataclass(slots=True)
class Aggregation:
    """Filled in word by word."""

    query: Request
    steps: list[Step] = field(default_factory=list)
    cursor: CursorOptions | None = None
    has_scores: bool = False
    """ADDSCORES: rows have `__score`."""
    is_count: bool = False
    """LIMIT 0 0 was said."""

    def add(self, step: Step) -> None:
        """Appends a step. Raises: ClientError if there are too many."""
        if len(self.steps) >= _STEPS_MAX:
            raise ClientError(f"An aggregation is limited to {_STEPS_MAX} steps")
        self.steps.append(step)

    def arrange(self, change: Callable[[Arrange], Arrange]) -> None:
        """Changes the step that SORTBY and LIMIT are since the last GROUPBY, or adds it."""
        for place in reversed(range(len(self.steps))):
            step = self.steps[place]
            if isinstance(step, Group):
                break
            if isinstance(step, Arrange):
                self.steps[place] = change(step)
                return
        self.add(change(Arrange()))


def parse_aggregation(arguments: Sequence[bytes]) -> Aggregation:
    """Reads a query and what is behind it. The result is not to be changed. Raises: ClientError."""
    return _parse(tuple(arguments))


@lru_cache(256)  # as in `request`
def _parse(arguments: tuple[bytes, ...]) -> Aggregation:
    aggregation, words = Aggregation(Request(arguments[0])), Words(arguments)
    words.at = 1
    is_behind_query = False
    while words:
        name = words.peek()
        read = _COMMON.get(name)
        if read is None:
            is_behind_query = is_behind_query or name in STEPS or (name not in OPTIONS and name not in _OF_QUERY)
            read = (STEPS if is_behind_query else _OF_QUERY).get(name)
        if read is not None:
            words.at += 1
            read(aggregation, words)
        elif is_behind_query:
            raise ClientError(f"Unknown argument `{words.text()}` at position {words.at} for <main>")
        else:
            words.at += 1
            OPTIONS[name](aggregation.query, words)
    if aggregation.is_count:
        aggregation.steps = [Count() if isinstance(step, Arrange) else step for step in aggregation.steps]
    return aggregation


# -- steps


def _limit(aggregation: Aggregation, words: Words) -> None:
    offset, count = read_limit(words, _ROWS_MAX)
    aggregation.is_count |= not count
    aggregation.arrange(lambda step: replace(step, offset=offset, count=count))


def _sort_by(aggregation: Aggregation, words: Words) -> None:
    keys: list[tuple[bytes, bool]] = []
    for word in words.counted("SORTBY"):
        if word.startswith(b"@"):
            if len(keys) == _SORT_KEYS_MAX:
                raise ClientError(f"Cannot sort by more than {_SORT_KEYS_MAX} fields")
            keys.append((word[1:], False))
        elif word.upper() not in (b"ASC", b"DESC") or not keys:
            raise ClientError(f"MISSING ASC or DESC after sort field ({printable(word)})")
        else:
            keys[-1] = keys[-1][0], word.upper() == b"DESC"
    count: int | None = None
    if words.take(b"MAX"):
        try:
            count = words.integer("MAX", 0, _UINT32_MAX)
        except ClientError:
            raise bad_arguments("MAX", "Could not convert argument to expected type") from None

    def change(step: Arrange) -> Arrange:
        if step.keys is not None:
            raise ClientError("Multiple SORTBY steps are not allowed. Sort multiple fields in a single step")
        return replace(step, keys=keys, count=step.count if count is None else count)

    aggregation.arrange(change)


def _group_by(aggregation: Aggregation, words: Words) -> None:
    names = words.counted("GROUPBY")
    for name in names:
        if not name.startswith(b"@"):
            shown = printable(name)
            raise ClientError(f"Bad arguments for GROUPBY: Unknown property `{shown}`. Did you mean `@{shown}`?")
    reducers = []
    while words.take(b"REDUCE"):
        reducer = words.word("REDUCE")
        arguments = words.counted(printable(reducer))
        alias = words.word("AS") if words.take(b"AS") else _generated_alias(reducer, arguments)
        reducers.append((reducer, arguments, alias))
    aggregation.add(Group([name[1:] for name in names], reducers))


def _generated_alias(reducer: bytes, arguments: Sequence[bytes]) -> bytes:
    return (b"__generated_alias" + reducer + b",".join(word.lstrip(b"@") for word in arguments)).lower()


def _apply(aggregation: Aggregation, words: Words) -> None:
    name = expression = words.word("APPLY/FILTER")
    if words.take(b"AS"):
        if not words:
            raise ClientError("AS needs argument")
        name = words.word("AS")
    aggregation.add(Apply(expression, name))


def _filter(aggregation: Aggregation, words: Words) -> None:
    aggregation.add(Filter(words.word("APPLY/FILTER")))


def _load(aggregation: Aggregation, words: Words) -> None:
    if words.take(b"*"):
        aggregation.add(Load(None))
        return
    if words and not words.peek()[:1].isdigit():
        raise ClientError("Bad arguments for LOAD: Expected number of fields or `*`")
    fields, rest = [], Words(words.counted("LOAD"))
    while rest:
        path = rest.word("LOAD").removeprefix(b"@")
        name = path
        if rest.take(b"AS"):
            if not rest:
                raise ClientError("LOAD path AS name - must be accompanied with NAME")
            name = rest.word("AS")
            if name.upper() == b"AS":
                raise ClientError("Alias for LOAD cannot be `AS`")
        fields.append((path, name))
    aggregation.add(Load(fields))


# -- options


def _with_cursor(aggregation: Aggregation, words: Words) -> None:
    options = CursorOptions()
    while words.peek() in (b"COUNT", b"MAXIDLE"):
        name = words.word("").upper()
        number = words.integer(printable(name), 1, _UINT32_MAX)
        options = replace(options, **{"count" if name == b"COUNT" else "idle_max_ms": number})
    aggregation.cursor = options


def _add_scores(aggregation: Aggregation, words: Words) -> None:
    aggregation.has_scores = True


def _refuse(name: str) -> "Option":
    def run(aggregation: Aggregation, words: Words) -> None:
        raise ClientError(f"{name} is not supported on FT.AGGREGATE")

    return run


def _shared(name: bytes) -> "Option":
    """An option that FT.SEARCH has, too."""
    return lambda aggregation, words: OPTIONS[name](aggregation.query, words)


Option = Callable[[Aggregation, Words], None]
STEPS: Final[dict[bytes, Option]] = {
    b"LIMIT": _limit,
    b"SORTBY": _sort_by,
    b"GROUPBY": _group_by,
    b"APPLY": _apply,
    b"FILTER": _filter,
    b"LOAD": _load,
}
_COMMON: Final[dict[bytes, Option]] = {
    b"LIMIT": _limit,
    b"SORTBY": _sort_by,
    b"WITHCURSOR": _with_cursor,
    **{name: _shared(name) for name in (b"TIMEOUT", b"PARAMS", b"DIALECT", b"FORMAT", b"BM25STD_TANH_FACTOR")},
}
"""May be anywhere."""
_OF_QUERY: Final[dict[bytes, Option]] = {
    b"ADDSCORES": _add_scores,
    b"SUMMARIZE": _refuse("SUMMARIZE"),
    b"HIGHLIGHT": _refuse("HIGHLIGHT"),
    b"RETURN": _refuse("RETURN"),
}
"""Have to be before all steps, as other options of FT.SEARCH."""
