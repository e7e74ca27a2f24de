"""MONITOR shows what the clients of its node ask for, whoever executes it."""

import re

import pytest

from tests.sim.cluster.world import Client, World


@pytest.mark.parametrize("is_leader", [True, False])
def test_every_request_is_shown_once_and_in_order(is_leader: bool) -> None:
    world = World()
    process = world.leader() if is_leader else world.follower()
    monitor = Client(process, [[b"MONITOR"]])
    world.run(100)
    requests = [
        [b"SET", b"a", b"1"],
        [b"GET", b"a"],
        [b"MULTI"],
        [b"INCR", b"a"],
        [b"INCR", b"b"],
        [b"EXEC"],
        [b"EVAL", b"return 1", b"0"],
        [b"BLPOP", b"a", b"0"],
    ]
    client = Client(process, requests)
    world.run(1000)
    assert client.replies
    shown = monitor.replies
    words = [re.findall(rb'"([^"]*)"', line) for line in shown.split(b"\r\n")[1:-1]]
    assert words == requests
