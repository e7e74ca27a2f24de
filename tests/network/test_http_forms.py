"""Other forms of an HTTP request get its meaning, or an error that cannot be taken for a result."""

import gzip

import pytest

from tests.cluster.processes import wait_for
from tests.network.test_http_api import ApiServer


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    arguments = "--rename-command", "KEYS", "SECRET42", "--slowlog-log-slower-than", "0"
    with ApiServer(tmp_path_factory.mktemp("api"), *arguments) as server:
        yield server
        assert "internal error" not in server.output()


def test_an_absolute_target(server):
    base = f"HTTP://localhost:{server.http.port}"
    assert server.http("PUT", f"{base}/kv/a%2Fb", b"1").status == 204
    assert server.http("GET", f"{base}/kv/a%2Fb").body == b"1"
    assert server.http("GET", f"{base}/kv?start=a&end=b").json()["items"] == [{"key": "a/b", "value": "1"}]
    assert server.http("GET", f"{base}/live").status == server.http("GET", base).status == 200
    assert server.http("GET", "http://foreign.example/kv/a%2Fb", headers={"Host": "localhost"}).status == 403


@pytest.mark.parametrize("target", ["//kv/there", "/%6Bv/there", "/kv%2Fthere", "kv/there", "ftp://localhost/kv/there"])
def test_a_malformed_target_is_no_missing_key(server, target):
    server.client().set("there", 1)
    assert server.http("GET", target, headers={"Host": "localhost"}).status == 400


@pytest.mark.parametrize("coding", ["gzip", "identity, br", "DEFLATE"])
def test_a_compressed_body_is_refused(server, coding):
    reply = server.http("PUT", "/kv/packed", gzip.compress(b"value"), {"Content-Encoding": coding})
    assert (reply.status, reply.headers["Accept-Encoding"]) == (415, "identity")
    assert not server.client().exists("packed")
    assert server.http("PUT", "/kv/plain", b"value", {"Content-Encoding": "Identity"}).status == 204


def test_a_body_with_two_lengths_is_refused(server):
    headers = {"Content-Length": "3", "Transfer-Encoding": "chunked"}
    assert server.http("PUT", "/kv/twice", b"1\r\nx\r\n0\r\n\r\n", headers).status == 400
    assert not server.client().exists("twice")


def test_a_page_names_its_methods(server):
    reply = server.http("POST", "/health")
    assert (reply.status, reply.headers["Allow"]) == (405, "GET, HEAD")


@pytest.mark.parametrize("version", ["abc", "1.x", "", "1.0.0;escaping=odd"])
def test_metrics_for_an_unknown_format(server, version):
    reply = server.http("GET", "/metrics", headers={"Accept": f"application/openmetrics-text;version={version}"})
    assert reply.status == 200 and b"redis_up 1" in reply.body


def test_the_console_hides_the_new_name_of_a_command(server):
    client = server.client()
    client.execute_command("SLOWLOG", "RESET")
    client.execute_command("secret42", "*")
    wait_for(lambda: b'"KEYS"' in server.http("GET", "/console/state").body, "the slow command")
    assert b"SECRET42" not in server.http("GET", "/console/state").body.upper()
