"""Starts one real redis-server for all differential tests.

DIFFERENTIAL_EXAMPLES=2000 in the environment makes the random ones longer. DIFFERENTIAL_SHARDS=3 has all of them talk
to a server with so many shards, through the network; DIFFERENTIAL_NODES=3 to a follower of so many nodes,
which lacks shards with DIFFERENTIAL_REPLICATION_FACTOR=2. DIFFERENTIAL_COLD_VALUES=1 has the server drop all values
from memory before each request.
"""

import os
import re
import shutil
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from inspect import signature
from pathlib import Path

import pytest
import redis
from hypothesis import HealthCheck, settings

from tests.cluster.processes import ServerProcess
from tests.compat.differences import reason_against
from tests.compat.harness import Differential, InProcessSide, NetworkSide
from tests.differential_cluster import NODES, PACKS_KEYS, PARAMETERS, SHARDS, follower_port
from tools.ports import free_ports
from tools.server_command import server_command

settings.register_profile(
    "differential",
    deadline=None,
    derandomize="DIFFERENTIAL_EXAMPLES" not in os.environ,
    max_examples=int(os.environ.get("DIFFERENTIAL_EXAMPLES", "60")),
    # One server for all examples is the point: every sequence starts by emptying it.
    suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow],
)
settings.load_profile("differential")

_START_TIMEOUT_S = 20
_ON_THE_DEPLOYMENT = frozenset(("makoredis_server", "makoredis_process", "differential"))
_CLUSTER = """
cluster: differential
nodes: {{n1: {{id: 1, host: 127.0.0.1, port: {port}, peer_port: {peer_port}, dir: {folder}}}}}
shards: {shards}
"""


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """A test that starts only servers of its own does the same with any deployment, so the default run suffices."""
    if NODES > 1 or SHARDS > 1:
        repeated = {item for item in items if item.path.parent == Path(__file__).parent and not _uses_deployment(item)}
        config.hook.pytest_deselected(items=list(repeated))
        items[:] = [item for item in items if item not in repeated]


def _uses_deployment(item: pytest.Function) -> bool:
    """A test that takes `request` may choose any fixture."""
    return not _ON_THE_DEPLOYMENT.isdisjoint(item.fixturenames) or "request" in signature(item.function).parameters


def pytest_runtest_setup(item: pytest.Item) -> None:
    reason = reason_against(f"{item.path.name}::{item.name}", NODES, SHARDS, is_cold=bool(PARAMETERS))
    if reason is not None:
        pytest.skip(reason)


def connect(path: Path) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX)
    connection.connect(str(path))
    return connection


@pytest.fixture(scope="session")
def redis_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The socket of a real redis-server that keeps nothing on disk."""
    program = shutil.which("redis-server")
    if program is None:
        pytest.skip("no redis-server on the PATH: the differential tests are left out")
    folder = tmp_path_factory.mktemp("redis")
    path = folder / "redis.sock"
    options = f"--port 0 --unixsocket {path} --save '' --appendonly no --dir {folder} --enable-debug-command yes"
    process = subprocess.Popen([program, *options.replace("''", "").split(" ")], stdout=subprocess.DEVNULL)
    try:
        _wait_for(path, process)
        yield path
    finally:
        process.terminate()
        process.wait()


def _wait_for(path: Path, process: "subprocess.Popen[bytes]") -> None:
    deadline = time.monotonic() + _START_TIMEOUT_S
    while True:
        assert process.poll() is None, "redis-server did not start"
        try:
            connect(path).close()
            return
        except OSError:
            assert time.monotonic() < deadline, "redis-server does not answer"
            time.sleep(0.02)


@dataclass
class RunningServer:
    """A makoredis process of this session."""

    port: int

    def connect(self) -> socket.socket:
        return socket.create_connection(("127.0.0.1", self.port), _START_TIMEOUT_S)


_READY = re.compile(rb"ready on 127\.0\.0\.1:([0-9]+)")


@contextmanager
def _makoredis(folder: Path) -> Iterator[RunningServer]:
    """Starts makoredis on a free port with an empty data folder, and ends it."""
    if NODES > 1:
        with follower_port(folder, durability="interval") as port:
            yield RunningServer(port)
        return
    options = ["--port", "0", "--dir", str(folder), "--durability", "memory"]
    if SHARDS > 1:
        file = folder / "cluster.yml"
        port, peer_port = free_ports(2)
        file.write_text(_CLUSTER.format(port=port, peer_port=peer_port, folder=folder / "n1", shards=SHARDS))
        options = ["--config", str(file), "--node", "n1"]
    if PACKS_KEYS:
        options += ["--unpacked-keys", "0"]
    if PARAMETERS:  # only a value in a checkpoint can be dropped
        options += ["--durability", "interval", "--cold-values", "always"]
    process = subprocess.Popen([*server_command(), *options], stdout=subprocess.PIPE)
    try:
        assert process.stdout is not None
        line = process.stdout.readline()
        ready = _READY.search(line)
        assert ready, f"makoredis did not start: {line!r}"
        yield RunningServer(int(ready[1]))
    finally:
        process.terminate()
        process.wait()


@pytest.fixture(scope="session")
def makoredis_process(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningServer]:
    """makoredis itself, in a process of its own."""
    with _makoredis(tmp_path_factory.mktemp("makoredis")) as server:
        yield server


class ColdSide(NetworkSide):
    """Lets the checkpoint of each request end before the next one."""

    def __init__(self, connect: Callable[[], socket.socket]) -> None:
        super().__init__(connect)
        self._other = NetworkSide(connect)

    def execute(self, argv: list[bytes]) -> bytes:
        reply = super().execute(argv)
        for _ in range(100):
            if b"rdb_bgsave_in_progress:0" in self._other.execute([b"INFO", b"persistence"]):
                break
        return reply

    def close(self) -> None:
        super().close()
        self._other.close()


@pytest.fixture
def network_differential(redis_server: Path, makoredis_process: RunningServer) -> Iterator[Differential]:
    """The makoredis process against the real server: slower than `differential`, but the whole way."""
    ours = (ColdSide if PARAMETERS else NetworkSide)(makoredis_process.connect)
    theirs = NetworkSide(lambda: connect(redis_server))
    yield Differential(ours, theirs)
    ours.close()
    theirs.close()


@pytest.fixture
def differential(request: pytest.FixtureRequest, redis_server: Path) -> Iterator[Differential]:
    """Our commands in process against the real server."""
    if SHARDS > 1 or NODES > 1 or PARAMETERS:
        yield request.getfixturevalue("network_differential")
        return
    theirs = NetworkSide(lambda: connect(redis_server))
    yield Differential(InProcessSide(), theirs)
    theirs.close()


@pytest.fixture(params=[2, 3], ids=["resp2", "resp3"])
def client(makoredis_server: ServerProcess, request: pytest.FixtureRequest) -> Iterator[redis.Redis]:
    """redis-py, in either protocol, on an empty server."""
    connection = redis.Redis(
        port=makoredis_server.port, protocol=request.param, decode_responses=True, socket_timeout=60
    )
    connection.flushall()
    yield connection
    connection.close()
