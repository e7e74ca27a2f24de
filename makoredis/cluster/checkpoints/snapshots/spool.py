"""Keeps a snapshot that is being received, in a series of files (docs/adr/0250).

The installation deletes each file when it has read it, so the snapshot and the new state together take the space of
one. No start reads these files. A thread syncs them only because gigabytes of dirty pages would stall the node's log.
"""

import os
from collections import deque
from contextlib import suppress
from io import BufferedReader, FileIO
from pathlib import Path
from threading import Thread

from makoredis.base.files import UNSYNCED_BYTES_MAX

FILE_BYTES = UNSYNCED_BYTES_MAX
"""A file ends with the chunk that reaches this size."""


class Spool:
    """Bytes that are appended, and then read in order. The files after the first have `-NUMBER` behind its name."""

    def __init__(self, path: Path) -> None:
        self.name = str(path)
        self.size = self.position = 0
        self._files: deque[Path] = deque()
        self._discarded = [path, *path.parent.glob(f"{path.name}-*")]
        self._last_bytes = 0
        self._sync: Thread | None = None
        self._unread: deque[Path] = deque()
        self._reader: BufferedReader | None = None
        self._is_consumed = False
        self.close()

    def can_append(self) -> bool:
        """Returns False while discarded files are left, or while a second full file would wait for its sync."""
        is_syncing = self._sync is not None and self._sync.is_alive()
        return not self._discarded and not (is_syncing and self._last_bytes >= FILE_BYTES)

    def append(self, data: bytes) -> None:
        """Adds bytes at the end. After an error it may be called again with the same ones. Raises: OSError."""
        if not self._files or self._last_bytes >= FILE_BYTES:
            if self._files:
                self._sync = Thread(target=_sync, args=(self._files[-1],), name="spool", daemon=True)
                self._sync.start()
            self._files.append(Path(f"{self.name}-{len(self._files)}" if self._files else self.name))
            self._last_bytes = 0
        with self._files[-1].open("r+b" if self._last_bytes else "wb") as file:
            file.seek(self._last_bytes)
            file.write(data)
        self._last_bytes += len(data)
        self.size += len(data)

    def rewind(self, *, consumes: bool) -> None:
        """Has `read` begin at the first byte. If it `consumes`, it deletes what it has read."""
        self._close_reader()
        self._unread, self._is_consumed, self.position = self._files.copy(), consumes, 0

    def read(self, size: int) -> bytes:
        """Returns the next bytes; fewer than `size` only at the end. Raises: OSError."""
        data = b"" if self._reader is None else self._reader.read(size)
        pieces, missing = [data], size - len(data)
        while missing and self._unread:
            self._close_reader()
            path = self._unread.popleft()
            self._reader = BufferedReader(FileIO(path))
            if self._is_consumed:  # its space returns when it is closed
                self._files.popleft().unlink()
            pieces.append(self._reader.read(missing))
            missing -= len(pieces[-1])
        self.position += size - missing
        return b"".join(pieces)

    def discard(self) -> None:
        """Forgets all bytes. `delete_next` frees their space."""
        self._close_reader()
        self._discarded += self._files
        self._files, self._unread = deque(), deque()
        self.size = self.position = self._last_bytes = 0

    def delete_next(self) -> bool:
        """Deletes one discarded file, because a gigabyte takes 0.6 s. Returns whether there was one."""
        if not self._discarded:
            return False
        with suppress(OSError):  # the next start finds it again
            self._discarded.pop().unlink()
        return True

    def close(self) -> None:
        """Deletes all files at once."""
        self.discard()
        while self.delete_next():
            continue

    def _close_reader(self) -> None:
        if self._reader is not None:
            self._reader.close()
            self._reader = None


def _sync(path: Path) -> None:
    """The snapshot's checksum reveals a failure."""
    with suppress(OSError), FileIO(path) as file:
        os.fdatasync(file.fileno())
