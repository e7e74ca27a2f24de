"""A majority can lose committed entries in a power cut with `durability: interval`. A replica that has them notices."""

import pytest

from makoredis.base.errors import Diverged
from makoredis.consensus.core import ElectionRule
from makoredis.consensus.messages import AppendRequest, AppendResponse, SnapshotChunk
from makoredis.consensus.types import HardState, SnapshotMetadata
from tests.unit.consensus.bench import Bench, configuration, entry, with_log

THREE = configuration(1, 2, 3)


def _keep_six_entries(bench, *, is_checkpointed):
    """Restarts node 3 with six committed entries of term 2."""
    with_log(bench, 3, [2] * 6)
    seat = bench.seats[3]
    seat.hard_state = HardState(2, None, 6)
    seat.snapshot = SnapshotMetadata(6, 2, THREE) if is_checkpointed else None
    seat.start()


@pytest.mark.parametrize("rule", ElectionRule)
@pytest.mark.parametrize("is_checkpointed", [False, True])
@pytest.mark.parametrize("later_entries", [0, 1, 2, 20])
def test_the_replica_stops_and_the_leader_goes_on(rule, is_checkpointed, later_entries):
    bench = Bench(THREE, election_rule=rule)
    for node in (1, 2):
        with_log(bench, node, [2] * 3)
    _keep_six_entries(bench, is_checkpointed=is_checkpointed)
    bench.isolate(3)
    bench.lead(1)
    for _ in range(later_entries):
        bench.propose(1, b"later")
    bench.settle()
    bench.heal()
    with pytest.raises(Diverged, match="--repair"):
        bench.tick_all(20)
    assert not any(each.accepted and each.index > 3 for each in bench.sent_by(3, AppendResponse))
    bench.crash(3)
    bench.propose(1, b"last")
    bench.tick_all(5)
    assert bench.seats[2].applied_payloads[-1] == b"last"


@pytest.mark.parametrize("is_checkpointed", [False, True])
@pytest.mark.parametrize(
    "message",
    [
        AppendRequest(3, 6, 3, 6, []),
        AppendRequest(3, 5, 3, 6, []),
        AppendRequest(3, 3, 2, 6, [entry(index, 3) for index in range(4, 9)]),
        SnapshotChunk(3, 1, SnapshotMetadata(5, 3, THREE), 0, b"", True),
        SnapshotChunk(3, 1, SnapshotMetadata(6, 3, THREE), 0, b"", True),
    ],
)
def test_each_message_that_shows_the_difference_is_noticed(message, is_checkpointed):
    bench = Bench(THREE)
    _keep_six_entries(bench, is_checkpointed=is_checkpointed)
    with pytest.raises(Diverged):
        bench.step(3, 1, message)


@pytest.mark.parametrize("is_checkpointed", [False, True])
def test_a_replica_acknowledges_no_more_than_a_message_proves(is_checkpointed):
    bench = Bench(THREE)
    _keep_six_entries(bench, is_checkpointed=is_checkpointed)
    bench.step(3, 1, AppendRequest(3, 2, 2, 3, [entry(3, 2)]))
    assert [(each.accepted, each.index) for each in bench.sent_by(3, AppendResponse)] == [(True, 3)]
