"""The ordered store below everything that is kept on disk: an interface, and LevelDB (by plyvel) behind it.

Another ordered store is one more class here; nothing else in makoredis calls plyvel.

What LevelDB and plyvel need to be trusted (each point is held by a test):

* With default options LevelDB opens a write-ahead log with a flipped bit and drops the records it cannot read.
  `paranoid_checks=True` turns that into an error. What it still takes for a torn tail is found by `SyncedMark`.
* Without `verify_checksums=True` a flipped bit in a table file is returned as data, or loses rows.
* plyvel's iterator ends without an error when damage leaves LevelDB's iterator with nothing behind it: a scan that
  hit a bad last block looks complete. A `scan` that finds no row behind its range therefore asks once more.
* One step of an iterator goes over all deleted rows up to the next live one, also beyond the end of its range: a second
  for five million. `key_batches` and `row_batches` are for ranges where that is to be expected.
* After one failed write every later write on the same handle fails, also when there is space again. `DiskFull` says
  so; the handle has to be closed and opened anew.
* A synced write does not cover the previous log file or a new file's directory entry; `wal.py` syncs those.
* LevelDB up to 1.23 can resurrect a deleted row if a compaction ran while one of its snapshots was held. None is ever
  taken: a frozen view is an iterator (docs/adr/0076).
* A disk that fails during a manual compaction can crash LevelDB; `compaction_guard.py` prevents that.
* LevelDB does not notice that its files are deleted; `check_files` does.
* LevelDB's `LOG` and `MANIFEST` grow until it is opened again (google/leveldb#299); `renew` does that.

Left out: merge operators, column families, per-range options. Nobody here needs them.
"""

import errno
import os
import re
import threading
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from functools import partial
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Final, Protocol, cast

from makoredis.base import console
from makoredis.base.errors import StorageError
from makoredis.base.uptime import monotonic
from makoredis.storage.bad_sectors import BAD_PAGES
from makoredis.storage.compaction_guard import CompactionGuard
from makoredis.storage.errors import Damaged, DirectoryRefused, DiskFull, FilesDeleted
from makoredis.storage.leveldb import binding
from makoredis.storage.pins import Pins
from makoredis.storage.replaced_tables import release_tables
from makoredis.storage.searches import Searcher
from makoredis.storage.split_keys import split_keys
from makoredis.storage.torn import is_sound
from makoredis.storage.wal import AppendedFile, WriteAheadLog, file_bytes, names_in

if TYPE_CHECKING:
    import plyvel

Op = tuple[bytes, bytes | None]
"""One change: key and value, or key and None to delete it."""
Ops = list[Op]
Rows = list[tuple[bytes, bytes]]
_Guard = Callable[[], AbstractContextManager[None]]

