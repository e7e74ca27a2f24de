"""The HTTP API on one node."""

import fcntl
import json
import re
import shutil
import socket
import ssl
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest

from makoredis.web.api import KEY_BYTES_MAX, VALUE_BYTES_MAX
from makoredis.web.listener import CONNECTIONS_MAX
from makoredis.web.session import REPLY_BYTES_MAX
from tests.certificates import Authority
from tests.cluster.processes import ROOT, ServerProcess, wait_for
from tests.conftest import ServerFactory
from tests.http_client import Http, basic, exchange
from tools.ports import free_ports

SIOCGIFADDR = 0x8915


class ApiServer(ServerProcess):
    def __init__(self, folder: Path, *arguments: str, **options: Any) -> None:
        self.http = Http(free_ports(1, "0.0.0.0")[0])
        settings = {"http_api": True, "disk_ballast_bytes": 0}
        super().__init__(
            folder, settings=settings, arguments=["--http-port", str(self.http.port), *arguments], **options
        )


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServer]:
    with ApiServer(tmp_path_factory.mktemp("api")) as server:
        yield server


@pytest.fixture
def server(shared: ApiServer) -> Iterator[ApiServer]:
    """Empty, and with the default configuration again afterwards."""
    with shared.client() as client:
        before = client.config_get("requirepass", "maxmemory", "maxclients", "proto-max-bulk-len")
        yield shared
        for name, value in before.items():
            client.config_set(name, value)
        client.execute_command("CLIENT", "UNPAUSE")
        client.flushall()
    assert "internal error" not in shared.output()


def test_it_is_off_by_default(new_server: ServerFactory) -> None:
    http = Http(free_ports(1)[0])
    client = new_server(arguments=["--http-port", str(http.port)]).start().client()
    client.set("a", "1")
    for method, path in (("GET", "/kv/a"), ("GET", "/kv"), ("PUT", "/kv/b"), ("POST", "/shards"), ("DELETE", "/kv/a")):
        assert http(method, path).status == 404
    assert client.keys() == [b"a"]


@pytest.mark.parametrize(
    "key", [b"a", b"a/../b//c", b"a b+c?d#e%", bytes(range(256)), b"\xff" * KEY_BYTES_MAX], ids=len
)
def test_put_get_and_delete_share_keys_with_redis_clients(server: ApiServer, key: bytes) -> None:
    path, client = f"/kv/{quote(key)}", server.client()
    assert server.http("GET", path).status == 404
    for value in (b"", b"\r\nSET b c\r\n" + bytes(range(256))):
        assert server.http("PUT", path, value).status == 204
        assert server.http("GET", path).body == client.get(key) == value
    head = server.http("HEAD", path)
    assert (head.status, head.headers["Content-Length"], head.body) == (200, str(len(value)), b"")
    assert [server.http("DELETE", path).status for _ in range(2)] == [204, 404]
    assert client.dbsize() == 0


def test_a_value_is_never_a_page(server: ApiServer) -> None:
    server.http("PUT", "/kv/a.html", "<script>alert(1)</script>", {"Content-Type": "text/html"})
    headers = server.http("GET", "/kv/a.html", headers={"Accept": "text/html"}).headers
    assert (headers["Content-Type"], headers["X-Content-Type-Options"]) == ("application/octet-stream", "nosniff")
    assert (headers["Content-Disposition"], headers["Cache-Control"]) == ("attachment", "no-store")
    assert "sandbox" in headers["Content-Security-Policy"]


def test_an_acknowledged_put_survives_a_kill(tmp_path: Path) -> None:
    with ApiServer(tmp_path) as server:
        assert server.http("PUT", "/kv/a", b"1").status == 204
        server.kill()
        assert server.start().http("GET", "/kv/a").body == b"1"
        with closing(server.http.connect()) as idle:
            exchange(idle, "GET", "/kv/a")
            assert server.stop() == 0


def test_a_scan_is_ordered_and_paged(server: ApiServer) -> None:
    client = server.client()
    keys = sorted(["+", "-", "a b", "a&b", "é", *(f"k{number:03}" for number in range(150))])
    client.mset({key: key.upper() for key in keys})
    assert len(server.http("GET", "/kv?start=&end=&limit=").json()["items"]) == 100
    found, path = [], "/kv?limit=3&end=%C3%AA"
    while path is not None:
        page = server.http("GET", path).json()
        found += page["items"]
        path = page["next"]
    assert found == [{"key": key, "value": key.upper()} for key in keys]
    assert server.http("GET", "/kv?start=-&end=a%26b").json()["items"] == found[1:3]
    assert server.http("GET", "/kv?start=z&end=a").json() == {"items": [], "next": None}


