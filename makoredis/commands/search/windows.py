"""An aggregation over more cold values than memory holds: a shard reads its documents a window at a time.

Each window goes through the leading steps, which look at one row at a time (LOAD, APPLY, FILTER). Only the rows that
pass are kept, and of them only the properties that a later step or the reply needs. Before a SORTBY only the first rows
so far are kept. An aggregation whose remainder is still too large is refused, unless that is the reply itself.
"""

from collections.abc import Iterator, Sequence
from itertools import islice
from operator import itemgetter
from typing import TYPE_CHECKING, Final

import numpy as np

from makoredis.base.errors import ClientError
from makoredis.commands.search.rows import Reader, all_found, with_arrays
from makoredis.data.access import Access
from makoredis.data.keyspace import Cold
from makoredis.search.aggregation.documents import (
    Column,
    Columns,
    Numbers,
    Texts,
    Values,
    column_bytes,
    spread,
    texts,
    unpack,
)
from makoredis.search.aggregation.packed import PackedColumn
from makoredis.search.aggregation.steps import Arranged, Progress, Row, arranged
from makoredis.search.aggregation.values import MISSING, JsonValues, long_bytes
from makoredis.search.arrays import Places

if TYPE_CHECKING:
    from makoredis.commands.search.aggregating import Found, Plan

WINDOW_BYTES: Final = 1 << 20
WINDOW_DOCUMENTS: Final = 1000

Passed = tuple[Places, list[Column | None]]
"""Which of some documents pass the leading steps, and by place what is needed of these."""


class _StepFailed(ClientError):
    """An expression has no value for some row."""


class Windows:
    """The documents that one shard has found.

    Attributes:
        places: those that may still be needed.
    """

    def __init__(self, access: Access, reader: Reader, plan: "Plan", keys: Sequence[bytes], places: Places) -> None:
        self.places = places
        self._reader, self._plan, self._keys = reader, plan, keys
        self._database = access.space.databases[0]
        self._bytes_max = access.space.config.query_bytes_max
        self._end = 0
        """Of the last window."""

    def read(self, *, is_cursor: bool) -> tuple[int, bytes, list[PackedColumn]] | None:
        """`count`, `passed` and `columns` of a `Found`; None if `places` can be read at once. Raises: ClientError."""
        plan, following = self._plan, self._plan.following()
        if not any(each and self._reader.reads_values(each) for each in plan.documents.sources):
            return None
        if isinstance(following, Arranged) and following.keys is not None and self._are_needed():
            self._keep_first(following.keys, following.end or 0)
        if not self._are_needed():
            return None
        is_limited = isinstance(following, Arranged) and following.keys is None
        wanted = following.end if isinstance(following, Arranged) and is_limited else None
        parts: list[Passed] = []
        size = count = 0
        try:
            for start, (passed, columns) in self._each(plan.needed(plan.leading)):
                parts.append((passed + start, columns))
                if is_cursor or plan.is_grouping():
                    size += sum(map(column_bytes, columns))
                    self._check(size)
                count += len(passed)
                if wanted is not None and count >= wanted:
                    break
        except _StepFailed:
            if not is_limited and following is not None:
                raise
            self.places = self.places[: self._end]  # the rows before that one are shown
            return None
        passed, columns = _joined(parts)
        return self._end, passed.tobytes(), [each.pack() for each in columns if each is not None]

    def _cold_bytes(self) -> Places:
        """For each document, of it and those before it."""
        stored = map(self._database.stored, map(self._keys.__getitem__, self.places.tolist()))
        return np.fromiter((each.size if isinstance(each, Cold) else 0 for each in stored), np.intp).cumsum()

    def _are_needed(self) -> bool:
        return len(self.places) > 0 and int(self._cold_bytes()[-1]) > self._bytes_max

    def _keep_first(self, keys: Sequence[tuple[int, bool]], count: int) -> None:
        """Leaves the documents that a SORTBY behind the leading steps does, in their present order."""
        order = [(number, is_descending) for number, (_, is_descending) in enumerate(keys)]

        def first(rows: list[Row]) -> list[Row]:
            rows = sorted(islice(arranged(rows, order, count), count), key=itemgetter(-1))
            self._check(long_bytes(rows))
            return rows

        if count >= len(self.places):
            return
        best: list[Row] = []
        for start, (passed, columns) in self._each({place for place, _ in keys}):
            values = [_readable(self._plan, place, columns[place]).values() for place, _ in keys]
            best += map(list, zip(*values, (passed + start).tolist()))
            best = first(best) if len(best) > 2 * count else best
        self.places = self.places[np.array([row[-1] for row in first(best)], np.intp)]

    def _each(self, kept: set[int]) -> Iterator[tuple[int, Passed]]:
        """Where each window begins, and what is kept of it."""
        plan, start, sizes = self._plan, 0, self._cold_bytes()
        read = kept | plan.read_by_leading()
        while start < len(self.places):
            full = int(np.searchsorted(sizes, sizes[start] + min(WINDOW_BYTES, self._bytes_max)))
            self._end = min(max(full, start + 1), start + WINDOW_DOCUMENTS, len(self.places))
            some, sources = self.places[start : self._end], enumerate(plan.documents.sources)
            columns = self._reader.columns([each if place in read else None for place, each in sources], some)
            yield start, _passing(plan, columns, len(some), kept)
            start = self._end

    def _check(self, size: int) -> None:
        if size > self._bytes_max:
            raise ClientError(
                f"This aggregation would hold more than {self._bytes_max:,} bytes of values that are on disk, a "
                "quarter of maxmemory; narrow the query, or LOAD @__key and read the long fields by key"
            )


