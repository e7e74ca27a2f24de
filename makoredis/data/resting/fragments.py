"""Finds the byte strings that many values share, such as field names. A dictionary is made of nothing else.

zstd's own trainer copies whole segments of single values, which then outlast the deletion of those values.
"""

from collections.abc import Generator
from typing import Final

from mypy_extensions import i64

SHARED_MIN: Final = 8
SHARED_SHARE: Final = 40
"""A fragment occurs in at least 8 samples, and in at least 1/40 of them. Rarer ones save next to nothing."""
FRAGMENT_BYTES_MAX: Final = 255
FRAGMENTS_BYTES_MAX: Final = 8 << 10
SEARCHED_SAMPLES: Final = 64
"""Fragments are looked for in this many samples. One that none of them has would save little."""
_GRAM_BYTES: Final = 6
"""A search begins at a string of this length, a *gram*. A shorter match saves nothing."""
_GRAM_MASK: Final = (1 << 8 * _GRAM_BYTES) - 1
_BUCKETS: Final = 65521
"""Grams are counted by their remainder modulo this prime."""
_STEP_SAMPLES: Final = 64


def shared_fragments(samples: list[bytes]) -> Generator[None, None, list[bytes]]:
    """Returns the fragments that the samples share, the most frequent ones last. Yields between steps."""
    counts = [0] * _BUCKETS
    for first in range(0, len(samples), _STEP_SAMPLES):
        _count_grams(samples[first : first + _STEP_SAMPLES], counts)
        yield
    found: list[tuple[int, bytes]] = []
    room, least = FRAGMENTS_BYTES_MAX, max(SHARED_MIN, len(samples) // SHARED_SHARE)
    for sample in samples[:: 1 + len(samples) // SEARCHED_SAMPLES]:
        buckets = _buckets_of(sample)
        for at in range(len(buckets)):
            if room <= 0 or counts[buckets[at]] < least:
                continue
            counts[buckets[at]] = 0
            holders = _holders(samples, sample[at : at + _GRAM_BYTES])
            if len(holders) >= least:
                fragment = _widened(sample, at, holders, least)
                found.append((len(holders), fragment))
                room -= len(fragment)
                for bucket in _buckets_of(fragment):
                    counts[bucket] = 0
            yield
    return [fragment for _, fragment in sorted(found)]


def _buckets_of(data: bytes) -> list[int]:
    """Returns the bucket of the gram at each offset."""
    buckets: list[int] = []
    gram: i64 = 0
    for at in range(i64(len(data))):
        gram = (gram << 8 | i64(data[at])) & _GRAM_MASK
        if at >= _GRAM_BYTES - 1:
            buckets.append(int(gram % _BUCKETS))
    return buckets


def _count_grams(samples: list[bytes], counts: list[int]) -> None:
    for sample in samples:
        for bucket in _buckets_of(sample):
            counts[bucket] = counts[bucket] + 1


def _holders(samples: list[bytes], fragment: bytes) -> list[bytes]:
    return [sample for sample in samples if sample.find(fragment) >= 0]


def _widened(sample: bytes, start: int, holders: list[bytes], least: int) -> bytes:
    """Extends the gram at an offset to both sides, for as long as at least `least` of its holders have the result."""
    end = start + _GRAM_BYTES
    for step in (16, 4, 1):
        for left, right in ((0, step), (step, 0)):
            while start >= left and end + right <= len(sample) and end - start + step <= FRAGMENT_BYTES_MAX:
                fewer = _holders(holders, sample[start - left : end + right])
                if len(fewer) < least:
                    break
                start, end, holders = start - left, end + right, fewer
    return sample[start:end]
