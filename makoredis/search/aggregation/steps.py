"""The steps of an aggregation: LOAD, APPLY, FILTER, GROUPBY, SORTBY and LIMIT.

A step is *bound* to the table of the rows before it, and then makes an iterator of an iterator of rows, so that nobody
computes rows that nobody reads. A row is a list; its table knows which property is where.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence
from enum import Enum, auto
from functools import cmp_to_key, partial
from heapq import nlargest, nsmallest
from itertools import compress, islice, product
from math import prod
from operator import itemgetter, not_
from random import Random
from typing import Any, Final, TypeAlias

from makoredis.base.errors import ClientError, ReplyTooLong, printable
from makoredis.base.record import record
from makoredis.search.aggregation.expressions import MATCHED_TERMS, Bound, parse, properties
from makoredis.search.aggregation.reducers import make_reducer
from makoredis.search.aggregation.values import MISSING, Value, compare_strictly, hashable, is_short, long_bytes
from makoredis.search.definition import Attribute, Definition, Kind

Row: TypeAlias = list[Value]
EVERYTHING: Final = b""
"""The property that has all fields of a hash, after `LOAD *`."""
COUNT_DEFAULT: Final = 10
"""So many rows are sorted if nothing else is said."""
_GROUPS_OF_ROW_MAX: Final = 1_000_000


class Progress:
    """How far the reading of rows has come.

    Attributes:
        total: how many rows there were up to the last step that needed all of them.
    """

    __slots__ = ("total",)

    def __init__(self) -> None:
        self.total = 0


Members: TypeAlias = tuple[tuple[Value, ...], int, Callable[[int], Sequence[Value]]]
"""A group: what it has in common, how many rows it has, and what makes a list of all that they have at a place."""


class Documents(ABC):
    """Rows as they are before the first step. Some steps are quicker with all of them at once.

    Attributes:
        total: how many documents were found, of which these may be the first ones.
    """

    total: int

    @abstractmethod
    def rows(self, progress: Progress) -> Iterator[Row]:
        """One by one."""

    @abstractmethod
    def first(self, keys: Sequence[tuple[int, bool]], count: int) -> "Documents | None":
        """The first ones in an order, as `arranged` has it. None: that has to be done row by row."""

    @abstractmethod
    def groups(self, places: Sequence[int]) -> "Sequence[Members] | None":
        """Those that have the same at some places. None: that has to be done row by row."""

    @abstractmethod
    def computed(self, place: int, expression: Bound) -> "Documents | None":
        """The same with an expression's value at a place. None: that has to be done row by row."""

    @abstractmethod
    def filtered(self, expression: Bound) -> "Documents | None":
        """Those for which an expression holds. None: that has to be done row by row."""


Rows: TypeAlias = Documents | Iterator[Row]
Run: TypeAlias = Callable[[Rows, Progress], Rows]
"""Raises (also the iterator that it returns): ClientError."""
NESTED_STEPS_MAX = 200
"""Each step wraps the iterator of the one before. After so many the rows are collected, or the stack would overflow."""


def one_by_one(rows: Rows, progress: Progress) -> Iterator[Row]:
    """Rows, wherever they come from."""
    return rows.rows(progress) if isinstance(rows, Documents) else rows


# -- tables


class Origin(Enum):
    """What a property of a document's row is read from."""

    DOCUMENT = auto()
    """A field of a hash, or a JSONPath."""
    SORTED = auto()
    """The same as the index sorts it: texts are in lower case."""
    EVERYTHING = auto()
    """All fields of a hash, as a dict."""
    QUERY = auto()
    """What the query says of a document, such as its score."""


@record
class Source:
    """Where the value of a property comes from."""

    origin: Origin
    path: bytes = b""
    """The field or path, or what the query calls it."""
    attribute: Attribute | None = None


