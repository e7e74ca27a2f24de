"""Nodes that found a cluster through the same `--join` addresses, as pods do, and where they listen for each other."""

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from makoredis.boot.setup.member import Member, listen_host
from makoredis.server.config.config import Config
from tests.cluster.archiving import ctl
from tests.cluster.deployment.test_ipv6 import has_ipv6
from tests.cluster.operations.test_health import _get
from tests.cluster.processes import Commands, wait_for
from tools.ports import free_ports


def start(node, nodes, *words):
    (node.http_port,) = free_ports(1)
    return node.start("--join", ",".join(each.address for each in nodes), "--http-port", str(node.http_port), *words)


def found_without_the_third(nodes):
    """The third node waits with the others, and then cannot open its peer port."""
    with socket.create_server((nodes[2].host, nodes[2].port + 10_000)):
        for node in nodes:
            start(node, nodes)
        assert nodes[2].wait() == 1 and "cannot listen for other nodes" in nodes[2].output()
    wait_for(lambda: len(nodes[0].members()) == 2 and "was placed here" in nodes[1].output(), "the second has joined")


def assert_refuses_writes(node):
    client = node.client()
    assert client.get("k") is None and client.config_set("request-timeout-ms", 300)
    writes = (lambda: client.set("k", 1), lambda: client.eval("redis.call('SET', 'k', 1)", 0))
    for write in (*writes, client.pipeline().set("k", 1).execute):
        with pytest.raises(redis.ResponseError, match="new cluster takes no write"):
            write()
    assert client.config_set("request-timeout-ms", 60_000)
    assert client.get("k") is None
    assert _get(node.http_port, "/ready")[0] == 503


def wait_until_ready(nodes):
    wait_for(lambda: all(_get(node.http_port, "/ready")[0] == 200 for node in nodes), "the nodes are ready")


def test_a_cluster_of_three_takes_no_write_before_it_has_had_three_replicas(tmp_path):
    with Commands(tmp_path) as commands:
        nodes = first, second, third = [commands.new() for _ in range(3)]
        found_without_the_third(nodes)
        assert_refuses_writes(first)
        assert "until all replicas have joined" in str(first.client().execute_command("MAKO", "HEALTH"))
        first.kill()
        start(first, nodes).ready()
        for node in (first, second):
            assert_refuses_writes(node)
        with ThreadPoolExecutor() as pool:
            early = [pool.submit(node.client().incr, "k") for node in (first, second)]
            start(third, nodes).ready()
            assert sorted([third.client().incr("k"), *(each.result() for each in early)]) == [1, 2, 3]
        wait_until_ready(nodes)
        third.kill()
        assert first.client().incr("k") == 4


@pytest.mark.release
def test_a_lower_replication_factor_ends_the_wait(tmp_path):
    with Commands(tmp_path) as commands:
        nodes = [commands.new() for _ in range(3)]
        found_without_the_third(nodes)
        ctl("--port", nodes[0].port, "set", "replication_factor", "1")
        wait_until_ready(nodes[:1])
        assert nodes[0].client().set("k", 1)


@pytest.mark.release
def test_an_observer_is_not_awaited_as_a_voter(tmp_path):
    with Commands(tmp_path) as commands:
        nodes = [commands.new() for _ in range(3)]
        for node in nodes:
            start(node, nodes, *["--observer"] * (node is nodes[2]))
        wait_until_ready(nodes[:2])
        assert nodes[0].client().set("k", 1)


@pytest.mark.skipif(not has_ipv6(), reason="this machine has no IPv6")
@pytest.mark.parametrize(
    ("bind", "host"),
    [
        ("* -::*", "::"),
        ("::", "::"),
        ("127.0.0.1 -::*", "::"),
        ("0.0.0.0", "0.0.0.0"),
        ("127.0.0.1 ::1", "127.0.0.1"),
        ("127.0.0.2", "127.0.0.2"),
    ],
)
def test_the_peer_port_of_a_named_node_follows_bind_and_the_name(bind, host):
    config = Config()
    config.table.set_at_start("bind", bind)
    assert listen_host(Member(1, "localhost", 16380, "id", announce_host="localhost"), config) == host
