"""A close asks the kernel for a connection's queues, whatever kind of socket it has and whatever its state."""

import socket
import struct

import pytest

from makoredis.server.sessions.connection import OPEN, Connection
from resp.parser import RequestLimits


def tcp_pair():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        client = socket.create_connection(listener.getsockname())
        return listener.accept()[0], client


@pytest.mark.parametrize("make_pair", [socket.socketpair, tcp_pair])
def test_the_queues_of_an_open_reset_or_closed_socket_are_empty(make_pair):
    own, client = make_pair()
    connection = Connection(own, OPEN, 0.0, RequestLimits(), [])
    assert not connection.has_input() and not connection.has_output()
    client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    client.close()
    assert not connection.has_input() and not connection.has_output()
    connection.lose()  # as `Reactor.close` does first
    own.close()
    assert not connection.has_output()
