"""An error that quotes a client's bytes reaches that client from any leader."""

import pytest

from tests.sim.cluster.spread import SpreadWorld
from tests.sim.cluster.world import replies


@pytest.mark.parametrize("node", [1, 3])
def test_an_error_may_have_bytes_that_are_not_utf8(node):
    world = SpreadWorld()
    client = world.send(node, ["EVAL", r"return redis.call('EXPIRE', KEYS[1], 1, '\255')", "1", "a"])
    world.run(200)
    [reply] = replies(client)
    assert str(reply).startswith("ERR Unsupported option")
    assert "errorstat_ERR:count=1" in world.ask(node, "INFO errorstats")
