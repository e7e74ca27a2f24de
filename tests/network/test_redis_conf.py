"""Started as redis-server is: by a redis.conf and options, in the background."""

import os
import signal
import subprocess
from pathlib import Path

import pytest
import redis

from tests.conftest import ServerFactory
from tests.network.test_limits import wait_for
from tools.ports import free_ports
from tools.server_command import server_command


def start(*words: str) -> subprocess.CompletedProcess[str]:
    """Returns when the server is ready, or has said why it is not."""
    return subprocess.run([*server_command(), *words], capture_output=True, text=True, timeout=60, check=False)


def test_a_redis_conf_in_the_background(tmp_path: Path) -> None:
    port, pid_file, conf = free_ports(1)[0], tmp_path / "pid", tmp_path / "redis.conf"
    conf.write_text(f"""\
daemonize yes
pidfile {pid_file}
port {port}
dir {tmp_path}
requirepass "a b"
user alice on >pw ~* +@all
""")
    done = start(str(conf), "--maxmemory", "100mb")
    assert done.returncode == 0 and f"ready on 127.0.0.1:{port}" in done.stdout, done
    pid = int(pid_file.read_text())
    try:
        client = redis.Redis(port=port, username="alice", password="pw", decode_responses=True)
        assert client.config_get("maxmemory") == {"maxmemory": "104857600"}
        again = start(str(conf))
        assert again.returncode == 1 and f"in use by another makoredis (process {pid})" in again.stderr
        client.set("key", "value")
        client.acl_setuser("alice", enabled=True, passwords=["+changed"])
        client.config_rewrite()
        assert (tmp_path / "makoredis-data").is_dir()
        os.kill(pid, signal.SIGKILL)
        wait_for(lambda: not _listens(port), "it is gone")
        assert start(str(conf)).returncode == 0
        pid = int(pid_file.read_text())
        client = redis.Redis(port=port, username="alice", password="changed", decode_responses=True)
        assert client.get("key") == "value"
        assert client.config_get("maxmemory") == {"maxmemory": "104857600"}
        with pytest.raises(redis.AuthenticationError):
            redis.Redis(port=port, retry=None).ping()
    finally:
        os.kill(pid, signal.SIGKILL)


def _listens(port: int) -> bool:
    try:
        redis.Redis(port=port, password="a b", retry=None).ping()
    except redis.ConnectionError:
        return False
    return True


def test_renamed_commands(new_server: ServerFactory) -> None:
    names = {"FLUSHALL": "", "config": "secret", "GET": "fetch"}
    words = [word for pair in names.items() for word in ("--rename-command", *pair)]
    server = new_server(arguments=words).start()
    client = server.client()
    for gone in ("FLUSHALL", "flushall", "FlushAll", "CONFIG GET port", "GET a"):
        with pytest.raises(redis.ResponseError, match="unknown command"):
            client.execute_command(*gone.split())
    client.set("a", 1)
    with server.connect() as raw:
        raw.sendall(b"*1\r\n$0\r\n\r\n")
        assert raw.recv(100).startswith(b"-ERR unknown command ''")
    assert client.execute_command("Fetch", "a") == client.eval("return redis.call('fetch', 'a')", 0) == b"1"
    assert client.execute_command("SECRET", "SET", "timeout", "5") == b"OK"
    for gone in ("flushall", "FLUSHALL", "Get"):
        with pytest.raises(redis.ResponseError, match="Unknown Redis command called from script"):
            client.eval(f"return redis.call('{gone}', 'a')", 0)
