"""The owner of a disk's space: it grants jobs their steps, admits clients' writes, and keeps a ballast.

A job *reserves* what it is about to write. What it has written and will return is *lent*, and counts as free when
clients' writes are admitted, down to a margin (docs/adr/0250).

A full disk is sticky in LevelDB: after one failed write the handle must be opened anew, and opening writes a table from
the log before it does anything else. The ballast is the space for that, so it must be larger than two write buffers
(the one being filled and the one being written).
"""

import os
from pathlib import Path

from makoredis.base.errors import StorageError
from makoredis.storage.shared_account import SharedAccount

BALLAST_BYTES = 128 << 20
DISK_FREE_BYTES_MIN = 256 << 20
MARGIN_BYTES = 64 << 20
"""Clients leave so much free beside the jobs' reservations, but no more than `disk_free_bytes_min`."""

BALLAST_FILE = "ballast"


class DiskSpace:
    """Free space below one directory."""

    def __init__(
        self, directory: Path, *, free_bytes_min: int = DISK_FREE_BYTES_MIN, ballast_bytes: int = BALLAST_BYTES
    ) -> None:
        """
        Args:
            free_bytes_min: below this space is low.
            ballast_bytes: 0 for no ballast.
        """
        self._directory = directory
        self._ballast = directory / BALLAST_FILE
        self._free_bytes_min = free_bytes_min
        self._ballast_bytes = ballast_bytes
        self.margin_bytes = min(MARGIN_BYTES, free_bytes_min)
        self._reserved = SharedAccount(directory)
        self._lent = SharedAccount(directory, 1)
        self._ballast_in_place = self.has_ballast()

    def free_bytes(self) -> int:
        """What the file system would still give to this user. Costs one system call (1 µs)."""
        try:
            status = os.statvfs(self._directory)
        except FileNotFoundError:
            return 0  # the disk thread reports a deleted directory
        except OSError as error:
            raise StorageError(f"{self._directory}: {error.strerror}; check the disk") from error
        return status.f_bavail * status.f_frsize

    def reserve(self, job: object, size: int) -> None:
        """Notes what a job has yet to write; 0 ends its reservation. `available_bytes` says whether that fits."""
        self._reserved.set(job, size)

    def grant(self, job: object, size: int, work_bytes: int, *, may_use_ballast: bool) -> bool:
        """Reserves a job's next step if that leaves the store room to work in. Otherwise ends its reservation."""
        needed = size + work_bytes
        if self.make_room(needed, job) if may_use_ballast else self.available_bytes(job) >= needed:
            self.reserve(job, size)
            if self.available_bytes(job) >= needed:  # another worker may have reserved the same bytes
                return True
        self.reserve(job, 0)
        return False

    def lend(self, job: object, size: int) -> None:
        """Notes how much of the used space a job will return; 0 ends its loan."""
        self._lent.set(job, size)

    def available_bytes(self, job: object = None) -> int:
        """Returns the free space that no other job of any worker has reserved."""
        return self.free_bytes() - self._reserved.total_bytes() + self._reserved.sizes.get(job, 0)

    def is_low(self) -> bool:
        """Returns whether new writes must be refused. It puts the ballast back if that fits."""
        if not self._ballast_in_place:
            return not self.place_ballast()
        if self.spare_bytes() >= 0:
            return False
        return self.available_bytes() < self.margin_bytes or not self.suffices_without_jobs()

    def suffices_without_jobs(self) -> bool:
        """Returns whether there is enough space once the jobs have returned theirs."""
        ballast_missing = self._ballast_bytes - self.reserve_bytes()
        return self.free_bytes() + self._lent.total_bytes() >= self._free_bytes_min + ballast_missing

    def shortage(self) -> str:
        """How much there is, and how much there would have to be, for people."""
        return f"{self.free_bytes():,} bytes are free below {self._directory}, {self._wanted_bytes():,} are needed"

    def spare_bytes(self) -> int:
        """How much may be written before space is low; negative if it is."""
        return self.free_bytes() - self._wanted_bytes()

    def spare_share(self) -> int:
        """Returns this worker's part of `spare_bytes`."""
        return self.spare_bytes() // self._reserved.worker_count()

    def _wanted_bytes(self) -> int:
        kept_free = max(self._free_bytes_min, self._reserved.total_bytes() + self.margin_bytes)
        return kept_free + self._ballast_bytes - self.reserve_bytes()

    def reserve_bytes(self) -> int:
        """What releasing the ballast would free."""
        return self._ballast_bytes if self._ballast_in_place else 0

    def has_used_ballast(self) -> bool:
        return not self._ballast_in_place

    def make_room(self, size: int, job: object = None) -> bool:
        """Whether so many bytes are available. Releases the ballast if that makes the difference."""
        missing = size - self.free_bytes()
        if self._ballast_in_place and 0 < missing <= self._ballast_bytes:
            self.release_ballast()
        return self.available_bytes(job) >= size

    def has_ballast(self) -> bool:
        """Whether the ballast is in place, in full."""
        try:
            return self._ballast.stat().st_size >= self._ballast_bytes
        except FileNotFoundError:
            return self._ballast_bytes == 0

    def place_ballast(self) -> bool:
        """Makes the ballast if that leaves the limit free. Returns whether it is in place."""
        if self._ballast_bytes == 0:
            self.release_ballast()  # from when there was to be one
        self._ballast_in_place = self.has_ballast()
        if not self._ballast_in_place and self.spare_bytes() >= 0:
            try:
                with self._ballast.open("wb") as file:
                    os.posix_fallocate(file.fileno(), 0, self._ballast_bytes)
                self._ballast_in_place = True
            except OSError:
                self.release_ballast()
        return self._ballast_in_place

    def release_ballast(self) -> None:
        """Gives the ballast's space to whoever needs it now."""
        self._ballast_in_place = self._ballast_bytes == 0
        self._ballast.unlink(missing_ok=True)
