"""A witness beside the store: the number of the last batch that was synced, and the latest such writes once more.

LevelDB takes a damaged length in the last 32 KiB of its write-ahead log, or a log file that is gone, for a torn write
and opens without a word, although what is missing had been synced and acknowledged. Every batch therefore writes its
number into the store, and when a batch is synced its number goes into a small file of its own. At opening the store
must be at least as new as this file says.

* The file is written through a memory map without a sync, which costs 0.3 µs. After a power cut it may be older than
  the store (then it proves less), never newer: it is written after the store's sync has returned.
* Two slots are written in turn, so that a write cut short leaves the other.
* Behind them are copies of the latest synced writes, the small ones. So a log whose last record is cut off or taken
  for torn loses nothing: the store writes again what it lacks. More than that is refused. Writes without a sync have no
  copies: a power cut may take them, and their numbers are given again. Nor have the writes of `value_collector.py`: a
  store that has lost one of those after its sync lacks a value file, and is refused.

Removing the file by hand is the way to accept a loss that was refused.
"""

import mmap
import os
import struct
from contextlib import suppress
from pathlib import Path
from typing import Final
from zlib import crc32

from makoredis.base import console
from makoredis.base.errors import StorageError
from makoredis.base.files import replace_file
from makoredis.storage.engine import Ops, ops_size
from makoredis.storage.errors import Damaged
from makoredis.storage.layout import unseal

_SLOT = struct.Struct(">QI")
_SLOT_DISTANCE: Final = 2048
_MARK_BYTES: Final = 4096

COPIES: Final = 4
COPY_BYTES_MAX: Final = 256 << 10
_COPY = struct.Struct(">QQII")
"""Number of the batch before, number of the last batch in it, count of operations, checksum."""
_OP = struct.Struct(">Ii")
"""Length of the key; of the value, or -1 to delete it."""
_VALUE_CHECKSUM_BYTES: Final = 4
"""Every value begins with a checksum of the rest, so a copy's own does not have to cover that again."""
_FILE_BYTES = _MARK_BYTES + COPIES * COPY_BYTES_MAX
_COPY_HEAD_BYTES: Final = _COPY.size
_pack_slot: Final = _SLOT.pack_into
_pack_copy: Final = _COPY.pack
_crc32: Final = crc32
_pack_op: Final = _OP.pack


class SyncedMark:
    """The number of the last synced batch, in a file."""

    def __init__(self, path: Path) -> None:
        """Opens the file, or makes one that says 0.

        Raises:
            Damaged: neither slot can be read.
        """
        self._path = path
        try:
            self._map = _map_file(path)
        except OSError as error:
            raise StorageError(f"{path}: {error.strerror}; check the disk and the owner of the directory") from error
        numbers = [_read_slot(self._map, slot) for slot in (0, 1)]
        readable = [number for number in numbers if number is not None]
        if not readable:
            raise Damaged(str(path), "neither copy of the last synced batch's number can be read")
        self.number = max(readable)
        self._has_copies = len(self._map) >= _FILE_BYTES
        self._next_copy = 0

    def store(self, number: int) -> None:
        """Says that batch `number` is on the disk."""
        self.number = number
        body = number.to_bytes(8, "big")
        _pack_slot(self._map, (number & 1) * _SLOT_DISTANCE, number, _crc32(body))

    def copy(self, before: int, number: int, ops: Ops) -> None:
        """Keeps what the store has just written as one: the batches after `before` up to `number`."""
        if not self._has_copies or ops_size(ops) > COPY_BYTES_MAX - _COPY_HEAD_BYTES:
            return
        parts, checked = [b""], list[bytes]()
        for key, value in ops:
            head: bytes = _pack_op(len(key), -1 if value is None else len(value))
            parts.append(head + key)
            checked.append(parts[-1])
            if value is not None:
                parts.append(value)
                checked.append(value[:_VALUE_CHECKSUM_BYTES])
        parts[0] = _pack_copy(before, number, len(ops), _crc32(b"".join(checked)))
        content = b"".join(parts)
        start = _MARK_BYTES + self._next_copy * COPY_BYTES_MAX
        self._next_copy = (self._next_copy + 1) % COPIES
        self._map[start : start + len(content)] = content

    def after(self, number: int) -> tuple[int, Ops] | None:
        """What was written next after batch `number`: the number of its last batch and its operations, if kept."""
        for start in range(_MARK_BYTES, len(self._map), COPY_BYTES_MAX):
            before, last, count, checksum = _COPY.unpack_from(self._map, start)
            if before == number < last:
                with suppress(Damaged, struct.error):
                    return last, _read_copy(self._map[start + _COPY.size : start + COPY_BYTES_MAX], count, checksum)
        return None

    def covers(self, number: int) -> bool:
        """Whether a store that ends with batch `number` lacks nothing synced, once it has the copies."""
        while (kept := self.after(number)) is not None:
            number = kept[0]
        return number >= self.number

    def close(self) -> None:
        """Brings the number itself to the disk: after an orderly end it is exact."""
        if not self._map.closed:
            try:
                self._map.flush()
            except OSError as error:  # an older number only proves less
                console.log("warning", f"{self._path} cannot be written: {error.strerror}; check the disk")
            self._map.close()


def _map_file(path: Path) -> mmap.mmap:
    if not path.exists() or not path.stat().st_size:
        replace_file(path, _SLOT.pack(0, crc32(bytes(8))).ljust(_SLOT_DISTANCE, b"\0") * 2, 0o600)
    descriptor = os.open(path, os.O_RDWR)
    try:
        if os.fstat(descriptor).st_size < _MARK_BYTES:
            raise Damaged(str(path), "too short")
        try:
            os.posix_fallocate(descriptor, 0, _FILE_BYTES)  # a map of what the disk has no space for ends the process
        except OSError:
            return mmap.mmap(descriptor, _MARK_BYTES)
        return mmap.mmap(descriptor, _FILE_BYTES)
    finally:
        os.close(descriptor)


def _read_copy(content: bytes, count: int, expected: int) -> Ops:
    """Raises: Damaged or struct.error if it is not what was written."""
    ops: Ops = []
    at = checksum = 0
    for _ in range(count):
        key_bytes, value_bytes = _OP.unpack_from(content, at)
        body_at = at + _OP.size + key_bytes
        head, key = content[at:body_at], content[at + _OP.size : body_at]
        at = body_at + max(value_bytes, 0)
        value = content[body_at:at]
        checksum = crc32(value[:_VALUE_CHECKSUM_BYTES], crc32(head, checksum))
        if value_bytes >= 0:
            unseal(key, value, "copy")
        ops.append((key, value if value_bytes >= 0 else None))
    if checksum != expected:
        raise Damaged("copy", "checksum mismatch")
    return ops


def _read_slot(source: mmap.mmap, slot: int) -> int | None:
    number, checksum = _SLOT.unpack_from(source, slot * _SLOT_DISTANCE)
    return int(number) if checksum == crc32(number.to_bytes(8, "big")) else None
