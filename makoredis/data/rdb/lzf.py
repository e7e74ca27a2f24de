"""LZF, by which Redis compresses strings in RDB: literal runs, and references to what came up to 8 KiB before.

A token `000LLLLL` announces L+1 literal bytes; `LLLooooo oooooooo` repeats L+2 bytes from offset o+1 back; with L = 7 a
byte more of length stands before the low byte of the offset. As in Redis, liblzf compresses. Clients' payloads are
decompressed here, where a false length allocates nothing.
"""

from typing import Final

import lzf

from makoredis.data.rdb.errors import BadFormat

_LITERALS_MAX: Final = 32
_LONG: Final = 9
"""Of a match of so many bytes, another byte says how many more there are."""


def decompress(data: bytes, size: int) -> bytes:
    """The string of `size` bytes that was compressed.

    Raises: BadFormat when that is not what comes out.
    """
    out = bytearray()
    at, end = 0, len(data)
    while at < end:
        token = data[at]
        at += 1
        if token < _LITERALS_MAX:
            out += data[at : at + token + 1]
            at += token + 1
            continue
        count = (token >> 5) + 2
        if count == _LONG:
            count += data[at] if at < end else 0
            at += 1
        if at >= end:
            break
        period = ((token & 31) << 8 | data[at]) + 1
        at += 1
        start = len(out) - period
        if start < 0:
            raise BadFormat("compressed string that refers to before its beginning")
        if period >= count:
            out += out[start : start + count]
        else:  # it reaches into what is being appended
            out += (out[start:] * (count // period + 1))[:count]
        if len(out) > size:
            break
    if at != end or len(out) != size:
        raise BadFormat("compressed string of a wrong length")
    return bytes(out)


def compress(data: bytes) -> bytes | None:
    """Returns the compressed string, or None unless that is at least four bytes shorter."""
    compressed: bytes | None = lzf.compress(data, len(data) - 5) if len(data) > 5 else None  # the binding adds a byte
    return compressed
