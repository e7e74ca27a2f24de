"""A connection carries many requests, and none of them inherits anything from another."""

import re
import socket
from contextlib import closing

import pytest

from tests.cluster.processes import wait_for
from tests.http_client import basic, exchange
from tests.network.test_http_api import ApiServer

HOST = b"Host: localhost\r\n"
LAST = b"GET /kv/a HTTP/1.1\r\n%bConnection: close\r\n\r\n" % HOST


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with ApiServer(tmp_path_factory.mktemp("api")) as server:
        yield server
        assert "internal error" not in server.output()


@pytest.fixture
def connection(server):
    with closing(server.http.connect()) as connection:
        yield connection


def talk(server, *parts):
    """Returns the statuses, and what follows the last head."""
    with socket.create_connection(("127.0.0.1", server.http.port), 60) as sock:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for part in parts:
            sock.sendall(part)
        data = b"".join(iter(lambda: sock.recv(1 << 16), b""))
    return [int(each) for each in re.findall(rb"HTTP/1.1 (\d+)", data)], data.rpartition(b"\r\n\r\n")[2]


def sessions(server):
    return [each["id"] for each in server.client().client_list() if each["laddr"].endswith(f":{server.http.port}")]


def test_a_login_and_its_rights_are_checked_for_each_request(server, connection):
    client, user = server.client(), basic("reader", "pw")
    client.mset({"app:a": 1, "secret": 2})
    for rules, status in ((["resetpass", ">other"], 401), (["off"], 401), (["resetkeys"], 403), ([], 401)):
        client.execute_command("ACL", "SETUSER", "reader", "reset", "on", ">pw", "~app:*", "+get")
        assert exchange(connection, "GET", "/kv/app:a", headers=user).body == b"1"
        assert exchange(connection, "GET", "/kv/secret").body == b"2"
        assert exchange(connection, "GET", "/kv/secret", headers=user).status == 403
        assert exchange(connection, "GET", "/kv/app:a", headers=user).body == b"1"
        client.execute_command("ACL", "SETUSER" if rules else "DELUSER", "reader", *rules)
        assert exchange(connection, "GET", "/kv/app:a", headers=user).status == status


def test_a_new_password_holds_for_an_open_connection(server, connection):
    client = server.client()
    assert exchange(connection, "PUT", "/kv/a", b"1").status == 204
    client.config_set("requirepass", "secret")
    try:
        assert exchange(connection, "GET", "/kv/a").status == 401
        assert exchange(connection, "GET", "/kv/a", headers=basic("", "secret")).body == b"1"
        assert exchange(connection, "GET", "/kv/a").status == 401
    finally:
        client.config_set("requirepass", "")


def test_a_session_is_kept_until_it_is_killed(server, connection):
    wait_for(lambda: not sessions(server), "the earlier sessions are closed")
    assert exchange(connection, "PUT", "/kv/a", b"1").status == 204
    (first,) = sessions(server)
    assert exchange(connection, "GET", "/kv/a").body == b"1" and sessions(server) == [first]
    server.client().client_kill_filter(_id=first)
    assert exchange(connection, "GET", "/kv/a").body == b"1" and sessions(server) != [first]


def test_a_refused_request_leaves_no_watch(server, connection):
    malformed = {"Idempotency-Key": "first", "If-Match": "unquoted"}
    assert exchange(connection, "PUT", "/kv/watched", b"1", malformed).status == 400
    server.client().set("watched", 2)
    assert exchange(connection, "PUT", "/kv/other", b"3", {"Idempotency-Key": "second"}).status == 204
    assert server.client().get("other") == b"3"


@pytest.mark.parametrize("size", [1, 1000])
@pytest.mark.parametrize(
    "framed",
    [b"Content-Length: 5\r\n\r\nvalue", b"Transfer-Encoding: chunked\r\n\r\n5\r\nvalue\r\n0\r\nHost: x\r\n\r\n"],
)
@pytest.mark.parametrize("offer", [b"", b"Connection: Upgrade\r\nUpgrade: h2c\r\n"])
def test_pipelined_requests_keep_their_bodies(server, offer, framed, size):
    server.client().delete("a")
    data = b"GET /ready HTTP/1.1\r\n%b%b\r\nPUT /kv/a HTTP/1.1\r\n%b%b%b%b" % (HOST, offer, HOST, offer, framed, LAST)
    assert talk(server, *(data[at : at + size] for at in range(0, len(data), size))) == ([200, 204, 200], b"value")


@pytest.mark.parametrize(
    ("rest", "status"),
    [
        (b"\r\n", 400),
        (HOST * 2 + b"\r\n", 400),
        (HOST + b"Content-Length: 1\r\nContent-Length: 2\r\n\r\nxx", 400),
        (HOST + b"Transfer-Encoding: gzip, chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n", 501),
        (HOST + b"Transfer-Encoding: chunked\r\n\r\n1\r\nxx\r\n0\r\n\r\n", 400),
        (HOST + b"X: %b\r\n\r\n" % (b"x" * 33_000), 431),
    ],
    ids=range(6),
)
def test_a_malformed_request_ends_the_connection_behind_the_earlier_ones(server, rest, status):
    first = b"PUT /kv/a HTTP/1.1\r\n%bContent-Length: 4\r\n\r\ngood" % HOST
    assert talk(server, first + b"PUT /kv/a HTTP/1.1\r\n" + rest + LAST)[0] == [204, status]
    assert server.client().get("a") == b"good"


def test_an_old_client_gets_one_response(server):
    assert talk(server, b"GET /ready HTTP/1.0\r\n\r\n") == ([200], b"ready\n")
