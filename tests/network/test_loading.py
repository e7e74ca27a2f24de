"""A node answers from its first moment: while it loads its data, and while its own name does not resolve yet."""

import os
import socket
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import redis

from makoredis.admin.ctl import makoctl
from makoredis.admin.tools import rdb_tool
from tests.certificates import Authority
from tests.cluster.processes import ROOT, wait_for
from tools.ports import free_ports

SLOW_LOAD = """
from makoredis.boot.start import serving
open_node = serving.open_node
def slowly(directory, durability, databases, config, progress, settings, *others):
    progress("loading the checkpoint: 4,096 keys")
    sys.stdin.readline()
    return open_node(directory, durability, databases, config, progress, settings, *others)
serving.open_node = slowly
"""
LATE_NAME = """
import select, socket
getaddrinfo = socket.getaddrinfo
def late(host, *arguments, **options):
    if host == "pod.test" and not select.select([0], [], [], 0)[0]:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
    return getaddrinfo("127.0.0.1" if host == "pod.test" else host, *arguments, **options)
socket.getaddrinfo = late
"""


class HeldNode:
    """A node whose start does not get past a point until `release`."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.port, self.http_port = free_ports(2)

    def start(self, patch: str, *words: str) -> None:
        script = f"import sys\nfrom makoredis import command_line\n{patch}\nsys.exit(command_line.main())"
        ports = ["--port", str(self.port), "--http-port", str(self.http_port), "--dir", str(self.folder / "data")]
        environment = {**os.environ, "MAKOREDIS_ADDRESS_FILE": str(self.folder / "address")}
        with (self.folder / "log").open("wb") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-c", script, *ports, *words],
                cwd=ROOT,
                env=environment,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
            )

    def wait_for_line(self, text: str) -> None:
        wait_for(lambda: text in (self.folder / "log").read_text() or self.process.poll() is not None, text)
        assert self.process.poll() is None, (self.folder / "log").read_text()

    def release(self) -> None:
        self.process.stdin.close()
        self.wait_for_line("ready on")

    def get(self, path: str) -> tuple[int, str]:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            answer = opener.open(f"http://127.0.0.1:{self.http_port}{path}", timeout=30)
        except urllib.error.HTTPError as error:
            answer = error
        with answer:
            return answer.status, answer.read().decode()

    def connect(self) -> socket.socket:
        return socket.create_connection(("127.0.0.1", self.port), 30)


@pytest.fixture
def node(tmp_path: Path) -> Iterator[HeldNode]:
    held = HeldNode(tmp_path)
    yield held
    held.process.kill()
    held.process.wait()
    held.process.stdin.close()


def ask(sock: socket.socket, request: bytes) -> bytes:
    sock.sendall(request + b"\r\n")
    return sock.recv(4096)


def test_every_port_answers_while_the_data_is_loaded(node: HeldNode, authority: Authority, tmp_path: Path) -> None:
    (tls_port,) = free_ports(1)
    tls = [word for name, value in authority.parameters().items() for word in (f"--{name}", value)]
    (tmp_path / "address").write_text(f"127.0.0.1 {node.port} plain\n")
    node.start(SLOW_LOAD, *tls, "--tls-port", str(tls_port), "--unixsocket", str(tmp_path / "s"))
    node.wait_for_line("4,096 keys")
    assert node.get("/live") == (200, "live\n")
    assert node.get("/ready") == (503, "loading: loading the checkpoint: 4,096 keys\n")
    assert (tmp_path / "address").read_text() == "", "the container's health check would pass"
    with_tls = authority.client_options()
    clients: list[Callable[[], redis.Redis]] = [
        lambda: redis.Redis("127.0.0.1", node.port, retry=None),
        lambda: redis.Redis("127.0.0.1", tls_port, retry=None, **with_tls),
        lambda: redis.Redis(unix_socket_path=str(tmp_path / "s"), retry=None),
    ]
    for client in clients:
        with pytest.raises(redis.BusyLoadingError), client() as connected:
            connected.set("k", "v")
    with node.connect() as polling, node.connect() as selecting, node.connect() as in_transaction:
        assert ask(polling, b"GET k") == b"-LOADING Redis is loading the dataset in memory\r\n"
        assert b"\r\nloading:1\r\n" in ask(polling, b"info")
        assert ask(selecting, b"SELECT 3") == b"+OK\r\n"
        assert ask(in_transaction, b"MULTI").startswith(b"-LOADING")
        node.release()
        assert ask(polling, b"GET k") == b"$-1\r\n"
        assert b" db=3 " in ask(selecting, b"CLIENT INFO")
        assert in_transaction.recv(1) == b""
    assert node.get("/ready") == (200, "ready\n")
    for client in clients:
        with client() as connected:
            assert connected.set("k", "v")


def test_a_connection_from_the_time_of_loading_needs_the_password(node: HeldNode) -> None:
    node.start(SLOW_LOAD, "--requirepass", "secret")
    node.wait_for_line("4,096 keys")
    with node.connect() as early:
        assert ask(early, b"PING").startswith(b"-LOADING")
        node.release()
        assert ask(early, b"GET k").startswith(b"-NOAUTH")


def test_the_handshake_is_accepted_and_waiters_wait(node: HeldNode) -> None:
    node.start(SLOW_LOAD, "--requirepass", "secret", "--request-timeout-ms", "600000")
    node.wait_for_line("4,096 keys")
    with node.connect() as worker, node.connect() as listener, node.connect() as wrong, node.connect() as gone:
        wrong.sendall(b"AUTH wrong\r\n")
        assert ask(gone, b"AUTH secret\r\nBLPOP q 0") == b"+OK\r\n"
        gone.close()
        for line in (b"AUTH secret", b"CLIENT SETINFO lib-name x", b"CLIENT SETNAME w\r\nBLPOP q 0"):
            assert ask(worker, line) == b"+OK\r\n"
        assert ask(listener, b"HELLO 3 AUTH default secret\r\nSUBSCRIBE c").startswith(b"%7\r\n")
        node.release()
        assert wrong.recv(100).startswith(b"-WRONGPASS")
        assert listener.recv(100) == b">3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n"
        assert ask(listener, b"RPUSH q job") == b":1\r\n"
        assert worker.recv(100).endswith(b"job\r\n") and ask(worker, b"CLIENT GETNAME") == b"$1\r\nw\r\n"


def test_a_stored_user_logs_in_and_no_wait_lasts_for_ever(node: HeldNode) -> None:
    node.start("")
    node.release()
    with node.connect() as admin:
        assert ask(admin, b"ACL SETUSER u on >p +get") == b"+OK\r\n"
    node.process.kill()
    node.process.wait()
    node.start(SLOW_LOAD, "--request-timeout-ms", "200")
    node.wait_for_line("4,096 keys")
    with node.connect() as denied, node.connect() as worker:
        assert ask(denied, b"AUTH u p") == ask(denied, b"SELECT 1") == b"+OK\r\n"
        assert ask(worker, b"XREAD STREAMS s 0").startswith(b"-LOADING")
        assert ask(worker, b"XREAD BLOCK 0 STREAMS s 0") == b""
        node.release()
        assert denied.recv(1) == b"", "it may not select a database"


def test_makoctl_waits_for_a_node_that_loads(node: HeldNode, monkeypatch: pytest.MonkeyPatch) -> None:
    node.start(SLOW_LOAD)
    node.wait_for_line("4,096 keys")
    reasons = []
    monkeypatch.setattr(makoctl.Client, "_tell", lambda _, reason: (reasons.append(reason), node.release()))
    assert makoctl.main(["--port", str(node.port), "--timeout", "60", "status"]) == 0
    assert reasons[0] == "the node is loading its data"


@pytest.mark.parametrize("action", ["backup", "export"])
def test_a_backup_waits_for_a_node_that_restarts(
    node: HeldNode, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, action: str
) -> None:
    reasons: list[str] = []

    def advance(_: object, reason: str) -> None:
        if not reasons:
            node.start(SLOW_LOAD)
            node.wait_for_line("4,096 keys")
        elif "loading" in reason and reason not in reasons:
            node.release()
        reasons.append(reason)

    monkeypatch.setattr(makoctl.Client, "_tell", advance)
    main = makoctl.main if action == "backup" else rdb_tool.main
    assert main([action, str(tmp_path / "file"), "-p", str(node.port), "--timeout", "60"]) == 0
    assert reasons[0] == "Connection refused" and "the node is loading its data" in reasons
    assert (tmp_path / "file").stat().st_size


def test_a_backup_gives_up_on_a_node_that_stays_down(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (port,) = free_ports(1)
    assert makoctl.main(["backup", str(tmp_path / "file"), "-p", str(port), "--timeout", "0.3"]) == 1
    assert capsys.readouterr().err == f"makoctl: no server at 127.0.0.1:{port}: Connection refused\n"
    assert not list(tmp_path.iterdir())


def test_backups_and_restores_wait_for_a_closed_port_only_with_a_timeout(
    node: HeldNode, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = str(tmp_path / "file")
    node.start(SLOW_LOAD)
    node.wait_for_line("4,096 keys")
    node.release()
    assert makoctl.main(["backup", file, "-p", str(node.port), "--timeout", "60"]) == 0
    (port,) = free_ports(1)
    reasons: list[str] = []
    monkeypatch.setattr(makoctl.Client, "_tell", lambda _, reason: reasons.append(reason))
    for words in (["backup", file], ["restore", file], ["full-backup"]):
        for timeout in ([], ["--timeout", "1"]):
            reasons.clear()
            began = time.monotonic()
            assert makoctl.main([*timeout, *words, "-p", str(port)]) == 1
            assert f"no server at 127.0.0.1:{port}: Connection refused" in capsys.readouterr().err
            assert bool(reasons) == bool(timeout) and time.monotonic() - began < 60


@pytest.mark.parametrize("bind", ["pod.test", "127.0.0.1"], ids=["clients and peers", "peers"])
def test_a_node_waits_for_its_own_name(node: HeldNode, tmp_path: Path, bind: str) -> None:
    file = tmp_path / "pod.yml"
    file.write_text(f"shards: 2\nnodes: {{n1: {{host: pod.test, peer_port: {free_ports(1)[0]}}}}}\n")
    node.start(LATE_NAME, "--config", str(file), "--bind", bind, "--masterauth", "secret")
    node.wait_for_line("for this node's name 'pod.test': Name or service not known")
    if bind != "pod.test":
        assert node.get("/live")[0] == 200
        assert "pod.test" in node.get("/ready")[1]
    node.release()
    with node.connect() as client:
        assert ask(client, b"SET k v") == b"+OK\r\n"
