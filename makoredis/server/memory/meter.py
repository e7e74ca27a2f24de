"""How much memory the process has allocated.

The figure is INFO's `used_memory`, and decides nothing. The resident size hardly shrinks when keys are deleted, but
the allocators know what is in use: malloc, and CPython's own for objects up to 512 bytes. The interpreter and the code,
some 50 MB, are left out, so that the figure can be compared with Redis's.

With another allocator in `LD_PRELOAD`, glibc's counters stand still. So the meter tries at its start which counter
follows an allocation: glibc's, then jemalloc's. If none does, it warns and uses the anonymous resident memory.
"""

import ctypes
import re
import resource
import sys
from collections.abc import Callable
from pathlib import Path

from makoredis.base import console
from makoredis.base.uptime import monotonic
from makoredis.server.memory.policy import STARTUP_BYTES as STARTUP_BYTES

PAGE_BYTES = resource.getpagesize()
BLOCK_BYTES = 78
"""Average size of CPython's small blocks, for a build that does not report their sum."""
SAVED_SECONDS_MAX = 0.02
"""Unspent time for measuring is saved up to this, so that all is exact as long as there is little to do."""
PROBE_BLOCKS, PROBE_BLOCK_BYTES = 16, 64 << 10
"""Too large for an allocator's thread cache, and too small to raise glibc's threshold for mmap."""
PROBE_ATTEMPTS = 3
"""Other threads may free memory meanwhile."""
_LIBC = ctypes.CDLL(None)
_MADV_PAGEOUT = 21
_M_ARENA_MAX = -8
_SMALL_BLOCKS = re.compile(rb"# bytes in allocated blocks *= *([\d,]+)")
_MALLOC_TOTAL = re.compile(rb'type="(\w+)"(?: count="\d+")? size="(\d+)"')

_FIELDS = (
    "arena",
    "ordblks",
    "smblks",
    "hblks",
    "hblkhd",
    "usmblks",
    "fsmblks",
    "uordblks",
    "fordblks",
    "keepcost",
)


class _MallInfo(ctypes.Structure):
    """`struct mallinfo2` of glibc 2.33."""

    _fields_ = tuple((name, ctypes.c_size_t) for name in _FIELDS)


def _glibc_bytes() -> int:
    info = _LIBC.mallinfo2()
    return int(info.uordblks) + int(info.hblkhd)


def _report_of(write: Callable[[ctypes.c_void_p], object]) -> bytes:
    """What a C function writes to a `FILE`."""
    text, size = ctypes.c_char_p(), ctypes.c_size_t()
    _LIBC.open_memstream.restype = ctypes.c_void_p
    file = ctypes.c_void_p(_LIBC.open_memstream(ctypes.byref(text), ctypes.byref(size)))
    if not file:
        raise MemoryError
    write(file)
    _LIBC.fclose(file)
    report = text.value or b""
    _LIBC.free(text)
    return report


def _old_glibc_bytes() -> int:
    """Before 2.33, whose `mallinfo` wraps at 4 GB. The totals are at the end of the report."""
    report = _report_of(lambda file: _LIBC.malloc_info(0, file)).rpartition(b"</heap>")[2]
    sizes = {name: int(size) for name, size in _MALLOC_TOTAL.findall(report)}
    return sizes.get(b"current", 0) + sizes.get(b"mmap", 0) - sizes.get(b"fast", 0) - sizes.get(b"rest", 0)


def _small_object_bytes() -> int:
    """From the report that `sys._debugmallocstats` prints. It is empty with `PYTHONMALLOC=malloc`."""
    write = getattr(ctypes.pythonapi, "_PyObject_DebugMallocStats", None)
    found = None if write is None else _SMALL_BLOCKS.search(_report_of(write))
    return BLOCK_BYTES * sys.getallocatedblocks() if found is None else int(found[1].replace(b",", b""))


def _jemalloc_bytes() -> int:
    """0 if it was built without statistics. Writing `epoch` refreshes them (jemalloc(3))."""
    epoch, allocated = ctypes.c_uint64(1), ctypes.c_size_t(0)
    size = ctypes.c_size_t(ctypes.sizeof(allocated))
    _LIBC.mallctl(b"epoch", None, None, ctypes.byref(epoch), ctypes.c_size_t(ctypes.sizeof(epoch)))
    _LIBC.mallctl(b"stats.allocated", ctypes.byref(allocated), ctypes.byref(size), None, ctypes.c_size_t(0))
    return allocated.value


def _follows_allocations(counter: Callable[[], int]) -> bool:
    before = counter()
    blocks = [bytes(PROBE_BLOCK_BYTES) for _ in range(PROBE_BLOCKS)]
    return counter() - before >= len(blocks) * PROBE_BLOCK_BYTES // 2


def _heap_counter() -> Callable[[], int] | None:
    """What counts the bytes that this process has from `malloc`."""
    if hasattr(_LIBC, "mallinfo2"):
        _LIBC.mallinfo2.restype = _MallInfo
    counters = {"mallinfo2": _glibc_bytes, "malloc_info": _old_glibc_bytes, "mallctl": _jemalloc_bytes}
    for symbol, counter in counters.items():
        if hasattr(_LIBC, symbol) and any(_follows_allocations(counter) for _ in range(PROBE_ATTEMPTS)):
            return counter
    return None


class MemoryMeter:
    """To be created before any data is loaded."""

    def __init__(self) -> None:
        self._heap_bytes = _heap_counter()
        if self._heap_bytes is None:
            console.log(
                "warning",
                "the memory allocator does not report its use, so used_memory is the resident size, which hardly falls "
                "when keys are deleted; use glibc's allocator or jemalloc",
            )
        self.peak = STARTUP_BYTES
        self.interpreter_bytes = self._allocated()
        self.static_bytes = max(0, anonymous_bytes() - self.interpreter_bytes)
        """What the program takes outside the allocators: the libraries' variables, and stacks."""

    def used(self) -> int:
        """INFO's used_memory, bytes."""
        used = max(0, self._allocated() - self.interpreter_bytes) + STARTUP_BYTES
        self.peak = max(self.peak, used)
        return used

    def leave_out_since(self, used_before: int) -> None:
        """What was allocated since `used` said this is no data either."""
        peak = self.peak
        self.interpreter_bytes += max(0, self.used() - used_before)
        self.peak = peak

    def _allocated(self) -> int:
        if self._heap_bytes is None:
            return anonymous_bytes()
        return self._heap_bytes() + _small_object_bytes()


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


def anonymous_bytes() -> int:
    """The resident bytes that are no pages of files."""
    return resident_bytes() - mapped_bytes()


def resident_bytes() -> int:
    """Resident bytes of this process."""
    with open("/proc/self/statm", "rb") as file:
        return int(file.read().split()[1]) * PAGE_BYTES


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
    with open("/proc/self/statm", "rb") as file:
        return int(file.read().split()[2]) * PAGE_BYTES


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
