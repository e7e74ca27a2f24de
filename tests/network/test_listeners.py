"""docs/security.md lists every listener of every program, with its guard."""

import ast
import re
import socket
from contextlib import suppress

import pytest
import redis

from makoredis.base.config import NODE_KEYS
from tests.certificates import Authority
from tests.cluster.processes import ROOT, Cluster
from tests.http_client import Http
from tests.network.test_entrances import tcp_ports
from tools.ports import free_ports

TABLE = (ROOT / "docs/security.md").read_text(encoding="utf-8").partition("## Listeners")[2].partition("\n## ")[0]
ROWS = {row[0]: row for line in TABLE.splitlines() if line[:2] == "| " for row in [line.strip("| ").split(" | ")]}
LISTENS = re.compile(
    r"listen|open_listeners?|open_\w+_listeners?|serve_(ssl_over_)?tcp|(create|start)_\w*server|\w*(HTTP|TCP|UDP|Unix\w+)Server"
)
OPENERS = {
    "makoredis/server/net/listeners.py": {"clients", "cluster clients", "Sentinel", "Unix socket", "import"},
    "makoredis/boot/processes/workers.py": {"workers"},
    "makoredis/boot/join/joining.py": {"Sentinel", "HTTP pages"},
    "makoredis/cluster/net/inbound.py": {"peers"},
    "makoredis/cluster/node.py": {"peers"},
    "makoredis/boot/start/peer_calls.py": {"peers"},
    "makoredis/web/listener.py": {"HTTP pages", "HTTP API"},
    "makoredis/copying/feed/replicas.py": {"Redis replicas"},
}
"""These files open listeners, and these rows describe them."""
PORTS = [key for key in NODE_KEYS if key.endswith("port") and "announce" not in key]


def listens(path):
    source = path.read_text(encoding="utf-8")
    if not re.search(r"listen|serve_|[sS]erver\(", source):
        return False
    called = [each.func for each in ast.walk(ast.parse(source)) if isinstance(each, ast.Call)]
    return any(LISTENS.fullmatch(getattr(each, "attr", getattr(each, "id", ""))) for each in called)


def test_every_listener_of_the_source_is_listed():
    paths = [path for package in ("makoredis", "makobench", "resp") for path in (ROOT / package).rglob("*.py")]
    assert {path.relative_to(ROOT).as_posix() for path in paths if listens(path)} == OPENERS.keys()
    assert {"listener"}.union(*OPENERS.values()) == ROWS.keys() and all(len(row) == 3 for row in ROWS.values())
    assert [name for name in PORTS if f"`{name}`" not in TABLE] == []


def test_a_node_listens_only_where_it_is_told_to_and_needs_its_password_there(tmp_path):
    authority, path = Authority(tmp_path / "ca"), str(tmp_path / "socket")
    ports = dict(zip(PORTS, free_ports(len(PORTS))))
    parameters = {**authority.parameters(), "requirepass": "word", "masterauth": "other", "unixsocket": path}
    with Cluster(tmp_path, 1, shards=2, labels=[ports], http_api=True, parameters=parameters) as cluster:
        assert tcp_ports(cluster[1].start().ready().pid) == sorted(ports.values())
        assert Http(ports.pop("http_port"))("GET", "/kv/key").status == 401
        with socket.create_connection(("127.0.0.1", ports.pop("peer_port")), 60) as peer, suppress(ConnectionError):
            peer.sendall(b"*2\r\n$3\r\nGET\r\n$3\r\nkey\r\n")
            assert peer.recv(100) == b""
        for key in ("sentinel_port", "sentinel_tls_port"):
            with pytest.raises(redis.ResponseError, match="unknown command"):
                redis.Redis(port=ports.pop(key), **(authority.client_options() if "tls" in key else {})).get("key")
        places = [{"port": port, **(authority.client_options() if "tls" in key else {})} for key, port in ports.items()]
        for place in [*places, {"unix_socket_path": path}]:
            with pytest.raises(redis.AuthenticationError):
                redis.Redis(**place, retry=None).get("key")
