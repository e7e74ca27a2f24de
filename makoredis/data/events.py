"""Classes of keyspace notifications, as in `notify-keyspace-events`."""

from typing import Final

KEYSPACE: Final = 1 << 0  # K
KEYEVENT: Final = 1 << 1  # E
GENERIC: Final = 1 << 2  # g
STRING: Final = 1 << 3  # $
LIST: Final = 1 << 4  # l
SET: Final = 1 << 5  # s
HASH: Final = 1 << 6  # h
ZSET: Final = 1 << 7  # z
EXPIRED: Final = 1 << 8  # x
EVICTED: Final = 1 << 9  # e
STREAM: Final = 1 << 10  # t
KEY_MISS: Final = 1 << 11  # m, not part of A
MODULE: Final = 1 << 13  # d
NEW: Final = 1 << 14  # n, not part of A
ARRAY: Final = 1 << 15  # a
MESSAGE: Final = 1 << 20
"""Not a notification: a notice of this class is a published message, with the channel in the place of the key."""
SHARD_MESSAGE: Final = 1 << 21
"""The same for SPUBLISH."""
POSITION_SHIFT: Final = 32
"""Above so many bits, a notice's database number may have its command's position among those of all shards."""
ALL = GENERIC | STRING | LIST | SET | HASH | ZSET | EXPIRED | EVICTED | STREAM | MODULE | ARRAY  # A

LETTERS: dict[str, int] = {
    "K": KEYSPACE,
    "E": KEYEVENT,
    "g": GENERIC,
    "$": STRING,
    "l": LIST,
    "s": SET,
    "h": HASH,
    "z": ZSET,
    "x": EXPIRED,
    "e": EVICTED,
    "t": STREAM,
    "m": KEY_MISS,
    "d": MODULE,
    "a": ARRAY,
    "n": NEW,
    "A": ALL,
}
