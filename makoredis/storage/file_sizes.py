"""Measures the files of a LevelDB database without a system call for each of its thousands of tables."""

import os
from contextlib import suppress
from pathlib import Path

from makoredis.storage import value_files
from makoredis.storage.wal import names_in

RECENT_FILES = 128
"""A table is complete once this many files have been created after it. LevelDB writes one table at a time, and
interrupts that only for flushes, which stop at twelve."""


def _is_full(size: int) -> bool:
    return size >= value_files.FILE_BYTES


class FileSizes:
    """Remembers the sizes of complete files. It lasts for one opening, because the next may reuse file numbers."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._complete: dict[str, int] = {}

    def measure(self) -> tuple[int, int]:
        """Returns the bytes of all files, and of the write-ahead logs among them."""
        names, sizes = set(names_in(self._directory)), dict[str, int]()
        for name in self._complete.keys() - names:
            del self._complete[name]
        for name in names.difference(self._complete):
            with suppress(FileNotFoundError):  # LevelDB deletes files at any time
                sizes[name] = os.stat(os.path.join(self._directory, name)).st_size
        tables = {name: int(name[:-4]) for name in sizes if name.endswith(".ldb") and name[:-4].isdigit()}
        newest = max(tables.values(), default=0)
        self._complete |= {name: sizes.pop(name) for name, number in tables.items() if number < newest - RECENT_FILES}
        full = {name: number for name in sizes if (number := value_files.number_of(name)) and _is_full(sizes[name])}
        newest = max(full.values(), default=0)
        self._complete |= {name: sizes.pop(name) for name, number in full.items() if number < newest - RECENT_FILES}
        logs = sum(size for name, size in sizes.items() if name.endswith(".log"))
        return sum(self._complete.values()) + sum(sizes.values()), logs
