"""The record that MAKO ONCE stores (docs/adr/0121).

It is a string with a deadline, so the log, slot migrations, backups and expiry treat it like any key. Only eviction
tells it apart, by its first bytes.
"""

from typing import Final

from makoredis.base.record import record
from makoredis.data.values import Value

DIGEST_BYTES: Final = 16
PRIVATE_RECORDS: Final = b"__table__::"
"""Begins the keys of the library's own records. They cause no keyspace notifications."""
PREFIX: Final = b"\0mako-once-1\0"
"""With the number of this format. The protocol, the digest and the replies follow."""
_DIGEST_AT: Final = len(PREFIX) + 1
_REPLIES_AT: Final = _DIGEST_AT + DIGEST_BYTES


@record
class OnceRecord:
    """What a block's first execution leaves for its repeats."""

    protocol: int
    digest: bytes
    """Of the block's commands."""
    replies: bytes
    """EXEC's reply to a repeat, encoded in `protocol`."""

    def encode(self) -> bytes:
        return b"%b%c%b%b" % (PREFIX, self.protocol, self.digest, self.replies)


def is_record(value: Value | None) -> bool:
    return isinstance(value, bytes | bytearray) and value.startswith(PREFIX) and len(value) > _REPLIES_AT


def decode_record(value: Value) -> OnceRecord | None:
    """None if the value is something else."""
    if not isinstance(value, bytes | bytearray) or not is_record(value):
        return None
    return OnceRecord(value[len(PREFIX)], bytes(value[_DIGEST_AT:_REPLIES_AT]), bytes(value[_REPLIES_AT:]))
