"""Value files hold the long values of a store's rows, beside LevelDB's own files (docs/adr/0320).

A file is a series of values without any framing. It is only appended to, and synced before any row refers to it.
For each value LevelDB gets two rows in one batch:

* a *pointer* at the value's key, which has the value's place and checksum. Its own checksum is inverted, so no other
  row can be taken for one;
* a *note* in table `y`, whose key is the place and whose body is the value's key. It stays until the file is deleted.

So the notes list all that a file was given, and a value is live while its key has the pointer to its place.
"""

import os
import struct
from collections.abc import Iterator
from contextlib import suppress
from io import FileIO
from pathlib import Path
from threading import Lock
from typing import Final
from zlib import crc32

from makoredis.base.files import sync_directory
from makoredis.storage.engine import Ops, Reader, Rows, unpinned_scan
from makoredis.storage.errors import Damaged, FilesDeleted, failure, read_failure
from makoredis.storage.layout import describe_key, is_sealed, seal, unseal
from makoredis.storage.wal import file_bytes, names_in

SUFFIX: Final = ".values"
FILE_BYTES = 8 << 20
"""A file ends with the write that reaches this size."""
TABLES: Final = (b"l", b"p", b"w")
"""Only the rows of these tables may have their values in files."""
NOTE_TABLE: Final = b"y"
_PLACE = struct.Struct(">QQQ")
"""The file's number, the offset and the length."""
_CHECKSUM_BYTES: Final = 4
POINTER_BYTES: Final = 32
_APPENDING: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND
"""With `O_APPEND`, the size shows whether another program has truncated the file."""
_RANGE_BYTES: Final = 9
"""So much of a key names its table, its shard and its generation."""


class Note:
    """One value that was appended to a file."""

    def __init__(self, place: bytes, key: bytes) -> None:
        number, offset, length = _PLACE.unpack(place)
        self.place = place
        self.key = key
        self.number: int = number
        self.length: int = length
        self.end: int = offset + length

    def is_named_by(self, row: bytes | None) -> bool:
        """Returns whether the stored row of its key is the pointer to it."""
        return row is not None and is_pointer(self.key, row) and row.startswith(self.place, _CHECKSUM_BYTES)


def notes_in(reader: Reader, number: int = 0) -> Iterator[Note]:
    """Yields the notes of one file, or with 0 of all. Raises: Damaged."""
    start = NOTE_TABLE + number.to_bytes(8, "big")
    stop = NOTE_TABLE + ((number + 1).to_bytes(8, "big") if number else b"\xff")
    for key, row in unpinned_scan(reader, start, stop):
        yield Note(key[1:], unseal(key, row, reader.place))


def _inverted_seal(key: bytes, body: bytes) -> bytes:
    return (crc32(body, crc32(key)) ^ 0xFFFFFFFF).to_bytes(_CHECKSUM_BYTES, "big") + body


def is_pointer(key: bytes, row: bytes) -> bool:
    return len(row) == POINTER_BYTES and row == _inverted_seal(key, row[_CHECKSUM_BYTES:])


def file_name(number: int) -> str:
    return f"{number:06}{SUFFIX}"


def number_of(name: str) -> int:
    """Returns the number of a value file; 0 for any other name."""
    stem = name.removesuffix(SUFFIX)
    return int(stem) if stem != name and stem.isdecimal() else 0


def read_value(directory: str, key: bytes, pointer: bytes) -> bytes:
    """Returns the value that a pointer names. Raises: Damaged, also if the file is gone; StorageError."""
    number, offset, length = _PLACE.unpack_from(pointer, _CHECKSUM_BYTES)
    name = file_name(number)
    path, value = f"{directory}/{name}", b""
    try:
        descriptor = os.open(path, os.O_RDONLY)
        try:
            while len(value) < length and (more := os.pread(descriptor, length - len(value), offset + len(value))):
                value += more
        finally:
            os.close(descriptor)
    except FileNotFoundError:
        raise Damaged(directory, f"{name} is missing") from None
    except OSError as error:
        raise read_failure(error, path) from error
    if not (value.startswith(pointer[-_CHECKSUM_BYTES:]) and is_sealed(key, value)):
        raise Damaged(directory, f"{name} has a checksum mismatch at byte {offset:,} ({describe_key(key)})")
    return value


