"""Write batches and optimistic transactions.

A transaction reads the present state, remembers what it saw, and buffers its writes. `commit.lua` then compares all
that was read with the state at that moment, and writes only if nothing differs. The script is one strictly serializable
request, and the transaction is equivalent to having run entirely within it. A scan is compared as a whole range, so a
key that appears in it is a conflict too.

The server keeps nothing for an open transaction. It can therefore outlive a connection, a leader or a slot migration.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from heapq import merge
from importlib.resources import files
from itertools import groupby
from operator import itemgetter
from typing import Final, Self

from sortedcontainers import SortedDict

from makoredis.library.errors import Conflict, DatabaseError
from makoredis.library.once import Word
from makoredis.library.transport import CommandTransport
from makoredis.library.views import Data, Other, ReadView, Row, Span, Stored, WriteView, as_bytes

SCANNED_ROWS_MAX = 100_000
SCANNED_BYTES_MAX = 64 * 1024 * 1024
"""Of all scans of a transaction. The commit reads them again while all shards are locked."""
_COMMIT: Final = files("makoredis.library").joinpath("commit.lua").read_bytes()


@dataclass(slots=True)
class _Scan:
    """What a scan has seen so far."""

    span: Span
    reverse: bool
    rows: list[bytes] = field(default_factory=list)
    """Each as `commit.lua` encodes it."""


class Changes:
    """The reads and writes of a transaction or a batch, in all tables."""

    def __init__(self, transport: CommandTransport) -> None:
        self.transport = transport
        self.reads: dict[bytes, Stored] = {}
        self.scans: list[_Scan] = []
        self.scanned_rows = self.scanned_bytes = 0
        self.cleared: list[Span] = []
        self.writes: dict[bytes, bytes | None] = {}
        """They come after `cleared`; None deletes."""
        self.ttls_ms: dict[bytes, int] = {}
        """Of each key's last write; 0: none."""
        self.is_over = False
        self.has_conflicted = False
        """Whether the transaction has ended because something that it read had changed."""

    def check_open(self) -> None:
        if self.is_over:
            raise DatabaseError("the transaction has ended")

    def write(self, key: bytes, value: bytes | None, ttl_ms: int) -> None:
        self.writes[key], self.ttls_ms[key] = value, ttl_ms

    def clear(self, spans: list[Span]) -> None:
        for key in [key for key in self.writes if any(span.includes(key) for span in spans)]:
            del self.writes[key]
        self.cleared += spans

    def is_written(self, key: bytes) -> bool:
        return key in self.writes or any(span.includes(key) for span in self.cleared)

    def is_unused(self) -> bool:
        return not (self.reads or self.scans or self.cleared or self.writes)

    def is_single_read(self) -> bool:
        """Returns whether at most one key was read. That is serializable by itself."""
        return not self.scans and len(self.reads) < 2

    def commit(self) -> None:
        """Raises: Conflict, and what the transport raises."""
        is_write = bool(self.writes or self.cleared)
        if not is_write and self.is_single_read():
            return
        deletes = [key for key, value in self.writes.items() if value is None]
        puts = {key: value for key, value in self.writes.items() if value is not None}
        keys = [*self.reads, *deletes, *puts]
        words: list[Word] = [len(self.reads), len(self.scans), len(self.cleared), len(deletes)]
        words += map(_state, self.reads.values())
        for scan in self.scans:
            rows = b"".join(reversed(scan.rows) if scan.reverse else scan.rows)
            words += (scan.span.start, scan.span.end or b"", len(scan.rows), rows)
        for span in self.cleared:
            words += (span.start, span.end or b"")
        for key, value in puts.items():
            words += (value, self.ttls_ms[key])
        name = "EVAL" if is_write else "EVAL_RO"
        if not self.transport.call(name, _COMMIT, len(keys), *keys, *words, is_write=is_write):
            self.has_conflicted = True
            raise Conflict("something that the transaction read has changed")


def _state(value: Stored) -> bytes:
    return b"-" if value is None else b"!" if value is Other.TYPE else b"=" + value


class WriteBatch(WriteView):
    """Writes that take effect together, at `write` or at the end of a `with` block. For one thread at a time."""

    def __init__(self, transport: CommandTransport, prefix: bytes) -> None:
        super().__init__(prefix)
        self._changes = Changes(transport)

    def table(self, name: str) -> Self:
        """The same batch, for a named table."""
        return self._for_table(name)

    def write(self) -> None:
        """Applies the batch as one transaction. It is empty afterwards, unless this raises."""
        self._changes.commit()
        self.clear()

    def clear(self) -> None:
        """Drops all writes."""
        self._changes.writes.clear()
        self._changes.ttls_ms.clear()
        self._changes.cleared.clear()

    def __len__(self) -> int:
        """The number of keys and ranges to be written."""
        return len(self._changes.writes) + len(self._changes.cleared)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *error: object) -> None:
        if kind is None:
            self.write()
        else:
            self.clear()

    def _write(self, key: bytes, value: bytes | None, ttl_ms: int = 0) -> None:
        self._changes.write(key, value, ttl_ms)

    def _clear(self, spans: list[Span]) -> None:
        self._changes.clear(spans)


