"""The sparse form of a HyperLogLog: runs of equal registers.

    ZERO   00nnnnnn            n + 1 registers of 0 (1–64)
    XZERO  01nnnnnn nnnnnnnn   n + 1 registers of 0 (1–16384)
    VAL    1vvvvvnn            n + 1 registers (1–4) of value v + 1 (1–32)

How runs are cut and joined depends on the order of the changes, and clients can see the bytes (GET, DUMP); so a change
follows the steps of Redis: cut the run in up to three, then try to join equal VALs in five runs from the one before.
"""

from typing import Final

from mypy_extensions import i64

from makoredis.data.hyperloglog import (
    DENSE,
    DENSE_SIZE,
    HEADER_SIZE,
    MAGIC,
    REGISTER_COUNT,
    SPARSE,
    Corrupted,
    pack_dense,
)
from makoredis.data.values.packed import BYTE, splice

VALUE_MAX: Final = 32
_ZERO_LENGTH_MAX: Final = 64
_VALUE_LENGTH_MAX: Final = 4
_JOIN_STEPS: Final = 5

EMPTY: Final = MAGIC + bytes([SPARSE]) + bytes(11) + b"\x7f\xff"
"""A HyperLogLog that has seen nothing."""

_MARK_BYTES: Final = 64
"""An editor remembers where a run begins, at about this distance."""

_GROWTH_MAX: Final = 4
"""Bytes that raising one register may take: an XZERO of two becomes XZERO, VAL, XZERO."""

_LENGTHS: Final = bytes(byte + 1 if byte < 0x40 else (byte & 3) + 1 if byte >= 0x80 else 0 for byte in range(256))
"""Registers that a run of one byte stands for."""


def _xzero_length(data: bytes, at: int) -> int:
    return ((data[at] & 63) << 8 | data[at + 1]) + 1


def _value(byte: int) -> int:
    return (byte >> 2 & 31) + 1


def _run(value: int, length: int) -> bytes:
    """A run of registers."""
    if value:
        return BYTE[0x80 | value - 1 << 2 | length - 1]
    if length > _ZERO_LENGTH_MAX:
        return BYTE[0x40 | length - 1 >> 8] + BYTE[length - 1 & 0xFF]
    return BYTE[length - 1]


_ZEROS: Final = bytes(REGISTER_COUNT)
_REGISTERS: Final = [
    bytes(length) if value < 0x80 else bytes([(value >> 2 & 31) + 1]) * length for value, length in enumerate(_LENGTHS)
]
"""The registers that a run of one byte stands for."""


def registers(data: bytes | bytearray) -> bytes:
    """All registers, one byte each. Raises: Corrupted when the runs do not add up."""
    pieces: list[bytes] = []
    runs, at, count = bytes(data), HEADER_SIZE, 0
    while at < len(runs):
        if _LENGTHS[runs[at]]:
            pieces.append(_REGISTERS[runs[at]])
            at += 1
        elif at + 1 < len(runs):
            pieces.append(_ZEROS[: _xzero_length(runs, at)])
            at += 2
        else:
            raise Corrupted  # an XZERO without its second byte
        count += len(pieces[-1])
        if count > REGISTER_COUNT:  # each further run of two bytes could take 16 kB
            break
    if count != REGISTER_COUNT:
        raise Corrupted
    return b"".join(pieces)


def to_dense(data: bytes | bytearray) -> bytearray:
    """The dense form. Raises: Corrupted."""
    dense = bytearray(data[:HEADER_SIZE]) + pack_dense(registers(data))
    dense[4] = DENSE
    assert len(dense) == DENSE_SIZE
    return dense


def overflown(data: bytes | bytearray, wanted: list[tuple[int, int]], size_max: int) -> bytearray | None:
    """The dense form with these registers raised, if that is where it certainly ends; None if that is not certain.

    It is when even the shortest runs for what comes out would take too much. The order of the changes, which decides
    on the sparse form, then does not matter.
    """
    if len(data) > size_max or len(data) + _GROWTH_MAX * len(wanted) <= size_max:
        return None
    try:
        raised = bytearray(registers(data))
    except Corrupted:
        return None
    for index, count in wanted:
        if raised[index] < count:
            raised[index] = count
    if HEADER_SIZE + _different_neighbours(raised) <= size_max:
        return None
    dense = bytearray(data[:HEADER_SIZE]) + pack_dense(raised)
    dense[4] = DENSE
    return dense


def _different_neighbours(registers: bytearray) -> int:
    """How many registers differ from the one before: so many runs begin, and one more."""
    joined = int.from_bytes(registers, "little")
    changes = (joined ^ joined >> 8).to_bytes(REGISTER_COUNT, "little")[:-1]
    return len(changes) - changes.count(0)


