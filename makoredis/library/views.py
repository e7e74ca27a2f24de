"""Keys, tables, and the methods that databases, transactions, batches and snapshots share.

The keys of the default table are Redis keys as they are. Those of a named table are stored behind `TABLES` and the
table's name, and the default table skips that part of the key order. Below this module all keys are stored keys.
"""

import math
from abc import ABC, abstractmethod
from collections.abc import Iterator
from copy import copy
from datetime import timedelta
from enum import Enum
from itertools import islice
from typing import Final, NamedTuple, Self, TypeVar, overload

from makoredis.library.errors import DatabaseError

T = TypeVar("T")
Data = bytes | bytearray | memoryview | str
"""A key or a value. Text is stored as UTF-8."""
Row = tuple[bytes, bytes | None]
"""A key and its value; None if that is not a string."""

TABLES: Final = b"__table__:"
TABLES_END: Final = b"__table__;"
TTL_SECONDS_MAX: Final = 10**12
"""Far below what SET refuses, which in a commit would come after other writes."""


class Other(Enum):
    """Stands for a value that is not a string."""

    TYPE = 0


Stored = bytes | Other | None
"""What a key holds; None: it does not exist."""


class Span(NamedTuple):
    """The stored keys from `start` up to, but not including, `end`; None: up to the last key."""

    start: bytes
    end: bytes | None

    def includes(self, key: bytes) -> bool:
        return self.start <= key and (self.end is None or key < self.end)

    def is_empty(self) -> bool:
        return not self.includes(self.start)

    def through(self, key: bytes, *, reverse: bool) -> "Span":
        """The part that a scan has covered when it has returned a key."""
        return Span(key, self.end) if reverse else Span(self.start, key + b"\0")

    def beyond(self, key: bytes, *, reverse: bool) -> "Span":
        """The rest."""
        return Span(self.start, key) if reverse else Span(key + b"\0", self.end)


def as_bytes(data: Data, what: str) -> bytes:
    """Raises: TypeError."""
    if isinstance(data, str):
        return data.encode()
    if isinstance(data, bytes | bytearray | memoryview):
        return bytes(data)
    raise TypeError(f"a {what} must be bytes or str, not {type(data).__name__}")


def table_prefix(name: str) -> bytes:
    """What the stored keys of a table begin with. Raises: TypeError, ValueError."""
    if not isinstance(name, str):
        raise TypeError(f"a table's name must be str, not {type(name).__name__}")
    if not name or ":" in name:
        raise ValueError(f"a table's name must not be empty or contain ':': {name!r}")
    return b"%s%s:" % (TABLES, name.encode())


def _ttl_ms(ttl: float | timedelta) -> int:
    """Raises: TypeError, ValueError."""
    seconds = ttl.total_seconds() if isinstance(ttl, timedelta) else ttl
    if isinstance(seconds, bool) or not isinstance(seconds, int | float):
        raise TypeError(f"ttl must be a number of seconds or a timedelta, not {type(ttl).__name__}")
    if not 0 < seconds <= TTL_SECONDS_MAX:
        raise ValueError(f"ttl must be above 0 and at most {TTL_SECONDS_MAX:,} seconds, not {ttl!r}")
    return math.ceil(seconds * 1000)


def _narrowed(start: Data | None, end: Data | None, prefix: bytes) -> tuple[bytes, bytes | None]:
    """The bounds of the keys in a range that begin with a prefix."""
    ends = [] if end is None else [as_bytes(end, "key")]
    if stem := prefix.rstrip(b"\xff"):
        ends.append(stem[:-1] + bytes([stem[-1] + 1]))
    return prefix if start is None else max(prefix, as_bytes(start, "key")), min(ends, default=None)


