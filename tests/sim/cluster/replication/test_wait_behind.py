"""A WAIT reports the replicas that have its own writes, wherever it stands in its queue."""

import pytest

from makoredis.cluster.transactions.replicated import Replicated
from tests.sim.cluster.world import World, replies


def behind_another(world, command):
    """Returns a client whose write reaches the last replica a second late, and that replica."""
    asked, late = [each for each in world.up() if each is not world.leader()]
    world.send(asked.id, "SET a 1", command.format(0))
    world.run(500)
    world.isolate(late)
    client = world.send(asked.id, "SET b 1", command.format(5000))
    world.run(1000)
    world.heal()
    world.run(2500)
    return client, late


@pytest.mark.parametrize(("command", "expected"), [("WAIT 3 {}", 2), ("WAITAOF 0 3 {}", [1, 2])])
@pytest.mark.parametrize("ending", ["timeout", "unblock"])
def test_a_late_replica_counts(command, expected, ending):
    world = World()
    client, _ = behind_another(world, command)
    if ending == "unblock":
        world.ask(client.process.id, f"CLIENT UNBLOCK {client.session.id}")
    world.run(2000)
    assert replies(client) == ["OK", expected]


def test_a_replica_counts_only_for_the_writes_that_it_has():
    world = World()
    client, late = behind_another(world, "WAIT 3 {}")
    late.crash()
    last = world.send(client.process.id, "SET c 1", "WAIT 3 1000")
    world.run(2000)
    assert replies(client) == ["OK", 2] and replies(last) == ["OK", 1]


def test_clients_that_wait_alike_cost_one_request_per_tick(monkeypatch):
    world, asked = World(), []
    for _ in range(100):
        world.send(world.follower().id, "SET k v", "WAIT 3 0")
    world.run(1000)
    monkeypatch.setattr(Replicated, "_ask", lambda self, number, question: asked.append(number))
    world.run(1000)
    assert len(set(asked)) == 1
