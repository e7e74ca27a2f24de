"""A consistent snapshot: a copy of a range, read in one request. The server keeps no old versions of keys."""

from bisect import bisect_left
from collections.abc import Iterator
from operator import itemgetter
from typing import Self

from makoredis.library.errors import DatabaseError
from makoredis.library.transport import CommandTransport
from makoredis.library.views import Data, Other, ReadView, Row, Span, Stored


class _Copy:
    """The rows that all tables of a snapshot share."""

    def __init__(self, span: Span, rows: list[Row]) -> None:
        self.span = span
        self.rows: list[Row] | None = rows

    def find(self, span: Span) -> tuple[list[Row], range]:
        """All rows, and the places of those in a span. Raises: DatabaseError."""
        rows, end = self.rows, self.span.end
        if rows is None:
            raise DatabaseError("the snapshot is closed")
        if span.start < self.span.start or (end is not None and (span.end is None or span.end > end)):
            raise DatabaseError("these keys are outside of the range that the snapshot was taken of")
        last = len(rows) if span.end is None else bisect_left(rows, span.end, key=itemgetter(0))
        return rows, range(bisect_left(rows, span.start, key=itemgetter(0)), last)


class Snapshot(ReadView):
    """The keys of a range as they were at one moment. Thread-safe."""

    def __init__(self, transport: CommandTransport, prefix: bytes, span: Span) -> None:
        super().__init__(prefix)
        self._copy = _Copy(span, [] if span.is_empty() else transport.range(span, "WITHVALUES"))

    def table(self, name: str) -> Self:
        """The same snapshot, for a named table."""
        return self._for_table(name)

    def close(self) -> None:
        """Frees the copy."""
        self._copy.rows = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def _hull(self, start: Data | None, end: Data | None) -> Span:
        """An open end is the snapshot's own."""
        hull, own = super()._hull(start, end), self._copy.span
        if not (hull.includes(own.start) or own.includes(hull.start)):
            return hull
        is_clipped = end is None and own.end is not None and hull.includes(own.end)
        return Span(max(hull.start, own.start) if start is None else hull.start, own.end if is_clipped else hull.end)

    def _read(self, key: bytes) -> Stored:
        for _, value in self._rows(Span(key, key + b"\0"), reverse=False):
            return Other.TYPE if value is None else value
        return None

    def _rows(self, span: Span, *, reverse: bool, limit: int | None = None) -> Iterator[Row]:
        rows, places = self._copy.find(span)
        return map(rows.__getitem__, reversed(places) if reverse else places)
