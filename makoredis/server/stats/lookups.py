"""A command's run time and its lookups of keys, in the one integer that its result has for them.

A command counts on its client's node, wherever it ran. The two usual cases need no arithmetic: the plain time stands
for one hit, or for none if the command counts no lookups, and its complement stands for one miss. Any other case has
the bit `PACKED`, the hits, the misses and the microseconds.
"""

from typing import Final

PACKED: Final = 1 << 61
_COUNT_BITS: Final = 18
_TIME_BITS: Final = 25
_COUNT_MAX: Final = (1 << _COUNT_BITS) - 1
_MICROS_MAX: Final = (1 << _TIME_BITS) - 1


def pack(nanos: int, hits: int, misses: int) -> int:
    """A command that has run for over 33 s loses its lookups, and one counts at most 262,143 of each kind."""
    micros = (nanos + 500) // 1000
    if micros > _MICROS_MAX:
        return nanos
    return PACKED | (min(hits, _COUNT_MAX) << _COUNT_BITS | min(misses, _COUNT_MAX)) << _TIME_BITS | micros


def unpack(entry: int, counts_lookups: bool) -> tuple[int, int, int]:
    """Returns the nanoseconds, the hits and the misses. A command that has not run has a time of 0."""
    if entry < 0:
        return ~entry, 0, int(counts_lookups)
    if entry < PACKED:
        return entry, int(counts_lookups and entry > 0), 0
    counts = entry >> _TIME_BITS
    return 1000 * (entry & _MICROS_MAX), counts >> _COUNT_BITS & _COUNT_MAX, counts & _COUNT_MAX


def total(entries: list[int], counts_lookups: bool) -> int:
    """Adds up the parts of a command that ran in several shards."""
    nanos = hits = misses = 0
    for entry in entries:
        part = unpack(entry, counts_lookups)
        nanos, hits, misses = nanos + part[0], hits + part[1], misses + part[2]
    return pack(nanos, hits, misses) if counts_lookups else nanos
