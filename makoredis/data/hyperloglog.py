"""HyperLogLog in a string, byte for byte as Redis keeps it: the header, the dense form, hashing and estimating.

16384 registers of 6 bits; an element's hash says which register and how long a run of zeros it saw, and a register
keeps the longest (Flajolet et al., 2007). The estimate is Ertl's (arXiv:1702.01284). The string is

* 16 bytes of header: `HYLL`, the encoding (0 dense, 1 sparse), three zero bytes, and the last estimate as a
  little-endian 64-bit integer whose highest bit says that it is out of date;
* dense: 12288 bytes, registers from the lowest bit up;
* sparse: run lengths (`makoredis.data.hyperloglog_sparse`).

numpy does the work on all registers.
"""

import math
from functools import cache
from typing import Any, Final

from makoredis.data.lazy_numpy import numpy
from makoredis.data.murmur import hash64

REGISTER_COUNT: Final = 16384
HEADER_SIZE: Final = 16
DENSE_SIZE: Final = HEADER_SIZE + REGISTER_COUNT * 6 // 8
MAGIC: Final = b"HYLL"
DENSE, SPARSE = 0, 1
CACHE_AT: Final = 8
"""Where the last estimate stands."""
STALE_AT: Final = 15
STALE: Final = 0x80
"""In the byte at `STALE_AT`: the estimate is out of date."""

_INDEX_BITS: Final = 14
_HASH_BITS: Final = 64 - _INDEX_BITS
_ALPHA: Final = 0.721347520444481703680

_MURMUR_SEED: Final = 0xADC83B19

_UNION_STEP: Final = 16
"""A union reads this many values at once, which fit into the CPU's cache."""


class Corrupted(Exception):
    """The bytes are no HyperLogLog though the header says so."""


def is_valid(value: bytes | bytearray) -> bool:
    """Whether a string looks like a HyperLogLog: the header, and the length when it is dense."""
    if len(value) < HEADER_SIZE or value[:4] != MAGIC or value[4] > SPARSE:
        return False
    return value[4] == SPARSE or len(value) == DENSE_SIZE


def register_of(element: bytes) -> tuple[int, int]:
    """An element's register, and the count (from 1) that it wants to see there: the zeros of its hash up to a one."""
    hashed = hash64(element, _MURMUR_SEED)
    rest = int(hashed >> _INDEX_BITS) | 1 << _HASH_BITS
    return int(hashed & REGISTER_COUNT - 1), (rest & -rest).bit_length()


def dense_register(value: bytes | bytearray, index: int) -> int:
    """One register of a dense HyperLogLog."""
    at, shift = HEADER_SIZE + index * 6 // 8, index * 6 & 7
    return (value[at] | (value[at + 1] << 8 if shift > 2 else 0)) >> shift & 63


def dense_change(value: bytes | bytearray, index: int, count: int) -> tuple[int, bytes]:
    """What has to be written where (offset, bytes) so that a register of a dense HyperLogLog is `count`."""
    at, shift = HEADER_SIZE + index * 6 // 8, index * 6 & 7
    old = value[at : at + 2]
    changed = int.from_bytes(old, "little") & ~(63 << shift) | count << shift
    return at, changed.to_bytes(len(old), "little")


def dense_registers(value: bytes | bytearray) -> bytes:
    """All registers of a dense HyperLogLog, one byte each."""
    # Three bytes hold four registers. Each word begins a byte early, so that the last one ends within the string.
    words = numpy().ndarray(REGISTER_COUNT // 4, "<u4", value, HEADER_SIZE - 1, (3,)) >> 8
    words = words & 0xFFF | words << 4 & 0xFFF0000
    return bytes((words & 0x3F003F | words << 2 & 0x3F003F00).astype("<u4", copy=False))


def pack_dense(registers: bytes | bytearray) -> bytes:
    """The dense form of the registers, without the header."""
    np = numpy()
    words = np.frombuffer(registers, "<u4")
    words = words & 0x3F003F | words >> 2 & 0xFC00FC0
    words = words & 0xFFF | words >> 4 & 0xFFF000
    packed = np.empty((len(words), 3), "u1")
    packed[:, 0], packed[:, 1], packed[:, 2] = words, words >> 8, words >> 16
    return bytes(packed)


@cache
def _lane_masks() -> list[tuple[int, Any]]:
    """Returns offsets and masks that leave at most one whole register in each 16-bit word of a dense value.

    Six bytes hold eight registers. Registers 2 and 5 cross an even offset, so their words begin at odd ones.
    """
    masks = []
    for offset, registers in ((0, (0, 3, 6)), (0, (1, 4, 7)), (1, (2, 5))):
        pattern = sum([63 << 6 * register for register in registers]).to_bytes(6, "little")
        whole = bytes(HEADER_SIZE) + pattern * (REGISTER_COUNT // 8)
        masks.append((offset, numpy().frombuffer(whole[offset : DENSE_SIZE - offset], "<u2")))
    return masks


def dense_union(values: list[bytes | bytearray]) -> bytes | bytearray:
    """Returns the largest registers of one or more dense values, as a dense value without `MAGIC`."""
    np, union = numpy(), values[0]
    for at in range(1, len(values), _UNION_STEP):
        rows = [union, *values[at : at + _UNION_STEP]]
        joined, largest = b"".join(rows), np.zeros(DENSE_SIZE, "u1")
        for offset, mask in _lane_masks():
            words = np.ndarray((len(rows), len(mask)), "<u2", joined, offset, (DENSE_SIZE, 2))
            part = largest[offset : DENSE_SIZE - offset].view("<u2")
            part |= np.maximum.reduce(words & mask)
        union = bytes(largest)
    return union


def merged(first: bytes, second: bytes) -> bytes:
    """The larger of each two registers, given one byte each."""
    np = numpy()
    return bytes(np.maximum(np.frombuffer(first, "u1"), np.frombuffer(second, "u1")))


def histogram(registers: bytes) -> list[int]:
    """How many registers hold each of the values 0 to 63."""
    np = numpy()
    counts: list[int] = np.bincount(np.frombuffer(registers, "u1"), minlength=64).tolist()
    return counts


def estimate(histogram: list[int]) -> int:
    """How many different elements were seen, from a histogram of the registers."""
    z = REGISTER_COUNT * _tau((REGISTER_COUNT - histogram[_HASH_BITS + 1]) / REGISTER_COUNT)
    for count in range(_HASH_BITS, 0, -1):
        z = (z + histogram[count]) * 0.5
    z += REGISTER_COUNT * _sigma(histogram[0] / REGISTER_COUNT)
    result = _ALPHA * REGISTER_COUNT * REGISTER_COUNT / z if z != 0.0 else math.inf
    if result >= 2.0**63:
        return -(2**63)  # C's `llroundl` gives this for a number that does not fit
    whole = math.floor(result)
    return whole + 1 if result - whole >= 0.5 else whole


def _sigma(x: float) -> float:
    if x == 1.0:
        return math.inf
    y = 1.0
    z = x
    while True:
        x *= x
        before = z
        z += x * y
        y += y
        if z == before:
            return z


def _tau(x: float) -> float:
    if x == 0.0 or x == 1.0:
        return 0.0
    y = 1.0
    z = 1 - x
    while True:
        x = math.sqrt(x)
        before = z
        y *= 0.5
        z -= math.pow(1 - x, 2) * y
        if z == before:
            return z / 3
