"""A start that takes a while says how far it is, and holds little of its log."""

import re
import select
import socket
import tracemalloc
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

from makoredis.cluster import node
from makoredis.cluster.hosting import replay
from makoredis.cluster.settings import NodeSettings
from makoredis.cluster.stored import loading
from makoredis.server.config.config import Config
from makoredis.server.config.parameters import ParameterTable
from makoredis.server.server import Server
from resp.encode import encode_command

KEYS = 40
VALUE = b"x" * (1 << 20)


def start(path: Path, said: list[str], durability: str = "interval", shards: int = 1) -> Server:
    config, settings = Config(ParameterTable()), NodeSettings(shards=shards)
    return Server(config, partial(node.open_node, path, durability, 16, config.data, said.append, settings))


def fill(server: Server, name: bytes = b"key%d", key_count: int = KEYS) -> None:
    """Writes, and waits until all of it is in the log."""
    client, theirs = socket.socketpair()
    theirs.setblocking(False)
    server.reactor.doors.admit(theirs, "")
    if server.node.disk_fd is not None:
        server.reactor.epoll.register(server.node.disk_fd, select.EPOLLIN)
    with client:
        client.settimeout(0.001)
        for number in range(KEYS):
            request = memoryview(encode_command((b"SET", name % (number % key_count), VALUE)))
            while request:
                with suppress(TimeoutError):
                    request = request[client.send(request) :]
                server.reactor.turn(0)
        replies = b""
        while len(replies) < KEYS * len(b"+OK\r\n"):
            server.reactor.turn(0)
            with suppress(TimeoutError):
                replies += client.recv(1000)


def test_a_long_replay_says_how_far_it_is(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replay, "PROGRESS_SECONDS", 0.0)
    server = start(tmp_path / "data", [])
    fill(server)
    server.close()
    said: list[str] = []
    server = start(tmp_path / "data", said)
    assert server.node.spaces()[0].databases[0].size == KEYS
    server.close()
    found = [re.fullmatch(r"replaying the log: entry ([\d,]+) of ([\d,]+)", line) for line in said]
    assert found and all(found), said
    assert any(match is not None and 0 < int(match[1]) < int(match[2]) for match in found), said


@pytest.mark.sample(2)
@pytest.mark.parametrize(("shards", "name"), [(1, b"key%d"), (3, b"key%d"), (3, b"{one}%d")])
def test_a_replay_holds_a_window_of_the_log(tmp_path: Path, shards: int, name: bytes) -> None:
    server = start(tmp_path / "data", [], shards=shards)
    fill(server, name, key_count=4)
    server.close()
    tracemalloc.start()
    try:
        server = start(tmp_path / "data", [], shards=shards)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert sum(space.key_count() for space in server.node.spaces()) == 4
    server.close()
    assert peak < KEYS * len(VALUE) // 2


def test_a_long_load_says_how_far_it_is(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loading, "PROGRESS_SECONDS", 0.0)
    server = start(tmp_path / "data", [], "memory")  # which writes a checkpoint when it stops
    fill(server)
    server.close()
    said: list[str] = []
    start(tmp_path / "data", said, "memory").close()
    assert any(re.fullmatch(r"loading the checkpoint: [\d,]+ keys", line) for line in said), said
