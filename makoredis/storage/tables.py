"""Reads LevelDB's manifest and table files without LevelDB, and says exactly which keys a damaged table may hide.

LevelDB gives up a whole table for one bad byte in its index, skips bad blocks without saying where they were, and
deletes files when it opens a store. The formats are those of its `doc/table_format.md` and `db/version_edit.cc`.

Left out: compressed blocks, which makoredis never writes. Without the index, nothing behind a bad block is read.
"""

import struct
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import field
from itertools import pairwise
from pathlib import Path

from makoredis.base.record import record
from makoredis.storage.bad_sectors import read_with_zeros
from makoredis.storage.engine import Op, Ops
from makoredis.storage.errors import Damaged
from makoredis.storage.layout import is_sealed
from makoredis.storage.torn import LogFile, masked_crc, misses_first_log

_TRAILER_BYTES = 5
"""Behind each block: its compression, and its checksum."""
_FOOTER_BYTES = 48
_SUFFIX_BYTES = 8
"""Behind each key in a table: whether it is deleted, and its sequence number."""
_RESTART_INTERVAL = 16
_WORD = struct.Struct("<I")
_FIELDS = {1: "s", 2: "n", 3: "n", 4: "n", 5: "ns", 6: "nn", 7: "nnnss", 9: "n"}
"""By tag of a manifest record, its numbers and strings."""
_LOG_NUMBER, _DELETED_TABLE, _NEW_TABLE = 2, 6, 7


@record
class Table:
    """A table as the manifest describes it. The keys have their suffixes."""

    path: Path
    size: int
    smallest: bytes
    largest: bytes
    level: int


@record
class Gap:
    """Unreadable blocks of one table, with the keys from `first` to `last`."""

    first: bytes
    last: bytes
    filters: list[bytes] | None
    """The Bloom filters of the blocks; None if they are lost too."""
    remains: Ops = field(default_factory=list)
    """What could be parsed without the checksum. Any of it may be wrong."""
    is_listed: bool = False
    """Whether `remains` has all its keys: they fill the blocks exactly and in order, and the filters confirm each."""
    neighbours: list[tuple[bytes, bytes]] = field(default_factory=list)
    """The keys of adjacent rows whose own checksums hold."""

    def may_hide(self, key: bytes) -> bool:
        if not self.first <= key <= self.last:
            return False
        return self.filters is None or any(_may_contain(each, key) for each in self.filters)

    def skips(self, key: bytes) -> bool:
        """Returns whether a key would lie between two adjacent sound rows.

        That is no proof of its absence, because a stale or misdirected sector has sound rows too.
        """
        return any(before < key < after for before, after in self.neighbours)


def read_manifest(directory: Path) -> tuple[list[Table], int]:
    """Returns the tables, each overriding those before it, and the number of the first log that is still needed.

    Raises: Damaged, OSError.
    """
    tables: dict[tuple[int, int], Table] = {}
    log_number = 0
    try:
        name = read_with_zeros(directory / "CURRENT")[0].decode().strip()
        manifest = LogFile(directory / name, checks_records=True, checks_all=True)
        for tag, numbers, keys in (each for edit in manifest.records() for each in _fields(edit)):
            if tag == _LOG_NUMBER:
                log_number = numbers[0]
            elif tag == _DELETED_TABLE:
                tables.pop((-numbers[0], numbers[1]), None)
            elif tag == _NEW_TABLE:
                level, number, size = numbers
                tables[-level, number] = Table(directory / f"{number:06}.ldb", size, keys[0], keys[1], level)
    except FileNotFoundError, IsADirectoryError, ValueError, LookupError:
        raise Damaged(str(directory), "the manifest is missing or damaged") from None
    is_outdated = (manifest.is_cut_short or manifest.is_torn) and not all(t.path.exists() for t in tables.values())
    is_damaged = manifest.is_damaged or manifest.has_bad_sector
    if is_damaged or is_outdated or not log_number or misses_first_log(directory, log_number):
        raise Damaged(str(directory), "the manifest is damaged or cut off")
    return [table for _, table in sorted(tables.items())], log_number