class Transaction(ReadView, WriteView):
    """A strictly serializable transaction that reads its own writes. For one thread at a time.

    A `with` block commits it, or rolls it back on an exception. Until the commit has succeeded, its reads may be from
    different moments.
    """

    def __init__(self, transport: CommandTransport, prefix: bytes, changes: Changes | None = None) -> None:
        super().__init__(prefix)
        self._changes = changes or Changes(transport)
        self._writes = self._changes.writes = SortedDict()

    def table(self, name: str) -> Self:
        """The same transaction, for a named table."""
        return self._for_table(name)

    def insert(self, key: Data, value: Data) -> bool:
        """Sets a key's value unless the key exists. Returns whether it did."""
        value = as_bytes(value, "value")
        is_new = not self.exists(key)
        if is_new:
            self.put(key, value)
        return is_new

    def commit(self) -> None:
        """Ends the transaction, whatever the outcome. Raises: Conflict, Unavailable, UnknownOutcome, DatabaseError."""
        self._changes.check_open()
        self._changes.is_over = True
        self._changes.commit()

    def rollback(self) -> None:
        """Ends the transaction without writing. It does nothing after a commit."""
        self._changes.is_over = True

    def has_conflict(self) -> bool:
        """Whether something that was read has changed since."""
        reads = Changes(self._changes.transport)
        if self._changes.is_single_read():
            return any(reads.transport.get(key) != value for key, value in self._changes.reads.items())
        reads.reads, reads.scans = self._changes.reads, self._changes.scans
        try:
            reads.commit()
        except Conflict:
            return True
        return False

    @property
    def is_open(self) -> bool:
        """Whether it is neither committed nor rolled back."""
        return not self._changes.is_over

    def __enter__(self) -> Self:
        self._changes.check_open()
        return self

    def __exit__(self, kind: type[BaseException] | None, *error: object) -> None:
        if kind is None and self.is_open:
            self.commit()
        self.rollback()

    def _write(self, key: bytes, value: bytes | None, ttl_ms: int = 0) -> None:
        self._changes.check_open()
        self._changes.write(key, value, ttl_ms)

    def _clear(self, spans: list[Span]) -> None:
        self._changes.check_open()
        self._changes.clear(spans)

    def _read(self, key: bytes) -> Stored:
        changes = self._changes
        changes.check_open()
        if changes.is_written(key):
            return changes.writes.get(key)
        if key not in changes.reads:
            changes.reads[key] = changes.transport.get(key)
        return changes.reads[key]

    def _rows(self, span: Span, *, reverse: bool, limit: int | None = None) -> Iterator[Row]:
        """Keys that the transaction creates during the scan are left out, so that a loop which inserts has an end."""
        changes = self._changes
        changes.check_open()
        own: list[Row] = [(key, None) for key in self._writes.irange(*span, (True, False), reverse)]
        rows = merge(self._stored_rows(span, limit, reverse=reverse), own, key=itemgetter(0), reverse=reverse)
        for key, equal in groupby(rows, itemgetter(0)):
            yield (key, changes.writes.get(key)) if changes.is_written(key) else next(equal)
            changes.check_open()

    def _stored_rows(self, span: Span, limit: int | None, *, reverse: bool) -> Iterator[Row]:
        """Only the part of the span that the caller gets to has to be unchanged at the commit."""
        changes, scan = self._changes, _Scan(span, reverse)
        for key, value in changes.transport.scan(span, reverse=reverse, limit=limit):
            row = b"%d:%s%s" % (len(key), key, b"!" if value is None else b"%d:%s" % (len(value), value))
            changes.scanned_rows += 1
            changes.scanned_bytes += len(row)
            if changes.scanned_rows > SCANNED_ROWS_MAX or changes.scanned_bytes > SCANNED_BYTES_MAX:
                most = f"{SCANNED_ROWS_MAX:,} rows and {SCANNED_BYTES_MAX >> 20} MiB"
                raise DatabaseError(f"a transaction may scan {most}; split it up, or read from a snapshot")
            if not scan.rows:
                changes.scans.append(scan)
            scan.span = span.through(key, reverse=reverse)
            scan.rows.append(row)
            yield key, value
        if not scan.rows:
            changes.scans.append(scan)
        scan.span = span
