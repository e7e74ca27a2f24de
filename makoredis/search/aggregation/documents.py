"""What documents have of some properties, in columns: so steps that need all of them are quick (needs numpy)."""

from collections.abc import Iterator, Sequence
from functools import partial
from itertools import chain, repeat, takewhile
from math import isnan
from typing import Final, TypeAlias

import numpy as np

from makoredis.base.errors import ClientError
from makoredis.base.record import record
from makoredis.search.aggregation.expressions import Bound
from makoredis.search.aggregation.packed import PackedColumn
from makoredis.search.aggregation.steps import Documents, Members, Progress, Row
from makoredis.search.aggregation.values import MISSING, Value, is_short, long_bytes
from makoredis.search.aggregation.vectors import numbers_of
from makoredis.search.arrays import Floats, Places, firsts

_FEW: Final = 1 << 15
"""Numbers of 16 bits are sorted several times as quickly."""
_MANY: Final = 1 << 62
_ROW_BY_ROW: Final = 100
"""So many documents are grouped sooner one by one."""


@record
class Numbers:
    """Doubles; NaN: the document has none."""

    array: Floats

    def pack(self) -> PackedColumn:
        return PackedColumn(self.array.tobytes())

    def values(self) -> list[Value]:
        numbers: list[Value] = self.array.tolist()
        for place in np.isnan(self.array).nonzero()[0].tolist():
            numbers[place] = MISSING
        return numbers

    def take(self, places: Places) -> "Numbers":
        """The column of some of the documents."""
        return Numbers(self.array[places])

    def ranks(self) -> Floats:
        """Numbers in the order of the values; NaN: there is none."""
        return self.array

    def codes(self) -> tuple[Places, list[Value]]:
        """For each document the place of its value in a list, where each is once."""
        distinct, codes = np.unique(self.array, return_inverse=True)
        return codes, [MISSING if number != number else number for number in distinct.tolist()]


@record
class Texts:
    """Texts, each of which is kept once.

    Attributes:
        array: for each document which text it has; that behind the last one: it has none.
    """

    texts: list[bytes]
    array: Places

    def pack(self) -> PackedColumn:
        return PackedColumn(self.array.tobytes(), self.texts)

    def values(self) -> list[Value]:
        return list(map([*self.texts, MISSING].__getitem__, self.array.tolist()))

    def take(self, places: Places) -> "Texts":
        return Texts(self.texts, self.array[places])

    def ranks(self) -> Floats:
        ranks: Floats = np.full(len(self.texts) + 1, np.nan)
        ranks[sorted(range(len(self.texts)), key=self.texts.__getitem__)] = np.arange(len(self.texts))
        return ranks[self.array]

    def codes(self) -> tuple[Places, list[Value]]:
        return self.array, [*self.texts, MISSING]


def texts(values: Sequence[bytes | str | None]) -> Texts:
    """A column of texts; None: there is none."""
    distinct = dict.fromkeys(values)
    distinct.pop(None, None)
    numbers = {text: number for number, text in enumerate((*distinct, None))}
    array = np.fromiter(map(numbers.__getitem__, values), np.intp, len(values))
    return Texts([_encoded(text) for text in distinct if text is not None], array)


def _encoded(text: bytes | str) -> bytes:
    return text.encode(errors="surrogateescape") if isinstance(text, str) else text


@record
class Values:
    """Anything else, of which there are no ranks or codes."""

    content: list[Value]

    def pack(self) -> PackedColumn:
        return PackedColumn(values=self.content)

    def values(self) -> list[Value]:
        return self.content

    def take(self, places: Places) -> "Values":
        return Values([self.content[place] for place in places.tolist()])


Column: TypeAlias = Numbers | Texts | Values


def column_bytes(column: Column | None) -> int:
    """Returns the size of the long texts that a column holds."""
    if isinstance(column, Texts):
        return long_bytes(column.texts)
    return long_bytes(column.content) if isinstance(column, Values) else 0


def unpack(packed: Sequence[PackedColumn]) -> Column:
    """What several shards have of one property, which they have all packed in the same way."""
    if packed[0].values is not None:
        return Values([*chain.from_iterable(each.values or () for each in packed)])
    if packed[0].texts is None:
        return Numbers(np.frombuffer(b"".join(each.numbers for each in packed)))
    columns = [Texts(each.texts or [], np.frombuffer(each.numbers, np.intp)) for each in packed]
    if len(columns) == 1:
        return columns[0]
    return texts([None if text is MISSING else text for column in columns for text in column.values()])


@record
class _Alike:
    """Documents by what they have of some properties.

    Attributes:
        order: the documents, with those that have the same side by side.
        starts: where in `order` others begin.
        codes: by place of a property, for each document the place of its value in a list, and that list.
    """

    order: Places
    starts: Places
    codes: dict[int, tuple[Places, list[Value]]]

    def kinds(self) -> Iterator[dict[int, Value]]:
        """What those that are alike have, by place."""
        for document in self.order[self.starts].tolist():
            yield {place: values[codes[document]] for place, (codes, values) in self.codes.items()}

    def sizes(self) -> Places:
        sizes: Places = np.concatenate((self.starts[1:], [len(self.order)])) - self.starts
        return sizes


