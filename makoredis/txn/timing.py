"""How long both sides of a two-phase commit wait for long messages."""

from typing import Final

MEBIBYTE_US: Final = 200_000
"""So long each of a message's mebibytes may take to arrive, on a busy machine or a slow network."""
LONG_BYTES = 1 << 20
"""Results from this length on are logged only if their coordinator does not confirm them in time."""
LOGGED_EXCESS_BYTES = 1024
"""The same holds for results that are so much longer than their commands, so the log's size follows the writes."""


def sending_us(size: int) -> int:
    """How long so many bytes may be on their way before they count as lost: no time at all below a mebibyte."""
    return (size >> 20) * MEBIBYTE_US


def is_long(size: int) -> bool:
    return size >= LONG_BYTES
