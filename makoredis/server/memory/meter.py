"""How much memory the data takes.

Redis counts every allocation; CPython doesn't, and the resident size of the process hardly shrinks when keys are
deleted, so a `maxmemory` measured by it would refuse writes for ever. What is in use is known well enough: glibc counts
its own allocations, and CPython the blocks of its allocator for objects up to 512 bytes, which take 78 bytes on average
(measured with a million keys of up to 100 bytes). The interpreter and the code, some 50 MB, are no data: what they take
before anything is loaded is left out, so that a `maxmemory` that was chosen for Redis means about the same here.

With another allocator in `LD_PRELOAD`, glibc's counters stand still. So the meter tries at its start which counter
follows an allocation: glibc's, then jemalloc's. If neither does, it warns and uses the resident size.
"""

import ctypes
import resource
import sys
from collections.abc import Callable
from pathlib import Path

from makoredis.base import console

PAGE_BYTES = resource.getpagesize()
BLOCK_BYTES = 78
"""Average size of CPython's small blocks."""
STARTUP_BYTES = 1 << 20
"""What an empty server says it uses: about what an empty redis-server does."""
PROBE_BLOCKS, PROBE_BLOCK_BYTES = 16, 64 << 10
"""Too large for an allocator's thread cache, and too small to raise glibc's threshold for mmap."""
PROBE_ATTEMPTS = 3
"""Other threads may free memory meanwhile."""
_LIBC = ctypes.CDLL(None)
_MADV_PAGEOUT = 21
_M_ARENA_MAX = -8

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
    for symbol, counter in (("mallinfo2", _glibc_bytes), ("mallctl", _jemalloc_bytes)):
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
                "when keys are deleted; for maxmemory, use the allocator of glibc 2.33 or later, or jemalloc",
            )
        self.peak = STARTUP_BYTES
        self.interpreter_bytes = self._allocated()

    def used(self) -> int:
        """INFO's used_memory, bytes."""
        used = max(0, self._allocated() - self.interpreter_bytes) + STARTUP_BYTES
        self.peak = max(self.peak, used)
        return used

    def leave_out_since(self, used_before: int) -> None:
        """What was allocated since `used` said this is no data either."""
        self.interpreter_bytes += max(0, self.used() - used_before)
        self.peak = used_before

    def _allocated(self) -> int:
        if self._heap_bytes is None:
            return resident_bytes()
        return self._heap_bytes() + BLOCK_BYTES * sys.getallocatedblocks()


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