def test_a_scan_shows_any_bytes_and_other_types(server: ApiServer) -> None:
    client = server.client()
    client.set(b"\xff", b"\xfe")
    client.rpush("list", "a")
    expected = [{"key": "list", "value": None}, {"key_base64": "/w==", "value_base64": "/g=="}]
    assert server.http("GET", "/kv").json()["items"] == expected
    assert server.http("GET", "/kv?limit=1").json()["next"].startswith("/kv?start=%FF&")


def test_a_scan_obeys_key_patterns(server: ApiServer) -> None:
    client = server.client()
    client.mset({"app:1": "a", "secret": "b"})
    client.execute_command("ACL", "SETUSER", "scanner", "on", ">pw", "~app:*", "+@read")
    user = basic("scanner", "pw")
    assert server.http("GET", "/kv", headers=user).error == (403, "NOPERM")
    assert server.http("GET", "/kv?start=app:&end=app;", headers=user).json()["items"] == [
        {"key": "app:1", "value": "a"}
    ]


@pytest.mark.parametrize(
    ("method", "path", "body", "status"),
    [
        ("PUT", "/kv/", b"a", 400),
        ("PUT", "/kv/a?ttl=5", b"a", 400),
        ("PUT", "/kv/" + "a" * (KEY_BYTES_MAX + 1), b"a", 414),
        ("GET", "/kv/" + "a" * 100_000, None, 431),
        ("POST", "/kv/a", b"a", 405),
        ("DELETE", "/kv", None, 405),
        ("GET", "/shards", None, 405),
        ("POST", "/shards/1", None, 404),
        ("POST", "/shards", {"count": 2}, 400),
        *(("GET", f"/kv?{query}", None, 400) for query in ("limit=0", "limit=1001", "limit=x", "a=1", "end=&end=")),
        *(("POST", "/nodes", body, 400) for body in (b"", b"[", b"\xff", b"[" * 4000, {"id": 2})),
        *(("POST", "/nodes", {"id": id, "address": "127.0.0.1:1"}, 400) for id in (0, "2", 1 << 70)),
        ("POST", "/nodes", {"id": 2, "address": "127.0.0.1"}, 400),
        ("POST", "/nodes", b" " * 5000, 413),
        ("DELETE", "/nodes/x", None, 400),
        ("DELETE", "/nodes/2", None, 404),
        ("DELETE", "/nodes/1", None, 409),
    ],
    ids=lambda value: str(value)[:20],
)
def test_bad_requests_get_json_errors(server: ApiServer, method: str, path: str, body: Any, status: int) -> None:
    assert server.http(method, path, body).error[0] == status
    assert server.client().dbsize() == 0


def test_redis_errors_get_fitting_statuses(server: ApiServer) -> None:
    client = server.client()
    client.rpush("list", "a")
    assert server.http("GET", "/kv/list").error == (409, "WRONGTYPE")
    client.config_set("maxmemory", 1)
    assert server.http("PUT", "/kv/a", b"1").error == (507, "OOM")
    client.config_set("maxclients", 1)
    reply = server.http("GET", "/kv/a")
    assert (reply.status, reply.headers["Retry-After"]) == (503, "1")


def test_size_limits(server: ApiServer) -> None:
    client, largest = server.client(), bytes(VALUE_BYTES_MAX)
    assert server.http("PUT", "/kv/a", largest).status == 204
    assert server.http("PUT", "/kv/a", largest + b"!").error[0] == 413
    assert server.http("PUT", "/kv/a", iter([largest, b"!"])).error[0] == 413
    assert server.http("GET", "/kv/a").body == largest
    client.config_set("proto-max-bulk-len", 1 << 20)
    assert server.http("PUT", "/kv/a", bytes((1 << 20) + 1)).error[0] == 413


@pytest.mark.long
def test_a_result_that_is_too_long(server: ApiServer) -> None:
    server.client().setrange("a", REPLY_BYTES_MAX, "!")
    assert server.http("GET", "/kv/a").error[0] == server.http("GET", "/kv").error[0] == 422


