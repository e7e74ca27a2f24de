"""Reads the resident size of the process, and returns free pages to the kernel."""

import ctypes
import os
import resource
from pathlib import Path

from makoredis.base.uptime import monotonic

PAGE_BYTES = resource.getpagesize()
SAVED_SECONDS_MAX = 0.02
"""Unspent time for measuring is saved up to this, so that all is exact as long as there is little to do."""
_LIBC = ctypes.CDLL(None)
_MADV_PAGEOUT = 21
_M_ARENA_MAX = -8


class MemoryMeter:
    """Knows how much of the resident size is the program itself. It must be created before any data is loaded."""

    def __init__(self) -> None:
        self.interpreter_bytes = anonymous_bytes()

    def leave_out_since(self, anonymous_before: int) -> None:
        """Adds to the program's share what the process has grown by since `anonymous_bytes` returned this figure."""
        self.interpreter_bytes += max(0, anonymous_bytes() - anonymous_before)


class TimeShare:
    """Keeps a recurring measurement within one part in so many of the time."""

    def __init__(self, share: int) -> None:
        self._share = share
        self._looked_at = 0.0
        self.reset()

    def reset(self) -> None:
        """The next one is due at once."""
        self._saved_seconds, self._last_seconds = SAVED_SECONDS_MAX, 0.0

    def is_due(self) -> bool:
        now = monotonic()
        earned, self._looked_at = (now - self._looked_at) / self._share, now
        self._saved_seconds = min(self._saved_seconds + earned, max(SAVED_SECONDS_MAX, self._last_seconds))
        return self._saved_seconds >= self._last_seconds

    def spend(self, seconds: float) -> None:
        self._last_seconds = seconds
        self._saved_seconds -= seconds


def resident_and_mapped_bytes() -> tuple[int, int]:
    """Returns the resident bytes of this process, and how many of them are pages of files."""
    fields = read_proc("/proc/self/statm").split()
    return int(fields[1]) * PAGE_BYTES, int(fields[2]) * PAGE_BYTES


def read_proc(path: str) -> bytes:
    """Reads a short file of /proc with three system calls, where `open` makes seven. Raises: OSError."""
    fd = os.open(path, os.O_RDONLY)
    try:
        return os.read(fd, 256)
    finally:
        os.close(fd)


def anonymous_bytes() -> int:
    """The resident bytes that are no pages of files."""
    resident, mapped = resident_and_mapped_bytes()
    return resident - mapped


def resident_bytes() -> int:
    """Resident bytes of this process."""
    return resident_and_mapped_bytes()[0]


def release_free_pages() -> None:
    """Returns the heap's free pages to the kernel; glibc by itself returns only those at the heap's end."""
    trim = getattr(_LIBC, "malloc_trim", None)
    if trim is not None:
        trim(ctypes.c_size_t(0))


def use_one_arena() -> None:
    """For threads that start later. Else the values that they read cannot reuse the memory that the loop has freed."""
    mallopt = getattr(_LIBC, "mallopt", None)
    if mallopt is not None:
        mallopt(_M_ARENA_MAX, 1)


def mapped_bytes() -> int:
    """The part of the resident bytes that are pages of files."""
    return resident_and_mapped_bytes()[1]


def release_mapped_pages(directory: Path) -> None:
    """Drops the pages of the files in a directory from the resident set. Linux before 5.4 ignores it.

    LevelDB maps its tables, so every page that a compaction or a start has read stays resident. It may unmap a table
    at any moment, and the range may then hold anything: MADV_PAGEOUT never changes what memory contains.
    """
    prefix = bytes(directory.resolve()) + b"/"
    with open("/proc/self/maps", "rb") as file:
        ranges = [line.split()[0] for line in file if prefix in line]
    for text in ranges:
        start, end = (int(address, 16) for address in text.split(b"-"))
        _LIBC.madvise(ctypes.c_void_p(start), ctypes.c_size_t(end - start), _MADV_PAGEOUT)
