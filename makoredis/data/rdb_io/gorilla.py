"""Samples of a time series as RedisTimeSeries compresses them: after Pelkonen et al., "Gorilla: A Fast, Scalable,
In-Memory Time Series Database" (VLDB 2015), section 4.1, with widths of its own.

Each sample begins with its timestamp: by how much the distance to the one before it has changed, in the narrowest of
six widths; how many ones stand in front says which. Then its value: the bits in which it differs from the one before.

Left out: writing them. It would take longer than anything else that is done with a sample.
"""

from array import array
from typing import Final

from makoredis.data.rdb_io.errors import BadFormat

_WIDTHS: Final = (5, 8, 11, 15, 32)
_WIDTH_MAX: Final = 64
_WORD_BITS: Final = 64
_MASK: Final = (1 << _WORD_BITS) - 1
_LEADING_BITS: Final = 5
_SIZE_BITS: Final = 6
_SAMPLE_BITS_MIN: Final = 2


class _BitReader:
    """Takes numbers off little-endian words, from the lowest bit up."""

    __slots__ = ("_at", "_words")

    def __init__(self, data: bytes) -> None:
        self._words = array("Q", data)
        self._at = 0

    def take(self, size: int) -> int:
        """A number of `size` bits, at most 64. Raises: IndexError at the end."""
        word, offset = divmod(self._at, _WORD_BITS)
        self._at += size
        bits = self._words[word] >> offset
        if offset + size > _WORD_BITS:
            bits |= self._words[word + 1] << (_WORD_BITS - offset)
        return bits & ((1 << size) - 1)


def decompress(data: bytes, count: int, first_timestamp: int, first_value: int) -> tuple["array[int]", "array[int]"]:
    """The timestamps of a chunk, and the bits of its values.

    Args:
        data: whole words.
        count: of samples. The first is not in `data`.

    Raises: BadFormat.
    """
    if (count - 1) * _SAMPLE_BITS_MIN > 8 * len(data):
        raise BadFormat("a chunk with more samples than it has bits for")
    timestamps, values = array("Q"), array("Q")
    if not count:
        return timestamps, values
    reader = _BitReader(data)
    take = reader.take
    timestamp, value, distance = first_timestamp, first_value, 0
    size = trailing = 0
    timestamps.append(timestamp)
    values.append(value)
    try:
        for _ in range(count - 1):
            if take(1):
                distance += _change(reader)
            timestamp = (timestamp + distance) & _MASK
            if take(1):
                if take(1):
                    leading = take(_LEADING_BITS)
                    size = take(_SIZE_BITS) + 1
                    trailing = _WORD_BITS - leading - size
                    if trailing < 0:
                        raise BadFormat("a value of more than 64 bits")
                value ^= take(size) << trailing
            timestamps.append(timestamp)
            values.append(value)
    except IndexError:
        raise BadFormat("a chunk that ends too early") from None
    return timestamps, values


def _change(reader: _BitReader) -> int:
    """A change of distance that is not 0."""
    for width in _WIDTHS:
        if not reader.take(1):
            bits = reader.take(width)
            return bits - (1 << width) if bits >> (width - 1) else bits
    return reader.take(_WIDTH_MAX)
