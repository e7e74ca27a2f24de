"""Strangers and lost majorities. The presets `mistakes`, `lost-majority` and `restarted` add other faults."""

import pytest

from makoredis.cluster.changes import recovery_plan as plan
from makoredis.cluster.identity.driver import NodeIdentity
from tests.sim.cluster.world import World
from tests.swarm.connection import ask
from tests.swarm.recovery import lost_majority
from tests.swarm.test_findings import tell
from tests.swarm.test_seeds import first_failure


def test_a_stranger_takes_no_part() -> None:
    def story(run, first, second, displaced):
        displaced.process.rng.random = lambda: 0.0  # the stranger has a copy of its history
        with displaced.displaced():
            run.insist(lambda: ask(first, "SET a 1"), "a write works")
            run.driver.sleep(1)

    tell("lists,nodes=3", story)


def test_mutation_a_stranger_that_is_not_screened_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(NodeIdentity, "_refusal_of", lambda self, hello: None)
    with pytest.raises(AssertionError, match="a stranger has taken part"):
        test_a_stranger_takes_no_part()


@pytest.mark.parametrize("is_voter", [True, False], ids=["voter", "learner"])
def test_a_recovery_that_began_under_the_last_leader_goes_on_without_it(is_voter):
    """A restarted node holds MAKO RECOVER while it sees a leader, which has lost its majority."""
    world = World(size=5, lease_reads=False, replication_factor=0 if is_voter else 3)
    leader = world.leader(0)
    voters = leader.group(0).core.state.configuration.voters
    restarted = next(each for each in world.up() if each is not leader and (each.id in voters) == is_voter)
    restarted.crash()
    for each in [each for each in world.up() if each is not leader]:
        world.kill(each)
    restarted.start()
    world.until(lambda: restarted.node.metadata.leader == leader.id and restarted.node.is_connected(leader.id))
    client = world.send(restarted.id, "MAKO RECOVER STATE")
    world.run(20)
    assert not client.replies
    world.until(lambda: client.replies, 3000)
    assert client.replies.startswith(b"$")


def test_mutation_a_refusal_despite_a_surviving_copy_is_noticed(monkeypatch):
    monkeypatch.setattr(plan, "lost_groups", lambda groups, kept, founding: list(groups))
    with pytest.raises(AssertionError, match="refused despite a copy"):
        tell("lists,nodes=3", lambda run, *nodes: lost_majority(run, run.rng))


@pytest.mark.long
def test_mutation_a_partial_transaction_that_is_not_listed_is_noticed(monkeypatch):
    monkeypatch.setattr("makoredis.admin.ctl.recovery.partial_transactions", lambda *arguments: [])
    assert "partial and not listed" in first_failure("lists,nodes=3,shards=3,chase=1,lost-majority", 25).problem
