"""Decides from a sample of a database's resting values whether its dictionary has to be replaced (docs/adr/0282).

* An *audit* looks for each fragment of the dictionary in those values. A fragment that none of them has is left over
  from deleted values, so the dictionary goes.
* A check of the *fit* trains another dictionary when the values' stored size has changed, and takes it if it is better.

A review reads the pages as they were at its beginning, in steps. It does not refer to its database, which holds it.
"""

from collections.abc import Generator
from typing import Final

from makoredis.data.resting import compression
from makoredis.data.resting.compression import (
    SAMPLE_BYTES_MAX,
    Compressor,
    fragments_of,
    is_compressible,
    new_dictionary,
)
from makoredis.data.resting.fragments import SHARED_MIN, shared_fragments
from makoredis.data.resting.page import ENTRY_BYTES, HEAD_BYTES, length_at, start_of
from makoredis.data.resting.records import payload_of

ROUNDS_MAX: Final = 8
"""A review draws at most this many times `SAMPLE_COUNT` records. That misses no fragment that is still common."""
CHANGE_SHARE: Final = 10
"""A stored size counts as changed, and a dictionary as better, from a difference of 1/10 on."""
_STEP_FRAGMENTS: Final = 32
_KEYS_PER_SAMPLE: Final = 128
"""This is more than a page has, so the samples of one round are from different pages."""


class Verdict:
    """The result of a review."""

    def __init__(self, dictionary: bytes, mean_bytes: int) -> None:
        self.dictionary = dictionary
        """The dictionary to use from now on, which may be the present one, or empty."""
        self.mean_bytes = mean_bytes
        """The mean stored size of a sample at the last training; 0 if there was none."""


def reviewed_keys() -> int:
    """Returns how many keys a review needs pages of. Each step passes over all those pages, so they must be few."""
    return _KEYS_PER_SAMPLE * compression.SAMPLE_COUNT


def review(pages: list[bytes], compressor: Compressor, mean_bytes: int, audits: bool) -> Generator[None, None, Verdict]:
    """Audits a dictionary, or else checks its fit, given evenly spread pages and the last `mean_bytes`."""
    stride = max(1, sum([page[0] for page in pages]) // compression.SAMPLE_COUNT)
    missing = fragments_of(compressor.dictionary) if audits else []
    samples: list[bytes] = []
    for offset in range(min(stride, ROUNDS_MAX)):
        drawn = _draw(pages, compressor, offset, stride)
        if len(samples) < compression.SAMPLE_COUNT:
            samples += [each for each in drawn if is_compressible(each)]
        missing = yield from _lacking(missing, drawn)
        if len(missing) == 0 and (audits or len(samples) >= compression.SAMPLE_COUNT):
            break
        yield
    is_kept = len(missing) == 0
    if is_kept and (audits or len(samples) < SHARED_MIN):
        return Verdict(compressor.dictionary, mean_bytes)
    if len(samples) < SHARED_MIN:
        return Verdict(b"", 0)
    del samples[compression.SAMPLE_COUNT :]
    present = _mean_bytes(samples, compressor.dictionary)
    if is_kept and CHANGE_SHARE * abs(present - mean_bytes) < mean_bytes:
        return Verdict(compressor.dictionary, mean_bytes)
    fragments = yield from shared_fragments(samples)
    dictionary = new_dictionary(fragments, samples)
    yield
    better = _mean_bytes(samples, dictionary)
    if is_kept and CHANGE_SHARE * (present - better) < present:
        return Verdict(compressor.dictionary, present)
    return Verdict(dictionary, better)


def _draw(pages: list[bytes], compressor: Compressor, rank: int, stride: int) -> list[bytes]:
    """Returns the beginning of the payload of every `stride`-th record, from one rank on."""
    drawn: list[bytes] = []
    for page in pages:
        while rank < page[0]:
            entry = HEAD_BYTES + ENTRY_BYTES * rank
            start = start_of(page, entry)
            drawn.append(payload_of(page[start : start + length_at(page, entry)], compressor)[:SAMPLE_BYTES_MAX])
            rank += stride
        rank -= page[0]
    return drawn


def _lacking(fragments: list[bytes], samples: list[bytes]) -> Generator[None, None, list[bytes]]:
    """Returns the fragments that no sample has."""
    missing: list[bytes] = []
    for at in range(len(fragments)):
        if not _is_in_any(fragments[at], samples):
            missing.append(fragments[at])
        if at % _STEP_FRAGMENTS == 0:
            yield
    return missing


def _is_in_any(fragment: bytes, samples: list[bytes]) -> bool:
    return any(sample.find(fragment) >= 0 for sample in samples)


def _mean_bytes(samples: list[bytes], dictionary: bytes) -> int:
    compressor = Compressor(dictionary)
    return sum([len(compressor.compress(each)) or len(each) for each in samples]) // len(samples)
