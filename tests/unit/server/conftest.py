"""A server without a process of its own."""

import select
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from makoredis.cluster.node import open_node
from makoredis.cluster.settings import NodeSettings
from makoredis.server.config.config import Config
from makoredis.server.config.parameters import ParameterTable
from makoredis.server.server import Server
from tests.unit.server.clients import start_up


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    table = ParameterTable()
    table.set_at_start("dir", str(tmp_path))
    table.set_at_start("durability", "memory")
    config = Config(table)
    server = Server(
        config, partial(open_node, tmp_path / "data", "memory", 16, config.data, lambda text: None, NodeSettings())
    )
    yield server
    server.saves_at_stop = False
    server.close()


@pytest.fixture
def server_with_shards(tmp_path: Path) -> Iterator[Server]:
    """One node with three shards, which has turns only when it is asked to."""
    config = Config()
    settings = NodeSettings(listen=("127.0.0.1", 0), tick_seconds=0.01, shards=3)
    server = Server(config, partial(open_node, tmp_path / "data", "sync", 16, config.data, lambda text: None, settings))
    server.reactor.epoll.register(server.node.disk_fd, select.EPOLLIN)
    assert server.node.shards is not None
    shards = server.node.shards
    start_up(server, lambda: all(map(shards.serving, shards.slots.shards)) and not shards.coordinator.liveness.silent)
    yield server
    server.close()
