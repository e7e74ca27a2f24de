"""The ways a disk disappoints: full, damaged, taken, or failing. Each message names the place and what to do."""

import errno

from makoredis.base.errors import StorageError

SALVAGE_ADVICE = "restore a backup into an empty directory, or keep the readable keys with `makoredis salvage DIR`"
REPAIR_ADVICE = (
    "if there are other replicas, start this node with --repair unless it now repairs itself; otherwise try "
    f"`makoredis export --pause` while it still runs, or stop it, and {SALVAGE_ADVICE}"
)


class DiskFull(StorageError):
    """A write found no space. What was queued is kept and can be written once there is space again."""


class FilesDeleted(DiskFull):
    """Another program has deleted files of the open store. Writes stop as on a full disk, but for good."""

    def __init__(self, place: str, what: str) -> None:
        super().__init__(f"{place}: {what} was deleted while the node was running")


def failure(error: OSError, text: str) -> StorageError:
    """For a write that the system has refused."""
    return DiskFull(text) if error.errno in (errno.ENOSPC, errno.EDQUOT) else StorageError(text)


class Damaged(StorageError):
    """What is on the disk is not what was written to it."""

    def __init__(self, place: str, what: str) -> None:
        super().__init__(f"{place}: {what}; {REPAIR_ADVICE}")
        self.place = place
        self.what = what


def read_failure(error: OSError, place: str) -> StorageError:
    """Returns the error for a read that the system has refused. A bad sector is damage."""
    if error.errno == errno.EIO:
        return Damaged(place, f"cannot be read ({error.strerror})")
    return StorageError(f"{place}: {error.strerror}; check the disk")


class DirectoryRefused(StorageError):
    """The data directory is not one this node may open: another process has it, or it is not this node's."""
