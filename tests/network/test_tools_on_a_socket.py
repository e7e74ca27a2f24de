"""Every tool reaches a server that has a Unix socket and no port."""

import os
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

import pytest
import redis

from makobench.options import parser as makobench_parser
from makobench.target import from_urls
from makoredis.admin.tools import rdb_tool
from makoredis.boot import ping
from tests.cluster.archiving import ctl
from tests.cluster.processes import ROOT, wait_for
from tests.forked_process import MAKOCTL, start_forked


def stop(process):
    process.kill()
    process.wait()


@pytest.fixture(scope="module")
def socket_path():
    """The folder is not pytest's, because a socket's path has at most 107 bytes."""
    with tempfile.TemporaryDirectory() as name, ExitStack() as stack:
        folder, path = Path(name), f"{name}/a socket"
        (folder / "redis.conf").write_text(f'port 0\nunixsocket "{path}"\ndir {folder}\n')
        environment = os.environ | {ping.ADDRESS_FILE: f"{name}/address"}
        command = [sys.executable, "-m", "makoredis", folder / "redis.conf"]
        log = stack.enter_context((folder / "log").open("wb"))
        stack.callback(stop, subprocess.Popen(command, cwd=ROOT, env=environment, stdout=log, stderr=log))
        wait_for(lambda: "ready on" in (folder / "log").read_text(), "the server is ready")
        yield path


@pytest.fixture
def client(socket_path):
    with redis.Redis(unix_socket_path=socket_path) as client:
        client.flushall()
        client.set("key", "value")
        yield client


def test_makoctl(socket_path, client, tmp_path):
    assert ctl("-s", socket_path, "-p", 1, "status")["health"]["verdict"] == "healthy"
    assert ctl("--socket", socket_path, "each", "PING")["answers"] == {"1": "PONG"}
    ctl("backup", tmp_path / "backup", "-s", socket_path)
    client.flushall()
    assert ctl("-s", socket_path, "restore", tmp_path / "backup")["keys"] == 1
    assert client.get("key") == b"value"


def test_a_missing_socket_is_named():
    assert ctl("-s", "/missing", "--timeout", 0, "status", status=1)["error"] == "/missing: No such file or directory"


def test_export_and_import(socket_path, client, tmp_path):
    assert rdb_tool.main(["export", str(tmp_path / "dump.rdb"), "-s", socket_path]) == 0
    client.flushall()
    assert rdb_tool.main(["import", str(tmp_path / "dump.rdb"), "-s", socket_path]) == 0
    assert client.get("key") == b"value"


def test_the_feed_and_the_archiver(socket_path, client, tmp_path):
    for words, expected in (["changes", "--snapshot"], '"value"'), (["archive", f"{tmp_path}/a"], "full backup as of"):
        log = tmp_path / words[0]
        with ExitStack() as stack:
            stack.callback(stop, start_forked(["-s", socket_path, *words], log, program=MAKOCTL))
            wait_for(lambda: expected in log.read_text(), "the tool has the data")  # noqa: B023


def test_follow_from_a_socket(socket_path, client, new_server, tmp_path):
    standby = new_server(settings={"disk_ballast_bytes": 0}).start()
    for expected in ("copied the keys", "resumed at"):
        log = tmp_path / expected
        with ExitStack() as stack:
            stack.callback(stop, start_forked(["follow", socket_path, "--port", str(standby.port)], log))
            wait_for(lambda: expected in log.read_text(), "it follows")  # noqa: B023
            client.set("key", expected)
            wait_for(lambda: standby.client().get("key") == client.get("key"), "the write arrives")


def test_the_health_check_and_makobench(socket_path, monkeypatch):
    monkeypatch.setenv(ping.ADDRESS_FILE, str(Path(socket_path).with_name("address")))
    assert ping.main() == 0
    urls = makobench_parser().parse_args(["run", "app", "-s", socket_path]).url
    assert from_urls(urls, is_cluster=False).client().ping()
