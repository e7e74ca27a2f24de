"""LevelDB with its long values in files of their own, as in WiscKey and RocksDB's BlobDB (docs/adr/0320).

LevelDB copies a value into a batch, its journal, the write buffer and a table, and again at each compaction. A value in
a file is written once. Users of the engine see no difference, except that a `scan` is no snapshot for such a value: if
it is changed meanwhile, the scan may return the change.
"""

from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from pathlib import Path
from threading import Lock
from typing import Final

from makoredis.base.errors import StorageError
from makoredis.storage.engine import LAST_KEY, WRITE_BUFFER_BYTES, Batch, LevelDbEngine, Op, Ops, Rows, Snapshot
from makoredis.storage.errors import Damaged, FilesDeleted
from makoredis.storage.layout import table_range
from makoredis.storage.value_collector import Collector
from makoredis.storage.value_files import TABLES, Appender, Note, ValueFile, ValueFiles, is_pointer, read_value

STATE_BYTES_MIN: Final = 8 << 10
"""A checkpoint's value of this length goes to a file."""
LOG_BYTES_MIN: Final = 64 << 10
"""The same for a log entry. Clients wait for the file's sync too, which a shorter one would not pay for."""
UNSYNCED_BYTES_MAX: Final = 1 << 20
"""An unsynced write keeps values up to this length in LevelDB: the loop may make it, and must not wait for a sync."""


def _is_long(key: bytes, value: bytes, is_synced: bool) -> bool:
    length = len(value)
    if length < STATE_BYTES_MIN or not (is_synced or length > UNSYNCED_BYTES_MAX):
        return False
    return key[:1] in TABLES and (length >= LOG_BYTES_MIN or not key.startswith(b"l"))


def _may_have_pointers(start: bytes, stop: bytes) -> bool:
    return any(stop > table and start < table_range(table)[1] for table in TABLES)


class _Unmade:
    """A batch with long values, which is made when it is written."""

    def __init__(self, ops: Ops) -> None:
        self.ops = ops


class _View:
    """A frozen view, which also keeps the value files of its moment."""

    def __init__(self, rows: Snapshot, read: Callable[[bytes, bytes], bytes], release: Callable[[], None]) -> None:
        self.place = rows.place
        self._rows = rows
        self._read = read
        self._release = release

    def _value(self, key: bytes, row: bytes) -> bytes:
        return self._read(key, row) if is_pointer(key, row) else row

    def get(self, key: bytes) -> bytes | None:
        row = self._rows.get(key)
        return None if row is None else self._value(key, row)

    def scan(self, start: bytes, stop: bytes) -> Iterator[tuple[bytes, bytes]]:
        for key, row in self._rows.scan(start, stop):
            yield key, self._value(key, row)

    def row_batches(self, start: bytes, stop: bytes, count: int) -> Iterator[Rows]:
        for rows in self._rows.row_batches(start, stop, count):
            yield [(key, self._value(key, row)) for key, row in rows]

    def close(self) -> None:
        self._rows.close()
        self._release()


