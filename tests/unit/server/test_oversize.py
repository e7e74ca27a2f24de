"""A standalone node goes on when its log refuses an entry."""

import select
import socket
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from makoredis.cluster.node import open_node
from makoredis.cluster.settings import NodeSettings
from makoredis.consensus.core import Limits
from makoredis.server.config.config import Config
from makoredis.server.server import Server
from resp.encode import encode_command


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    config = Config()
    server = Server(
        config, partial(open_node, tmp_path / "data", "sync", 16, config.data, lambda text: None, NodeSettings())
    )
    server.reactor.epoll.register(server.node.disk_fd, select.EPOLLIN)
    for core in server.node.cores().values():
        core.state.limits = Limits(entry_bytes_max=10_000)
    yield server
    server.close()


def connect(server: Server) -> socket.socket:
    ours, theirs = socket.socketpair()
    ours.settimeout(0.01)
    theirs.setblocking(False)
    server.reactor.doors.admit(theirs, "")
    return ours


def send(client: socket.socket, *requests: list[bytes]) -> None:
    client.sendall(b"".join(map(encode_command, requests)))


def receive(server: Server, client: socket.socket, end: bytes) -> bytes:
    """All that comes up to an end; with none, until the connection is closed."""
    received = b""
    for _ in range(1000):
        server.reactor.turn(0.001)
        server.begin_turn()
        server.tick()
        server.end_turn()
        server.reactor.flush()
        try:
            data = client.recv(1 << 16)
        except TimeoutError:
            continue
        received += data
        if not data or (end and received.endswith(end)):
            return received
    raise AssertionError(f"only {received!r}")


TOO_LARGE = b"-ERR this transaction is too large for one log entry; nothing was written. Split it up\r\n"
LARGE = [[b"MULTI"], *([b"SET", b"large:%d" % number, bytes(1000)] for number in range(12)), [b"EXEC"]]


def test_who_writes_too_much_is_told_and_the_node_goes_on(server: Server) -> None:
    bad, good = connect(server), connect(server)
    send(bad, [b"SET", b"k", b"before"])
    assert receive(server, bad, b"\r\n") == b"+OK\r\n"
    send(good, [b"SET", b"k", b"beside"])
    send(bad, *LARGE)
    assert receive(server, bad, TOO_LARGE).endswith(TOO_LARGE)
    assert receive(server, good, b"\r\n") == b"+OK\r\n"
    again = connect(server)
    send(again, [b"GET", b"k"], [b"EXISTS", b"large:0"], [b"SET", b"k", b"behind"])
    assert receive(server, again, b"+OK\r\n") == b"$6\r\nbeside\r\n:0\r\n+OK\r\n"
    send(again, *LARGE, [b"PING"])
    assert receive(server, again, b"+PONG\r\n").endswith(TOO_LARGE + b"+PONG\r\n")