class Columns(Documents):
    """Documents whose properties are in columns.

    Attributes:
        columns: by place; None: a step will fill it in.
        count: how many documents these are.
        total: how many there were before some were chosen.
    """

    def __init__(self, columns: Sequence[Column | None], count: int, total: int, numbers: Places | None = None) -> None:
        """
        Args:
            numbers: which they were before some were left out, from 1 on; None: all are still there.
        """
        self.columns = columns
        self.count = count
        self.total = total
        self._numbers = numbers

    def rows(self, progress: Progress) -> Iterator[Row]:
        columns = [repeat(MISSING, self.count) if column is None else column.values() for column in self.columns]
        numbers = range(1, self.count + 1) if self._numbers is None else self._numbers.tolist()
        last = 0
        for row, number in zip(zip(*columns) if columns else repeat(()), numbers):
            progress.total += number - last
            last = number
            yield [*row]
        progress.total += self.total - last

    def take(self, places: Places) -> "Columns":
        """Some of the documents."""
        columns = [None if column is None else column.take(places) for column in self.columns]
        return Columns(columns, len(places), self.total)

    def nearest(self, place: int, count: int) -> "Columns":
        """The documents with the smallest numbers at a place, these first, as if there were no others."""
        documents = self.first([(place, False)], count)
        assert documents is not None
        documents.total = documents.count
        return documents

    def _alike(self, places: Sequence[int]) -> _Alike | None:
        codes, choices, known = np.zeros(self.count, np.int64), 1, {}
        for place in places:
            column = self.columns[place]
            if column is None or isinstance(column, Values):
                return None
            known[place] = column.codes()
            codes, choices = codes * len(known[place][1]) + known[place][0], choices * len(known[place][1])
        if choices > _MANY:
            return None
        order = np.argsort(codes.astype(np.int16) if choices < _FEW else codes, kind="stable")
        return _Alike(order, firsts(codes[order]), known)

    # -- what steps ask for

    def groups(self, places: Sequence[int]) -> "list[Members] | None":
        alike = None if self.count <= _ROW_BY_ROW else self._alike(places)
        if alike is None:
            return None
        lists: dict[int, list[Value]] = {}

        def values(start: int, end: int, place: int) -> list[Value]:
            if place not in lists:
                column = self.columns[place]
                lists[place] = [MISSING] * self.count if column is None else column.take(alike.order).values()
            return lists[place][start:end]

        groups: list[Members] = []
        first = alike.order[alike.starts]
        kinds = [
            [None if choices[code] is MISSING else choices[code] for code in codes[first].tolist()]
            for codes, choices in (alike.codes[place] for place in places)
        ]
        keys = zip(*kinds) if kinds else repeat(())
        for start, count, key in zip(alike.starts.tolist(), alike.sizes().tolist(), keys):
            groups.append((key, count, partial(values, start, start + count)))
        # They are in the order of their first documents.
        return [groups[number] for number in np.argsort(first).tolist()]

    def first(self, keys: Sequence[tuple[int, bool]], count: int) -> "Columns | None":
        places = self.first_places(keys, count)
        return None if places is None else self.take(places)

    def first_places(self, keys: Sequence[tuple[int, bool]], count: int) -> Places | None:
        """Which documents `first` gives."""
        ranks = []
        for place, is_descending in keys:
            column = self.columns[place]
            if column is None or isinstance(column, Values):
                return None
            ranks.append(-column.ranks() if is_descending else column.ranks())
        places = np.arange(self.count)
        if ranks and count < self.count:
            limit = np.partition(ranks[0], count - 1)[count - 1]
            if limit == limit:  # some that have no value may be among the first ones otherwise
                places = np.flatnonzero(ranks[0] <= limit)
        ties = -places if keys and keys[-1][1] else places
        order = np.lexsort((ties, *(each[places] for each in reversed(ranks))))
        ordered: Places = places[order[:count]]
        return ordered

    def computed(self, place: int, expression: Bound) -> "Columns | None":
        numbers, columns = self._numbers_of(expression), [*self.columns]
        if numbers is not None:
            columns[place] = Numbers(numbers)
        else:
            results = self._results(expression)
            if results is None:
                return None
            columns[place] = spread(*results)
        return Columns(columns, self.count, self.total, self._numbers)

    def filtered(self, expression: Bound) -> "Columns | None":
        holds = self._numbers_of(expression)
        if holds is None:
            results = self._results(expression)
            if results is None:
                return None
            values, codes = results
            holds = np.array([*map(bool, values)], np.float64)[codes]
        places = np.flatnonzero(holds)
        rest = self.take(places)
        rest._numbers = places + 1 if self._numbers is None else self._numbers[places]
        return rest

    def _numbers_of(self, expression: Bound) -> Floats | None:
        columns = {name: self.columns[place] for name, place in expression.places.items()}
        return numbers_of(expression.node, {n: each.array for n, each in columns.items() if isinstance(each, Numbers)})

    def _results(self, expression: Bound) -> tuple[list[Value], Places] | None:
        """An expression's values, once for those that are alike, and which of these results each document has.

        None: too few are alike, or it fails for some, which may be behind the last one that is read. Or a result is
        long: those are computed for one row at a time, within that row's limit.
        """
        alike = self._alike([*expression.places.values()])
        if alike is None or 2 * len(alike.starts) > self.count:
            return None
        try:
            results = [*takewhile(is_short, map(expression.compute, alike.kinds()))]
        except ClientError:
            return None
        if len(results) < len(alike.starts):
            return None
        codes = np.empty(self.count, np.intp)
        codes[alike.order] = np.repeat(np.arange(len(results)), alike.sizes())
        return results, codes


def spread(results: list[Value], codes: Places) -> Column:
    """A column of results, of which each document has one."""
    types = {*map(type, results)}
    if types == {bytes}:
        column = texts(results)
        return Texts(column.texts, column.array[codes])
    if types == {float} and not any(map(isnan, results)):
        return Numbers(np.array(results)[codes])
    return Values([*map(results.__getitem__, codes.tolist())])
