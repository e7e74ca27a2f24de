"""No port that a server derives from its own is given to another test, whether or not that server is up."""

import socket

import pytest

from makoredis.base.config import PEER_PORT_OFFSET
from makoredis.boot.processes.workers import PORT_STEP
from tools.ports import free_ports, free_series


def test_no_port_is_the_default_peer_port_of_another():
    ports = [port for _ in range(20) for port in free_ports(50)]
    assert max(ports) < min(ports) + PEER_PORT_OFFSET


def test_the_ports_of_workers_are_reserved_before_they_listen():
    first = free_series()
    for worker in range(6):
        with socket.socket() as search, pytest.raises(OSError, match="in use"):
            search.bind(("127.0.0.1", first + PORT_STEP * worker))
        with socket.create_server(("127.0.0.1", first + PORT_STEP * worker)):
            pass
