"""An election succeeds within a multiple of the sync time and the round trip, however they compare with its timeout."""

import pytest

from makoredis.consensus import state
from makoredis.consensus.core import ElectionRule
from tests.sim.consensus.cluster import Cluster

MULTIPLE_MAX = 30


def failover_ms(seed, sync_ms, trip_ms, rule=ElectionRule.RAFT, voters=3):
    """Returns the time from a crash to the next leader's first commit. The election timeout is 100 ms."""
    cluster = Cluster(seed, voters, election_rule=rule)
    leader = cluster.wait_leader()
    cluster.run(50)
    cluster.network.delay_us = (480 * trip_ms, 500 * trip_ms)
    for replica in cluster.up():
        replica.disk_us = (900 * sync_ms, 1000 * sync_ms)
    leader.crash()
    began_us = cluster.clock.now
    cluster.wait_leader(milliseconds_max=500 + MULTIPLE_MAX * (sync_ms + trip_ms))
    return (cluster.clock.now - began_us) / 1000


@pytest.mark.parametrize("rule", ElectionRule)
@pytest.mark.parametrize(("sync_ms", "trip_ms"), [(60, 1), (120, 1), (1000, 1), (1, 400), (300, 300)])
def test_a_leader_is_elected(sync_ms, trip_ms, rule):
    for seed, voters in enumerate((3, 3, 5)):
        assert failover_ms(seed, sync_ms, trip_ms, rule, voters) > sync_ms + trip_ms


def test_the_back_off_is_needed_and_delays_no_ordinary_failover(monkeypatch):
    times = [failover_ms(seed, 1, 1) for seed in range(20)]
    monkeypatch.setattr(state, "ELECTION_DOUBLINGS_MAX", 0)
    assert times == [failover_ms(seed, 1, 1) for seed in range(20)]
    with pytest.raises(AssertionError, match="not reached"):
        failover_ms(0, 120, 1)
