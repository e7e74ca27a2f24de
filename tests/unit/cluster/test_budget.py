"""History stays within its budget, and forgetting it loses nothing."""

from makoredis.cluster.log.budget import GROUP_BYTES_MIN, UNLIMITED, budget_for
from makoredis.data.effects import Delete
from makoredis.txn.replica.write_times import WriteTimes

MB = 1 << 20


def test_the_groups_share_a_quarter_of_the_limit() -> None:
    assert budget_for(120 * MB, 0, 3).group_bytes == 10 * MB
    assert budget_for(1, 0, 3).group_bytes == GROUP_BYTES_MIN
    assert budget_for(0, 0, 3).group_bytes == UNLIMITED


def test_more_changed_keys_are_remembered_for_more_data() -> None:
    assert budget_for(0, 0, 1).changed_bytes == GROUP_BYTES_MIN
    assert budget_for(0, 4000 * MB, 1).changed_bytes == 1000 * MB


def test_write_times_stay_within_their_bytes_and_are_never_too_early() -> None:
    times = WriteTimes()
    times.bytes_max = 100_000
    keys = [b"%01000d" % number for number in range(1000)]
    for ts, key in enumerate(keys, 1):
        times.note([Delete(0, key)], ts)
        assert times.memory_bytes() < 103_000
    assert len(times) < 100 and times.of(0, keys[-10]) == 991
    times.shrink_to(0)
    assert len(times) == 0 and all(times.of(0, key) >= ts for ts, key in enumerate(keys, 1))
