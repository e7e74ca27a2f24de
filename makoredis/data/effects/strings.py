"""Effects on strings. A string that is changed in place becomes a `bytearray`, so that SETBIT on a bitmap of 100 MB
touches one byte."""

from makoredis.data.effects.declaring import CoreEffect


class SetString(CoreEffect, tag=10):
    """Sets a key to a string. The deadline is set (0 = none) unless it is `KEEP_DEADLINE`."""

    db: int
    key: bytes
    value: bytes
    deadline_ms: int = 0


class SetRange(CoreEffect, tag=11):
    """Overwrites bytes from an offset on, padding with zeros; an offset at the end appends. Creates the key."""

    db: int
    key: bytes
    offset: int
    data: bytes


class SpliceString(CoreEffect, tag=12):
    """Replaces some bytes in the middle of an existing string by others, of any length."""

    db: int
    key: bytes
    offset: int
    removed: int
    data: bytes
