"""No port opens unasked, and no secret shows in the process list."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
import redis

from makoredis.base.process_list import without_secrets
from tests.certificates import Authority
from tests.cluster.processes import ROOT, Command, wait_for
from tools.ports import free_ports


def tcp_ports(pid):
    """Returns the ports on which a process listens."""
    links = {os.path.realpath(each).rpartition("/")[2] for each in Path(f"/proc/{pid}/fd").iterdir()}
    rows = [line.split() for line in Path(f"/proc/{pid}/net/tcp").read_text().splitlines()[1:]]
    return sorted(int(row[1][-4:], 16) for row in rows if row[3] == "0A" and f"socket:[{row[9]}]" in links)


def test_port_0_closes_the_port_for_good(new_server, tmp_path):
    plain, with_tls = free_ports(2)
    server = new_server(
        parameters={**Authority(tmp_path / "ca").parameters(), "tls-port": with_tls}, port=plain
    ).start()
    client = server.client()
    for name, value, ports in (
        ("port", 0, [with_tls]),
        ("tls-port", 0, []),
        ("bind", "127.0.0.2", []),
        ("port", plain, [plain]),
        ("port", 0, []),
    ):
        assert client.config_set(name, value) and tcp_ports(server.pid) == ports, name


def test_a_closed_port_is_not_saved_and_opens_no_other_one(tmp_path):
    conf, server = tmp_path / "redis.conf", Command(tmp_path, "server")
    conf.write_text(f"port {server.port}\ndir {tmp_path}\n")
    try:
        server.run(str(conf)).ready()
        client = server.client(single_connection_client=True)
        assert client.config_set("port", 0)
        with pytest.raises(redis.ResponseError, match="listen nowhere"):
            client.config_rewrite()
        conf.write_text(f"port 0\ndir {tmp_path}\n")
        server.kill()
        server.run(str(conf))
        wait_for(server.output, "it has said something")
        assert "listens nowhere" in server.output() and server.wait() == 1
    finally:
        server.kill()


def test_a_server_with_only_a_socket_opens_the_port_that_is_set(new_server, tmp_path):
    server = new_server(parameters={"unixsocket": tmp_path / "s"}).start(wait=False)
    wait_for(lambda: "ready on" in server.output(), "the server is ready")
    (port,) = free_ports(1)
    with redis.Redis(unix_socket_path=str(tmp_path / "s")) as client:
        assert client.config_set("bind", "127.0.0.1") and tcp_ports(server.pid) == []
        assert client.config_set("port", port) and tcp_ports(server.pid) == [port]


@pytest.mark.parametrize(
    "shown",
    [
        "makoredis --requirepass ** --node n1 --MasterAuth ** --primaryauth **",
        "makoredis --tls-key-file-pass ** --tls-client-key-file-pass ** --announce-host h",
        "makoredis --user ** ** ** --rename-command ** ** --port 1",
        "makoctl -a ** --port 1 -a** --password=** --pass ** --replica-password **",
        "makoctl -p 1 each ** ** ** **",
    ],
)
def test_each_form_of_a_secret_is_hidden(shown):
    assert without_secrets(shown.replace("**", "pw").encode().split()) == shown.encode().split()


@pytest.mark.parametrize("secret", ["--s3", "--s3-pass", "--pass3", "--user", "-a3"])
@pytest.mark.parametrize(
    "line", ["makoredis --requirepass {} --masterauth {}", "makoctl each CONFIG SET masterauth {}"]
)
def test_a_secret_that_looks_like_an_option_is_hidden(line, secret):
    shown = without_secrets(line.replace("{}", secret).encode().split())
    assert shown.count(b"*" * len(secret)) >= line.count("{}") and shown[-1] == b"*" * len(secret)


def test_the_process_list_shows_no_password(tmp_path):
    (port,) = free_ports(1)
    words = [sys.executable, "-m", "makoredis", "--dir", tmp_path, "--requirepass", "sésame", "--port", str(port)]
    with subprocess.Popen([*words, "--stop-with-stdin"], cwd=ROOT, stdin=-1, stdout=-1) as process:
        assert any(b"ready on" in line for line in process.stdout)
        assert Path(f"/proc/{process.pid}/cmdline").read_bytes().split(b"\0")[6:9] == [
            b"*" * 7,
            b"--port",
            b"%d" % port,
        ]
        assert redis.Redis(port=port, password="sésame").ping()
        process.communicate()
