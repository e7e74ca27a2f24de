"""The index of a packed hash, set or sorted set. It is behind the entries (docs/adr/0176).

An *item* is `width` entries, of which the first is its name. The index has two columns:

    marks     one byte for each item, the top of its name's CRC-32
    starts    the offset of every 16th entry, in three bytes

A search finds a mark at the speed of C, and walks from the start before it. So it visits a few dozen entries.
In a set, the mark of an integer or a short string takes the place of its last byte, so the index adds under a tenth.

This is a file format, with the lengths from which there is an index, because pages store it (`makoredis.data.resting`).
"""

from typing import Any, Final
from zlib import crc32

from mypy_extensions import i64, mypyc_attr

from makoredis.data.values.packed import (
    BYTE,
    INTEGER,
    end_of,
    entry_of,
    find_text,
    integer_at,
    integer_entry,
    integer_of,
    is_at,
    skip,
    splice,
    text_at,
    unpack,
)
from makoredis.data.values.scan_dict import scan_keys
from resp.numbers import integer_text

INDEXED_FROM: Final = 57
"""Among fewer items a walk is as fast. Crossing this length builds the index, so it is no usual cap."""
PAIRS_INDEXED_FROM: Final = 137
"""A pair's mark takes a byte of its own, which adds a seventh to a pair of ids."""
SHORT_BYTES_MAX: Final = 10
BELOW_MARK_BITS: Final = 22
_MIXED_MAX: Final = (1 << 30) - 1
_FACTOR: Final = 0x278DDE0B
_PRIME: Final = 1_073_741_789
_STEP: Final = 16
_CHARACTERS: Final = [chr(mark) for mark in range(256)]
_crc32: Final = crc32


def mark_of(name: bytes) -> i64:
    checksum: i64 = _crc32(name)
    return checksum >> 24


def _is_indexed(count: i64, width: i64) -> bool:
    return count >= (INDEXED_FROM if width == 1 else PAIRS_INDEXED_FROM)


def _mix(data: bytes, at: i64, end: i64) -> i64:
    mixed: i64 = 0
    while at < end:
        mixed = (mixed + data[at]) * _FACTOR & _MIXED_MAX
        at += 1
    return mixed


def set_item(member: bytes) -> tuple[bytes, i64]:
    """Returns the entry and the mark of a member in a set with an index.

    The head `INTEGER` alone stands for 0, and the empty string has the head of a long one.
    """
    parsed = integer_of(member)
    if parsed is not None:
        number: i64 = parsed
        high = number >> 8
        return integer_entry(high) if high else b"\x80", ((number & 255) + high % 251) & 255
    last: i64 = len(member) - 1
    if 0 <= last < SHORT_BYTES_MAX:
        return BYTE[last] + member[:last], (member[last] + _mix(member, 0, last)) & 255
    return entry_of(member) if last >= 0 else b"\x7f\0\0", mark_of(member)


def set_hash(member: bytes) -> i64:
    """Returns 30 bits, of which the highest eight are the member's mark. Cursors depend on them, across releases."""
    parsed = integer_of(member)
    if parsed is not None:
        number: i64 = parsed
        high = number >> 8
        mark, mixed = (number & 255) + high % 251, high % _PRIME * _FACTOR & _MIXED_MAX
    elif 0 < len(member) <= SHORT_BYTES_MAX:
        last: i64 = len(member) - 1
        mixed = _mix(member, 0, last)
        mark = member[last] + mixed
    else:
        checksum: i64 = _crc32(member)
        return checksum >> 2
    return (mark & 255) << BELOW_MARK_BITS | mixed >> 8


def set_member_at(data: bytes, at: i64, mark_at: i64) -> bytes:
    """Returns a member of a set. Without an index, the offset of its mark is beyond the data."""
    head: i64 = data[at]
    if head >= INTEGER:
        return integer_text(set_number_at(data, at, mark_at))
    if head >= SHORT_BYTES_MAX or mark_at >= len(data):
        return text_at(data, at)
    return data[at + 1 : at + 1 + head] + BYTE[(data[mark_at] - _mix(data, at + 1, at + 1 + head)) & 255]


def set_number_at(data: bytes, at: i64, mark_at: i64) -> i64:
    """Does the same for an integer."""
    if mark_at >= len(data):
        return integer_at(data, at)
    high = i64(0) if data[at] == INTEGER else integer_at(data, at)
    return high * 256 + ((i64(data[mark_at]) - high % 251) & 255)


def entries_bytes(data: bytes, count: i64, width: i64) -> i64:
    """Returns where the entries of `count` items end, and their index begins."""
    size: i64 = len(data)
    return size - count - 3 * ((count * width + _STEP - 1) >> 4) if _is_indexed(count, width) else size