def test_an_upload_counts_only_when_it_is_complete(server: ApiServer) -> None:
    head = b"PUT /kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 4\r\nExpect: 100-continue\r\n\r\n"
    for body, status, value in ((b"12", b"400", None), (b"1234", b"204", b"1234")):
        with socket.create_connection(("127.0.0.1", server.http.port), 60) as sock:
            sock.sendall(head)
            assert sock.recv(100) == b"HTTP/1.1 100 Continue\r\n\r\n"
            sock.sendall(body)
            sock.shutdown(socket.SHUT_WR)
            assert sock.recv(1000).split()[1] == status
        assert server.client().get("a") == value
    assert server.http("PUT", "/kv/a", iter([b"chun", b"ked"])).status == 204
    assert server.client().get("a") == b"chunked"


def test_users_are_those_of_the_acl(server: ApiServer) -> None:
    client = server.client()
    client.set("app:a", "1")
    client.execute_command("ACL", "SETUSER", "reader", "on", ">p:é", "~app:*", "+@read", "+mako|status")
    client.config_set("requirepass", "secret")
    reader = basic("reader", "p:é")
    with closing(server.http.connect()) as connection:
        for headers in (basic("default", "secret"), basic("", "secret"), reader):
            assert exchange(connection, "GET", "/kv/app:a", headers=headers).body == b"1"
        sock = connection.sock
        malformed = [{"Authorization": text} for text in ("Bearer YTpi", "Basic !", "Basic é", "Basic YQ==", "")]
        for headers in ({}, basic("reader", "secret"), *malformed):  # the connection remembers no login
            reply = exchange(connection, "GET", "/kv/app:a", headers=headers)
            assert (reply.error[0], reply.headers["WWW-Authenticate"].split()[0]) == (401, "Basic")
        assert connection.sock is sock
    node = {"id": 2, "address": "127.0.0.1:1"}
    for request in (
        ("GET", "/kv/b", None),
        ("PUT", "/kv/app:a", b"2"),
        ("POST", "/shards", None),
        ("POST", "/nodes", node),
    ):
        assert server.http(*request).error == (401, "NOAUTH")
        assert server.http(*request, reader).error == (403, "NOPERM")
    assert client.get("app:a") == b"1"
    assert client.acl_log(1)[0]["client-info"]["laddr"] == f"127.0.0.1:{server.http.port}"
    assert server.http("GET", "/ready").status == 200


def test_cross_site_requests_are_refused(server: ApiServer) -> None:
    own = f"http://127.0.0.1:{server.http.port}"
    foreign = [{"Origin": origin} for origin in ("http://example.com", "null", "http://127.0.0.1:1", "")]
    for headers in (*foreign, {"Sec-Fetch-Site": "cross-site"}, {"Sec-Fetch-Site": "same-site", "Origin": own}):
        for method, path in (("PUT", "/kv/a"), ("GET", "/kv"), ("POST", "/shards"), ("OPTIONS", "/kv/a")):
            assert server.http(method, path, headers=headers).error == (403, "cross-site")
    assert server.client().dbsize() == 0
    for headers in ({"Origin": own, "Sec-Fetch-Site": "same-origin"}, {"Sec-Fetch-Site": "none"}):
        assert server.http("PUT", "/kv/a", b"1", headers).status == 204


def test_an_unknown_host_name_needs_a_password(server: ApiServer) -> None:
    """What a browser sends after DNS rebinding. Any password logs a user in that has none."""
    for host in ("example.com", "localhost.example.com:80", "[", ""):
        assert server.http("PUT", "/kv/a", b"1", {"Host": host, **basic("default", "any")}).error[0] == 403
    for host in ("LOCALHOST:80", "[::1]:80"):
        assert server.http("PUT", "/kv/a", b"1", {"Host": host}).status == 204
    server.client().config_set("requirepass", "secret")
    assert server.http("GET", "/kv/a", headers={"Host": "example.com", **basic("", "secret")}).body == b"1"


def interface_address() -> str | None:
    """The IPv4 address of one of this machine's interfaces other than the loopback."""
    with socket.socket() as sock:
        for _, name in socket.if_nameindex():
            with suppress(OSError):
                address = socket.inet_ntoa(fcntl.ioctl(sock, SIOCGIFADDR, name.encode().ljust(40, b"\0"))[20:24])
                if not address.startswith("127."):
                    return address
    return None


