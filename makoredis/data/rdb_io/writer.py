"""Writing RDB's primitives into a growing buffer."""

from array import array
from struct import Struct
from typing import Any, Final

from makoredis.data.frozen_buffers import PIECE_BYTES
from makoredis.data.rdb_io.lzf import compress
from resp.numbers import parse_integer

_BYTE: Final = tuple([bytes([number]) for number in range(256)])
_DOUBLE: Final = Struct("<d")
_INTEGER_TEXT_MAX: Final = 11
"""Strings up to this length may be stored as an integer of up to 32 bits."""
_COMPRESSED_MIN: Final = 21
"""Shorter strings never become shorter by compressing."""
COMPRESSIBLE_BYTES = 16 * 1024
"""How much a payload may have compressed, since clients wait meanwhile. The rest is stored as it is."""


class Writer:
    """Appends primitives to `out`."""

    __slots__ = ("compressible_bytes", "deferred", "defers", "out")

    def __init__(self, compressible_bytes: int = COMPRESSIBLE_BYTES, *, defers: bool = False) -> None:
        """`defers`: long strings are not copied, but listed in `deferred` with their offsets in `out`."""
        self.defers = defers
        self.deferred: list[tuple[int, Any]] = []
        self.out = bytearray()
        self.compressible_bytes = compressible_bytes

    def byte(self, value: int) -> None:
        self.out += _BYTE[value]

    def raw(self, data: bytes | bytearray) -> None:
        self.out += data

    def integer(self, value: int, size: int, signed: bool = False) -> None:
        """A little-endian integer of so many bytes."""
        self.out += value.to_bytes(size, "little", signed=signed)

    def length(self, value: int) -> None:
        """A length or count."""
        if value < 1 << 6:
            self.out += _BYTE[value]
        elif value < 1 << 14:
            self.out += (1 << 14 | value).to_bytes(2, "big")
        elif value < 1 << 32:
            self.out += b"\x80" + value.to_bytes(4, "big")
        else:
            self.out += b"\x81" + value.to_bytes(8, "big")

    def string(self, text: bytes | bytearray) -> None:
        """A string in its shortest form."""
        size = len(text)
        if size <= _INTEGER_TEXT_MAX:
            short = text if isinstance(text, bytes) else bytes(text)
            number = parse_integer(short)
            if number is not None and -(1 << 31) <= number < 1 << 31:
                form = 0 if -128 <= number < 128 else 1 if -32768 <= number < 32768 else 2
                self.out += _BYTE[0xC0 + form] + number.to_bytes(1 << form, "little", signed=True)
                return
        elif _COMPRESSED_MIN <= size <= self.compressible_bytes:
            self.compressible_bytes -= size
            compressed = compress(bytes(text))
            if compressed is not None:
                self.byte(0xC3)
                self.length(len(compressed))
                self.length(size)
                self.raw(compressed)
                return
        self.length(size)
        if self.defers and size > PIECE_BYTES:
            self.deferred.append((len(self.out), text))
        else:
            self.raw(text)

    def numbers(self, table: "array[int]") -> None:
        """The memory of an array as a string."""
        size = len(table) * table.itemsize
        if self.defers and size > PIECE_BYTES:
            self.length(size)
            self.deferred.append((len(self.out), table))
        else:
            self.string(table.tobytes())

    def double(self, value: float) -> None:
        self.out += _DOUBLE.pack(value)
