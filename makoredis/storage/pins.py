"""Measures the memory that LevelDB's open iterators pin.

This module must not be compiled: mypyc skips the `finally` of a generator that is abandoned, as most scans are.
"""

import os
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from io import FileIO

from makoredis.storage.wal import WriteAheadLog


class Pins:
    """The write buffers that open iterators keep in memory, measured by their log files. For any thread."""

    def __init__(self, wal: WriteAheadLog) -> None:
        self._wal = wal
        self._lock = threading.RLock()  # the garbage collector may end a scan at any moment
        self._files: set[FileIO] = set()
        self.count = 0
        """The iterators that are open."""

    @contextmanager
    def held(self) -> Iterator[ExitStack]:
        """Counts an iterator that is made just now. The stack's callbacks run before the count falls."""
        own: list[FileIO] = []
        with suppress(OSError):  # only the measurement suffers
            for log in self._wal.files():
                with suppress(FileNotFoundError):
                    own.append(FileIO(log))
        with self._lock:
            self._files.update(own)
            self.count += 1
        try:
            with ExitStack() as at_end:
                yield at_end
        finally:
            with self._lock:
                self.count -= 1
            self._release(own)

    def close(self) -> None:
        """Ends those of iterators that were abandoned, and not collected yet."""
        self._release(list(self._files))

    def _release(self, files: list[FileIO]) -> None:
        with self._lock:
            self._files.difference_update(files)
        for file in files:
            file.close()

    def memory_bytes(self) -> int:
        """Of the buffers that nothing else keeps."""
        sizes: dict[int, int] = {}
        with self._lock:
            for file in self._files.copy():
                with suppress(OSError, ValueError):
                    status = os.fstat(file.fileno())
                    sizes[status.st_ino] = 0 if status.st_nlink else status.st_size
        return sum(sizes.values())
