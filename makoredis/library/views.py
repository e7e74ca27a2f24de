"""Keys, tables, and the methods that databases, transactions, batches and snapshots share.

The keys of the default table are Redis keys as they are. Those of a named table are stored behind `TABLES` and the
table's name, and the default table skips that part of the key order. Below this module all keys are stored keys.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterator
from copy import copy
from enum import Enum
from typing import Final, NamedTuple, Self

from makoredis.library.errors import DatabaseError

Data = bytes | bytearray | memoryview | str
"""A key or a value. Text is stored as UTF-8."""
Row = tuple[bytes, bytes | None]
"""A key and its value; None if that is not a string."""

TABLES: Final = b"__table__:"
TABLES_END: Final = b"__table__;"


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
    def _rows(self, span: Span, *, reverse: bool) -> Iterator[Row]: ...

    def get(self, key: Data) -> bytes | None:
        """A key's value; None if it does not exist. Raises: DatabaseError if it holds another type than a string."""
        value = self._read(self._stored(key))
        if value is Other.TYPE:
            raise DatabaseError(f"WRONGTYPE the value of {key!r} is not a string; use redis() for other types")
        return value

    def exists(self, key: Data) -> bool:
        """Whether a key exists, whatever its type."""
        return self._read(self._stored(key)) is not None

    def scan(
        self, start: Data | None = None, end: Data | None = None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """Keys and values from `start` up to, but not including, `end`, in byte order; None is an open end.

        Rows are fetched as they are needed. Keys that do not hold strings are skipped.

        Args:
            reverse: the same range, last key first.
        """
        spans, skipped = self._spans(start, end), len(self._prefix)
        return (
            (key[skipped:], value)
            for span in (spans[::-1] if reverse else spans)
            for key, value in self._rows(span, reverse=reverse)
            if value is not None
        )

    def count(self, start: Data | None = None, end: Data | None = None) -> int:
        """How many rows `scan` returns; it costs as much."""
        return sum(1 for _ in self.scan(start, end))


class WriteView(View, ABC):
    """Writes one table."""

    @abstractmethod
    def _write(self, key: bytes, value: bytes | None) -> None: ...

    @abstractmethod
    def _clear(self, spans: list[Span]) -> None: ...

    def put(self, key: Data, value: Data) -> None:
        """Sets a key's value. As with SET, it replaces a value of any type, and the key no longer expires."""
        self._write(self._stored(key), as_bytes(value, "value"))

    def delete(self, key: Data) -> None:
        """Deletes a key, if it exists."""
        self._write(self._stored(key), None)

    def delete_range(self, start: Data | None, end: Data | None) -> None:
        """Atomically deletes the keys of any type from `start` up to, but not including, `end`; None is an open end."""
        self._clear(self._spans(start, end))
