"""Which messages of a two-phase commit are long, and when both sides repeat those."""

from typing import Final

LONG_BYTES = 1 << 20
"""Results from this length on are logged only if their coordinator does not confirm them in time."""
LOGGED_EXCESS_BYTES = 1024
"""The same holds for results that are so much longer than their commands, so the log's size follows the writes."""
LARGE_BYTES: Final = 1 << 20
"""A message of this size takes too long to send and to handle for a repeat at every tick."""
QUIET_TICKS: Final = 4
"""A large message is repeated only after this many ticks without progress of its receiver."""


def is_long(size: int) -> bool:
    return size >= LONG_BYTES