def offset_of(data: bytes, count: i64, width: i64, rank: i64) -> i64:
    """Returns the offset of an item, or for the rank `count` the end of the entries."""
    size, number = entries_bytes(data, count, width), rank * width
    if rank == count:
        return size
    if not _is_indexed(count, width):
        return skip(data, 0, number)
    return skip(data, _start_at(data, size + count + 3 * (number >> 4)), number & (_STEP - 1))


def _start_at(data: bytes, at: i64) -> i64:
    return i64(data[at]) << 16 | i64(data[at + 1]) << 8 | i64(data[at + 2])


def _start(at: i64) -> bytes:
    return b"%b%b%b" % (BYTE[at >> 16], BYTE[at >> 8 & 255], BYTE[at & 255])


def _move_starts(starts: bytearray, old: bytes, at: i64, stop: i64, moved: i64) -> None:
    """Moves the starts between two offsets by some bytes, in a copy of `old`. Mostly only their last byte changes."""
    while moved != 0 and at < stop:
        low = i64(old[at + 2]) + moved
        starts[at + 2] = low & 255
        if low >> 8 != 0:
            start = _start_at(old, at) + moved
            starts[at], starts[at + 1] = start >> 16, start >> 8 & 255
        at += 3


def with_values(data: bytes, count: i64, values: dict[int, bytes]) -> bytes:
    """Returns a copy of `count` pairs with some other values, which are entries by the offsets of the old ones."""
    end = min(entries_bytes(data, count, 2) + count, i64(len(data)))
    pieces, old = list[Any](), data[end:]
    starts, copied, moved, start = bytearray(old), i64(0), i64(0), i64(0)
    for offset in sorted(values):
        at, stop, entry = i64(offset), start, values[offset]
        while stop + 24 < len(old) and _start_at(old, stop + 24) < at:
            stop += 24
        while stop < len(old) and _start_at(old, stop) < at:
            stop += 3
        _move_starts(starts, old, start, stop, moved)
        pieces.append(data[copied:at])
        pieces.append(entry)
        copied, start = end_of(data, at), stop
        moved += len(entry) - (copied - at)
    _move_starts(starts, old, start, len(old), moved)
    pieces.append(data[copied:end])
    pieces.append(starts)
    return b"".join(pieces)


def with_marks(entries: bytes, width: i64, marks: list[int]) -> bytes:
    """Returns the entries of some items with their index."""
    pieces = [entries, bytes(marks), _start(0)]
    at: i64 = 0
    for _ in range((width * len(marks) - 1) >> 4):
        at = skip(entries, at, _STEP)
        pieces.append(_start(at))
    return b"".join(pieces)


def with_index(pairs: bytes, count: i64, names: list[bytes] | None = None) -> bytes:
    """Returns the entries of `count` pairs, and their index if they need one. A caller may have their names."""
    if count < PAIRS_INDEXED_FROM:
        return pairs
    return with_marks(pairs, 2, [int(mark_of(name)) for name in names or unpack(pairs, 0, count, 2)])


