"""The HTTP API's conditional requests (RFC 9110, section 13), and pages of large values."""

import re
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from makoredis.web.session import REPLY_BYTES_MAX
from tests.http_client import exchange
from tests.network.test_http_api import ApiServer, server, shared  # noqa: F401

# ruff: noqa: F811 - the fixtures

TAG = '"9555e8555c62dcfd"'
"""Of `hello`."""


@pytest.mark.parametrize(
    ("headers", "present", "missing"),
    [
        # The statuses of GET, PUT and DELETE.
        ({"If-None-Match": "*"}, [304, 412, 412], [404, 204, 404]),
        ({"If-None-Match": f'"a,b", W/{TAG}'}, [304, 412, 412], [404, 204, 404]),
        ({"If-None-Match": '"other"'}, [200, 204, 204], [404, 204, 404]),
        ({"If-Match": "*"}, [200, 204, 204], [404, 412, 404]),
        ({"If-Match": f'"other" ,, {TAG},'}, [200, 204, 204], [404, 412, 404]),
        ({"If-Match": '"other"'}, [412, 412, 412], [404, 412, 404]),
        ({"If-Match": f"W/{TAG}"}, [412, 412, 412], [404, 412, 404]),
        ({"If-Match": ""}, [412, 412, 412], [404, 412, 404]),
        ({"If-Match": TAG, "If-None-Match": TAG}, [304, 412, 412], [404, 412, 404]),
        ({"If-Match": TAG.strip('"')}, [400, 400, 400], [404, 400, 404]),
        ({"If-None-Match": f"*, {TAG}"}, [400, 400, 400], [404, 400, 404]),
        ({"If-Unmodified-Since": "Sat, 29 Oct 1994 19:43:31 GMT"}, [200, 204, 204], [404, 204, 404]),
    ],
)
def test_conditions(server, headers, present, missing):
    client = server.client()
    for before, statuses in ((b"hello", present), (None, missing)):
        for (method, body), status in zip((("GET", None), ("PUT", b"new"), ("DELETE", None)), statuses):
            client.set("k", before) if before else client.delete("k")
            assert server.http(method, "/kv/k", body, headers).status == status, (method, before)
            assert client.get("k") == (body if status == 204 else before)


def test_the_etag_is_the_digest_and_304_keeps_the_connection(server):
    with closing(server.http.connect()) as connection:
        replies = [
            exchange(connection, "PUT", "/kv/k", b"hello"),
            exchange(connection, "GET", "/kv/k", headers={"If-None-Match": TAG}),
            exchange(connection, "HEAD", "/kv/k"),
            exchange(connection, "GET", "/kv/k"),
        ]
    assert [(each.status, each.body) for each in replies] == [(204, b""), (304, b""), (200, b""), (200, b"hello")]
    assert {each.headers["ETag"] for each in replies} == {TAG}
    assert "Content-Length" not in replies[1].headers and "Connection" not in replies[1].headers
    assert server.client().execute_command("DIGEST", "k").decode() == TAG.strip('"')


def test_conditions_protect_other_types_and_the_cluster(server):
    client = server.client()
    client.hset("h", "f", "v")
    assert server.http("PUT", "/kv/h", b"", {"If-None-Match": "*"}).error == (409, "WRONGTYPE")
    assert server.http("DELETE", "/kv/h", headers={"If-Match": TAG}).error == (409, "WRONGTYPE")
    assert client.hget("h", "f") == b"v"
    for method, path in (("POST", "/shards"), ("DELETE", "/nodes/1"), ("GET", "/kv")):
        assert server.http(method, path, headers={"If-Match": TAG}).status == 412


def test_concurrent_conditional_writes_lose_nothing(server):
    def add(_):
        created = server.http("PUT", "/kv/n", b"0", {"If-None-Match": "*"}).status
        while True:
            read = server.http("GET", "/kv/n")
            written = server.http("PUT", "/kv/n", b"%d" % (int(read.body) + 1), {"If-Match": read.headers["ETag"]})
            if written.status != 412:
                return created, written.status

    with ThreadPoolExecutor(6) as pool:
        assert sorted(pool.map(add, range(30))) == [(204, 204)] + [(412, 204)] * 29
    assert server.client().get("n") == b"30"


@pytest.mark.skipif(not shutil.which("curl"), reason="needs curl")
def test_a_resumed_upload_is_refused(server, tmp_path):
    server.client().set("k", "01234")
    (tmp_path / "file").write_text("0123456789")
    words = ["curl", "-s", "--noproxy", "*", "-w", "%{http_code}", "-C", "5", "-T", tmp_path / "file"]
    output = subprocess.run([*words, f"http://127.0.0.1:{server.http.port}/kv/k"], capture_output=True).stdout
    assert output.endswith(b"400") and b"Content-Range" in output
    assert server.client().get("k") == b"01234"


def peak_bytes(pid):
    return 1024 * int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1])


@pytest.mark.release
def test_pages_of_large_values_end_at_the_limit(tmp_path):
    with ApiServer(tmp_path, "--durability", "memory") as server:
        client, expected = server.client(), {f"k{number:02}": 10_000_000 for number in range(30)}
        expected |= dict.fromkeys(("zeros1", "zeros2", "zeros3"), 4_000_000)  # six times as long in JSON
        for key, length in expected.items():
            client.set(key, bytes(length) if key.startswith("zeros") else b"x" * length)
        before, found, path = peak_bytes(server.pid), [], "/kv"
        while path is not None:
            reply = server.http("GET", path)
            assert reply.status == 200 and len(reply.body) <= REPLY_BYTES_MAX
            page = reply.json()
            found += [(item["key"], len(item["value"])) for item in page["items"]]
            path = page["next"]
        assert found == list(expected.items())
        assert peak_bytes(server.pid) - before < 4 * REPLY_BYTES_MAX

        client.setrange("zeros2", REPLY_BYTES_MAX, "!")
        reply = server.http("GET", server.http("GET", "/kv?start=z").json()["next"])
        assert reply.status == 422
        rest = server.http("GET", reply.json()["error"].split()[-1]).json()
        assert [item["key"] for item in rest["items"]] == ["zeros3"]
