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