def documents(plan: "Plan", found: Sequence["Found"]) -> Columns:
    """What all shards have found, as it is behind the leading steps. Raises: ClientError."""
    needed, sources = plan.needed(plan.leading), plan.documents.sources
    parts: list[Passed] = []
    start = 0
    for each in found:
        sent = (unpack([column]) for column in each.columns)
        if each.passed is None:
            whole = [None if source is None else next(sent) for source in sources]
            passed, columns = _passing(plan, whole, each.count, needed)
        else:
            passed = np.frombuffer(each.passed, np.intp)
            columns = [next(sent) if place in needed else None for place in range(len(sources))]
        parts.append((passed + start, columns))
        start += each.count
    passed, columns = _joined(parts)
    readable = [column and _readable(plan, place, column) for place, column in enumerate(columns)]
    return Columns(readable, len(passed), sum(each.total for each in found), passed + 1)


def _passing(plan: "Plan", columns: list[Column | None], count: int, kept: set[int]) -> Passed:
    """Raises: ClientError."""
    readable = [column and _readable(plan, place, column) for place, column in enumerate(columns)]
    numbered = Columns([*readable, Numbers(np.arange(count, dtype=np.float64))], count, count)
    try:
        rows = list(plan.run(numbered, Progress(), plan.leading))
    except ClientError as error:
        raise _StepFailed(error.text) from None
    passed = np.array([row[-1] for row in rows], np.intp)

    def taken(place: int) -> Column:
        column = columns[place]
        if column is None:
            return Values([{b"": row[place].text} if type(row[place]) is JsonValues else row[place] for row in rows])
        column = column.take(passed)
        if type(column) is Texts:  # without the texts of the others
            return texts([None if each is MISSING else each for each in column.values()])
        return column

    return passed, [taken(place) if place in kept else None for place in range(len(columns))]


def _readable(plan: "Plan", place: int, column: Column | None) -> Column:
    """A column as the steps want it. On its way, a computed `JsonValues` is a dict of its text."""
    assert column is not None
    source = plan.documents.sources[place]
    if source is not None:
        return with_arrays(column, source) if plan.has_arrays else column
    values = [all_found(each[b""]) if type(each) is dict else each for each in column.values()]
    return spread(values, np.arange(len(values)))


def _joined(parts: Sequence[Passed]) -> Passed:
    by_place = zip(*(columns for _, columns in parts))
    columns = [None if some[0] is None else unpack([each.pack() for each in some]) for some in by_place]
    return np.concatenate([passed for passed, _ in parts]), columns
