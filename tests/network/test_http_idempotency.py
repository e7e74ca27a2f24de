"""The HTTP API's Idempotency-Key header."""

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
