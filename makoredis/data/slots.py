"""Key → hash slot, as Redis Cluster specifies: CRC16/XMODEM of the key, or of its `{tag}`, modulo 16384."""

import binascii
from types import BuiltinFunctionType
from typing import Final

from mypy_extensions import i64

from makoredis.base.ids import SLOT_COUNT

_crc16: Final = binascii.crc_hqx
_MASK: Final = SLOT_COUNT - 1
_HIGH: Final = bytes([_crc16(bytes([byte]), 0) >> 8 for byte in range(256)])
_LOW: Final = bytes([_crc16(bytes([byte]), 0) & 0xFF for byte in range(256)])
_OPENING_BRACE: Final = 0x7B
"""As an integer, since `b"{" in key` costs 0.24 µs and this 0.05 µs."""
_CLOSING_BRACE: Final = 0x7D


def _hashed(key: bytes) -> int:
    if _OPENING_BRACE in key:
        start = key.index(b"{") + 1
        end = key.find(b"}", start)
        if end > start:
            return _crc16(key[start:end], 0) & _MASK
    return _crc16(key, 0) & _MASK


def by_table(key: bytes) -> int:
    """The slot of a key, computed byte by byte."""
    high: i64 = 0
    low: i64 = 0
    size: i64 = len(key)
    at: i64 = 0
    tag_at: i64 = 0
    while at < size:
        byte: i64 = key[at]
        if byte >= _OPENING_BRACE:
            if byte == _OPENING_BRACE and not tag_at:
                high = low = 0
                tag_at = at = at + 1
                continue
            if byte == _CLOSING_BRACE and tag_at:
                break
        byte ^= high
        high = low ^ i64(_HIGH[byte])
        low = _LOW[byte]
        at += 1
    if tag_at and not tag_at < at < size:
        return _hashed(key)  # the tag is empty or has no end
    return (high << 8 | low) & _MASK


_SHORT_BYTES: Final = 40 if isinstance(by_table, BuiltinFunctionType) else 0
"""Up to this length the compiled loop is quicker than a call of `binascii`."""


def slot_of(key: bytes) -> int:
    """The slot of a key. Only the part between the first `{` and the next `}` counts, unless that is empty."""
    return by_table(key) if len(key) <= _SHORT_BYTES else _hashed(key)


def tag_start(key: bytes) -> bytes:
    """A key up to the end of its tag: all keys that begin so are in its slot. Empty if it has none."""
    start = key.find(b"{") + 1
    end = key.find(b"}", start)
    return key[: end + 1] if 0 < start < end else b""
