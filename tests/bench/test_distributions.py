"""The YCSB workloads draw their keys as YCSB does."""

from collections import Counter
from random import Random

import pytest

from makobench.workloads.base import scrambled_zipf
from makobench.workloads.key_value import Ycsb

DRAWS = 100_000


@pytest.mark.parametrize("count", [10_000, 1_000_000])
def test_the_shares_of_the_hottest_keys_do_not_depend_on_the_count(count: int) -> None:
    draw = scrambled_zipf(Random(1), count)
    counts = Counter(draw() for _ in range(DRAWS))
    assert [hits / DRAWS for _, hits in counts.most_common(2)] == pytest.approx([0.038, 0.019], abs=0.002)
    assert min(counts) >= 0 and count * 0.99 < max(counts) < count


def test_the_hottest_record_of_workload_c() -> None:
    requests = Ycsb("c").requests(0)
    [(_, hits)] = Counter(repr(next(requests)) for _ in range(DRAWS)).most_common(1)
    assert hits / DRAWS == pytest.approx(0.038, abs=0.002)