WRITE_BUFFER_BYTES = 12 << 20
"""How much LevelDB gathers in memory before it writes a table.

Writes wait while such a table is synced, and with LevelDB 1.22 also while a compaction deletes four of them. At 32 MiB
each takes 50 to 130 ms. At 4 MiB the log is written half as fast.
"""
WRITE_BUFFER_BYTES_MAX = 32 << 20
"""A store may have been written with buffers of this size, so disk space is reserved for them."""
BLOCK_CACHE_BYTES = 16 << 20
OPEN_FILES_MAX = 74
"""The least that LevelDB takes. Open tables are mapped and count as resident, and requests do not read them."""
TABLE_BYTES = 2 << 20
READ_OPEN_FILES_MAX, READ_TABLE_BYTES = 1000, 8 << 20
"""Where requests read rows: opening a table takes seven times as long as the read. LevelDB maps so many tables, which
then need no descriptor. A table is no larger than the write buffer, or each merge rewrites most of the next level."""
BLOOM_BITS_PER_KEY = 10
OP_OVERHEAD_BYTES: Final = 16
"""What an operation counts for in limits beside its key and value."""
COMPACTION_STEP_BYTES = 64 << 20
"""One step of `compact` covers about this much of the tables. It bounds how long `close` waits."""
BATCH_BYTES = 256 << 10
"""A batch of `row_batches` ends with the row that reaches this size."""
HISTORY_BYTES = 4 << 20
"""A renewal is due when `LOG` and `MANIFEST` have grown by this much, and doubled. That takes about 8 GB of writes."""
DRAIN_SECONDS = 0.05
"""A renewal waits this long for the reads in progress, while new ones wait for it."""
MERGED_TABLES_MIN = 4
"""With so many unmerged tables LevelDB begins to merge them, which is the longest of its compactions."""
UNPINNED_ROWS, UNPINNED_BYTES = 4096, 4 << 20
"""`unpinned_scan` reads at most about so much with one iterator."""
_BOUND_BYTES = 32
"""The steps of a compaction are bounded by keys of this length."""
LAST_KEY = b"\xff" * _BOUND_BYTES
"""Above every row."""
_TABLE_NUMBER = re.compile(rb"^ (\d+):\d+\[", re.MULTILINE)
_TABLE_FILE = re.compile(r"\d+\.ldb")
_BAD_TABLE = re.compile(r"\.ldb: (Invalid argument|No such file|Input/output error)")
"""How LevelDB reports a table that is cut off, missing or unreadable."""


class Batch(Protocol):
    """Changes made ready for one engine, to be written all or none. Opaque to everyone else."""


class Getter(Protocol):
    """Reads single rows."""

    place: str
    """Where it is, for messages."""

    def get(self, key: bytes) -> bytes | None:
        """The value at a key, checksum verified; None if there is none."""


class Reader(Getter, Protocol):
    """What can be read from an engine, or from a snapshot of one."""

    def scan(self, start: bytes, stop: bytes) -> Iterator[tuple[bytes, bytes]]:
        """All rows with start ≤ key < stop in order, checksums verified."""


class Snapshot(Reader, Protocol):
    """The engine as it was at one moment. Holds disk space and the write buffers of that moment until closed."""

    def row_batches(self, start: bytes, stop: bytes, count: int) -> Iterator[Rows]:
        """Returns the rows of a range, up to `count` at a time. An empty batch means that it is still searching."""

    def close(self) -> None:
        """Lets the engine forget this moment."""


class Engine(Reader, Protocol):
    """An ordered map of bytes to bytes with atomic, optionally synced, batches.

    Different threads may read, write, sync and compact at once, but only one writes at a time.
    Every method raises StorageError (a `Damaged` or `DiskFull` where it is one).
    """

    def kept_open(self) -> AbstractContextManager[bool]:
        """Has another thread's `close` wait. Gives False if that has been called already."""

    def key_batches(self, start: bytes, stop: bytes, count: int) -> Iterator[list[bytes]]:
        """The keys of a range that may change meanwhile, so many at a time. An empty batch: it is still searching."""

    def allow_value_files(self) -> None:
        """Lets it keep long values in files that earlier releases cannot read."""

    def batch(self, ops: Iterable[Op]) -> Batch:
        """Makes changes ready for `write`."""

    def write(self, batches: Sequence[Batch], *, sync: bool) -> None:
        """Writes all batches as one, in order, all or none; returns when on the disk if `sync`."""

    def write_ops(self, ops: Iterable[Op], *, sync: bool) -> None:
        """Writes operations as one, without a batch made before."""

    def sync(self) -> None:
        """Brings everything written so far to the disk."""

    def check_files(self) -> None:
        """Replaces a write-ahead log that another program has deleted. Raises: FilesDeleted for any other file."""

    def snapshot(self) -> Snapshot:
        """Freezes what is there now for reading."""

    def approximate_size(self, start: bytes, stop: bytes) -> int:
        """About how many bytes of files the range takes; what is only in memory does not count."""

    def memory_bytes(self) -> int:
        """How much memory it takes beyond an empty one: what is not in a table yet, and blocks it has read."""

    def buffered_bytes(self) -> int:
        """How much was written since the write buffer was last empty."""

    def unmerged_tables(self) -> int:
        """Returns how many flushed write buffers wait for a compaction. At twelve, LevelDB stops all writes."""

    def is_writing_table(self) -> bool:
        """Whether a flush or a compaction is under way. It lists the files."""

    def damage(self) -> str:
        """Returns what a read or a write has found damaged since the store was opened; empty if nothing has."""

    def has_views(self) -> bool:
        """Returns whether a snapshot keeps tables. A closed one may do so for another moment."""

    def flush(self) -> None:
        """Turns the write buffer into a table, which frees its memory. Blocks; does nothing once closed."""

    def compact(self, start: bytes = b"", stop: bytes = LAST_KEY) -> None:
        """Rewrites a range's tables without deleted and overwritten rows. Blocks, until `close` at the latest."""

    def is_renewal_due(self) -> bool:
        """Returns whether the files that record the engine's history are too long, and this is a moment to renew."""

    def renew(self) -> bool:
        """Begins those files anew, and returns True, unless it is being read or compacted. After an error it is closed.

        No other thread may write or make a batch meanwhile. Reads wait, and sizes are 0.
        """

    def close(self) -> None:
        """Releases the files. Further calls fail; only sizes can still be asked for, and are 0: INFO does so while
        another thread opens the store anew."""


