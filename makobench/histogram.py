"""Latencies in bounded memory: counts in buckets that are 1 % wide."""

from collections.abc import Mapping
from math import exp

BUCKETS_PER_E = 100
"""A latency of `s` seconds is counted in bucket `round(BUCKETS_PER_E * log(s))`."""


def percentile_ms(histogram: Mapping[int, int], percent: float) -> float:
    """The least latency that so many percent do not exceed; 0 if nothing was counted."""
    left = sum(histogram.values()) * percent / 100
    for bucket in sorted(histogram):
        left -= histogram[bucket]
        if left <= 1e-6:
            return round(1000 * exp(bucket / BUCKETS_PER_E), 3)
    return 0.0
