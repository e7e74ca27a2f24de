"""Clusters under faults: what was acknowledged is there once and in order, and what was seen could be seen."""

import pytest

from makoredis.server.execute import leader
from tests.sim.cluster.world import World, replies


def lose_the_replies_of_a_batch() -> None:
    world = World()
    old, follower = world.leader(), world.follower()
    world.ask(follower.id, "SET warm 1")
    world.cut((old.id, follower.id), is_noticed=False)
    clients = [world.send(follower.id, f"RPUSH list {number}") for number in range(3)]
    world.run(50)
    old.crash()
    world.until(lambda: all(map(replies, clients)))
    assert sorted(world.ask(follower.id, "LRANGE list 0 -1")) == ["0", "1", "2"], "an element is there twice"


def test_the_next_leader_answers_a_batch_from_its_log() -> None:
    lose_the_replies_of_a_batch()


def test_mutation_answers_that_are_missing_in_the_log_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leader, "_logged", lambda *arguments: None)
    with pytest.raises(AssertionError, match="an element is there twice"):
        lose_the_replies_of_a_batch()
