"""Expands a compressed bitmap of Redis 8.12 into the string that has the same bits.

The layout is the portable one of the RoaringFormatSpec, in its extension to 64 bits: buckets of 2^32 bits, each divided
into containers of 2^16 bits. A container is a list of offsets, a list of runs, or plain bits. All is little-endian.
"""

from io import BytesIO
from typing import Final

from makoredis.data.rdb_io.errors import BadFormat
from makoredis.data.rdb_io.reader import Reader

STRING_BYTES_MAX: Final = 512 << 20
"""A longer bitmap has offsets that SETBIT refuses for a string. This is one bucket."""
_CONTAINER_BITS: Final = 1 << 16
_CONTAINER_BYTES: Final = _CONTAINER_BITS // 8
_OFFSETS_MAX: Final = 4096
"""A container with more set bits has them as plain bits, unless it has runs."""
_WITHOUT_RUNS: Final = 12346
_WITH_RUNS: Final = 12347
_INDEXED_MIN: Final = 4
"""A bucket with runs has the positions of its containers only if they are this many."""
_MIRRORED: Final = bytes(int(f"{byte:08b}"[::-1], 2) for byte in range(256))
"""A string's first bit is the highest of its byte, and a container's is the lowest."""


def read_bitmap(reader: Reader) -> bytes:
    """Reads a length in bytes, and the set bits. Raises: BadFormat."""
    size = reader.length()
    if size > STRING_BYTES_MAX:
        raise reader.fail(f"a compressed bitmap of {size:,} bytes, which is too long for a string")
    content = reader.string()
    try:
        containers = _read_buckets(Reader(BytesIO(), content), len(content))
    except BadFormat:
        raise reader.fail("a compressed bitmap that makes no sense") from None
    string = bytearray(size)
    for start, bits in containers:
        if len(bits) > 0 and start + len(bits) > size:
            raise reader.fail("a compressed bitmap with a bit beyond its end")
        string[start : start + len(bits)] = bits.translate(_MIRRORED)
    return bytes(string)


def _read_buckets(reader: Reader, end: int) -> list[tuple[int, bytes]]:
    """Returns the first byte of each container, and its bytes up to the last set bit."""
    containers: list[tuple[int, bytes]] = []
    for _ in range(reader.integer(8)):
        bucket = reader.integer(4)
        for number, count, has_runs in _read_head(reader):
            start = (bucket * _CONTAINER_BITS + number) * _CONTAINER_BYTES
            bits = _read_container(reader, count, has_runs=has_runs)
            is_in_order = len(containers) == 0 or containers[-1][0] < start
            if not is_in_order or start >= STRING_BYTES_MAX or bits.bit_count() != count or bits >> _CONTAINER_BITS:
                raise reader.fail("a wrong container")
            containers.append((start, bits.to_bytes((bits.bit_length() + 7) // 8, "little")))
    if reader.position != end:
        raise reader.fail("something behind the containers")
    return containers


def _read_head(reader: Reader) -> list[tuple[int, int, bool]]:
    """Returns for each container of a bucket its number, how many bits are set, and whether it has runs."""
    cookie = reader.integer(4)
    if cookie == _WITHOUT_RUNS:
        count, with_runs = reader.integer(4), 0
    elif cookie & 0xFFFF == _WITH_RUNS:
        count = (cookie >> 16) + 1
        with_runs = reader.integer((count + 7) // 8)
    else:
        raise reader.fail("an unknown bucket")
    heads = [(reader.integer(2), reader.integer(2) + 1, bool(with_runs >> at & 1)) for at in range(count)]
    if cookie == _WITHOUT_RUNS or count >= _INDEXED_MIN:
        reader.take(4 * count)
    return heads


def _read_container(reader: Reader, count: int, *, has_runs: bool) -> int:
    """Returns a number with the container's bits."""
    if has_runs:
        bits = 0
        for _ in range(reader.integer(2)):
            first, more = reader.integer(2), reader.integer(2)
            bits |= (2 << more) - 1 << first
        return bits
    if count > _OFFSETS_MAX:
        return reader.integer(_CONTAINER_BYTES)
    plain = bytearray(_CONTAINER_BYTES)
    for _ in range(count):
        offset = reader.integer(2)
        plain[offset >> 3] |= 1 << (offset & 7)
    return int.from_bytes(plain, "little")
