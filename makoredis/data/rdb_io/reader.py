"""Reading RDB's primitives from a file or from the bytes of a payload, and knowing where one is."""

from struct import Struct
from typing import Final, Protocol

from mypy_extensions import i64

from makoredis.data.rdb_io.crc64 import crc64
from makoredis.data.rdb_io.errors import BadFormat
from makoredis.data.rdb_io.lzf import decompress
from resp.numbers import integer_text

_unpack_double: Final = Struct("<d").unpack
_CHUNK_BYTES: Final = 1 << 20
"""No more is asked of a file at once, whatever length it announces."""

STRING_BYTES_MAX: Final = 1 << 32
"""A longer string is taken for damage."""

_SHORT: Final = 0x40
"""What begins with a lower byte has that as its length."""
_SPECIAL: Final = 0xC0
"""What begins with a higher byte is no length, but a string in another form."""
_COMPRESSED: Final = 3
"""The forms below this one are integers of 1, 2 and 4 bytes."""
_SPECIAL_DOUBLES = {253: float("nan"), 254: float("inf"), 255: float("-inf")}


def signed_at(data: bytes, at: i64, width: i64) -> i64:
    """Returns a little-endian integer of 1 to 8 bytes in two's complement. Compiled, `int.from_bytes` is far slower."""
    place = at + width - 1
    number: i64 = data[place]
    number = (number ^ 128) - 128
    while place > at:
        place -= 1
        number = number * 256 + data[place]
    return number


class BinarySource(Protocol):
    """A file opened for reading, or `io.BytesIO`."""

    def read(self, size: int, /) -> bytes: ...


class Reader:
    """Takes primitives off a source. Every method raises BadFormat where the source ends or makes no sense."""

    __slots__ = ("_at", "_before", "_buffer", "_crc", "_source")

    def __init__(self, source: BinarySource, buffer: bytes = b"") -> None:
        """`buffer`: what has been read of the source already."""
        self._source = source
        self._buffer = buffer
        self._at = 0
        """What is before this place in the buffer was taken."""
        self._before = 0
        """How many bytes were taken, and summed, before those in the buffer."""
        self._crc = 0

    @property
    def position(self) -> int:
        """How many bytes were taken."""
        return self._before + self._at

    def fail(self, text: str) -> BadFormat:
        """The error for what stands here."""
        return BadFormat(text, self.position)

    def take(self, size: int) -> bytes:
        """The next `size` bytes."""
        at = self._at
        end = at + size
        if end > len(self._buffer):
            return self._take_beyond(size)
        self._at = end
        return self._buffer[at:end]

    def _take_beyond(self, size: int) -> bytes:
        """The next `size` bytes, of which the buffer has only the first."""
        chunks = [self._buffer[self._at :]]
        missing = size - len(chunks[0])
        while missing:
            chunk = self._source.read(min(missing, _CHUNK_BYTES))
            if not chunk:
                raise self.fail("it ends too early")
            chunks.append(chunk)
            missing -= len(chunk)
        data = b"".join(chunks)
        self._crc = crc64(data, self.checksum())
        self._before += size
        self._buffer = self._source.read(_CHUNK_BYTES)
        return data

    def checksum(self) -> int:
        """CRC64 of all that was taken."""
        self._crc = crc64(self._buffer[: self._at], self._crc)
        self._before += self._at
        self._buffer = self._buffer[self._at :]
        self._at = 0
        return self._crc

    def byte(self) -> int:
        at = self._at
        if at >= len(self._buffer):
            return self.take(1)[0]
        self._at = at + 1
        return self._buffer[at]

    def integer(self, size: int, signed: bool = False) -> int:
        """A little-endian integer of 1 to 8 bytes."""
        data = self.take(size)
        return int(signed_at(data, 0, size)) if signed else int.from_bytes(data, "little")

    def length(self) -> int:
        """A length or count."""
        first = self.byte()
        if first >= _SPECIAL:
            raise self.fail("a string where a length should be")
        return self._length(first)

    def _length(self, first: int) -> int:
        """The length that begins with this byte."""
        if first < _SHORT:
            return first
        if first < 0x80:
            return (first & 63) << 8 | self.byte()
        if first == 0x80:
            return int.from_bytes(self.take(4), "big")
        if first == 0x81:
            return int.from_bytes(self.take(8), "big")
        raise self.fail("a length of an unknown form")

    def string(self) -> bytes:
        buffer, at = self._buffer, self._at + 1
        if at < len(buffer) and buffer[at - 1] < _SHORT:  # most are; with less than the calls below
            end = at + buffer[at - 1]
            if end <= len(buffer):
                self._at = end
                return buffer[at:end]
        first = self.byte()
        if first >= _SPECIAL:
            return self._special_string(first - _SPECIAL)
        size = self._length(first)
        if size > STRING_BYTES_MAX:
            raise self.fail("a string of an impossible length")
        return self.take(size)

    def _special_string(self, form: int) -> bytes:
        """A string that is kept as an integer, or compressed."""
        if form < _COMPRESSED:
            return integer_text(signed_at(self.take(1 << form), 0, 1 << form))
        if form != _COMPRESSED:
            raise self.fail("a string of an unknown form")
        compressed_size, size = self.length(), self.length()
        if compressed_size > STRING_BYTES_MAX or size > STRING_BYTES_MAX:
            raise self.fail("a string of an impossible length")
        return decompress(self.take(compressed_size), size)

    def double(self) -> float:
        """A double in binary form."""
        value: float = _unpack_double(self.take(8))[0]
        return value

    def printed_double(self) -> float:
        """A double as the oldest versions wrote it: a byte of length, then digits."""
        size = self.byte()
        if size in _SPECIAL_DOUBLES:
            return _SPECIAL_DOUBLES[size]
        digits = self.take(size)
        try:
            return float(digits)
        except ValueError:
            raise self.fail("a number that is none") from None