class ValueFile:
    """What is kept in memory of one file."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.size = 0
        self.is_log = False
        """Whether it ends with a log entry. Entries die in order, and soon."""
        self.ranges: dict[bytes, tuple[bytes, int]] = {}
        """For each table, shard and generation: its first key here, and the bytes of its values, live or not."""
        self.last_views: set[object] | None = None
        """The views that were open when its last pointer was replaced, which alone can still read it; None before."""

    def add(self, note: Note) -> None:
        prefix = note.key[:_RANGE_BYTES]
        first, size = self.ranges.get(prefix) or (note.key, 0)
        self.ranges[prefix] = first, size + note.length
        self.size, self.is_log = note.end, note.key.startswith(b"l")


class ValueFiles:
    """The value files of one open store. For any thread."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.by_number: dict[int, ValueFile] = {}
        self.last_number = 0
        """No number is used twice while the store is open."""
        self._lock = Lock()

    def load(self, reader: Reader) -> None:
        """Finds the files at a start. Raises: Damaged if one lacks what the notes list; StorageError."""
        try:
            numbers = sorted(filter(None, map(number_of, names_in(self.directory))))
        except OSError as error:
            raise read_failure(error, str(self.directory)) from error
        self.by_number = {number: ValueFile(number) for number in numbers}
        self.last_number = max(numbers, default=0)
        for note in notes_in(reader):
            if note.number not in self.by_number:
                raise Damaged(reader.place, f"{file_name(note.number)} is missing")
            self.by_number[note.number].add(note)
        for file in self.by_number.values():
            if file_bytes(self.path_of(file)) < file.size:
                raise Damaged(reader.place, f"{file_name(file.number)} is cut off")

    def next_number(self) -> int:
        with self._lock:
            self.last_number += 1
            return self.last_number

    def path_of(self, file: ValueFile) -> str:
        return os.path.join(self.directory, file_name(file.number))

    def approximate_size(self, start: bytes, stop: bytes) -> int:
        """Returns about how many bytes the values of a range take. As in a table, deleted ones may count."""
        total = 0
        for file in list(self.by_number.values()):
            for first, size in list(file.ranges.values()):
                if start <= first < stop:
                    total += size
        return total

    def check(self) -> None:
        """Raises: FilesDeleted if another program has deleted a file that has notes."""
        known = [file for file in list(self.by_number.values()) if file.size]
        try:
            names = set(names_in(self.directory) if known else ())
        except OSError:
            return  # for example, no descriptor is free
        for file in known:
            if file_name(file.number) not in names and file.size:  # the collector may have emptied it meanwhile
                raise FilesDeleted(str(self.directory), f"the value file {file_name(file.number)}")

    def delete(self, file: ValueFile) -> None:
        del self.by_number[file.number]
        with suppress(OSError):  # the next start finds it again
            os.unlink(self.path_of(file))


class Appender:
    """Writes one file after the other. For one thread at a time."""

    def __init__(self, files: ValueFiles) -> None:
        self._files = files
        self._file: ValueFile | None = None
        self._stream: FileIO | None = None
        self._is_failed = False

    def append(self, rows: Rows) -> tuple[Rows, Ops]:
        """Writes values, each of which begins with its checksum, and syncs them.

        Returns: the pointer of each, with its key; and the notes, which have to be written in the same batch.
        Raises: StorageError. Nothing more may be appended before `finish`.
        """
        assert not self._is_failed
        self._is_failed = True
        try:
            file = self._write(rows)
        except OSError as error:
            if self._stream is not None and self._file is not None:
                with suppress(OSError):  # on a full disk, the part that was written has taken the last space
                    self._stream.truncate(self._file.size)
            raise failure(error, f"{self._files.directory}: {error.strerror}; check the disk") from error
        self._is_failed = False
        pointers: Rows = []
        notes: Ops = []
        for key, value in rows:
            place: bytes = _PLACE.pack(file.number, file.size, len(value))
            pointers.append((key, _inverted_seal(key, place + value[:_CHECKSUM_BYTES])))
            notes.append((NOTE_TABLE + place, seal(NOTE_TABLE + place, key)))
            file.add(Note(place, key))
        return pointers, notes

    def _write(self, rows: Rows) -> ValueFile:
        files, file, stream = self._files, self._file, self._stream
        if file is None or stream is None:
            file = ValueFile(files.next_number())
            stream = FileIO(os.open(files.path_of(file), _APPENDING, 0o644), "w")
            self._file, self._stream, files.by_number[file.number] = file, stream, file
        size = file.size
        for _, value in rows:
            rest = memoryview(value)
            while len(rest) > 0:
                rest = rest[os.write(stream.fileno(), rest) :]
            size += len(value)
        os.fdatasync(stream.fileno())
        if not file.size:
            sync_directory(files.directory)
        if file_bytes(files.path_of(file)) != size:
            raise FilesDeleted(str(files.directory), f"the value file {file_name(file.number)}")
        return file

    def is_due(self) -> bool:
        """Returns whether `finish` has to come before the next value."""
        return self._is_failed or (self._file is not None and self._file.size >= FILE_BYTES)

    def finish(self) -> ValueFile | None:
        """Closes the file that is being written, if there is one, and returns it."""
        file, stream = self._file, self._stream
        self._file, self._stream, self._is_failed = None, None, False
        if stream is not None:
            with suppress(OSError):  # all that counts is synced
                stream.close()
        return file
