"""What the counts of a node lead to."""

import pytest

from makoredis.server.memory.policy import Counts, Decision, decide, shares_of

LIMIT = 10_240


@pytest.mark.parametrize(
    ("counts", "capacity", "can_evict", "expected"),
    [
        (Counts(LIMIT), 0, True, Decision()),
        (Counts(LIMIT + 5), 0, True, Decision(evict_bytes=15)),
        (Counts(LIMIT + 5), 0, False, Decision(refuses_writes=True)),
        (Counts(1000, buffers=9 * LIMIT), 0, True, Decision()),
        (Counts(1000, 8000, buffers=216), 0, True, Decision()),
        (Counts(1000, 8000, buffers=1216), 0, True, Decision(drop_bytes=1000)),
        (Counts(1000, 20_216), 0, True, Decision(drop_bytes=12_000, holds_writes=True)),
        (Counts(1000, 20_216), 0, False, Decision(drop_bytes=12_000, holds_writes=True)),
        (Counts(1000, 20_216, spared=20_200), 0, True, Decision()),
        (Counts(1000, 20_216, spared=20_000), 0, True, Decision(drop_bytes=216, holds_writes=True)),
        (Counts(LIMIT + 5, 500), 0, False, Decision(drop_bytes=500, refuses_writes=True)),
        (Counts(1000, 2000, cold=50_000), 52_000, True, Decision(evict_disk_bytes=1000)),
        (Counts(1000, 2000, cold=50_000), 52_000, False, Decision()),
    ],
)
def test_decisions(counts, capacity, can_evict, expected):
    assert decide(counts, LIMIT, capacity, can_evict=can_evict) == expected


def test_each_shard_loses_the_same_part_of_its_data():
    keys = {1: (100, 1000), 2: (50, 1000), 3: (5000, 10)}
    assert shares_of(20_000, keys, 0.5) == {1: 10_000, 2: 5000, 3: 5000}
    assert [shares_of(1000, keys, chance).get(2) for chance in (0.2, 0.3)] == [1000, None]
