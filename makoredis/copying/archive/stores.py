"""Where an archive's objects are: the interface, and a directory."""

import errno
import fcntl
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Protocol

from makoredis.base.files import replace_file, sync_directory
from makoredis.client.wire import Failed
from makoredis.copying.new_file import PRIVATE

LOCK_FILE = "lock"
_NO_ROOM = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)
_UNREADABLE = (errno.EIO, errno.EBADMSG, errno.EISDIR)
"""A bad sector, a file system's own checksum, and a directory in a file's place."""


class Unavailable(Exception):
    """The store has failed, and a retry may succeed."""


class Misconfigured(Unavailable):
    """The store has failed in a way that needs an operator: no such bucket, or no permission."""


class Full(Failed):
    """The store has no room. No retry helps until something is deleted."""


class Conflict(Exception):
    """Another process has locked the store, or has replaced an object since it was read."""


class Store(Protocol):
    """Named objects, each written whole or not at all. Every method raises Unavailable or Full, and is thread-safe."""

    location: str

    def lock(self) -> bool:
        """Excludes other writers until the process ends. Returns False if the store cannot. Raises: Conflict."""

    def probe(self) -> None:
        """Makes sure that `swap` excludes other writers, if `lock` cannot. Raises: Failed."""

    def get(self, name: str) -> tuple[bytes, str] | None:
        """The content and the version; None if there is no such object. What the medium has lost is empty."""

    def put(self, name: str, content: bytes) -> None: ...

    def swap(self, name: str, content: bytes, version: str | None) -> str:
        """Replaces that version; None creates the object. Returns the new version. Raises: Conflict."""

    def names(self, folder: str) -> Iterator[str]:
        """Of all objects below a folder, in any order."""

    def delete(self, names: Sequence[str]) -> None:
        """At most 1000; they need not exist."""


class DirectoryStore:
    """Its lock makes conditional writes unnecessary, so objects have no versions."""

    def __init__(self, path: Path) -> None:
        self._path = path.resolve()
        self.location = str(self._path)

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            is_lasting = isinstance(error, PermissionError | NotADirectoryError | FileExistsError)
            kind = Full if error.errno in _NO_ROOM else Misconfigured if is_lasting else Unavailable
            raise kind(f"{error.filename or self.location}: {error.strerror}") from None

    def lock(self) -> bool:
        with self._errors():
            self._path.mkdir(0o700, parents=True, exist_ok=True)
            descriptor = os.open(self._path / LOCK_FILE, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, PRIVATE)
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                os.close(descriptor)
                raise Conflict from None
        return True

    def probe(self) -> None:
        return None

    def get(self, name: str) -> tuple[bytes, str] | None:
        with self._errors(), suppress(FileNotFoundError):
            try:
                return (self._path / name).read_bytes(), ""
            except OSError as error:
                if error.errno not in _UNREADABLE:
                    raise
                return b"", ""
        return None

    def put(self, name: str, content: bytes) -> None:
        with self._errors():
            folder = self._path
            for part in name.split("/")[:-1]:
                folder /= part
                with suppress(FileExistsError):
                    folder.mkdir(0o700)
                    sync_directory(folder.parent)
            try:
                replace_file(self._path / name, content, PRIVATE)
            except OSError:
                (self._path / f"{name}.new").unlink(missing_ok=True)  # it may have taken the last room
                raise

    def swap(self, name: str, content: bytes, version: str | None) -> str:
        if version is not None and self.get(name) is None:  # the lock went with the directory's contents
            raise Conflict
        self.put(name, content)
        return ""

    def names(self, folder: str) -> Iterator[str]:
        with self._errors(), suppress(FileNotFoundError), os.scandir(self._path / folder) as entries:
            yield from (f"{folder}/{entry.name}" for entry in entries if entry.is_file())

    def delete(self, names: Sequence[str]) -> None:
        with self._errors():
            for name in names:
                (self._path / name).unlink(missing_ok=True)


def missing_extra(what: str) -> Failed:
    return Failed(f"{what} needs libraries that are not installed: pip install 'makoredis[archive]'")
