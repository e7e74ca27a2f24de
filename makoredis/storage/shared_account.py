"""Tells the workers of one server how much disk space the others have reserved.

Each worker holds a read lock on a byte range of the server's directory, as long as its reservations. Such a lock takes
no space, and ends with its process. On a file system without these locks, a worker knows only its own reservations.
"""

import fcntl
import os
import struct
from contextlib import suppress
from pathlib import Path
from weakref import finalize

from makoredis.storage.directory import WORKER_PREFIX, worker_directories

_RANGE_BYTES = 1 << 48
"""The range of worker N begins at N times this."""
_END = 1 << 61
"""The second account begins here."""
_FLOCK = struct.Struct("hhqqi4x")
_OFD_GETLK, _OFD_SETLK = 36, 37


class SharedAccount:
    """One worker's view of an account: the sizes that its own jobs hold, and the sum of the other workers'."""

    def __init__(self, directory: Path, account: int = 0) -> None:
        number = directory.name.removeprefix(WORKER_PREFIX)
        is_further = directory.name.startswith(WORKER_PREFIX) and number.isdecimal()
        self._root = directory.parent if is_further else directory
        self._first = account * _END
        self._start = self._first + (int(number) * _RANGE_BYTES % _END if is_further else 0)
        self.sizes: dict[object, int] = {}
        self._held: finalize[[int], SharedAccount] | None = None

    def set(self, job: object, size: int) -> None:
        """Replaces what a job holds."""
        if self.sizes.get(job, 0) != size:
            self.sizes.pop(job, None)
            self.sizes |= {job: size} if size else {}
            self.publish(sum(self.sizes.values()))

    def total_bytes(self) -> int:
        return sum(self.sizes.values()) + self.others_bytes()

    def worker_count(self) -> int:
        return 1 + len(worker_directories(self._root))

    def publish(self, size: int) -> None:
        """Replaces the sum of this worker's reservations."""
        before, self._held = self._held, None
        with suppress(OSError):
            if size:
                descriptor = os.open(self._root, os.O_RDONLY)
                self._held = finalize(self, _release, descriptor)
                _lock(descriptor, _OFD_SETLK, fcntl.F_RDLCK, self._start, size)
        if before is not None:
            before()

    def others_bytes(self) -> int:
        with suppress(OSError):
            descriptor = os.open(self._root, os.O_RDONLY)
            try:
                before = _sum(descriptor, self._first, self._start)
                return before + _sum(descriptor, self._start + _RANGE_BYTES, self._first + _END)
            finally:
                os.close(descriptor)
        return 0


def _lock(descriptor: int, command: int, kind: int, start: int, size: int) -> tuple[int, ...]:
    return _FLOCK.unpack(fcntl.fcntl(descriptor, command, _FLOCK.pack(kind, os.SEEK_SET, start, size, 0)))


def _release(descriptor: int) -> None:
    with suppress(OSError):
        _lock(descriptor, _OFD_SETLK, fcntl.F_UNLCK, 0, 0)  # a forked child shares the descriptor
    os.close(descriptor)


def _sum(descriptor: int, start: int, stop: int) -> int:
    """Returns the reservations between two offsets. The kernel names any one lock of a range."""
    if start >= stop:
        return 0
    kind, _, first, size, _ = _lock(descriptor, _OFD_GETLK, fcntl.F_WRLCK, start, stop - start)
    if kind == fcntl.F_UNLCK or first < start:
        return 0
    return size + _sum(descriptor, start, first) + _sum(descriptor, first + _RANGE_BYTES, stop)