def test_protected_mode(tmp_path: Path) -> None:
    address = interface_address()
    if address is None:
        pytest.skip("this machine has no address beside the loopback")
    with ApiServer(tmp_path, "--bind", f"127.0.0.1 {address}", port=free_ports(1, "0.0.0.0")[0]) as server:
        outside = Http(server.http.port, address)
        assert server.http("PUT", "/kv/a", b"1").status == 204
        assert outside("GET", "/kv/a").error == (403, "DENIED")
        assert outside("GET", "/live").status == 200
        server.client().config_set("requirepass", "secret")
        assert outside("GET", "/kv/a", headers=basic("", "secret")).body == b"1"


@pytest.mark.parametrize("is_tls_only", [False, True])
def test_tls_is_as_on_the_redis_ports(tmp_path: Path, authority: Authority, is_tls_only: bool) -> None:
    tls_port, plain_port = free_ports(2)
    parameters = {**authority.parameters(), "tls-port": tls_port}
    context = ssl.create_default_context(cafile=authority.certificate)
    context.check_hostname = False
    server = ApiServer(tmp_path, parameters=parameters, port=0 if is_tls_only else plain_port)
    with ExitStack() as stack:
        stack.callback(server.kill)
        server.start(wait=False)
        wait_for(lambda: server.http("GET", "/ready").status == 200, "health checks work without TLS")
        secure = Http(server.http.port, tls=context)
        with pytest.raises(OSError):
            secure("PUT", "/kv/a", b"without a certificate")
        context.load_cert_chain(*authority.issue("client"))
        assert secure("GET", "/kv/a").status == 404
        assert secure("PUT", "/kv/a", bytes(100_000)).status == 204
        assert secure("GET", "/kv/a").body == bytes(100_000)
        assert secure("GET", "/ready").status == 200
        assert server.http("GET", "/kv/a").status == (403 if is_tls_only else 200)
        assert "internal error" not in server.output()


def test_idle_connections_do_not_displace_a_running_request(server: ApiServer) -> None:
    client = server.client()
    client.execute_command("CLIENT", "PAUSE", 60_000, "WRITE")
    with ExitStack() as stack:
        waiting = stack.enter_context(closing(server.http.connect()))
        waiting.request("PUT", "/kv/a", b"1")
        wait_for(lambda: any(each["cmd"] == "set" for each in client.client_list()), "the request waits")
        for _ in range(2 * CONNECTIONS_MAX):
            stack.enter_context(socket.create_connection(("127.0.0.1", server.http.port), 60))
        assert server.http("GET", "/live").status == 200
        client.execute_command("CLIENT", "UNPAUSE")
        assert waiting.getresponse().status == 204


def test_concurrent_requests_leave_no_sessions(server: ApiServer) -> None:
    def put_and_get(number: int) -> bytes:
        assert server.http("PUT", f"/kv/{number}", str(number)).status == 204
        return server.http("GET", f"/kv/{number}").body

    with ThreadPoolExecutor(50) as pool:
        assert list(pool.map(put_and_get, range(150))) == [b"%d" % number for number in range(150)]
    client, address = server.client(), f"127.0.0.1:{server.http.port}"
    wait_for(lambda: all(each["laddr"] != address for each in client.client_list()), "the sessions are closed")


@pytest.mark.skipif(not shutil.which("curl"), reason="needs curl")
def test_the_curl_session_of_the_docs(new_server: ServerFactory) -> None:
    page = (ROOT / "docs/http.md").read_text(encoding="utf-8").replace("9380", str(free_ports(1)[0]))
    start, *steps = re.findall(r"^\$ (.*)\n((?:[^$`].*\n)*)", page, re.MULTILINE)
    server = new_server(arguments=start[0].removeprefix("makoredis ").removesuffix(" &").split()).start()
    assert len(steps) >= 4
    for command, shown in steps:
        done = subprocess.run(f"no_proxy='*' {command}", shell=True, capture_output=True, text=True, timeout=100)
        assert (done.returncode, done.stdout.strip()) == (0, shown.strip()), command
    assert len(json.loads(Http(int(server.arguments[1]))("GET", "/status").body)["status"]["shards"]) == 2
