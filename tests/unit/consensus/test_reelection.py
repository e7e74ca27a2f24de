"""A leader that has lost its lease to a failed transfer is elected again, and old invitations no longer count."""

import pytest

from makoredis.base.ids import NodeId
from makoredis.consensus.core import ElectionRule
from makoredis.consensus.messages import TimeoutNow
from makoredis.consensus.types import Role
from tests.unit.consensus.bench import Bench, configuration

THREE = configuration(1, 2, 3)


def invite(bench: Bench, node: int) -> TimeoutNow:
    """Node 1 leads and invites a node. Returns the invitation, which is not delivered."""
    bench.lead(1)
    bench[1].transfer_leadership(NodeId(node))
    bench.perform(1)
    _, _, invitation = bench.wire.pop(0)
    assert isinstance(invitation, TimeoutNow)
    return invitation


def accept_late(bench: Bench, invitation: TimeoutNow) -> None:
    """Node 3 campaigns on node 1's old invitation."""
    bench.step(3, 1, invitation)
    assert bench.role(3) is Role.CANDIDATE
    bench.settle()


def test_an_old_invitation_does_not_break_the_lease_of_a_later_paxos_leader() -> None:
    """The invited node's ballot is in the same round as that leader's, and higher."""
    bench = Bench(THREE, election_rule=ElectionRule.PAXOS)
    invitation = invite(bench, 3)
    bench.isolate(3)
    bench[1].give_up()
    bench.perform(1)
    for node in (1, 2):
        bench[node].state.heard_at = -1_000_000
    bench[2].campaign()
    bench.perform(2)
    bench.settle()
    bench.tick(2)
    bench.settle()
    bench.partition((1, 3), (2,))
    bench.cuts -= {(1, 3), (3, 1)}
    accept_late(bench, invitation)
    assert bench[2].lease_valid() and bench.role(3) is not Role.LEADER


@pytest.mark.parametrize("rule", ElectionRule)
def test_the_new_term_has_a_lease_that_the_old_invitation_does_not_break(rule: ElectionRule) -> None:
    bench = Bench(THREE, election_rule=rule)
    invitation = invite(bench, 3)
    bench.isolate(3)
    assert not bench[1].needs_reelection()
    for _ in range(10):
        bench.tick(1)
        bench.settle()
    assert bench[1].needs_reelection()
    bench[1].reelect()
    bench.perform(1)
    bench.settle()
    assert bench[1].lease_valid() and not bench[1].needs_reelection()
    bench.cuts -= {(2, 3), (3, 2)}
    accept_late(bench, invitation)
    assert bench[1].lease_valid() and bench.role(3) is not Role.LEADER


def test_the_preferred_node_is_still_asked_ever_more_rarely() -> None:
    bench = Bench(THREE, preferred=NodeId(3))
    bench.lead(1)
    bench.lost = (TimeoutNow,)
    for _ in range(600):
        bench.tick_all(1)
        if bench[1].needs_reelection():
            bench[1].reelect()
    assert bench[1].lease_valid()
    assert bench.term(1) - 1 == len(bench.sent_by(1, TimeoutNow)) == 4


def test_without_leases_there_is_nothing_to_gain() -> None:
    bench = Bench(THREE, lease_reads=False)
    invite(bench, 3)
    bench.tick_all(15)
    assert bench.role(1) is Role.LEADER and not bench[1].needs_reelection()
