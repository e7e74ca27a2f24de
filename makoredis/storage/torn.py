"""Finds what a power cut has left unfinished in LevelDB's logs, so that it can be cut off before the store opens.

A file's size can reach the disk before its pages, and pages and files reach it in any order. Unsynced writes then read
as zeros, or are missing in front of later ones. LevelDB accepts only a file that is cut short. It refuses zeros inside
a record, and goes on behind a gap as if nothing were missing.

* The writes from the first gap on were never acknowledged, because a sync covers everything before it. The caller
  checks that against the synced mark, as for a file that is cut short.
* A bad record counts as torn only if a sector of it is zero. Any other damage is left for LevelDB to refuse.

The formats are those of LevelDB's `doc/log_format.md`, `db/write_batch.cc` and `db/version_edit.cc`.

Left out: an older log that has lost all its records looks like one that never had any.
"""

import errno
import os
import struct
from collections.abc import Iterator
from pathlib import Path

import anycrc

from makoredis.base.marks import rare_branch
from makoredis.base.record import record
from makoredis.storage.bad_sectors import read_with_zeros
from makoredis.storage.errors import Damaged
from makoredis.storage.wal import WriteAheadLog

BLOCK_BYTES = 32 * 1024
SECTOR_BYTES = 512
"""The least that a disk writes or loses as a whole."""
_HEADER = struct.Struct("<IHB")
"""Of a fragment: checksum, length, type."""
_FULL, _FIRST, _LAST = 1, 2, 4
_BATCH = struct.Struct("<QI")
"""Begins a record of a write-ahead log: the sequence number of its first operation, and their count."""
_COMPARATOR, _LOG_NUMBER = 1, 2
"""Tags with which a record of the manifest may begin, in this order."""
_CRC32C = anycrc.Model("CRC32-ISCSI")


@record
class TornTail:
    """What has to be cut off."""

    sizes: dict[Path, int]
    """What remains of each file that is concerned, in the order in which to cut."""
    last_write: bytes
    """The last record that remains in the write-ahead logs; empty if there is none."""

    def cut(self) -> None:
        """Raises: OSError."""
        for path, size in self.sizes.items():
            rare_branch("store: a torn tail is cut off")
            with path.open("r+b") as file:
                file.truncate(size)
                os.fsync(file.fileno())


def find_torn_tail(directory: Path, *, checks_records: bool) -> TornTail | None:
    """None if nothing is torn, or the directory has no database. Raises: Damaged, OSError.

    Args:
        checks_records: whether to verify records with zeros in them. That is slow, and LevelDB notices those itself.
    """
    try:
        manifest = _readable_log(directory / os.fsdecode((directory / "CURRENT").read_bytes().strip()), True)
    except FileNotFoundError, IsADirectoryError, ValueError:
        return None
    first_number = max(map(_log_number, manifest.records()), default=0)
    if misses_first_log(directory, first_number):
        raise Damaged(str(directory), f"log {first_number} is missing, or the manifest is damaged or cut off")
    paths = [path for path in WriteAheadLog(directory).files() if int(path.stem) >= first_number]
    sizes, last_write = _torn_logs(paths, checks_records)
    # Once a record of the manifest is synced, the logs that it replaces are deleted.
    if manifest.is_torn and (not first_number or (paths and int(paths[0].stem) == first_number)):
        rare_branch("store: the manifest is torn")
        sizes[manifest.path] = manifest.whole_bytes
    return TornTail(sizes, last_write) if sizes else None


def _readable_log(path: Path, checks_records: bool) -> "LogFile":
    """Raises: Damaged if it has a bad sector, whose zeros must not be cut off as torn; OSError."""
    log = LogFile(path, checks_records=checks_records)
    if log.has_bad_sector:
        raise Damaged(str(path), f"cannot be read ({os.strerror(errno.EIO)})")
    return log


def misses_first_log(directory: Path, number: int) -> bool:
    """Returns whether the log that the manifest needs first has been replaced by a later one.

    Then the manifest has lost its end. LevelDB would open the store without the newest tables, and delete them.
    """
    numbers = [int(path.stem) for path in WriteAheadLog(directory).files()]
    return number not in numbers and 0 < number < max(numbers, default=0)


def is_sound(path: Path) -> bool:
    """Returns whether a log that nothing appends to has only whole records, or is gone."""
    try:
        log = LogFile(path, checks_records=True, checks_all=True)
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    for _ in log.records():
        pass
    return not (log.is_torn or log.is_damaged or log.is_cut_short or log.has_bad_sector)


