"""Fixtures that give an application's tests a real server or cluster (docs/library.md).

pytest finds this module by the package's entry point, in every test run, so it imports the library only in a fixture.
"""

import json
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from makoredis.library import Database

HOST = "127.0.0.1"


@pytest.fixture
def makoredis_db(tmp_path_factory: pytest.TempPathFactory) -> "Iterator[Database]":
    """An empty makoredis server for this test. `.redis()` is a client, and `.url` is its address."""
    with ExitStack() as stack:
        yield _open_nodes(stack, tmp_path_factory.mktemp("makoredis"), 1)[0]


@pytest.fixture
def makoredis_cluster(tmp_path_factory: pytest.TempPathFactory) -> "Iterator[list[Database]]":
    """The three nodes of an empty makoredis cluster with three shards. Closing one of them takes it down."""
    with ExitStack() as stack:
        yield _open_nodes(stack, tmp_path_factory.mktemp("makoredis"), 3)


def _open_nodes(stack: ExitStack, folder: Path, count: int) -> "list[Database]":
    """Opens a cluster with as many shards as nodes, and waits until all shards have leaders."""
    from makoredis import library

    config = folder / "config.yml"
    with ExitStack() as ports:
        nodes = {
            f"n{id}": {"port": _reserve(ports), "peer_port": _reserve(ports), "dir": str(folder / f"n{id}")}
            for id in range(1, count + 1)
        }
        settings = {"nodes": nodes, "shards": count, "disk_ballast_bytes": 0, "disk_free_bytes_min": 0}
        config.write_text(json.dumps(settings, ensure_ascii=False), encoding="utf-8")
        opened = [stack.enter_context(library.open(config=config, node=name)) for name in nodes]
    for db in opened:
        db.redis().dbsize()
    return opened


def _reserve(ports: ExitStack) -> int:
    """A free port. While this socket is bound, the kernel hands it to nobody else, but a node can listen on it."""
    sock = ports.enter_context(socket.socket())
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    sock.bind((HOST, 0))
    port: int = sock.getsockname()[1]
    return port