def _fields(edit: bytes) -> Iterator[tuple[int, list[int], list[bytes]]]:
    at = 0
    while at < len(edit):
        tag, at = _varint(edit, at)
        numbers, strings = [], []
        for kind in _FIELDS[tag]:
            number, at = _varint(edit, at)
            if kind == "n":
                numbers.append(number)
            else:
                strings.append(edit[at : at + number])
                at += number
        yield tag, numbers, strings


def batch_ops(write: bytes) -> Iterator[Op]:
    """Yields the operations of a sound record of a write-ahead log."""
    at = 12  # behind the sequence number and the count
    while at < len(write):
        is_put = write[at]
        length, at = _varint(write, at + 1)
        key, at = write[at : at + length], at + length
        length, at = _varint(write, at) if is_put else (0, at)
        yield key, write[at : at + length] if is_put else None
        at += length


class TableReader:
    """Reads one table file, which may be damaged, cut off or missing.

    Attributes:
        is_damaged: final once `read` has ended. A table can be damaged without losing a row.
    """

    def __init__(self, table: Table) -> None:
        """Raises: OSError."""
        self._table = table
        self._content, has_bad_sector = read_with_zeros(table.path) if table.path.exists() else (b"", False)
        self._handles: list[tuple[int, int]] | None = None
        self._filters: bytes | None = None
        with suppress(ValueError, IndexError):
            self._read_footer(self._content[table.size - _FOOTER_BYTES : table.size])
        self.is_damaged = has_bad_sector or self._handles is None or self._filters is None or not self._has_magic()

    def _has_magic(self) -> bool:
        return self._content[self._table.size - 8 : self._table.size] == bytes.fromhex("57fb808b247547db")

    def _read_footer(self, footer: bytes) -> None:
        """Raises: ValueError, IndexError."""
        *meta, at = _handle(footer, 0)
        offset, size, _ = _handle(footer, at)
        self._handles = [_handle(value, 0)[:2] for _, value, _ in _entries(self._block(offset, size))]
        ((_, value, _),) = _entries(self._block(*meta))
        self._filters = self._block(*_handle(value, 0)[:2])

    def _block(self, offset: int, size: int) -> bytes:
        """Raises: ValueError if its checksum does not match."""
        end = offset + size
        if self._content[end + 1 : end + _TRAILER_BYTES] != _WORD.pack(masked_crc(self._content[offset : end + 1])):
            raise ValueError("checksum mismatch")
        return self._content[offset:end]

    def read(self) -> Iterator[Ops | Gap]:
        """Yields the rows block by block, and the gaps between them. Newer versions of a key come first."""
        first, last = self._table.smallest[:-_SUFFIX_BYTES], b""
        bad: list[tuple[int, int]] = []
        for offset, size in self._scanned_handles() if self._handles is None else self._handles:
            try:
                entries = list(_entries(self._block(offset, size)))
            except ValueError, IndexError:
                bad.append((offset, size))
                continue
            if bad:
                yield self._gap(first, entries[0][0][:-_SUFFIX_BYTES], bad)
            yield [_op(key, value) for key, value, _ in entries]
            last, bad = entries[-1][0], []
            first = last[:-_SUFFIX_BYTES] + b"\0"
        if last != self._table.largest:
            yield self._gap(first, self._table.largest[:-_SUFFIX_BYTES], bad)

    def _scanned_handles(self) -> Iterator[tuple[int, int]]:
        """Finds the blocks without the index: the entries of each are followed by its restart points."""
        offset, key = 0, b""
        while key != self._table.largest:
            count = end = 0
            with suppress(ValueError, IndexError):
                for key, _, end in _entries(self._content, offset):  # noqa: B007 - the last ones are used
                    count += 1
            size = max(0, end - offset) + _WORD.size * (1 + -(-count // _RESTART_INTERVAL))
            yield offset, size
            try:
                self._block(offset, size)
            except ValueError:
                return
            offset += size + _TRAILER_BYTES

    def _gap(self, first: bytes, last: bytes, blocks: list[tuple[int, int]]) -> Gap:
        self.is_damaged = True
        filters = None if self._filters is None else [_filter_of(self._filters, offset) for offset, _ in blocks]
        contents = [self._content[offset : offset + size] for offset, size in blocks]
        gap = Gap(first, last, filters, [], bool(filters) and all(map(_has_sound_keys, contents, filters or ())))
        for block, (_, size) in zip(contents, blocks):
            if gap.is_listed:
                gap.neighbours.extend(_sound_neighbours(block))
            for start, stop in pairwise([*_restarts(block), size]):
                with suppress(ValueError, IndexError):
                    gap.remains.extend(_op(key, value) for key, value, _ in _entries(block[:stop], start))
        return gap


def _varint(content: bytes, at: int) -> tuple[int, int]:
    """Returns a number and the position behind it. Raises: ValueError, IndexError."""
    number = 0
    for shift in range(0, 70, 7):
        byte, at = content[at], at + 1
        number |= (byte & 0x7F) << shift
        if byte < 0x80:
            return number, at
    raise ValueError("the number is too long")


def _handle(content: bytes, at: int) -> tuple[int, int, int]:
    """Returns a block's offset and size, and the position behind them."""
    offset, at = _varint(content, at)
    return offset, *_varint(content, at)


def _entries(content: bytes, at: int = 0) -> Iterator[tuple[bytes, bytes, int]]:
    """Yields key, value and end of each entry up to the restart points, of which the first is 0."""
    key = b""
    while at < len(content) and content[at : at + _WORD.size] != bytes(_WORD.size):
        shared, at = _varint(content, at)
        own, at = _varint(content, at)
        length, at = _varint(content, at)
        if shared > len(key) or at + own + length > len(content):
            raise ValueError("the entry does not fit")
        key, at = key[:shared] + content[at : at + own], at + own + length
        yield key, content[at - length : at], at


def _has_sound_keys(block: bytes, bloom: bytes) -> bool:
    """Returns whether the damage of a block has spared its keys and lengths."""
    with suppress(ValueError, IndexError):
        entries = list(_entries(block))
        size = entries[-1][2] + _WORD.size * (1 + -(-len(entries) // _RESTART_INTERVAL))
        order = [(key[:-_SUFFIX_BYTES], -int.from_bytes(key[-_SUFFIX_BYTES:], "little")) for key, _, _ in entries]
        is_sorted = all(before < after for before, after in pairwise(order))
        return size == len(block) and is_sorted and all(_may_contain(bloom, key) for key, _ in order)
    return False


def _sound_neighbours(block: bytes) -> list[tuple[bytes, bytes]]:
    """Returns each pair of adjacent keys of a damaged block that their rows' checksums confirm."""
    rows = ((key[:-_SUFFIX_BYTES], value) for key, value, _ in _entries(block))
    keys = (key if is_sealed(key, value) else b"" for key, value in rows)
    return [(before, after) for before, after in pairwise(keys) if before and after]


def _restarts(block: bytes) -> list[int]:
    """Returns where a damaged block seems to have entries that share nothing with the previous key."""
    count = int.from_bytes(block[-_WORD.size :], "little")
    if not 0 < count < len(block) // _RESTART_INTERVAL:
        return [0]
    return sorted({0, *struct.unpack_from(f"<{count}I", block, len(block) - _WORD.size * (count + 1))})


def _op(key: bytes, value: bytes) -> Op:
    return key[:-_SUFFIX_BYTES], value if key[-_SUFFIX_BYTES] else None


def _filter_of(filters: bytes, offset: int) -> bytes:
    """Returns the Bloom filter of the block at an offset."""
    (offsets_at,) = _WORD.unpack_from(filters, len(filters) - 1 - _WORD.size)
    start, stop = struct.unpack_from("<II", filters, offsets_at + _WORD.size * (offset >> filters[-1]))
    return filters[start:stop]


def _may_contain(bloom: bytes, key: bytes) -> bool:
    """Tests a key with the hash of LevelDB's `util/hash.cc`."""
    factor, mask = 0xC6A4A793, 0xFFFFFFFF
    state = (0xBC9F1D34 ^ len(key) * factor) & mask
    for at in range(0, len(key), _WORD.size):
        word = key[at : at + _WORD.size]
        state = (state + int.from_bytes(word, "little")) * factor & mask
        state ^= state >> (16 if len(word) == _WORD.size else 24)
    step = state >> 17 | state << 15
    bits = (((state + probe * step) & mask) % (8 * len(bloom) - 8) for probe in range(bloom[-1]))
    return all(bloom[bit >> 3] >> (bit & 7) & 1 for bit in bits)