def has_database(path: Path) -> bool:
    """Returns whether LevelDB has finished creating a database in a directory."""
    return (path / "CURRENT").exists()


def ops_size(ops: Ops) -> int:
    """Bytes that operations count for in the limits."""
    size = len(ops) * OP_OVERHEAD_BYTES
    for key, value in ops:
        size += len(key) + (0 if value is None else len(value))
    return size


def unpinned_scan(reader: Reader, start: bytes, stop: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Scans a long range that nothing writes meanwhile. One iterator would keep every table that is replaced."""
    is_last = False
    while not is_last:
        rows, is_last = _leading_rows(reader, start, stop)
        yield from rows
        start = start if is_last else rows[-1][0] + b"\0"


def _leading_rows(reader: Reader, start: bytes, stop: bytes) -> tuple[Rows, bool]:
    """Returns some rows, and whether the range ends with them. A compiled generator would keep the loop's iterator."""
    rows: Rows = []
    size = 0
    for row in reader.scan(start, stop):
        rows.append(row)
        size += len(row[0]) + len(row[1])
        if len(rows) >= UNPINNED_ROWS or size >= UNPINNED_BYTES:
            return rows, False
    return rows, True


class _MappedErrors:
    """Turns plyvel's errors within `with` into ours, with place and advice."""

    __slots__ = ("_first_page", "_folder", "_place", "damage")

    def __init__(self, place: str) -> None:
        self._place = place
        self.damage = ""
        """The last corruption that it has seen."""
        self._folder = Path(place).resolve()
        self._first_page = len(BAD_PAGES)

    def bad_page(self, known_count: int = 0) -> str:
        """Describes a bad page that a read may have used unverified; empty if there is none.

        Args:
            known_count: the length of `BAD_PAGES` when the read began.
        """
        for number in range(self._first_page, len(BAD_PAGES)):
            page = BAD_PAGES[number]
            if (number >= known_count or not page.is_data) and page.path.parent == self._folder:
                return f"{page.path.name} cannot be read at byte {page.offset:,}"
        return ""

    def check_pages(self, known_count: int) -> None:
        """Has to be called between a read and the use of its result. Raises: Damaged."""
        if len(BAD_PAGES) > 0 and (what := self.bad_page(known_count)):
            raise Damaged(self._place, what)

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: object) -> None:
        if error is None:
            return
        place = self._place
        is_of_leveldb = isinstance(error, binding().Error)
        if isinstance(error, binding().CorruptionError) or (is_of_leveldb and _BAD_TABLE.search(_text(error))):
            self.damage = _text(error)
            raise Damaged(place, self.damage) from error
        if is_of_leveldb:
            text = _text(error)
            if os.strerror(errno.ENOSPC) in text or os.strerror(errno.EDQUOT) in text:
                raise DiskFull(f"{place}: the disk is full ({text}); free some space to continue") from error
            self.check_pages(0)  # a bad page makes the manifest unwritable
            raise StorageError(f"{place}: {text}; check the disk and the kernel's log, then start again") from error
        if isinstance(error, RuntimeError):
            raise StorageError(f"{place}: {error}; it was closed, probably after an earlier failure") from error


