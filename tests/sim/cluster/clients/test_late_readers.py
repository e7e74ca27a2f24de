"""A client that reads nothing is closed at the deadline if the server has chosen its end, and only then."""

from unittest.mock import Mock

import pytest

from makoredis.server.net import reactor
from tests.sim.cluster.world import World


def stalled_client(world):
    client = world.send(1)
    client.socket.send = Mock(side_effect=BlockingIOError)
    client.socket.events = lambda: reactor.READABLE if client.socket.input else 0
    return client


@pytest.mark.parametrize("data", [b"PING\r\n*x\r\n", b"PING\r\n" * 30_000], ids=["protocol", "pipeline"])
def test_an_error_closes_at_the_deadline(monkeypatch, data):
    monkeypatch.setattr(reactor, "OUTPUT_BYTES_PAUSE", 100)
    monkeypatch.setattr(reactor.Reactor, "_input_bytes_max", lambda self, session: 1000)
    world = World(size=1)
    client = stalled_client(world)
    client.socket.feed(data)
    world.run(int(1000 * reactor.CLOSE_SECONDS) - 100)
    assert client.socket.fd in client.process.files
    world.run(8000)
    assert client.socket.fd not in client.process.files


def test_a_client_that_quits_may_read_late():
    world = World(size=1)
    client = stalled_client(world)
    client.socket.feed(b"PING\r\nQUIT\r\n")
    world.run(int(3000 * reactor.CLOSE_SECONDS))
    del client.socket.send
    world.run(3000)
    assert client.replies == b"+PONG\r\n+OK\r\n"
