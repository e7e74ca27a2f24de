"""Classes of keyspace notifications, as in `notify-keyspace-events`."""

from collections.abc import Iterable, Iterator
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
FIELDS: Final = 1 << 12
"""No letter: such a notice follows one of `HASH`, and has `fields_text` in the place of the event."""
MODULE: Final = 1 << 13  # d
NEW: Final = 1 << 14  # n, not part of A
ARRAY: Final = 1 << 15  # a
OVERWRITTEN: Final = 1 << 16  # o, not part of A
TYPE_CHANGED: Final = 1 << 17  # c, not part of A
MESSAGE: Final = 1 << 20
"""Not a notification: a notice of this class is a published message, with the channel in the place of the key."""
SHARD_MESSAGE: Final = 1 << 21
"""The same for SPUBLISH."""
SUBKEYSPACE: Final = 1 << 22  # S
SUBKEYEVENT: Final = 1 << 23  # T
SUBKEYSPACE_ITEM: Final = 1 << 24  # I
SUBKEYSPACE_EVENT: Final = 1 << 25  # V
SUBKEY_CHANNELS: Final = SUBKEYSPACE | SUBKEYEVENT | SUBKEYSPACE_ITEM | SUBKEYSPACE_EVENT
"""Like `KEYSPACE` and `KEYEVENT`, these choose channels. Their messages name the fields of a hash."""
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
    "o": OVERWRITTEN,
    "c": TYPE_CHANGED,
    "S": SUBKEYSPACE,
    "T": SUBKEYEVENT,
    "I": SUBKEYSPACE_ITEM,
    "V": SUBKEYSPACE_EVENT,
    "A": ALL,
}


def fields_text(event: bytes, fields: Iterable[bytes]) -> bytes:
    """Returns an event and its fields as `__subkeyspace@` publishes them, such as `hset|4:name,3:age`."""
    return event + b"|" + b",".join([b"%d:%b" % (len(field), field) for field in fields])


def split_fields(listed: bytes) -> Iterator[bytes]:
    """Yields the fields in the part of a `fields_text` behind the bar."""
    at = 0
    while at < len(listed):
        start = listed.index(b":", at) + 1
        end = start + int(listed[at : start - 1])
        yield listed[start:end]
        at = end + 1
