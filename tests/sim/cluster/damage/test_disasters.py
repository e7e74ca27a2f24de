"""Emptied disks, strangers and lost majorities among the other faults."""

from collections import Counter

import pytest

from makoredis.cluster.identity import plan
from makoredis.cluster.identity.driver import NodeIdentity
from tests.sim.cluster.disasters import Crowd, LostMajority
from tests.sim.seeds import cover, events_after


def events_of(kind: type, seeds: range, until: tuple[str, ...]) -> Counter[str]:
    """Runs seeds until each of these events has happened."""
    events: Counter[str] = Counter()
    for seed in seeds:
        world = kind(seed)
        world.run()
        events += world.events
        if all(events[name] for name in until):
            break
    return events


def test_emptied_disks_and_strangers_lose_nothing() -> None:
    events = events_of(Crowd, range(20), ("emptied disks", "strangers"))
    assert events["emptied disks"] and events["strangers"]


@pytest.mark.parametrize("seed", range(3))
def test_a_lost_majority_is_recovered(seed: int) -> None:
    cover(lambda each: events_after(LostMajority(each)), [seed], {"forced groups": 1})


@pytest.mark.long
def test_mutation_a_stranger_that_is_not_screened_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(NodeIdentity, "_refusal_of", lambda self, hello: None)
    with pytest.raises(AssertionError, match="a stranger has taken part"):
        events_of(Crowd, range(20), ("never",))


@pytest.mark.long
@pytest.mark.parametrize("seed", range(100))
def test_much_more_of_it(seed: int) -> None:
    """`run` checks the history and the replicas, and raises AssertionError with the seed."""
    for kind in (Crowd, LostMajority):
        kind(seed).run()


@pytest.mark.parametrize("seed", [238509158, 780002226], ids=["voter", "learner"])
def test_a_recovery_that_began_under_the_last_leader_goes_on_without_it(seed):
    """With these seeds, a restarted node holds MAKO RECOVER for a leader that has lost its majority."""
    cover(lambda each: events_after(LostMajority(each)), [seed], {"forced groups": 1})


@pytest.mark.long
def test_mutation_a_refusal_despite_a_surviving_copy_is_noticed(monkeypatch):
    monkeypatch.setattr(plan, "lost_groups", lambda groups, kept, founding: list(groups))
    with pytest.raises(AssertionError, match="one had a copy"):
        events_of(LostMajority, range(20), ("never",))