class Table:
    """The properties that rows have between two steps.

    Attributes:
        places: by name of a property that can still be read, where rows have it.
        sources: by place where the value comes from; None: a step computes it. Behind a GROUPBY all are None.
        read: the places that steps have looked up, until somebody clears it.
        definition: the index whose documents the rows are; None behind a GROUPBY.
        bytes_max: the client's limit for a reply, which also holds for the computed values of one row.
    """

    def __init__(self, definition: Definition | None, bytes_max: int) -> None:
        self.definition = definition
        self.bytes_max = bytes_max
        self.places: dict[bytes, int] = {}
        self.sources: list[Source | None] = []
        self.read: set[int] = set()

    def put(self, name: bytes, source: Source | None = None) -> int:
        """A new place for a property. Another one of that name is not seen any more. Raises: ClientError."""
        if name in (EVERYTHING, MATCHED_TERMS):
            raise ClientError(f"Invalid property name `{printable(name)}`")
        return self.put_internal(name, source)

    def put_internal(self, name: bytes, source: Source | None) -> int:
        """Adds a property, also under a name that requests may not use."""
        self.places[name] = len(self.sources)
        self.sources.append(source)
        return self.places[name]

    def load(self, path: bytes, name: bytes) -> int:
        """Where the document's own value is."""
        if name in self.places and name != EVERYTHING:
            source = self.sources[self.places[name]]
            if source is None or source.origin is not Origin.SORTED:
                return self.places[name]
        attribute = self.definition.attribute(path) if self.definition else None
        return self.put(name, Source(Origin.DOCUMENT, attribute.identifier if attribute else path, attribute))

    def find(self, name: bytes) -> int | None:
        """Where a property is that was loaded or computed, or that the index has because it is sortable."""
        if name == EVERYTHING:
            return None
        if name in self.places:
            return self.places[name]
        if name == MATCHED_TERMS:
            return self.put_internal(name, Source(Origin.QUERY, name) if self.definition else None)
        if self.definition is None:
            return None
        attribute = self.definition.attribute(name)
        if attribute is not None and EVERYTHING in self.places:
            return self.put(name, Source(Origin.DOCUMENT, attribute.identifier))
        if attribute is None or not attribute.is_sortable:
            return None
        is_text = attribute.kind in (Kind.TEXT, Kind.TAG) and not attribute.is_unnormalized
        return self.put(name, Source(Origin.SORTED if is_text else Origin.DOCUMENT, attribute.identifier, attribute))

    def show_as_written(self) -> None:
        """Has attributes that were read from the index shown as documents have them."""
        for name, place in [*self.places.items()]:
            source = self.sources[place]
            if source is not None and source.attribute is not None:
                self.put(name, Source(Origin.DOCUMENT, source.path))

    def need(self, name: bytes, fault: str) -> int:
        """Where a property is; an attribute of the index is loaded.

        Raises: ClientError: `fault` with the name for `{}`.
        """
        place = self.find(name)
        if place is None and self.definition and self.definition.attribute(name):
            place = self.load(name, name)
        if place is None:
            raise ClientError(fault.format(printable(name)))
        self.read.add(place)
        return place


# -- steps, as they are asked for


@record
class Load:
    """LOAD. Without fields: all that there are."""

    fields: Sequence[tuple[bytes, bytes]] | None
    """Path and name of each."""

    def bind(self, table: Table, chance: Random) -> tuple[Table, Run]:
        if table.definition is None:
            raise ClientError("LOAD cannot be applied after projectors or reducers")
        for path, name in self.fields or ():
            table.load(path, name)
        if self.fields is None and table.definition.is_json:
            table.load(b"$", b"$")
        elif self.fields is None and EVERYTHING not in table.places:
            table.put_internal(EVERYTHING, Source(Origin.EVERYTHING))
            table.show_as_written()
        return table, lambda rows, progress: rows


@record
class Apply:
    """APPLY."""

    expression: bytes
    name: bytes

    def bind(self, table: Table, chance: Random) -> tuple[Table, Run]:
        expression = _bind_expression(self.expression, table)
        place, compute = table.put(self.name), expression.compute

        def each(rows: Iterator[Row]) -> Iterator[Row]:
            for row in rows:
                row[place] = value = compute(row)
                if not is_short(value) and long_bytes([*compress(row, map(not_, table.sources))]) > table.bytes_max:
                    raise ReplyTooLong
                yield row

        def run(rows: Rows, progress: Progress) -> Rows:
            computed = rows.computed(place, expression) if isinstance(rows, Documents) else None
            return computed or each(one_by_one(rows, progress))

        return table, run


@record
class Filter:
    """FILTER."""

    expression: bytes

    def bind(self, table: Table, chance: Random) -> tuple[Table, Run]:
        expression = _bind_expression(self.expression, table)

        def run(rows: Rows, progress: Progress) -> Rows:
            filtered = rows.filtered(expression) if isinstance(rows, Documents) else None
            return filtered or filter(expression.compute, one_by_one(rows, progress))

        return table, run


def _bind_expression(text: bytes, table: Table) -> Bound:
    """Raises: ClientError."""
    node, places = parse(text), {}
    for name in properties(node):
        place = table.find(name)
        if place is None:
            raise ClientError(f"Property `{printable(name)}` not loaded nor in pipeline")
        places[name] = place
        table.read.add(place)
    return Bound(node, places, node.bind(places))


@record
class Group:
    """GROUPBY."""

    names: Sequence[bytes]
    reducers: Sequence[tuple[bytes, Sequence[bytes], bytes]]
    """Name, arguments, and what the result is called."""

    def bind(self, table: Table, chance: Random) -> tuple[Table, Run]:
        grouped, places = Table(None, table.bytes_max), []
        for name in self.names:
            places.append(table.need(name, "No such property `{}`"))
            _put_once(grouped, name)
        reducers = []
        for name, arguments, alias in self.reducers:
            reducer = make_reducer(name, arguments, chance)
            fault = "Property is not present in document or pipeline: `{}`"
            reducers.append((reducer.reduce, [table.need(each, fault) for each in reducer.properties]))
            _put_once(grouped, alias)

        def run(rows: Rows, progress: Progress) -> Iterator[Row]:
            groups = rows.groups(places) if isinstance(rows, Documents) else None
            if groups is None:
                groups = _groups(one_by_one(rows, progress), places)
            progress.total = len(groups)
            rest = [MISSING] * (len(grouped.sources) - len(places) - len(reducers))
            for key, count, values in groups:
                yield [*key, *[reduce(*(map(values, of) if of else (count,))) for reduce, of in reducers], *rest]

        return grouped, run


