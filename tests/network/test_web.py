"""Metrics, health and the page, over HTTP."""

import json
import socket
import urllib.error
import urllib.request
from contextlib import ExitStack, suppress

import pytest
import redis
from prometheus_client.parser import text_string_to_metric_families

from tests.cluster.processes import ServerProcess
from tests.conftest import ServerFactory
from tools.ports import free_ports

DASHBOARD = {
    "redis_blocked_clients",
    "redis_commands_duration_seconds_total",
    "redis_commands_total",
    "redis_connected_clients",
    "redis_db_keys",
    "redis_db_keys_expiring",
    "redis_evicted_keys_total",
    "redis_expired_keys_total",
    "redis_keyspace_hits_total",
    "redis_keyspace_misses_total",
    "redis_memory_max_bytes",
    "redis_memory_used_bytes",
    "redis_net_input_bytes_total",
    "redis_net_output_bytes_total",
    "redis_uptime_in_seconds",
}
"""What redis_exporter's own dashboard for Grafana asks for."""


class Watched:
    """A server with a port for HTTP."""

    def __init__(self, new_server: ServerFactory) -> None:
        self.http_port = free_ports(1)[0]
        self.server: ServerProcess = new_server(arguments=["--http-port", str(self.http_port)]).start()

    def get(self, path: str, method: str = "GET") -> tuple[int, str]:
        request = urllib.request.Request(f"http://127.0.0.1:{self.http_port}{path}", method=method)
        try:
            with urllib.request.urlopen(request, timeout=20) as answer:
                return answer.status, answer.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()

    def samples(self) -> dict[tuple[str, ...], float]:
        """By name and labels' values."""
        families = text_string_to_metric_families(self.get("/metrics")[1])
        return {(each.name, *each.labels.values()): each.value for family in families for each in family.samples}


@pytest.fixture
def watched(new_server: ServerFactory) -> Watched:
    return Watched(new_server)


def test_metrics(watched: Watched) -> None:
    client = watched.server.client()
    client.set("key", "value")
    client.set("other", "value", ex=100)
    client.get("missing")
    samples = watched.samples()
    assert samples["redis_up",] == samples["makoredis_ready",] == 1
    assert samples["redis_commands_total", "set"] == 2
    assert samples["redis_commands_latencies_usec_count", "set"] == 2
    assert (samples["redis_db_keys", "db0"], samples["redis_db_keys_expiring", "db0"]) == (2, 1)
    assert samples["redis_keyspace_misses_total",] == 1
    assert samples["makoredis_transactions_executed_total",] == 2
    assert samples["makoredis_shard_leader", "0"] == 1
    assert {name for name, *_ in samples} >= DASHBOARD


def test_a_label_may_have_any_character(watched: Watched) -> None:
    with pytest.raises(redis.ResponseError):
        watched.server.client().eval("return {err=ARGV[1]}", 0, 'A"\\%s} failed')
    assert watched.samples()["redis_errors_total", 'A"\\%s}'] == 1


def test_health_and_the_page(watched: Watched) -> None:
    assert watched.get("/live") == (200, "live\n")
    assert watched.get("/ready") == (200, "ready\n")
    status, text = watched.get("/status")
    assert (status, json.loads(text)["status"]["nodes"][0]["role"]) == (200, "leader")
    assert watched.get("/")[1].startswith("<!doctype html>")


def test_what_is_no_good_request(watched: Watched) -> None:
    assert watched.get("/../etc/passwd")[0] == 404
    assert watched.get("/metrics", "POST")[0] == 405
    assert watched.get("/metrics", "HEAD") == (200, "")
    for sent in (b"PING\r\n", b"\x16\x03\x01\x00\xff", b"GET / HTTP/1.1\r\nHost: a\r\n" + b"X: y\r\n" * 20_000, b""):
        with socket.create_connection(("127.0.0.1", watched.http_port), 20) as sock, suppress(ConnectionError):
            sock.sendall(sent)
            with suppress(OSError):  # ENOTCONN if the server has reset the connection already
                sock.shutdown(socket.SHUT_WR)
            assert sock.recv(100) == b""
    assert watched.get("/ready") == (200, "ready\n")
    assert "internal error" not in watched.server.output()


def test_idle_connections_do_not_lock_out_a_health_check(watched: Watched) -> None:
    with ExitStack() as stack:
        for _ in range(300):
            stack.enter_context(socket.create_connection(("127.0.0.1", watched.http_port), 20))
        assert watched.get("/live") == (200, "live\n")


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"settings": {"http_api": True}}, "the HTTP API needs a port"),
        ({"arguments": ["--http-api", "yes"]}, "the HTTP API needs a port"),
        ({"arguments": ["--zone", "<b>"]}, "--zone: '<b>' is not a name"),
        ({"settings": {"nodes": {"n1": {"zone": "a b"}}}}, "nodes.n1.zone: 'a b' is not a name"),
    ],
)
def test_bad_settings_are_refused(new_server: ServerFactory, options: dict[str, object], reason: str) -> None:
    assert reason in new_server(**options).start_refused()


def test_a_port_that_is_taken(new_server: ServerFactory) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        output = new_server(arguments=["--http-port", str(port)]).start_refused()
    assert f"cannot listen on 127.0.0.1 port {port}: Address already in use" in output