class SeparatingEngine(LevelDbEngine):
    """Reads value files wherever it finds pointers, and writes them once that is allowed."""

    def __init__(
        self, path: Path, *, create: bool, write_buffer_bytes: int = WRITE_BUFFER_BYTES, serves_reads: bool = False
    ) -> None:
        self._separates = False
        self._files = files = ValueFiles(path)
        self._write_lock = Lock()
        """It orders the collector's writes and the others."""
        self._failure: StorageError | None = None
        """After a failed write, LevelDB's journal may have rows that reads do not show. So nothing more is changed."""
        self._viewed: dict[object, int] = {}
        """For each open view, the number of the last file that it may need."""
        self._may_have_garbage = True
        self._of_log, self._of_state = Appender(files), Appender(files)
        self._collector = Collector(self, files, Appender(files))
        super().__init__(path, create=create, write_buffer_bytes=write_buffer_bytes, serves_reads=serves_reads)
        try:
            files.load(self)
        except StorageError:
            self.close()
            raise
        for file in files.by_number.values():
            self._collector.add(file)

    # -- reading

    def stored(self, key: bytes) -> bytes | None:
        return super().get(key)

    def get(self, key: bytes) -> bytes | None:
        row = self.stored(key)
        return self._follow(key, row) if row is not None and is_pointer(key, row) else row

    def _follow(self, key: bytes, pointer: bytes) -> bytes | None:
        """Reads a pointer's value; or the key's present one, if the collector has deleted the file meanwhile."""
        try:
            return read_value(self.place, key, pointer)
        except Damaged as error:
            if self.stored(key) != pointer:
                return self.get(key)
            self._errors.damage = error.what
            raise

    def _read(self, key: bytes, pointer: bytes) -> bytes:
        try:
            return read_value(self.place, key, pointer)
        except Damaged as error:
            if not self._is_closing:  # the store's next opening knows nothing of this one's views
                self._errors.damage = error.what
            raise

    def scan(self, start: bytes, stop: bytes) -> Generator[tuple[bytes, bytes], None, None]:
        rows = super().scan(start, stop)
        return self._followed(rows) if _may_have_pointers(start, stop) else rows

    def _followed(self, rows: Generator[tuple[bytes, bytes], None, None]) -> Generator[tuple[bytes, bytes], None, None]:
        try:
            for key, row in rows:
                value = self._follow(key, row) if is_pointer(key, row) else row
                if value is not None:
                    yield key, value
        finally:
            rows.close()

    def snapshot(self) -> Snapshot:
        token = object()

        def release() -> None:
            self._viewed.pop(token, None)
            self._may_have_garbage = True

        self._viewed[token] = 1 << 60  # before the view begins, so that no file is deleted in between
        try:
            rows = super().snapshot()
        except StorageError:
            release()
            raise
        self._viewed[token] = self._files.last_number
        return _View(rows, self._read, release)

    def views_of(self, file: ValueFile) -> set[object]:
        return {token for token, last_number in self._viewed.copy().items() if file.number <= last_number}

    def approximate_size(self, start: bytes, stop: bytes) -> int:
        has_files = not self._is_closing and _may_have_pointers(start, stop)
        return super().approximate_size(start, stop) + (self._files.approximate_size(start, stop) if has_files else 0)

    # -- writing

    def allow_value_files(self) -> None:
        self._separates = True

    def batch(self, ops: Iterable[Op]) -> Batch:
        listed = list(ops)
        return _Unmade(listed) if self._inspect(listed) else super().batch(listed)

    def _inspect(self, ops: Ops) -> bool:
        """Notes deletions, and returns whether a value may go to a file."""
        has_long = False
        for key, value in ops:
            if value is None:
                self._may_have_garbage = True
            elif len(value) >= STATE_BYTES_MIN and _is_long(key, value, True):
                has_long = True
        return has_long and self._separates

    def _write(self, ops: Iterable[Op], batches: Sequence[Batch], *, sync: bool) -> None:
        listed = list(ops)
        has_long = self._inspect(listed)
        for batch in batches:
            has_long = has_long or isinstance(batch, _Unmade)
        self._write_lock.acquire()
        try:
            if has_long:
                self._write_separated([_Unmade(listed), *batches], sync)
            else:
                self._write_rows(listed, batches, sync)
        finally:
            self._write_lock.release()

    def _write_separated(self, batches: list[Batch], sync: bool) -> None:
        """Appends the long values of all batches, with one sync for each file, and then writes the rows."""
        # Only copies get pointers. After a failure the same batches are written again, and a pointer needs its note.
        batches = [_Unmade(list(each.ops)) if isinstance(each, _Unmade) else each for each in batches]
        lists = [each.ops for each in batches if isinstance(each, _Unmade)]
        notes: Ops = []
        try:
            for appender, is_log in ((self._of_log, True), (self._of_state, False)):
                notes += _separate(lists, appender, is_log, sync)
            made = [self._made(each.ops) if isinstance(each, _Unmade) else each for each in batches]
            self._write_rows(notes, made, sync)
        finally:
            self._hand_over_due_files()

    def _hand_over_due_files(self) -> None:
        for appender in (self._of_log, self._of_state):
            if appender.is_due():
                self._collector.add(appender.finish())
                self._collector.start()

    def _made(self, ops: Ops) -> Batch:
        return super().batch(ops)

    def _write_rows(self, ops: Ops, batches: Sequence[Batch], sync: bool) -> None:
        """The caller holds the lock."""
        if self._failure is not None:
            raise self._failure
        try:
            super()._write(ops, batches, sync=sync)
        except StorageError as error:
            self._failure = error
            raise

    # -- for the collector

    def repoint(self, old: list[Note], pointers: Rows, notes: Ops) -> None:
        with self._write_lock:
            ops: Ops = [row for note, row in zip(old, pointers) if note.is_named_by(self.stored(note.key))]
            self._write_rows(ops + notes, (), False)

    def forget(self, notes: Ops) -> None:
        with self._write_lock:
            self._write_rows(notes, (), False)
        try:
            self._wal.sync()
        except StorageError as error:
            if not isinstance(error, FilesDeleted):  # the next write or check restores a deleted journal
                self._failure = error  # the kernel may report a failed sync only once
            raise

    # -- housekeeping

    def check_files(self) -> None:
        super().check_files()
        if not self._is_closing:
            self._files.check()
            if self._may_have_garbage:
                self._may_have_garbage = False
                self._collector.start()

    def compact(self, start: bytes = b"", stop: bytes = LAST_KEY) -> None:
        if stop == LAST_KEY or self._files.approximate_size(start, stop) > 0:
            with self._write_lock:
                self._collector.add(self._of_log.finish())
                self._collector.add(self._of_state.finish())
            self._collector.compact()
        super().compact(start, stop)

    def renew(self) -> bool:
        if not self._collector.lock.acquire(blocking=False):
            return False
        try:
            return self._failure is None and super().renew()
        finally:
            self._collector.lock.release()

    def close(self) -> None:
        super().close()
        self._collector.close()
        with self._write_lock:
            self._of_log.finish()
            self._of_state.finish()


def _separate(lists: list[Ops], appender: Appender, is_log: bool, sync: bool) -> Ops:
    """Replaces the long values of the log, or all others, by pointers. Returns their notes."""
    places: list[tuple[Ops, int]] = []
    rows: Rows = []
    for ops in lists:
        for at, (key, value) in enumerate(ops):
            if value is not None and _is_long(key, value, sync) and key.startswith(b"l") == is_log:
                places.append((ops, at))
                rows.append((key, value))
    if len(rows) == 0:
        return []
    pointers, notes = appender.append(rows)
    for (ops, at), pointer in zip(places, pointers):
        ops[at] = pointer
    return notes
