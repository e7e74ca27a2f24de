"""All nodes of a file started by one command, and stopped by one Ctrl-C."""

import re
import signal
import socket
import subprocess
from pathlib import Path

import pytest
import redis
import yaml

from tests.cluster.processes import ROOT, Cluster, wait_for
from tools.server_command import server_command

TIME = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z"


def _launch(cluster: Cluster, log: Path) -> "subprocess.Popen[bytes]":
    with log.open("wb") as output:
        return subprocess.Popen(
            [*server_command(), "--config", str(cluster[1].config)],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            cwd=ROOT,
        )


def _wait_until_all_are_ready(cluster: Cluster, log: Path) -> None:
    client = redis.Redis(port=cluster[2].port, socket_timeout=40)
    wait_for(lambda: client.set("x", "1"), "the cluster takes a write")
    wait_for(lambda: len(re.findall("ready on", log.read_text())) == 3, "all nodes are ready")


def test_one_command_starts_and_stops_all_nodes(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    log = tmp_path / "launcher.log"
    launcher = _launch(cluster, log)
    try:
        _wait_until_all_are_ready(cluster, log)
        launcher.send_signal(signal.SIGINT)
        assert launcher.wait(60) == 0
    finally:
        launcher.kill()
    text = log.read_text()
    for node in cluster.nodes:
        for said in ("info: makoredis .*ready on .*", "info: SIGTERM: stopping", "info: stopped"):
            assert re.search(rf"^{node} \| {TIME} {said}$", text, re.MULTILINE), text
        assert re.search(rf"^{node} \| {TIME} info: exited with status 0$", text, re.MULTILINE)
    assert "Traceback" not in text


def test_a_stop_while_the_nodes_are_starting_is_no_failure(tmp_path: Path) -> None:
    log = tmp_path / "launcher.log"
    launcher = _launch(Cluster(tmp_path), log)
    threads = Path(f"/proc/{launcher.pid}/task")
    try:
        wait_for(
            lambda: sum(len(each.read_text().split()) for each in threads.glob("*/children")) == 3,
            "all nodes are started",
        )
        launcher.send_signal(signal.SIGINT)
        assert launcher.wait(60) == 0
    finally:
        launcher.kill()
    text = log.read_text()
    assert len(re.findall(rf"^n\d \| {TIME} info: exited before it was ready$", text, re.MULTILINE)) == 3, text
    assert "warning" not in text and "Traceback" not in text


@pytest.mark.long
def test_nodes_stop_when_their_launcher_is_killed(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    log = tmp_path / "launcher.log"
    launcher = _launch(cluster, log)
    try:
        _wait_until_all_are_ready(cluster, log)
    finally:
        launcher.kill()
    launcher.wait()
    for port in [node.port for node in cluster.nodes]:
        wait_for(lambda port=port: _is_free(port), f"port {port} is free")  # type: ignore[misc]


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) != 0


@pytest.mark.parametrize("key", ["port", "peer_port"])
def test_a_port_that_is_taken_is_named(tmp_path: Path, key: str) -> None:
    config = Cluster(tmp_path)[1].config
    port = yaml.safe_load(config.read_text(encoding="utf-8"))["nodes"]["n1"][key]
    with socket.create_server(("127.0.0.1", port)):
        refused = subprocess.run(
            [*server_command(), "--config", str(config), "--node", "n1"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            cwd=ROOT,
            timeout=60,
        )
    assert refused.returncode == 1
    assert re.fullmatch(rf"makoredis: cannot listen .*port {port}: Address already in use\n", refused.stderr)


def test_the_end_of_standard_input_stops_all_nodes(tmp_path: Path) -> None:
    words = [*server_command(), "--config", str(Cluster(tmp_path)[1].config), "--stop-with-stdin"]
    done = subprocess.run(words, input=b"", capture_output=True, cwd=ROOT, timeout=60, check=True)
    assert done.stdout.count(b" exited ") == 3
