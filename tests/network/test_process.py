"""What Redis's parameters say about the process: its socket file, its log, its pid file, its processors."""

import os
import stat
from pathlib import Path

import pytest
import redis

from makoredis.boot.ping import ADDRESS_FILE
from tests.conftest import ServerFactory
from tests.network.test_limits import wait_for
from tools.ports import free_ports


def test_a_socket_file(new_server: ServerFactory, tmp_path: Path) -> None:
    path = tmp_path / "socket"
    (port,) = free_ports(1)
    server = new_server(port=port, parameters={"unixsocket": path, "unixsocketperm": "700"}).start()
    client = redis.Redis(unix_socket_path=str(path))
    assert client.set("key", "value")
    assert server.client().get("key") == b"value"
    seen = client.client_info()
    assert (seen["addr"], seen["flags"]) == (f"{path}:0", "U")
    assert stat.S_IMODE(path.stat().st_mode) == 0o700
    server.kill()
    assert path.exists()
    server.start()
    assert redis.Redis(unix_socket_path=str(path)).get("key") == b"value"
    assert server.stop() == 0
    assert not path.exists()


def test_permissions_that_are_none(new_server: ServerFactory, tmp_path: Path) -> None:
    server = new_server(parameters={"unixsocket": tmp_path / "socket", "unixsocketperm": "rwx"})
    assert "unixsocketperm: 'rwx'" in server.start_refused()


def test_a_log_file_that_is_moved_away(new_server: ServerFactory, tmp_path: Path) -> None:
    path = tmp_path / "makoredis.log"
    server = new_server(parameters={"logfile": path})
    server.start(wait=False)
    wait_for(lambda: path.exists() and "ready on" in path.read_text("utf-8"), "it says that it is ready")
    path.rename(tmp_path / "old.log")
    assert server.stop() == 0
    assert "stopped" in path.read_text("utf-8")
    assert server.output() == ""


def test_a_log_of_warnings(new_server: ServerFactory) -> None:
    server = new_server().start()
    server.client().config_set("loglevel", "warning")
    assert server.stop() == 0
    assert "stopp" not in server.output()


def test_files_for_others_that_cannot_be_written(
    new_server: ServerFactory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The folder for one is often missing, and in a container no other may be written to."""
    monkeypatch.setenv(ADDRESS_FILE, str(tmp_path / "none" / "address"))
    server = new_server(parameters={"pidfile": str(tmp_path / "none" / "pid")}).start()
    assert server.client().ping()
    said = server.output()
    for name in ("address", "pid"):
        assert f"warning: {tmp_path / 'none' / name} cannot be written: No such file or directory" in said


def test_a_pid_file(new_server: ServerFactory, tmp_path: Path) -> None:
    path = tmp_path / "makoredis.pid"
    server = new_server(parameters={"pidfile": path}).start()
    wait_for(lambda: path.exists() and path.read_text("ascii").endswith("\n"), "it is written")
    assert int(path.read_text("ascii")) == server.pid
    assert server.stop() == 0
    assert not path.exists()


def test_processors(new_server: ServerFactory) -> None:
    first = min(os.sched_getaffinity(0))
    server = new_server(parameters={"server_cpulist": first}).start()
    wait_for(lambda: os.sched_getaffinity(server.pid) == {first}, "it runs there alone")
    text = new_server(parameters={"server_cpulist": "all"}).start_refused()
    assert "server_cpulist: 'all'" in text


def test_the_system_looks_after_silent_clients(new_server: ServerFactory) -> None:
    server = new_server(parameters={"tcp-keepalive": 100}).start()
    with server.connect() as connection:
        port = connection.getsockname()[1]
        connection.sendall(b"PING\r\n")
        assert connection.recv(100) == b"+PONG\r\n"
        # The timer of the server's end: /proc/net/tcp, column 6, kind 2 is keepalive.
        lines = [line.split() for line in Path("/proc/net/tcp").read_text("ascii").splitlines()]
        ends = (f"0100007F:{server.port:04X}", f"0100007F:{port:04X}")
        [timer] = [words[5] for words in lines if (words[1], words[2]) == ends]
        assert timer.startswith("02:")