def _text(error: BaseException) -> str:
    """LevelDB's own words, which plyvel hands over as bytes."""
    detail = error.args[0] if error.args else error
    return detail.decode(errors="replace") if isinstance(detail, bytes) else str(detail)


EMPTY_BYTES = 4104
"""What LevelDB says it takes when nothing was written."""


class _LevelDbView:
    """A frozen view: one LevelDB iterator, which pins the tables and write buffers of the moment it was made.

    All reads share the iterator, so a scan seeks back to its row after another read has moved it. For one thread,
    whose other calls wait while a search has the iterator.
    """

    def __init__(
        self,
        db: "plyvel.DB",
        place: str,
        pins: Pins,
        errors: _MappedErrors,
        in_use: _Guard,
        find_replaced: Callable[[], set[str]],
    ) -> None:
        self.place = place
        self.is_open = self.keeps_tables = True
        self._errors = errors
        self._in_use = in_use
        self._find_replaced = find_replaced
        self._searcher: Searcher | None = None
        self._known_pages = len(BAD_PAGES)
        self._cursor = db.raw_iterator(verify_checksums=True, fill_cache=False)
        self._seeks = 0
        self._pinned = ExitStack()
        self._pinned.enter_context(pins.held())

    def get(self, key: bytes) -> bytes | None:
        cursor = self._cursor
        with self._errors:
            self._seek(key)
            value = cursor.value() if cursor.valid() and cursor.key() == key else None
        self._errors.check_pages(self._known_pages)
        return value

    def scan(self, start: bytes, stop: bytes) -> Iterator[tuple[bytes, bytes]]:
        cursor = self._cursor
        with self._errors:
            seeks = self._seek(start)
            while cursor.valid() and (key := cursor.key()) < stop:
                value = cursor.value()
                self._errors.check_pages(self._known_pages)
                yield key, value
                if seeks != self._seeks:
                    seeks = self._seek(key)
                cursor.next()
        self._errors.check_pages(self._known_pages)

    def row_batches(self, start: bytes, stop: bytes, count: int) -> Iterator[Rows]:
        searcher = self._searcher = self._searcher or Searcher()
        while True:
            self._seeks += 1
            search = searcher.start(partial(self._first_rows, start, stop, count))
            while not searcher.is_idle():
                yield []
            rows, is_last = search.result()
            self._errors.check_pages(self._known_pages)
            if rows:
                yield rows
            if is_last:
                return
            start = rows[-1][0] + b"\0"

    def _first_rows(self, start: bytes, stop: bytes, count: int) -> tuple[Rows, bool]:
        """Returns a batch, and whether the range ends with it. It runs in a search's thread."""
        rows: Rows = []
        cursor, size = self._cursor, 0
        self._require_open()
        with self._in_use(), self._errors:
            cursor.seek(start)
            while cursor.valid() and (key := cursor.key()) < stop:
                rows.append((key, value := cursor.value()))
                size += len(key) + len(value)
                if len(rows) >= count or size >= BATCH_BYTES:
                    return rows, False
                cursor.next()
        return rows, True

    def _take_cursor(self) -> None:
        self._seeks += 1
        while self._searcher is not None and not self._searcher.is_idle():
            continue

    def _seek(self, key: bytes) -> int:
        self._take_cursor()
        self._require_open()
        self._cursor.seek(key)
        return self._seeks

    def _require_open(self) -> None:
        """Another thread may be closing the cursor of a closed view."""
        if not self.is_open:
            raise StorageError(f"{self.place}: the view was closed")

    def close(self) -> None:
        self._take_cursor()
        if self.is_open:
            self.is_open, self._searcher = False, None
            release_tables(self._find_replaced, self._close_cursor)

    def _close_cursor(self) -> None:
        with suppress(StorageError), self._in_use():  # closing the store has closed the cursor
            self._cursor.close()
        self._pinned.close()
        self.keeps_tables = False


