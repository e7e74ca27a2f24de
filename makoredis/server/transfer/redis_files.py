"""The files of Redis beside a data directory, and which of them hold nothing that this server has not seen.

The data directory keeps a list of fingerprints: of the files that its first start loaded, and of the last dump that
it wrote. Any other file may hold the only copy of something, so it is never overwritten. Nor is a dump that Redis
wrote: it may be the only one that this Redis can read.

The append-only file is not written, so its manifest gets a last line that Redis refuses to start with.
"""

import fcntl
import glob
import hashlib
import json
import os
import shlex
import signal
import time
from pathlib import Path

from makoredis.base import console
from makoredis.base.files import replace_file
from makoredis.server.config.parameters import ParameterTable

KNOWN_FILE = "redis-files.json"
OUTDATED = (
    b"makoredis may have newer data than this append-only file. To load its dump, move the file away and start Redis "
    b"with --appendonly no. To load this file, as after a rehearsal, delete this line\n"
)
"""Redis prints the line of a manifest that it cannot read."""
_SAMPLE_BYTES = 1 << 16
_OWN_MARK = b"\xfa\x0dmakoredis-ver"
"""The second auxiliary field of a dump that makoredis wrote."""
_OWN_MARK_WITHIN_BYTES = 128


class RedisFiles:
    """Where a configuration says that they are."""

    def __init__(self, directory: Path, table: ParameterTable) -> None:
        self.dump = directory / table["dbfilename"]
        self.append_directory = directory / table["appenddirname"]
        self.manifest = self.append_directory / f"{table['appendfilename']}.manifest"
        self.single_append_file = directory / table["appendfilename"]
        """That of Redis before 7.0."""

    def has_append_only(self) -> bool:
        parts = [*self.append_directory.iterdir()] if self.append_directory.is_dir() else []
        return any(each.exists() and not _is_placeholder(each) for each in (*parts, self.single_append_file))

    def open_append_only(self) -> Path | None:
        """Returns the append-only file that a running Redis writes, if there is one."""
        parts = self.append_directory.glob(f"{glob.escape(self.single_append_file.name)}.*.aof")
        return next(filter(_is_being_written, [*parts, self.single_append_file]), None)

    def is_marked_outdated(self) -> bool:
        return self.manifest.exists() and self.manifest.read_bytes().endswith(OUTDATED)

    def mark_outdated(self) -> None:
        """Makes a Redis with `appendonly yes` refuse to start, instead of serving old data or none. Raises: OSError."""
        single = self.single_append_file
        has_single = single.exists() and not _is_placeholder(single)
        if not self.is_marked_outdated():
            self.append_directory.mkdir(exist_ok=True)
            entries = self.manifest.read_bytes() if self.manifest.exists() else b""
            if has_single and not entries:  # Redis 7 moves such a file in the same way
                (self.append_directory / single.name).unlink(missing_ok=True)
                os.link(single, self.append_directory / single.name)
                entries = b'file "%b" seq 1 type b\n' % os.fsencode(single.name)
            replace_file(self.manifest, entries.removesuffix(OUTDATED) + OUTDATED)
        if has_single and (moved := self.append_directory / single.name).exists() and moved.samefile(single):
            replace_file(single, OUTDATED)  # Redis 6 reads no manifest

    def exist(self) -> bool:
        return self.dump.exists() or self.has_append_only()


def _is_being_written(path: Path) -> bool:
    """The kernel refuses a read lease on a file that is open for writing. It tells only the file's owner, and root."""
    try:
        with path.open("rb") as file:
            fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)  # a broken lease's SIGIO would end the process
            fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_RDLCK)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


def _is_placeholder(path: Path) -> bool:
    """Returns whether a file has nothing but the line `OUTDATED`."""
    return path.stat().st_size == len(OUTDATED) and path.read_bytes() == OUTDATED


def fingerprint(path: Path) -> str:
    """Of the size and both ends of a file. An RDB file begins with its time and ends with its checksum, and an
    append-only file only grows. Raises: OSError."""
    with path.open("rb") as file:
        size = os.fstat(file.fileno()).st_size
        head = file.read(_SAMPLE_BYTES)
        file.seek(max(0, size - _SAMPLE_BYTES))
        return f"{size}-{hashlib.sha256(head + file.read()).hexdigest()}"


def marks_of(path: Path) -> list[str]:
    """Returns a file's fingerprint, and what tells it from a copy that was put in its place. Raises: OSError."""
    status = path.stat()
    return [fingerprint(path), f"inode {status.st_ino} modified {status.st_mtime_ns}"]


def load_advice(dump: Path) -> str:
    command = f"makoredis import --replace {shlex.quote(str(dump))}"
    return f"to load its keys, run `{command}` with this server's --port; that overwrites newer values"


def read_known(data_directory: Path) -> dict[str, list[str]]:
    """Fingerprints by file name. A list that is missing or damaged is empty, which errs on the safe side."""
    try:
        known = json.loads((data_directory / KNOWN_FILE).read_bytes())
        return {str(name): [str(each) for each in fingerprints] for name, fingerprints in known.items()}
    except OSError, ValueError, AttributeError, TypeError:
        return {}


def write_known(data_directory: Path, known: dict[str, list[str]]) -> None:
    """Raises: OSError."""
    replace_file(data_directory / KNOWN_FILE, json.dumps(known, indent=2).encode() + b"\n")


def is_known(data_directory: Path, path: Path) -> bool:
    """Up to 0.6.0, the second mark is the previous dump's fingerprint, which does not count. Raises: OSError."""
    known, marks = read_known(data_directory).get(path.name, []), marks_of(path)
    return known == marks or (known[:1] == marks[:1] and not known[-1].startswith("inode"))


def has_other_data(data_directory: Path, path: Path) -> bool:
    """Returns whether a file's content is none that this directory has loaded or written last. Raises: OSError."""
    known = read_known(data_directory)
    if any(fingerprint(path) in marks[:1] for marks in known.values()):
        return False
    return path.name in known or not is_own_dump(path)


def is_own_dump(path: Path) -> bool:
    """Returns whether makoredis has written a file. Raises: OSError."""
    with path.open("rb") as file:
        return _OWN_MARK in file.read(_OWN_MARK_WITHIN_BYTES)


def keep_unless_own(data_directory: Path, dump: Path) -> None:
    """Renames a dump that a new one must not replace. Raises: OSError."""
    now_ms = time.time_ns() // 1_000_000
    if not is_known(data_directory, dump):
        aside = dump.rename(dump.with_name(f"{dump.name}.not-loaded-{now_ms}"))
        console.log("warning", f"{dump} was never loaded here, so it is kept as {aside}; {load_advice(aside)}")
        return
    if is_own_dump(dump):
        return
    aside = dump.rename(dump.with_name(f"{dump.name}.original-{now_ms}"))
    console.log("info", f"the {dump.name} that was loaded is kept as {aside}; delete it when you need no way back")