class SparseEditor:
    """Raises registers of a copy of a sparse HyperLogLog, and knows which bytes have become different.

    A search leaves *marks* on the runs that it passes, and the next one begins at a mark.

    Attributes:
        data: the whole string as it is now.
        size_max: the bytes that the sparse form may take.
        start, tail: the bytes before `start`, and the last `tail` ones, are those of the original.
    """

    __slots__ = ("_firsts", "_offsets", "data", "size_max", "start", "tail")

    def __init__(self, data: bytes | bytearray, size_max: int) -> None:
        self.data = data if isinstance(data, bytes) else bytes(data)
        self.size_max = size_max
        self.start = self.tail = len(data)
        self._offsets = [HEADER_SIZE]
        self._firsts = [0]
        """The offsets of the marked runs, and their first registers."""

    def raise_register(self, index: int, count: int) -> bool | None:
        """Sets a register to `count` if it is lower.

        Returns: whether it changed; None when it must, but only the dense form can hold it (nothing is changed then).
        Raises: Corrupted.
        """
        if count > VALUE_MAX:
            return None
        data = self.data
        at, before, first = self._find(index)
        byte = data[at]
        length, old_size = _span(data, at)
        value = _value(byte) if byte >= 0x80 else 0
        if value >= count:
            return False
        left, right = index - first, first + length - 1 - index
        replacement = (_run(value, left) if left else b"") + _run(count, 1) + (_run(value, right) if right else b"")
        if len(replacement) > old_size and len(data) + len(replacement) - old_size > self.size_max:
            return None
        start = at if before < 0 else before
        self.data, end = _join(splice(data, at, at + old_size, replacement), start)
        self._move_marks(start, end, len(self.data) - len(data))
        self.start = min(self.start, start)
        self.tail = min(self.tail, len(self.data) - end)
        return True

    def _find(self, index: i64) -> tuple[i64, i64, i64]:
        """The run that covers a register: where it starts, where the one before does (-1: none), its first register."""
        data, mark = self.data, len(self._firsts) - 1
        while mark > 0 and self._firsts[mark] > index:
            mark -= 1
        if mark > 0 and self._firsts[mark] + _span(data, self._offsets[mark])[0] > index:
            mark -= 1  # the run before is wanted too
        at, first, before, size = i64(self._offsets[mark]), i64(self._firsts[mark]), i64(-1), i64(len(data))
        lengths, next_mark = _LENGTHS, i64(self._offsets[-1] + _MARK_BYTES)
        while at < size:
            if at >= next_mark and at + 1 < size:
                self._offsets.append(at)
                self._firsts.append(first)
                next_mark = at + _MARK_BYTES
            byte: i64 = data[at]
            length: i64 = lengths[byte]
            end = at + 1
            if length == 0 and end < size:
                length, end = ((byte & 63) << 8 | i64(data[end])) + 1, end + 1
            if first + length > index:
                return at, before, first
            before, at, first = at, end, first + length
            if size > 768:  # a shorter string has too many XZEROs
                end, left = _skip_short_runs(data, at, min(size, next_mark + 1), index - first)
                before, at, first = before if end == at else end - 1, end, index - left
        raise Corrupted

    def _move_marks(self, start: int, end: int, growth: int) -> None:
        """The bytes between two offsets are new, and the string has grown by so many."""
        offsets, mark = self._offsets, len(self._offsets) - 1
        while offsets[mark] > start:
            offsets[mark] = offsets[mark] + growth
            if offsets[mark] < end:
                del offsets[mark], self._firsts[mark]
            mark -= 1


def _skip_short_runs(data: bytes, at: i64, stop: i64, left: i64) -> tuple[i64, i64]:
    """Skips runs of one byte, up to an offset and `left` registers. Returns the new `at` and `left`."""
    while 0 <= at < stop - 3:  # the lower bound spares the compiled code a check for a negative index
        runs = i64(data[at]) | i64(data[at + 1]) << 8 | i64(data[at + 2]) << 16 | i64(data[at + 3]) << 24
        runs &= ~((runs >> 7 & 0x01010101) * 0xFC)  # a VAL keeps only its length, so 0x40 is left only of an XZERO
        length = (runs * 0x01010101 >> 24 & 255) + 4  # the product adds the four bytes
        if runs & 0x40404040 != 0 or length > left:
            break
        at, left = at + 4, left - length
    while at < stop and 0 < (length := i64(_LENGTHS[data[at]])) <= left:
        at, left = at + 1, left - length
    return at, left


def _span(data: bytes, at: int) -> tuple[int, int]:
    """How many registers the run at an offset stands for, and how many bytes it takes."""
    byte = data[at]
    return (_xzero_length(data, at), 2) if 0x40 <= byte < 0x80 else (_LENGTHS[byte], 1)


def _join(data: bytes, at: int) -> tuple[bytes, int]:
    """Joins neighbouring VALs of one value that fit in one run, looking at five runs.

    Returns: the new bytes, and an offset between two runs behind all changes.
    """
    for _ in range(_JOIN_STEPS):
        if at >= len(data):
            break
        byte = data[at]
        if byte < 0x80:
            at += 2 if byte >= 0x40 else 1
            continue
        if at + 1 < len(data) and data[at + 1] & 0xFC == byte & 0xFC:
            length = (byte & 3) + (data[at + 1] & 3) + 2
            if length <= _VALUE_LENGTH_MAX:
                data = splice(data, at, at + 2, _run(_value(byte), length))
                continue
        at += 1
    return data, min(at + (2 if 0x40 <= data[at] < 0x80 else 1), len(data)) if at < len(data) else len(data)


def describe(data: bytes) -> bytes:
    """The runs in words, as PFDEBUG DECODE has them: `Z:1000 v:2,1 z:19`."""
    words = []
    at = HEADER_SIZE
    while at < len(data):
        byte = data[at]
        if 0x40 <= byte < 0x80:
            if at + 1 == len(data):
                raise Corrupted
            words.append(b"Z:%d" % _xzero_length(data, at))
            at += 1
        elif byte >= 0x80:
            words.append(b"v:%d,%d" % (_value(byte), _LENGTHS[byte]))
        else:
            words.append(b"z:%d" % (byte + 1))
        at += 1
    return b" ".join(words)
