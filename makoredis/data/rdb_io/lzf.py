"""LZF, by which Redis compresses strings in RDB: literal runs, and references to what came up to 8 KiB before.

As in Redis, liblzf does the work. It checks every token against the bounds of its input and output.
"""

from typing import Any, Final

import lzf

from makoredis.data.rdb_io.errors import BadFormat

_GROWTH_MAX: Final = 88
"""A token of three bytes stands for 264 at most. So a false length allocates no more than a true one could."""
_decompress: Final[Any] = lzf.decompress


def decompress(data: bytes, size: int) -> bytes:
    """The string of `size` bytes that was compressed.

    Raises: BadFormat when that is not what comes out.
    """
    try:
        out: bytes | None = _decompress(data, size) if 0 < size <= _GROWTH_MAX * len(data) else b""
    except ValueError:
        raise BadFormat("compressed string that is cut off, or refers to before its beginning") from None
    if out is None or len(out) != size or (size == 0 and len(data) > 0):
        raise BadFormat("compressed string of a wrong length")
    return out


def compress(data: bytes) -> bytes | None:
    """Returns the compressed string, or None unless that is at least four bytes shorter."""
    compressed: bytes | None = lzf.compress(data, len(data) - 5) if len(data) > 5 else None  # the binding adds a byte
    return compressed