def _put_once(table: Table, name: bytes) -> None:
    if name in table.places:
        raise ClientError(f"Property `{printable(name)}` specified more than once")
    table.put(name)


def _groups(rows: Iterable[Row], places: Sequence[int]) -> list[Members]:
    """The rows by what they have at these places. A list puts its row into the group of each element."""
    groups: dict[tuple[Value, ...], list[Row]] = {}
    for row in rows:
        key = tuple([None if row[place] is MISSING else row[place] for place in places])
        try:
            groups.setdefault(key, []).append(row)
        except TypeError:  # there is a list
            choices = [(value or [None]) if type(value) is list else [value] for value in key]
            if prod(map(len, choices)) > _GROUPS_OF_ROW_MAX:
                raise ClientError("A row is in too many groups") from None
            for each in product(*choices):
                groups.setdefault(hashable([*each]), []).append(row)
    return [(key, len(members), partial(_values, members)) for key, members in groups.items()]


def _values(rows: Sequence[Row], place: int) -> list[Value]:
    return [row[place] for row in rows]


@record
class Arrange:
    """SORTBY and LIMIT, which are one step between two others."""

    keys: Sequence[tuple[bytes, bool]] | None = None
    """Properties, and whether the greatest is first. None: rows stay as they are."""
    offset: int = 0
    count: int = 0
    """0: as many as there are, or 10 if they are sorted."""

    def bind(self, table: Table, chance: Random) -> tuple[Table, Run]:
        fault = "Property `{}` not loaded nor in schema"
        keys = None if self.keys is None else [(table.need(name, fault), is_last) for name, is_last in self.keys]
        return table, Arranged(keys, self.offset, self.offset + self.count or (None if keys is None else COUNT_DEFAULT))


@record
class Arranged:
    """A bound `Arrange`: the rows from `offset` to `end` in the order of some keys, or in that in which they come."""

    keys: Sequence[tuple[int, bool]] | None
    offset: int
    end: int | None

    def __call__(self, rows: Rows, progress: Progress) -> Iterator[Row]:
        if self.keys is None:
            return islice(one_by_one(rows, progress), self.offset, self.end)
        return self._sorted(self.keys, rows, progress)

    def _sorted(self, keys: Sequence[tuple[int, bool]], rows: Rows, progress: Progress) -> Iterator[Row]:
        assert self.end is not None
        first = rows.first(keys, self.end) if isinstance(rows, Documents) else None
        if first is None:
            ordered = arranged(one_by_one(rows, progress), keys, self.end)
        else:
            progress.total = first.total
            ordered = first.rows(Progress())
        yield from islice(ordered, self.offset, self.end)


@record
class Count:
    """LIMIT 0 0: rows are counted, and there are none."""

    def bind(self, table: Table, chance: Random) -> tuple[Table, Run]:
        def run(rows: Rows, progress: Progress) -> Iterator[Row]:
            if isinstance(rows, Documents):
                progress.total = rows.total
            else:
                for _ in rows:
                    pass
            yield from ()

        return table, run


def arranged(rows: Iterable[Row], keys: Sequence[tuple[int, bool]], count: int | None) -> Iterator[Row]:
    """The first rows in the order of some keys. Those without a key are last; equal ones stay in their order, or, if
    the last key is descending, in the opposite one."""
    ordered = [*rows]
    if keys and keys[-1][1]:
        ordered.reverse()
    for number, (place, is_descending) in reversed([*enumerate(keys)]):
        present = [row for row in ordered if row[place] is not MISSING]
        missing = [row for row in ordered if row[place] is MISSING] if len(present) < len(ordered) else []
        types = {type(row[place]) for row in present}
        key = itemgetter(place) if types in ({float}, {bytes}) else _key_of(place)
        if number == 0 and count is not None and count * 10 < len(present):
            present = (nlargest if is_descending else nsmallest)(count, present, key)
        else:
            present.sort(key=key, reverse=is_descending)
        ordered = present + missing
    yield from ordered


def _key_of(place: int) -> Callable[[Row], Any]:
    """For values of different types. Raises (comparing): ClientError for a number and a text that is none."""
    wrap = cmp_to_key(compare_strictly)
    return lambda row: wrap(row[place])


Step: TypeAlias = Load | Apply | Filter | Group | Arrange | Count