@mypyc_attr(acyclic=True)
class Finder:
    """Searches a packed collection. A result is an offset, or -1, and a rank."""

    def __init__(self, data: bytes, count: i64, width: i64, searches: i64 = 1) -> None:
        self._data, self._count, self._width = data, count, width
        size = entries_bytes(data, count, width)
        self._marks = data[size : size + count].decode("latin1")
        """Compiled, `str.find` is a direct call, and `bytes.find` is not."""
        self._offsets: list[int] | None = None
        """Many searches without an index get a temporary one: these offsets, and marks that `_mix` gives."""
        if searches > 12 + (size >> 8) and size == len(data):  # long names take longer to mix
            self._offsets = offsets = [0] * count
            marks, at = bytearray(count), i64(0)
            for rank in range(count):
                end = end_of(data, at)
                offsets[rank], marks[rank] = at, _mix(data, at, end) & 255
                at = skip(data, end, width - 1)
            self._marks = marks.decode("latin1")

    def find(self, name: bytes) -> tuple[i64, i64]:
        if len(self._marks) == 0 or len(name) >> 16:
            return find_text(self._data, name, self._width == 2, len(self._data))
        entry = entry_of(name)
        return self.find_entry(entry, mark_of(name) if self._offsets is None else _mix(entry, 0, len(entry)) & 255)

    def find_entry(self, entry: bytes, mark: i64) -> tuple[i64, i64]:
        data, marks, offsets, character = self._data, self._marks, self._offsets, _CHARACTERS[mark]
        rank: i64 = marks.find(character)
        while rank >= 0:
            at = offset_of(data, self._count, self._width, rank) if offsets is None else i64(offsets[rank])
            if at + len(entry) <= len(data) and is_at(data, at, entry):
                return at, rank
            rank = marks.find(character, rank + 1)
        return -1, 0

    def next_rank(self, mark: i64, first: i64) -> i64:
        """Returns the lowest rank from `first` on that has a mark, or -1."""
        return self._marks.find(_CHARACTERS[mark], first)

    def scan(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        """Returns what `scan_keys` does for the names of all pairs, but reads only those near the cursor."""
        if len(self._marks) == 0 or count >= int(self._count):
            return scan_keys(unpack(self._data, 0, self._count, 2), cursor, count)
        names: list[bytes] = []
        wanted = count
        for mark in range(cursor >> 24, 256):
            before, rank = len(names), -1
            while (rank := self._marks.find(_CHARACTERS[mark], rank + 1)) >= 0:
                names.append(text_at(self._data, offset_of(self._data, self._count, 2, rank)))
            if mark == cursor >> 24:
                wanted += len(names)  # they may be before the cursor
            elif wanted <= before < len(names):  # the last mark has the next cursor
                break
        return scan_keys(names, cursor, count)


class Editor:
    """Builds a changed copy of a packed collection in one pass. The changes come in the order of their ranks."""

    def __init__(self, data: bytes, count: i64, width: i64) -> None:
        self._data, self._count, self._width = data, count, width
        self._entries: list[bytes] = []
        self._marks: list[bytes] = []
        self._starts: list[Any] = []
        self._rank: i64 = 0
        self._at: i64 = 0
        """The first item that is neither copied nor removed yet."""
        self._new_rank: i64 = 0
        self._new_at: i64 = 0
        """The end of the copy."""

    def replace(self, rank: i64, removed_count: i64, item: bytes, mark: i64) -> None:
        """Removes some items from a rank on, and puts one there unless it is empty."""
        self._copy_to(rank)
        self._rank += removed_count
        self._at = skip(self._data, self._at, removed_count * self._width)
        if len(item) > 0:
            if self._new_rank * self._width & (_STEP - 1) == 0:
                self._starts.append(_start(self._new_at))
            self._entries.append(item)
            self._marks.append(BYTE[mark])
            self._new_rank += 1
            self._new_at += len(item)

    def _copy_to(self, rank: i64) -> None:
        if rank == self._rank:
            return
        data, count, width = self._data, self._count, self._width
        is_near = rank < count and not _is_indexed(count, width)
        end = skip(data, self._at, (rank - self._rank) * width) if is_near else offset_of(data, count, width, rank)
        moved_ranks, moved = self._new_rank - self._rank, self._new_at - self._at
        self._entries.append(data[self._at : end])
        if _is_indexed(count, width):
            marks = entries_bytes(data, count, width)
            self._marks.append(data[marks + self._rank : marks + rank])
            first, stop = (self._new_rank * width + _STEP - 1) >> 4, ((rank + moved_ranks) * width + _STEP - 1) >> 4
            if moved_ranks == 0:
                starts = data[marks + count + 3 * first : marks + count + 3 * stop]
                if moved != 0 and first < stop:
                    _move_starts(changed := bytearray(starts), starts, 0, len(starts), moved)
                    self._starts.append(changed)
                else:
                    self._starts.append(starts)
            else:
                step = _STEP >> (width - 1)
                for number in range(first, stop):
                    self._starts.append(_start(offset_of(data, count, width, number * step - moved_ranks) + moved))
        self._rank, self._at, self._new_rank, self._new_at = rank, end, rank + moved_ranks, end + moved

    def result(self) -> bytes:
        """Returns the copy. Only pairs may have gained or lost their index."""
        self._copy_to(self._count)
        if not _is_indexed(min(self._count, self._new_rank), self._width):
            return with_index(b"".join(self._entries), self._new_rank)
        return b"".join(self._entries + self._marks + self._starts)


def find_pair(data: bytes, count: i64, name: bytes) -> tuple[i64, i64]:
    """Returns the offset of the pair with a name, or -1, and its rank."""
    return Finder(data, count, 2).find(name) if count >= PAIRS_INDEXED_FROM else find_text(data, name, True, len(data))


def replace_pairs(data: bytes, count: i64, at: i64, rank: i64, removed_count: i64, pair: bytes) -> bytes:
    """Returns a copy without some pairs from an offset and rank on, and with one there unless it is empty."""
    if count + 1 < PAIRS_INDEXED_FROM:
        return splice(data, at, skip(data, at, 2 * removed_count), pair)
    editor = Editor(data, count, 2)
    editor.replace(rank, removed_count, pair, mark_of(text_at(pair, 0)) if len(pair) > 0 else i64(0))
    return editor.result()
