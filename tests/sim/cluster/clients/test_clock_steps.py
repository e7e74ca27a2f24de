"""A step of the wall clock, in either direction, changes no duration and no timeout."""

import pytest

from tests.sim.cluster.world import World

pytestmark = pytest.mark.parametrize("step_us", [-3600 * 10**6, 3600 * 10**6], ids=["back", "forward"])


@pytest.mark.parametrize("wait", ["BLPOP k 1", "XREAD BLOCK 1000 STREAMS s $", "WAIT 1 1000", "CLIENT PAUSE 1000"])
def test_a_wait_takes_its_time(wait, step_us):
    world = World(size=1)
    client = world.send(1, wait, "SET after 1")
    world.run(300)
    world.node(1).skew_us = step_us
    world.run(1000)
    assert 995 <= client.waited_ms() < 1110 and world.ask(1, "GET after") == "1"


def test_an_idle_client_is_closed_on_time(step_us):
    world = World(size=1)
    client = world.send(1, "CONFIG SET timeout 3")
    world.run(300)
    world.node(1).skew_us = step_us
    world.run(2000)
    assert " age=2 idle=2 " in world.ask(1, f"CLIENT LIST ID {client.session.id}")
    world.run(2000)
    assert client.session.closed_reason is not None


@pytest.mark.parametrize(("policy", "look", "value"), [("lru", "IDLETIME", 2), ("lfu", "FREQ", 5)])
def test_a_key_keeps_its_idle_time_and_its_frequency(policy, look, value, step_us):
    world = World(size=1)
    world.ask(1, f"CONFIG SET maxmemory-policy allkeys-{policy}", "SET before 1")
    world.node(1).skew_us = step_us
    world.ask(1, "SET after 1")
    world.run(2200)
    assert [world.ask(1, f"OBJECT {look} {key}") for key in ("before", "after")] == [value, value]


def test_a_latency_spike_keeps_its_age(step_us):
    world = World(size=1)
    world.ask(1, "CONFIG SET latency-monitor-threshold 100")
    world.node(1).server.latency.note("command", 200)
    world.node(1).skew_us = step_us
    world.run(2000)
    assert "200 ms, 2 s ago" in world.ask(1, "LATENCY DOCTOR")
    assert int(world.ask(1, "TIME")[0]) - world.ask(1, "LATENCY HISTORY command")[0][0] == 2


def test_the_periodic_comparison_keeps_its_pace(step_us):
    world = World(size=1)
    node = world.node(1).node
    node.verifier.period_seconds = 7200
    node.verifier._take_due_slots(node.main_group())
    before = dict(node.verifier._next_segment)
    world.node(1).skew_us = step_us
    world.run(500)
    assert all(0 <= node.verifier._next_segment[key] - segment <= 1 for key, segment in before.items())
