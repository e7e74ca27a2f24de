"""The Dockerfile's command and health check, without a container: as written there, in the same environment."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import redis

from makoredis.base.config import FileConfig, NodeConfig
from makoredis.boot.setup.data_path import VOLUME, volume_or
from tests.cluster.processes import ROOT, Cluster, wait_for
from tools.ports import free_ports

DOCKERFILE = (ROOT / "Dockerfile").read_text(encoding="utf-8")


def check_health() -> int:
    found = re.search(r"^HEALTHCHECK .*CMD (\[.*\])$", DOCKERFILE, re.MULTILINE)
    assert found is not None
    program, *words = json.loads(found[1])
    assert program == "python"
    return subprocess.run([sys.executable, *words], cwd=ROOT, env=os.environ, check=False, timeout=10).returncode


@pytest.mark.parametrize("parameters", [{}, {"requirepass": "secret"}])
def test_the_health_check_finds_a_server_wherever_it_listens(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, parameters: dict[str, str]
) -> None:
    name, _, _ = re.findall(r"^ENV (\w+)(=)(.*)$", DOCKERFILE, re.MULTILINE)[0]
    monkeypatch.setenv(name, str(tmp_path / "address"))
    assert check_health() == 1, "nobody is there yet"
    with Cluster(tmp_path, 1, parameters=parameters) as cluster:
        node = cluster[1].start()
        while check_health():
            assert node.process is not None and node.process.poll() is None
        node.kill()
        assert check_health() == 1


@contextmanager
def docker_run(volume: Path, *arguments: object) -> Iterator[redis.Redis]:
    """Runs what the image runs with these arguments, with a folder for /data and on a free port of the loopback."""
    (port,) = free_ports(1)
    text = DOCKERFILE.replace("/data", str(volume)).replace("/tmp/makoredis-address", str(volume.parent / "address"))
    instructions = dict(re.findall(r"^(WORKDIR|ENTRYPOINT|CMD) (.*)$", text, re.MULTILINE))
    environment = {**os.environ, **dict(re.findall(r"^ENV (\w+)=(.*)$", text, re.MULTILINE)), "PYTHONPATH": str(ROOT)}
    words = [*json.loads(instructions["ENTRYPOINT"]), *map(str, arguments or json.loads(instructions["CMD"]))]
    command = [sys.executable, "-m", *words, "--bind", "127.0.0.1", "--port", str(port)]
    process = subprocess.Popen(command, cwd=instructions["WORKDIR"], env=environment)
    try:
        with redis.Redis(port=port, retry=None) as client:
            wait_for(lambda: process.poll() is not None or client.dbsize() >= 0, "the server is ready")
            yield client
    finally:
        process.kill()
        process.wait()


@pytest.fixture
def volume(tmp_path: Path) -> Path:
    (tmp_path / "volume/lost+found").mkdir(parents=True)
    return tmp_path / "volume"


def test_arguments_do_not_change_where_the_data_is(volume: Path) -> None:
    for starts, arguments in enumerate([["--maxmemory", "1gb"], [], ["--timeout", 5], [ROOT / "conf/single.yml"]], 1):
        with docker_run(volume, *arguments) as client:
            assert client.incr("starts") == starts
    assert not (volume / "makoredis-data").exists()


def test_data_below_the_volume_stays_in_use(volume: Path) -> None:
    """That is where the released image puts it when it is given arguments."""
    with docker_run(volume) as client:
        client.set("where", "volume")
    with docker_run(volume, "--dir", "makoredis-data") as client:
        client.set("where", "below")
    with docker_run(volume, "--maxmemory", "1gb") as client:
        assert client.get("where") == b"below"


@pytest.mark.parametrize(
    ("directory", "nodes", "other_file"),
    [("elsewhere", [], None), ("./makoredis-data", [NodeConfig("n1", 1)], None), ("./makoredis-data", [], "dump.rdb")],
)
def test_a_file_or_foreign_content_keeps_new_data_off_the_volume(
    volume: Path, monkeypatch: pytest.MonkeyPatch, directory: str, nodes: list[NodeConfig], other_file: str | None
) -> None:
    monkeypatch.chdir(volume)
    monkeypatch.setenv(VOLUME, str(volume))
    if other_file:
        (volume / other_file).touch()
    assert volume_or(directory, FileConfig(nodes=nodes)) == directory


def test_a_unix_socket_may_be_in_a_new_volume(volume: Path) -> None:
    with docker_run(volume, "--unixsocket", "s"), redis.Redis(unix_socket_path=str(volume / "s")) as client:
        assert client.ping()
    assert (volume / "identity.json").exists()
