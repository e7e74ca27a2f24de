"""LevelDB's write-ahead log files, and the syncs of them that LevelDB leaves out.

A synced write syncs the log file that it went into, and nothing else. LevelDB starts a new file whenever the write
buffer is full, without syncing the previous file or the new file's directory entry. A power cut could then lose earlier
writes, or the whole new file.
"""

import os
from pathlib import Path

from makoredis.base.files import sync_directory
from makoredis.storage.errors import FilesDeleted, failure

_HEADER_BYTES = 7
"""A record begins with a header of this size, which is never all zeros."""
_END_BYTES = 64


class AppendedFile:
    """Watches a file that LevelDB keeps open and only appends to."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._previous: tuple[int, int, bytes] = (0, 0, b"")
        """The previous check saw this inode, and these last bytes at this offset. Two threads may check at once."""
        self.is_changed()

    def is_changed(self) -> bool:
        """Returns whether another program has replaced the file, or has cut off bytes that an earlier call saw."""
        inode, seen_at, seen = self._previous
        try:
            with self.path.open("rb", buffering=0) as file:
                status = os.fstat(file.fileno())
                end_at = max(0, status.st_size - _END_BYTES)
                end = os.pread(file.fileno(), status.st_size - end_at, end_at)
                old_end = os.pread(file.fileno(), len(seen), seen_at)
        except OSError:
            return False  # a missing or unreadable file has other checks
        if old_end != seen or inode not in (0, status.st_ino):
            return True
        self._previous = status.st_ino, end_at, end
        return False


class WriteAheadLog:
    """The log files of one open database. The caller serialises its writes and the calls that report them."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._durable_name = ""
        """The newest file whose directory entry is synced."""
        self._tail = ""
        """The newest file, while the last write was a synced one; otherwise empty."""
        self._tail_bytes = 0
        self._seen = self._filled = ""
        """The newest file at the last listing, and a file that must have records for as long as it is the newest."""
        self._watched: AppendedFile | None = None

    def files(self) -> list[Path]:
        """Oldest first: one for each write buffer that is not a table yet."""
        names = [name for name in names_in(self._directory) if name.endswith(".log") and name[:-4].isdigit()]
        return [self._directory / name for name in sorted(names, key=lambda name: int(name[:-4]))]

    def newest_bytes(self) -> int:
        """The size of the file that is being written."""
        try:
            return sum(file_bytes(str(file)) for file in self.files()[-1:])
        except OSError:
            return 0  # the next sync reports it

    def is_changed(self) -> bool:
        """Returns whether another program has truncated the newest file, or has replaced it."""
        filled = self._filled
        try:
            newest = self.files()[-1]
            with newest.open("rb", buffering=0) as file:
                header = file.read(_HEADER_BYTES)
        except OSError, IndexError:
            return False
        self._seen = str(newest)
        # LevelDB goes on writing at its old offset, which leaves zeros at the start of a truncated file.
        is_emptied = header == bytes(_HEADER_BYTES) or (not header and self._seen == filled)
        return is_emptied or self._watch(newest).is_changed()

    def _watch(self, newest: Path) -> AppendedFile:
        if self._watched is None or self._watched.path != newest:
            self._watched = AppendedFile(newest)
        return self._watched

    def sync(self) -> None:
        """Makes every write durable that has returned. Another thread may go on writing.

        Raises: StorageError.
        """
        self._sync(includes_newest=True)

    def written(self, *, is_synced: bool, syncs_file: bool) -> None:
        """Reports a write. After a synced one, everything up to it is durable when this returns.

        The usual case costs one `stat`: the file of the previous synced write has grown, so this write is in it too.

        Args:
            syncs_file: LevelDB has not synced the file that a synced write went into.
        Raises: StorageError.
        """
        tail, self._tail, self._filled = self._tail, "", self._seen
        if not is_synced:
            return
        size = file_bytes(tail) if tail else 0
        if size <= self._tail_bytes:
            tail = self._sync(includes_newest=syncs_file)
            size = file_bytes(tail)
        elif syncs_file:
            try:
                _sync_file(Path(tail))
            except OSError as error:
                raise self._failure(error) from error
        self._tail, self._tail_bytes = tail, size

    def _sync(self, *, includes_newest: bool) -> str:
        """Returns the path of the newest file."""
        try:
            files = self.files()
            if not files:
                raise FilesDeleted(str(self._directory), "the write-ahead log")
            for file in files if includes_newest else files[:-1]:
                _sync_file(file)
            if files[-1].name != self._durable_name:
                sync_directory(self._directory)
                self._durable_name = files[-1].name
                self._watch(files[-1])
        except OSError as error:
            raise self._failure(error) from error
        newest = self._seen = str(files[-1])
        if file_bytes(newest):
            self._filled = newest
        return newest

    def _failure(self, error: OSError) -> Exception:
        return failure(error, f"{self._directory}: cannot sync: {error.strerror}; check the disk")


def names_in(directory: Path) -> list[str]:
    """Lists a database's files. A directory that was deleted has none."""
    try:
        return os.listdir(directory)
    except FileNotFoundError:
        return []


def file_bytes(path: str) -> int:
    """0 for a file that is gone."""
    try:
        return os.stat(path).st_size
    except OSError:
        return 0


def _sync_file(path: Path) -> None:
    """LevelDB deletes a log file only after its table is synced, so a file that is gone needs nothing."""
    try:
        descriptor = os.open(path, os.O_RDONLY)
    except FileNotFoundError:
        return
    try:
        os.fdatasync(descriptor)
    finally:
        os.close(descriptor)
