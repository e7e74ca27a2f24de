"""The search for a bucket that compiled code uses."""

from array import array
from bisect import bisect_right
from random import Random

import pytest

from makoredis.data.values.scan_dict import by_halving


@pytest.mark.parametrize("count", [0, 1, 2, 7, 100])
def test_halving_finds_what_bisect_does(count):
    starts = array("I", [0, *sorted(Random(count).sample(range(1, 1 << 32), count))])
    for checksum in {max(0, start + step) for start in starts for step in (-1, 0, 1)} | {(1 << 32) - 1, 1 << 32}:
        assert by_halving(starts.tobytes(), checksum) == bisect_right(starts, checksum) - 1
