"""How long commands, turns and syncs took, for LATENCY HISTOGRAM, INFO latencystats and the metrics.

A distribution is a list of counts by powers of two, the coarsest that says something and the cheapest to keep: it is
counted for each command, in the loop in which most of a server's time is spent. So percentiles are interpolated.
"""

from typing import Final

_UNIT_BITS: Final = 10
"""Redis counts in 1,024 ns too."""
_UNIT_MICROSECONDS: Final = 1.024
_BUCKET_COUNT: Final = 48
"""The last one begins at four years."""

Latencies = list[int]
"""By the number of bits of a time in units, how many took so long."""


def no_latencies() -> Latencies:
    return [0] * _BUCKET_COUNT


def record_latency(latencies: Latencies, nanos: int) -> None:
    """Counts one call."""
    at = (nanos >> _UNIT_BITS).bit_length()
    latencies[at] = latencies[at] + 1  # compiled, `+=` would box both numbers


def upper_us(bits: int) -> float:
    """Microseconds that no call took longer than which is counted at this place or below."""
    return (1 << bits) * _UNIT_MICROSECONDS


def histogram(latencies: Latencies) -> list[tuple[int, int]]:
    """(microseconds, how many took no longer), wherever there are more than below."""
    rows, total = [], 0
    for bits, count in enumerate(latencies):
        if count:
            total += count
            rows.append((int(upper_us(bits)), total))
    return rows


def percentile(latencies: Latencies, percent: float) -> float:
    """Microseconds that `percent` of the calls did not exceed, taken to be spread evenly within each bucket."""
    rank = sum(latencies) * percent / 100
    below = 0
    for bits, count in enumerate(latencies):
        if count and below + count >= rank:
            low = 1 << bits >> 1
            share = max(0.0, rank - below) / count
            return (low + ((1 << bits) - low) * share) * _UNIT_MICROSECONDS
        below += count
    return 0.0


class Histogram:
    """Durations of one kind, such as the disk's syncs, for the metrics and for LATENCY."""

    def __init__(self) -> None:
        self.counts = no_latencies()
        self.seconds = 0.0
        """Their sum."""
        self._longest = 0.0

    def add(self, seconds: float) -> None:
        """Counts one duration."""
        record_latency(self.counts, int(seconds * 1e9))
        self.seconds += seconds
        if seconds > self._longest:
            self._longest = seconds

    def take_longest(self) -> float:
        """Returns the longest duration since the last call, in seconds."""
        longest, self._longest = self._longest, 0.0
        return longest