class View:
    """Something that is about the keys of one table."""

    def __init__(self, prefix: bytes) -> None:
        self._prefix = prefix
        """Empty for the default table."""

    def _stored(self, key: Data) -> bytes:
        if type(key) is not bytes:
            key = as_bytes(key, "key")
        if not self._prefix and key.startswith(TABLES):
            raise ValueError(f"keys that begin with {TABLES!r} belong to named tables; use table()")
        return self._prefix + key

    def _hull(self, start: Data | None, end: Data | None) -> Span:
        """The stored keys between two bounds. For the default table that may include the named tables."""
        prefix = self._prefix
        first = prefix if start is None else prefix + as_bytes(start, "key")
        if end is not None:
            return Span(first, prefix + as_bytes(end, "key"))
        return Span(first, prefix[:-1] + b";" if prefix else None)

    def _spans(self, start: Data | None, end: Data | None) -> list[Span]:
        """This table's stored keys between two bounds, in order."""
        spans = [hull := self._hull(start, end)]
        if not self._prefix:
            below = Span(hull.start, TABLES if hull.end is None else min(hull.end, TABLES))
            spans = [below, Span(max(hull.start, TABLES_END), hull.end)]
        return [span for span in spans if not span.is_empty()]

    def _for_table(self, name: str) -> Self:
        other = copy(self)
        other._prefix = table_prefix(name)
        return other


class ReadView(View, ABC):
    """Reads one table."""

    @abstractmethod
    def _read(self, key: bytes) -> Stored: ...

    @abstractmethod
    def _rows(self, span: Span, *, reverse: bool, limit: int | None = None) -> Iterator[Row]: ...

    @overload
    def get(self, key: Data) -> bytes | None: ...

    @overload
    def get(self, key: Data, default: T) -> bytes | T: ...

    def get(self, key: Data, default: object = None) -> object:
        """A key's value, or `default` if it does not exist. Raises: DatabaseError if it is not a string."""
        value = self._read(self._stored(key))
        if value is Other.TYPE:
            raise DatabaseError(f"WRONGTYPE the value of {key!r} is not a string; use redis() for other types")
        return default if value is None else value

    def exists(self, key: Data) -> bool:
        """Whether a key exists, whatever its type."""
        return self._read(self._stored(key)) is not None

    def scan(
        self,
        start: Data | None = None,
        end: Data | None = None,
        *,
        prefix: Data = b"",
        limit: int | None = None,
        reverse: bool = False,
    ) -> Iterator[tuple[bytes, bytes]]:
        """Keys and values from `start` up to, but not including, `end`, in byte order; None is an open end.

        Rows are fetched as they are needed. Keys that do not hold strings are skipped.

        Args:
            prefix: only the keys of the range that begin with it.
            limit: at most so many rows.
            reverse: the same range, last key first.
        """
        if limit is not None and (not isinstance(limit, int) or limit < 0):
            raise ValueError(f"limit must be None or an integer of at least 0, not {limit!r}")
        if prefix := as_bytes(prefix, "prefix"):
            start, end = _narrowed(start, end, prefix)
        spans, skipped = self._spans(start, end), len(self._prefix)
        rows = (
            (key[skipped:], value)
            for span in (spans[::-1] if reverse else spans)
            for key, value in self._rows(span, reverse=reverse, limit=limit)
            if value is not None
        )
        return rows if limit is None else islice(rows, limit)

    def count(self, start: Data | None = None, end: Data | None = None, *, prefix: Data = b"") -> int:
        """How many rows `scan` returns; it costs as much."""
        return sum(1 for _ in self.scan(start, end, prefix=prefix))


class WriteView(View, ABC):
    """Writes one table."""

    @abstractmethod
    def _write(self, key: bytes, value: bytes | None, ttl_ms: int = 0) -> None: ...

    @abstractmethod
    def _clear(self, spans: list[Span]) -> None: ...

    def put(self, key: Data, value: Data, *, ttl: float | timedelta | None = None) -> None:
        """Sets a key's value. As with SET, it replaces a value of any type, and its deadline.

        Args:
            ttl: seconds after which the key expires, counted from the commit; None: never.
        """
        self._write(self._stored(key), as_bytes(value, "value"), 0 if ttl is None else _ttl_ms(ttl))

    def delete(self, key: Data) -> None:
        """Deletes a key, if it exists."""
        self._write(self._stored(key), None)

    def delete_range(self, start: Data | None, end: Data | None) -> None:
        """Atomically deletes the keys of any type from `start` up to, but not including, `end`; None is an open end."""
        self._clear(self._spans(start, end))
