"""Clients that leave while they wait."""

import gc

import pytest

from makoredis.server.sessions.session import Session
from tests.sim.cluster.world import Client, ShardsWorld, World


def sessions() -> int:
    return sum(type(each) is Session for each in gc.get_objects())


@pytest.mark.sample(2)
@pytest.mark.parametrize("world_class", [World, ShardsWorld])
@pytest.mark.parametrize("request_", [b"BLPOP k 0", b"WAIT 9 0"])
def test_nothing_holds_on_to_them(world_class: type[World], request_: bytes) -> None:
    """Circles would be freed by the collector alone, which seldom looks at what has been there for long."""
    world = world_class()
    process = world.follower()
    gc.collect()
    gc.disable()
    try:
        before = sessions()
        for _ in range(10):
            client = Client(process, [request_.split()])
            world.run(200)
            assert client.session.wait.reason is not None
            client.close()
            world.run(200)
            client.session.connection.sock = client.socket = client.session = None  # type: ignore[assignment]
        assert sessions() < before + 5  # the nodes remember whom they have served last
    finally:
        gc.enable()