class SoundWrites:
    """The records of the write-ahead logs, up to the first bad one or gap: what a crash just before that would leave.

    Attributes:
        is_damaged: whether the iteration has ended at something that no crash leaves.
    """

    def __init__(self, directory: Path, first_number: int) -> None:
        self._paths = [path for path in WriteAheadLog(directory).files() if int(path.stem) >= first_number]
        self.is_damaged = False

    def __iter__(self) -> Iterator[bytes]:
        """Raises: OSError."""
        last = b""
        for path in self._paths:
            log = LogFile(path, checks_records=True, checks_all=True)
            for write in log.records():
                if _has_gap(last, write):
                    return
                last = write
                yield write
            self.is_damaged |= log.is_damaged or log.has_bad_sector
            if log.is_torn or log.is_damaged or log.is_cut_short:
                return


def _torn_logs(paths: list[Path], checks_records: bool) -> tuple[dict[Path, int], bytes]:
    """Later files are emptied first, so that an interrupted cut leaves the gap to be found again."""
    last = b""
    for at, path in enumerate(paths):
        log = _readable_log(path, checks_records)
        for count, write in enumerate(log.records()):
            if not count and _has_gap(last, write):
                return dict.fromkeys(reversed(paths[at:]), 0), last
            last = write
        if log.is_torn or (log.is_cut_short and paths[at + 1 :]):
            return dict.fromkeys(reversed(paths[at + 1 :]), 0) | {path: log.whole_bytes}, last
        if log.is_damaged:
            break
    return {}, last


def _has_gap(write: bytes, following: bytes) -> bool:
    if min(len(write), len(following)) < _BATCH.size:
        return False
    return bool(sum(_BATCH.unpack_from(write)) < _BATCH.unpack_from(following)[0])


class LogFile:
    """One file in the log format. Its flags say why `records` has ended before the file does."""

    def __init__(self, path: Path, *, checks_records: bool, checks_all: bool = False) -> None:
        self._checks_all = checks_all
        self.path = path
        self._content, self.has_bad_sector = read_with_zeros(path)
        self._checks_records = checks_records
        self.whole_bytes = 0
        """The end of the last whole record."""
        self.is_torn = self.is_cut_short = self.is_damaged = False

    def records(self) -> Iterator[bytes]:
        content, at, parts = self._content, 0, list[bytes]()
        while at + _HEADER.size <= len(content):
            checksum, length, kind = _HEADER.unpack_from(content, at)
            end, block_end = at + _HEADER.size + length, at - at % BLOCK_BYTES + BLOCK_BYTES
            is_bad = not _FULL <= kind <= _LAST or end > block_end or bool(parts) == (kind <= _FIRST)
            if not is_bad and end > len(content):
                break
            if is_bad or self._checks_records:
                has_zeros = self._has_zero_sector(at, at + _HEADER.size if is_bad else end)
                is_suspect = has_zeros or self._checks_all
                if is_bad or (is_suspect and masked_crc(content[at + _HEADER.size - 1 : end]) != checksum):
                    self.is_torn, self.is_damaged = has_zeros, not has_zeros
                    return
            parts.append(content[at + _HEADER.size : end])
            if kind in (_FULL, _LAST):
                self.whole_bytes = end
                yield b"".join(parts)
                parts = []
            at = block_end if block_end - end < _HEADER.size else end
        self.is_cut_short = bool(parts) or at < len(content)

    def _has_zero_sector(self, start: int, end: int) -> bool:
        """Whether a sector that overlaps a fragment is zero. What it had before the fragment may be there."""
        sectors = range(start - start % SECTOR_BYTES, end, SECTOR_BYTES)
        return not all(self._content[max(start, at) : at + SECTOR_BYTES].strip(b"\0") for at in sectors)


def _log_number(edit: bytes) -> int:
    """The oldest write-ahead log that a record of the manifest needs; 0 if it does not say."""
    at = 2 + edit[1] if len(edit) > 1 and edit[0] == _COMPARATOR else 0
    number = 0
    for count, byte in enumerate(edit[at + 1 : at + 11] if edit[at : at + 1] == bytes([_LOG_NUMBER]) else b""):
        number |= (byte & 0x7F) << 7 * count
        if byte < 0x80:
            break
    return number


def masked_crc(content: bytes) -> int:
    """CRC-32C, masked as LevelDB stores it."""
    crc: int = _CRC32C.calc(content)
    return ((crc >> 15 | crc << 17) + 0xA282EAD8) & 0xFFFFFFFF
