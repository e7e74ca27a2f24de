"""Encodes what goes into a log. It is apart from `entries`, whose records keep that module from being compiled."""

from typing import Final

from msgspec import EncodeError

from makoredis.base.errors import ClientError
from makoredis.base.record import wire_encode
from makoredis.txn.entries import EntryPayload

_COPIED_BYTES_MIN: Final = 4096
_MAPPED_BYTES_MIN: Final = 32 << 20
"""From this size on, malloc always maps fresh pages, and those that are not written take no memory."""


def encode_payload(entry: EntryPayload) -> bytes:
    """The bytes of an entry. Large ones are copied: the encoder's own have a fifth more memory behind them, which the
    log would keep.

    Raises: ClientError if a single string is too long.
    """
    try:
        encoded = wire_encode(entry)
    except EncodeError as error:
        raise ClientError(f"ERR cannot write this to the log: {error}") from None
    return bytes(memoryview(encoded)) if _COPIED_BYTES_MIN <= len(encoded) < _MAPPED_BYTES_MIN else encoded


def is_encoded_within(size_max: int, value: object) -> bool:
    """Whether something can be encoded, in so many bytes."""
    try:
        return len(wire_encode(value)) <= size_max
    except EncodeError:
        return False
