"""A learner that is far behind gets the log in pieces."""

from makoredis.consensus.messages import AppendRequest, AppendResponse
from makoredis.consensus.replication import FILL_BYTES
from tests.unit.consensus.bench import Bench, configuration

PAYLOAD = bytes(FILL_BYTES // 4)


def round_trip(bench, proposals):
    """Delivers what is on its way and then the responses, while the log grows. Returns the entries delivered."""
    count = sum(len(message.entries) for _, _, message in bench.wire if isinstance(message, AppendRequest))
    for _ in range(len(bench.wire)):
        bench.deliver_one()
    responses = len(bench.wire)
    for _ in range(proposals):
        bench.propose(1, PAYLOAD)
    for _ in range(responses):
        bench.deliver_one()
    return count


def test_a_learner_gains_a_piece_per_round_trip_however_fast_the_log_grows():
    bench = Bench(configuration(1), nodes=(2,))
    bench.lead(1)
    for _ in range(100):
        bench.propose(1, PAYLOAD)
    bench[1].propose_configuration(configuration(1, learners=(2,)))
    bench.perform(1)
    round_trip(bench, 0)  # refused
    round_trip(bench, 0)  # finds where the logs match
    counts = [round_trip(bench, 10) for _ in range(40)]
    assert max(counts[:20]) == 10 + 4
    assert bench[1].status().last_index - bench[2].status().last_index == 10
    bench.wire.clear()
    bench.propose(1, PAYLOAD)
    assert bench.wire, "from then on entries do not wait for responses"


def test_a_late_acknowledgement_of_a_deleted_replica_does_not_count_for_its_successor():
    bench = Bench(configuration(1), nodes=(2,))
    bench.lead(1)
    acknowledged = bench.propose(1, b"x")
    bench[1].propose_configuration(configuration(1, learners=(2,)))
    bench.perform(1)
    bench.step(1, 2, AppendResponse(bench.term(1), True, acknowledged))
    bench.tick_all(5)
    bench.settle()
    assert bench.log_of(2) == bench.log_of(1)
