"""A file that takes the place of an older one when it is whole, and not before."""

import fcntl
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from makoredis.base.files import copy_owner, sync_directory
from makoredis.client.wire import Failed

PRIVATE = 0o600
"""Backups and exports have all the data."""


def replaceable(path: Path) -> Path:
    """Returns the file that a name leads to. A rename would destroy a link, a pipe or a device of that name.

    Raises: Failed unless it is a regular file or missing, OSError.
    """
    with suppress(FileNotFoundError):
        mode = path.stat().st_mode
        if not stat.S_ISREG(mode):
            kind = "a directory" if stat.S_ISDIR(mode) else "a pipe, a socket or a device"
            raise Failed(f"{path}: is {kind}; name a file")
    return path.resolve() if path.is_symlink() else path


@contextmanager
def written_beside(path: Path) -> Iterator[Path]:
    """Gives the name to write to; that file is renamed when all went well, else deleted.

    One process at a time: of two that write to the same name, one would take the other's half for its own.

    Raises: Failed, OSError.
    """
    path = replaceable(path)
    temporary = path.with_name(path.name + ".new")
    descriptor = os.open(temporary, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, PRIVATE)
    try:
        if not _is_ours(descriptor, temporary):
            raise Failed(f"{path}: another process is writing it; wait for it to finish, or name another file")
        try:
            with suppress(PermissionError):  # some network file systems have no modes
                os.fchmod(descriptor, PRIVATE)  # an interrupted run may have left the file
            yield temporary
            copy_owner(path, temporary)
            os.replace(temporary, path)
            sync_directory(path.parent)
        except BaseException:
            temporary.unlink(missing_ok=True)
            raise
    finally:
        os.close(descriptor)


def _is_ours(descriptor: int, path: Path) -> bool:
    """Whether the file is this process's now. It may have been renamed by the one before since it was opened."""
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        return os.path.samestat(os.fstat(descriptor), path.stat())
    except BlockingIOError, FileNotFoundError:
        return False
