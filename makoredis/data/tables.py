"""Shrinking dicts: CPython keeps a dict's table at its largest size, however many entries are removed."""

from sys import getsizeof
from typing import Any, Final

ENTRY_BYTES_MAX: Final = 64
"""A table that has only grown takes 30 to 60 bytes per entry."""
LARGE_SIZE: Final = 1 << 16
LARGE_ENTRY_BYTES_MAX: Final = 200
"""Rebuilding a larger table holds up all clients, so that waits until the table is mostly empty."""
SIZE_MIN: Final = 8
"""A table for so many entries is not worth shrinking."""
NO_ENTRIES: Final[dict[Any, Any]] = {}
"""Stands for a database's table until its first entry, and stays empty. A dict takes 64 bytes."""


def has_room_to_spare(table: dict[Any, Any]) -> bool:
    entry_bytes_max = ENTRY_BYTES_MAX if len(table) <= LARGE_SIZE else LARGE_ENTRY_BYTES_MAX
    return getsizeof(table) > entry_bytes_max * max(len(table), SIZE_MIN)


def shrink(table: dict[Any, Any]) -> None:
    """Rebuilds a dict that has too much room in place, in the same order."""
    if has_room_to_spare(table):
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
    """Whether a dict that has just lost an entry should be looked at: at eight sizes between two powers of two."""
    return size >= SIZE_MIN and 16 * (size & -size) > size


def delete(table: dict[Any, Any], key: object) -> None:
    """Removes an entry, and now and then the room of those that are gone."""
    del table[key]
    if is_due(len(table)):
        shrink(table)