class LevelDbEngine:
    """LevelDB with the options that make it admit damage."""

    def __init__(
        self, path: Path, *, create: bool, write_buffer_bytes: int = WRITE_BUFFER_BYTES, serves_reads: bool = False
    ) -> None:
        """Opens the database in a directory of its own.

        Args:
            create: the database must not exist and is created; otherwise it must exist.
            serves_reads: requests will read single rows, of values that are not in memory.
        """
        self.place = place = str(path)
        self._errors = _MappedErrors(place)
        self._wal = WriteAheadLog(path)
        self._pins = Pins(self._wal)
        self._buffer_bytes = write_buffer_bytes
        self._guard = CompactionGuard(self._is_buffer_full)
        self._views: list[_LevelDbView] = []
        self._calls = threading.Condition()
        self._call_count = 0
        """Calls in progress that another thread's `close` may meet: that would crash the process."""
        self._is_closing = self._is_renewing = False
        self._gets: list[None] = []
        """It has an item for each `get` in progress, which is too frequent for a lock."""
        self._serves_reads = serves_reads
        if not create and not has_database(path):
            # LevelDB would say so too, but leave an empty directory behind.
            raise Damaged(place, "the database is missing (no CURRENT file)")
        self._db: plyvel.DB
        self._manifests: list[AppendedFile] = []
        self._opened_history_bytes = 0
        self._open(create=create)
        try:
            self._protect_split_deletions()
        except StorageError:
            self._db.close()
            raise

    def _open(self, *, create: bool) -> None:
        place, serves_reads = self.place, self._serves_reads
        with _MappedErrors(place), _refused_if_locked(place):
            self._db = binding().DB(
                place,
                create_if_missing=create,
                error_if_exists=create,
                paranoid_checks=True,
                write_buffer_size=self._buffer_bytes,
                lru_cache_size=BLOCK_CACHE_BYTES,
                max_open_files=READ_OPEN_FILES_MAX if serves_reads else OPEN_FILES_MAX,
                max_file_size=min(READ_TABLE_BYTES, self._buffer_bytes) if serves_reads else TABLE_BYTES,
                bloom_filter_bits=BLOOM_BITS_PER_KEY,
                compression=None,
            )
        self._manifests = [AppendedFile(each) for each in Path(place).glob("MANIFEST-*") if not each.suffix]
        self._opened_history_bytes = self._history_bytes()

    def _history_bytes(self) -> int:
        return file_bytes(os.path.join(self.place, "LOG")) + sum(file_bytes(str(each.path)) for each in self._manifests)

    def is_renewal_due(self) -> bool:
        """A renewal waits for a moment with little to replay and no long compaction to repeat, but not for ever."""
        opened = self._opened_history_bytes
        excess = (self._history_bytes() - opened) / max(HISTORY_BYTES, opened)
        if excess < 1 or self.damage():
            return False
        has_little_to_replay = self.buffered_bytes() < self._buffer_bytes // 4
        return excess > 2 or (has_little_to_replay and self.unmerged_tables() < MERGED_TABLES_MIN)

    def renew(self) -> bool:
        if self._pins.count > 0 or self._guard.is_compacting:
            return False
        if not all(map(is_sound, self._wal.files())):
            self.flush()  # the write buffer has the only whole copy, and closing drops it
        try:
            with self._calls:
                self._is_renewing = True  # before the look: a reader counts itself before it reads this
                ends = monotonic() + DRAIN_SECONDS
                while self._is_used():
                    if self._pins.count > 0 or monotonic() > ends:
                        return False
                    self._calls.wait(0.001)  # the end of a `get` has no signal
            self._close_db()  # it abandons a compaction, for which a flush would wait
            self._open(create=False)
        except StorageError:
            self._is_closing = True
            raise
        finally:
            with self._calls:
                self._is_renewing = False
                self._calls.notify_all()
        return True

    def _is_used(self) -> bool:
        return self._call_count > 0 or len(self._gets) > 0 or self._pins.count > 0

    def _await_renewal(self) -> None:
        if self._is_renewing:
            with self._counted(waits=True):
                return

    def _protect_split_deletions(self) -> None:
        """Deletes again each deleted row whose versions lie in two neighbouring tables.

        Releases that took LevelDB snapshots may have left such rows. The new deletion shadows both tables.
        """
        keys = split_keys(self._db.get_property(b"leveldb.sstables") or b"")
        deletions: Ops = [(key, None) for key in keys if self.get(key) is None]
        if deletions:
            self._write(deletions, (), sync=True)

    def get(self, key: bytes) -> bytes | None:
        known_pages = len(BAD_PAGES)
        self._gets.append(None)
        while self._is_renewing:
            self._gets.pop()
            self._await_renewal()
            self._gets.append(None)
        try:
            with self._errors:
                value = self._db.get(key, verify_checksums=True)
        finally:
            self._gets.pop()
        self._errors.check_pages(known_pages)
        return value

    def scan(self, start: bytes, stop: bytes) -> Generator[tuple[bytes, bytes], None, None]:
        last_key, known_pages = start, len(BAD_PAGES)
        with self._errors, self._pins.held() as at_end:
            self._await_renewal()
            rows = self._db.iterator(start=start, verify_checksums=True, fill_cache=False)
            at_end.callback(rows.close)  # also if the scan is abandoned: a renewal must find no iterator
            try:
                for row in rows:
                    self._errors.check_pages(known_pages)
                    last_key = row[0]
                    if last_key >= stop:
                        return
                    yield row
            finally:
                rows.close()
            self._check_end(last_key)
        self._errors.check_pages(known_pages)

    def damage(self) -> str:
        return self._errors.bad_page() or self._errors.damage

    def key_batches(self, start: bytes, stop: bytes, count: int) -> Iterator[list[bytes]]:
        searcher = Searcher()
        while True:
            search = searcher.start(partial(self._first_keys, start, stop, count))
            while not searcher.is_idle():
                yield []
            keys = search.result()
            if keys:
                yield keys
            if len(keys) < count:
                return
            start = keys[-1] + b"\0"

    def _first_keys(self, start: bytes, stop: bytes, count: int) -> list[bytes]:
        """Finds the first keys of a range, in a search's thread."""
        with self._in_use():
            rows = LevelDbEngine.scan(self, start, stop)  # a subclass would read values that are not needed
            keys = [key for key, _ in islice(rows, count)]
            rows.close()
        return keys

    @contextmanager
    def _in_use(self) -> Iterator[None]:
        with self.kept_open() as is_open:
            if not is_open:
                raise StorageError(f"{self.place}: it was closed, probably after an earlier failure")
            yield

    def _check_end(self, last_key: bytes) -> None:
        """Raises if a scan ended at `last_key` because of damage and not because nothing more was there."""
        cursor = self._db.raw_iterator(verify_checksums=True, fill_cache=False)
        try:
            cursor.seek(last_key)
            if cursor.valid() and cursor.key() == last_key:
                cursor.next()
        finally:
            cursor.close()

    def allow_value_files(self) -> None:
        """`SeparatingEngine` has them."""

    def batch(self, ops: Iterable[Op]) -> Batch:
        with self._errors:
            return self._batch(ops, sync=False)

    def _batch(self, ops: Iterable[Op], *, sync: bool) -> "plyvel.WriteBatch":
        batch = self._db.write_batch(sync=sync)
        put = batch.put
        for key, value in ops:
            if value is None:
                batch.delete(key)
            else:
                put(key, value)
        return batch

    def write(self, batches: Sequence[Batch], *, sync: bool) -> None:
        self._write((), batches, sync=sync)

    def write_ops(self, ops: Iterable[Op], *, sync: bool) -> None:
        self._write(ops, (), sync=sync)

    def _write(self, ops: Iterable[Op], batches: Sequence[Batch], *, sync: bool) -> None:
        guard, is_compacting = self._guard, False
        with self._errors, guard.write_lock:
            if guard.is_compacting:
                guard.wait_for_buffer()
                is_compacting = True
            whole = self._batch(ops, sync=sync and not is_compacting)
            for batch in batches:
                whole.append(cast("plyvel.WriteBatch", batch))
            whole.write()
        try:
            self._wal.written(is_synced=sync, syncs_file=is_compacting)
        except FilesDeleted:
            self._replace_log()

    def _is_buffer_full(self) -> bool:
        """Returns whether the next write may begin a flush. The figure includes a buffer that is being flushed."""
        return int(self._db.get_property(b"leveldb.approximate-memory-usage") or 0) > self._buffer_bytes

    def sync(self) -> None:
        """LevelDB hands every record to the kernel before a write returns, so syncing its files is enough."""
        if self._is_closing:
            raise StorageError(f"{self.place}: it was closed, probably after an earlier failure")
        try:
            self._wal.sync()
        except FilesDeleted:
            self._replace_log()

    def _replace_log(self) -> None:
        """Makes all writes durable without their log: the write buffer still has them. Raises: FilesDeleted."""
        self.flush()
        try:
            with self._errors:
                self._db.write_batch(sync=False).write()  # only a write shows that the flush has failed
            self._wal.sync()
        except StorageError as error:
            raise FilesDeleted(self.place, "the write-ahead log") from error
        advice = "keep clean-up jobs away from the data directory"
        console.log("warning", f"{self.place}: the write-ahead log was deleted, and is restored from memory; {advice}")

    def check_files(self) -> None:
        if self._is_closing:
            return
        tables = self._table_numbers()
        try:
            names = set(names_in(Path(self.place)))
        except OSError:
            return  # for example, no descriptor is free
        if "CURRENT" not in names or not any(name.startswith("MANIFEST-") for name in names):
            raise FilesDeleted(self.place, "the manifest")
        if any(each.is_changed() for each in self._manifests):
            raise FilesDeleted(self.place, "the content of the manifest")
        missing = {number for number in tables if f"{number:06}.ldb" not in names}
        if missing and (missing := missing & self._table_numbers()):  # a compaction may have replaced them
            raise FilesDeleted(self.place, f"the table {min(missing):06}.ldb")
        if not any(name.endswith(".log") for name in names):
            self.sync()
        elif self._wal.is_changed():
            self._replace_log()

    def snapshot(self) -> Snapshot:
        with self._counted(waits=True), self._errors:
            view = _LevelDbView(self._db, self.place, self._pins, self._errors, self._in_use, self._replaced_tables)
        self._views = [*(each for each in self._views if each.keeps_tables), view]
        return view

    def approximate_size(self, start: bytes, stop: bytes) -> int:
        with self._counted(waits=False) as is_open:
            return self._db.approximate_size(start, stop) if is_open else 0

    def memory_bytes(self) -> int:
        with self._counted(waits=False) as is_open:
            if not is_open:
                return 0
            own = max(int(self._db.get_property(b"leveldb.approximate-memory-usage") or 0) - EMPTY_BYTES, 0)
        return own + self._pins.memory_bytes()

    def buffered_bytes(self) -> int:
        return self._wal.newest_bytes()

    def unmerged_tables(self) -> int:
        with self._errors:
            return int(self._db.get_property(b"leveldb.num-files-at-level0") or 0)

    def is_writing_table(self) -> bool:
        newest = max(self._table_numbers(), default=0)
        return any(int(name[:-4]) > newest for name in self._table_files())

    def _replaced_tables(self) -> set[str]:
        """Returns the paths of the tables that only iterators keep, and of those that are being written."""
        numbers = self._table_numbers()
        names = [] if self._is_closing else self._table_files()
        return {os.path.join(self.place, name) for name in names if int(name[:-4]) not in numbers}

    def _table_numbers(self) -> set[int]:
        with self._counted(waits=False) as is_open:
            listing = (self._db.get_property(b"leveldb.sstables") or b"") if is_open else b""
        return {int(number) for number in _TABLE_NUMBER.findall(listing)}

    def _table_files(self) -> list[str]:
        try:
            return [name for name in os.listdir(self.place) if _TABLE_FILE.fullmatch(name)]
        except OSError:
            return []

    def has_views(self) -> bool:
        return any(view.keeps_tables for view in self._views)

    def flush(self) -> None:
        self._guard.flush(partial(self._compact_range, LAST_KEY, LAST_KEY))  # no table is in this range

    def compact(self, start: bytes = b"", stop: bytes = LAST_KEY) -> None:
        if stop == LAST_KEY or self.buffered_bytes() > TABLE_BYTES // 2:
            self.flush()
        with self._counted(waits=True):
            while start < stop and not self._is_closing:
                size = self._db.approximate_size(start, stop)
                end = min(stop, self._step_end(start)) if size > COMPACTION_STEP_BYTES else stop
                if size or stop == LAST_KEY:
                    self._guard.compact(partial(self._compact_range, start, end))
                start = end

    def _step_end(self, start: bytes) -> bytes:
        """A key above `start` with about COMPACTION_STEP_BYTES of tables in between, found by bisection."""
        low, high = int.from_bytes(start.ljust(_BOUND_BYTES, b"\0"), "big"), int.from_bytes(LAST_KEY, "big")
        while high - low > 1:
            middle = (low + high) // 2
            if self._db.approximate_size(start, middle.to_bytes(_BOUND_BYTES, "big")) > COMPACTION_STEP_BYTES:
                high = middle
            else:
                low = middle
        return high.to_bytes(_BOUND_BYTES, "big")

    def _compact_range(self, start: bytes, stop: bytes) -> None:
        """Flushes the write buffer first. A failure shows at the next write."""
        with self.kept_open() as is_open:
            if is_open:
                self._db.compact_range(start=start, stop=stop)

    def kept_open(self) -> AbstractContextManager[bool]:
        return self._counted(waits=True)

    @contextmanager
    def _counted(self, *, waits: bool) -> Iterator[bool]:
        """Counts a call in progress. During a renewal it `waits`, or else gives False."""
        with self._calls:
            while waits and self._is_renewing:
                self._calls.wait()
            self._call_count += 1
            is_open = not (self._is_closing or self._is_renewing)
        try:
            yield is_open
        finally:
            with self._calls:
                self._call_count -= 1
                self._calls.notify_all()

    def close(self) -> None:
        with self._calls:
            self._is_closing = True
            while self._call_count:
                self._calls.wait()
        self._close_db()
        self._pins.close()

    def _close_db(self) -> None:
        if BAD_PAGES and not self._db.closed:
            # A compaction needs the GIL at a bad sector. `close` would wait for it with the GIL; this waits without.
            self._db.compact_range(start=LAST_KEY, stop=LAST_KEY)
        self._db.close()


@contextmanager
def _refused_if_locked(place: str) -> Iterator[None]:
    """A clear line for LevelDB's own lock, the second line of defence behind the directory's."""
    try:
        yield
    except binding().IOError as error:
        if not _text(error).startswith("IO error: lock "):
            raise
        raise DirectoryRefused(f"{place}: another process has this database open; stop it first") from error
