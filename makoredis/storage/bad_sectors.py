"""Makes an unreadable sector read as zeros, and keeps the store from trusting those zeros (docs/adr/0156).

LevelDB maps its tables and `synced` maps its file. Where `read` would fail with EIO, an access to a mapping raises
SIGBUS, in whichever thread makes it. The handler maps a page of zeros over the bad one, and the access is repeated.
Python's `signal` module cannot do that, because its handlers run only after the access has succeeded.

The fault is in code that copies or checksums bytes and holds no lock of the allocator, so the handler may run Python.
"""

import ctypes
import errno
import mmap
import os
import re
import signal
import stat
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from makoredis.base import console

_SA_SIGINFO, _MAP_FIXED = 4, 0x10
_MAPPING = re.compile(rb"([0-9a-f]+)-([0-9a-f]+) \S+ ([0-9a-f]+) \S+ \d+ +(.*/(?:\d+\.ldb|synced))(?: \(deleted\))?$")
"""A line of /proc/self/maps for a file of a store: start, end, offset and path."""
_FOOTER_BYTES = 48
_FILTER_NAME = b"filter.leveldb.BuiltinBloomFilter2"


class BadPage(NamedTuple):
    """A page that the handler has replaced."""

    path: Path
    offset: int
    is_data: bool
    """LevelDB verifies a data block at each read, but a table's filter and index only when it opens the table."""


BAD_PAGES: Final[list[BadPage]] = []
"""A page is listed before any thread can read its zeros."""


class _SignalInfo(ctypes.Structure):
    """The beginning of Linux's `siginfo_t`. The code is positive if the kernel has raised the signal."""

    _fields_ = (("number", ctypes.c_int), ("error", ctypes.c_int), ("code", ctypes.c_int), ("address", ctypes.c_size_t))


_Handler = ctypes.CFUNCTYPE(None, ctypes.c_int, ctypes.POINTER(_SignalInfo), ctypes.c_void_p)


class _SignalAction(ctypes.Structure):
    """Linux's `struct sigaction`."""

    _fields_ = (
        ("handler", _Handler),
        ("mask", ctypes.c_char * 128),
        ("flags", ctypes.c_int),
        ("restorer", ctypes.c_void_p),
    )


_LIBC = ctypes.CDLL(None)
_LIBC.mmap.restype = ctypes.c_size_t
_LIBC.mmap.argtypes = (ctypes.c_size_t, ctypes.c_size_t, ctypes.c_int, ctypes.c_int, ctypes.c_int, ctypes.c_long)
_previous = _SignalAction()
_installed: list[_SignalAction] = []
"""Keeps the handler alive."""


def zero_unreadable_pages() -> None:
    """Installs the handler for this process and its forks. Any other SIGBUS has the effect that it had before."""
    if not _installed:
        _installed.append(_SignalAction(handler=_Handler(_on_bus_error), flags=_SA_SIGINFO))
        _LIBC.sigaction(signal.SIGBUS, ctypes.byref(_installed[0]), ctypes.byref(_previous))


def _on_bus_error(number: int, info: "ctypes._Pointer[_SignalInfo]", context: int) -> None:
    is_handled = False
    try:
        page = info.contents.address // mmap.PAGESIZE * mmap.PAGESIZE
        is_compaction = sys._getframe().f_back is None  # only LevelDB's own thread runs no Python
        is_handled = info.contents.code > 0 and _zero_page(page, is_compaction=is_compaction)
    finally:
        if not is_handled:
            _LIBC.sigaction(number, ctypes.byref(_previous), None)
            signal.raise_signal(number)  # it is delivered when this handler returns


def _zero_page(page: int, *, is_compaction: bool) -> bool:
    """Returns whether the page belongs to a file of a store, and has been replaced."""
    for line in Path("/proc/self/maps").read_bytes().splitlines():
        if (found := _MAPPING.match(line)) and (start := int(found[1], 16)) <= page < int(found[2], 16):
            path, offset = Path(os.fsdecode(found[4])), int(found[3], 16) + page - start
            is_data = offset + mmap.PAGESIZE <= _data_bytes(path)
            BAD_PAGES.append(BadPage(path, offset, is_data))
            _fail_compactions(path.parent, only_if_running=is_data and not is_compaction)
            console.log("error", f"{path}: cannot be read at byte {offset:,}; check the disk and the kernel's log")
            access, flags = mmap.PROT_READ | mmap.PROT_WRITE, mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | _MAP_FIXED
            return bool(_LIBC.mmap(page, mmap.PAGESIZE, access, flags, -1, 0) == page)
    return False


def _data_bytes(table: Path) -> int:
    """Returns the offset of a table's filter, which follows its data blocks; 0 if that cannot be read."""
    with suppress(OSError, OverflowError), table.open("rb", buffering=0) as file:
        file.seek(-_FOOTER_BYTES, os.SEEK_END)
        meta_index = os.pread(file.fileno(), _FOOTER_BYTES, _first_varint(file.read()))
        return _first_varint(meta_index.partition(_FILTER_NAME)[2])
    return 0


def _first_varint(content: bytes) -> int:
    length = next((at + 1 for at, byte in enumerate(content) if byte < 0x80), 0)
    return sum((byte & 0x7F) << 7 * at for at, byte in enumerate(content[:length]))


def _fail_compactions(database: Path, *, only_if_running: bool) -> None:
    """Makes LevelDB's descriptor of its manifest read-only, so that no compaction can replace its inputs."""
    names: dict[int, str] = {}
    for link in Path("/proc/self/fd").iterdir():
        with suppress(OSError):  # it was closed meanwhile
            if (file := link.readlink()).parent == database and link.lstat().st_mode & stat.S_IWUSR:
                names[int(link.name)] = file.name
    if not only_if_running or any(name.endswith(".ldb") for name in names.values()):
        with open(os.devnull, "rb") as read_only:
            for descriptor in (each for each, name in names.items() if name.startswith("MANIFEST-")):
                os.dup2(read_only.fileno(), descriptor, inheritable=False)


def read_with_zeros(path: Path) -> tuple[bytes, bool]:
    """Returns a file's content with zeros for its unreadable pages, and whether it has any. Raises: OSError."""
    try:
        return path.read_bytes(), False
    except OSError as error:
        if error.errno != errno.EIO:
            raise
    with path.open("rb", buffering=0) as file:
        size = os.fstat(file.fileno()).st_size
        pages = [_read_page(file.fileno(), at, min(mmap.PAGESIZE, size - at)) for at in range(0, size, mmap.PAGESIZE)]
    return b"".join(pages), True


def _read_page(descriptor: int, offset: int, size: int) -> bytes:
    try:
        return os.pread(descriptor, size, offset).ljust(size, b"\0")
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        return bytes(size)
