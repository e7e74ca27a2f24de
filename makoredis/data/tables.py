"""Shrinking dicts: CPython keeps a dict's table at its largest size, however many entries are removed."""

from sys import getsizeof
from typing import Any, Final

ENTRY_BYTES_MAX: Final = 200
"""A table that has grown takes 30 to 110 bytes per entry; beyond this it is mostly empty."""
SIZE_MIN: Final = 8
"""A table for so many entries is not worth shrinking."""


def shrink(table: dict[bytes, Any]) -> None:
    """Rebuilds a mostly empty dict in place, in the same order."""
    if getsizeof(table) > ENTRY_BYTES_MAX * max(len(table), SIZE_MIN):
        entries = dict(table.items())
        table.clear()
        dict.update(table, entries)


def total_length(elements: list[bytes]) -> int:
    """Compiled, this loop is several times faster than `sum` and `map`."""
    size = 0
    for element in elements:
        size += len(element)
    return size


def is_due(size: int) -> bool:
    """Whether a dict that has just lost an entry should be looked at: each time its size has halved."""
    return size >= SIZE_MIN and not size & (size - 1)
