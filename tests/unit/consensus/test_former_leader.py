"""A node that has stopped leading a group may keep sending long messages for other groups."""

from makoredis.base.ids import NodeId
from makoredis.consensus.types import Role
from tests.unit.consensus.bench import Bench, configuration


def _run_with_long_messages(bench: Bench, ticks: int) -> None:
    for _ in range(ticks):
        for node in (2, 3):
            bench[node].note_alive(NodeId(1))
        bench.tick_all()


def test_one_that_never_campaigns_does_not_prevent_an_election() -> None:
    """It has lost its vote, or its replica is destroyed."""
    bench = Bench(configuration(1, 2, 3))
    bench.lead(1)
    bench.crash(1)
    _run_with_long_messages(bench, 100)
    assert Role.LEADER in (bench.role(2), bench.role(3))


def test_long_messages_count_for_as_long_as_heartbeats_pass_between_them() -> None:
    bench = Bench(configuration(1, 2, 3))
    bench.lead(1)
    for _ in range(5):
        bench.isolate(1, 2, 3)
        for _ in range(40):
            bench[1].note_alive(NodeId(2))
            _run_with_long_messages(bench, 1)
        bench.heal()
        bench.tick_all()
    assert bench.role(1) is Role.LEADER and bench.term(2) == 1
