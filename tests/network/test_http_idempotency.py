"""The HTTP API's Idempotency-Key header."""

from datetime import UTC
from email.utils import parsedate_to_datetime

import pytest

from tests.http_client import basic
from tests.network.test_http_api import server, shared  # noqa: F401

# ruff: noqa: F811 - the fixtures

TAG = '"9555e8555c62dcfd"'
"""Of `hello`."""


@pytest.mark.parametrize(
    ("method", "before", "headers", "status"),
    [
        ("PUT", None, {}, 204),
        ("PUT", None, {"If-None-Match": "*"}, 204),
        ("PUT", b"hello", {"If-Match": TAG}, 204),
        ("DELETE", b"hello", {}, 204),
        ("DELETE", b"hello", {"If-Match": TAG}, 204),
        ("DELETE", None, {}, 404),
    ],
)
def test_a_repeat_gets_the_first_status_and_writes_nothing(server, method, before, headers, status):
    client, body = server.client(), b"new" if method == "PUT" else None
    if before:
        client.set("k", before)
    for later in (None, b"later", b"hello"):
        if later:
            client.set("k", later)
        for _ in range(2):
            assert server.http(method, "/kv/k", body, {"Idempotency-Key": '"one"', **headers}).status == status
            assert client.get("k") == (later or body)


def test_refusals(server):
    def put(key, body=b"v", path="/kv/k", **headers):
        return server.http("PUT", path, body, {"Idempotency-Key": key, **headers}).status

    assert put("a", **{"If-Match": "*"}) == 412
    assert put("a") == 204, "a request that has not run leaves no record"
    assert [put("a", b"other"), put("a", path="/kv/l"), put(""), put("x" * 256)] == [422, 422, 400, 400]
    client = server.client()
    client.execute_command("ACL", "SETUSER", "own", "reset", "on", ">pw", "+@all", "~k")
    assert put("a", b"own", **basic("own", "pw")) == 403
    client.execute_command("ACL", "SETUSER", "own", "~__once__:own:*")
    assert put("a", b"own", **basic("own", "pw")) == 204
    assert client.get("k") == b"own"


@pytest.mark.parametrize(
    ("method", "before", "headers", "status"),
    [
        ("DELETE", None, {"If-Match": "*"}, 404),
        ("DELETE", b"other", {"If-Match": TAG}, 412),
        ("PUT", None, {"If-Match": "*"}, 412),
        ("PUT", b"other", {"If-None-Match": "*"}, 412),
        ("PUT", [b"list"], {"If-Match": TAG}, 409),
    ],
)
def test_a_repeat_of_a_refused_request_is_refused(server, method, before, headers, status):
    client, body = server.client(), b"new" if method == "PUT" else None
    if before:
        client.rpush("k", *before) if isinstance(before, list) else client.set("k", before)
    assert server.http(method, "/kv/k", body, {"Idempotency-Key": "one", **headers}).status == status
    for later in (b"hello", None):
        client.set("k", later) if later else client.delete("k")
        assert server.http(method, "/kv/k", body, {"Idempotency-Key": "one", **headers}).status == status
        assert client.get("k") == later


@pytest.mark.parametrize("headers", [{}, {"If-None-Match": "*"}])
def test_a_full_node_answers_a_repeat(server, headers):
    client = server.client()
    assert server.http("PUT", "/kv/k", b"v", {"Idempotency-Key": "one", **headers}).status == 204
    client.config_set("maxmemory", 1)
    try:
        assert server.http("PUT", "/kv/k", b"v", {"Idempotency-Key": "one", **headers}).status == 204
        assert server.http("PUT", "/kv/l", b"v", {"Idempotency-Key": "two", **headers}).status == 507
    finally:
        client.config_set("maxmemory", 0)


@pytest.mark.parametrize("path", ["/kv/k", "/health", "/nothing"])
def test_responses_have_a_date(server, path):
    assert parsedate_to_datetime(server.http("GET", path).headers["Date"]).tzinfo == UTC
