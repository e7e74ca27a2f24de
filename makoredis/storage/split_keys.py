"""Finds the keys whose versions lie in two neighbouring tables of LevelDB."""

import re
from itertools import pairwise

_TABLE_LINE = re.compile(rb"^ \d+:\d+\['(.*)' @ \d+ : \d \.\. '(.*)' @ \d+ : \d\]$")
_ESCAPE = re.compile(rb"\\x([0189a-f][0-9a-f]|7f)")


def split_keys(listing: bytes) -> list[bytes]:
    """The keys that end one table and begin the next, in LevelDB's listing of its tables."""
    keys: list[bytes] = []
    for first, second in pairwise([_TABLE_LINE.match(line) for line in listing.split(b"\n")]):
        if first is not None and second is not None and first[2] == second[1]:
            keys.append(_ESCAPE.sub(_unescaped, first[2]))
    return keys


def _unescaped(escape: re.Match[bytes]) -> bytes:
    return bytes([int(escape[1], 16)])
