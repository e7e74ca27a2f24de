"""Subscribers and caching clients of a node that restarts, takes a snapshot, or is removed."""

import socket
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.cluster.processes import Cluster, Node, wait_for
from tests.cluster.replication.test_snapshots import SMALL_LOG, write

SETTINGS = {"disk_free_bytes_min": 0, "disk_ballast_bytes": 0, "max_staleness_ms": 600_000}
"""Staleness alone closes nobody here."""


def connect(node: Node, request: bytes, reply: bytes) -> socket.socket:
    sock = socket.create_connection((node.host, node.port), 60)
    sock.sendall(request)
    read_until(sock, reply)
    return sock


def read_until(sock: socket.socket, end: bytes | None) -> bytes:
    """What comes up to these bytes; None: until the connection is closed."""
    data = b""
    while end is None or not data.endswith(end):
        more = sock.recv(1)
        if not more:
            assert end is None, f"closed after {data!r}"
            break
        data += more
    return data


def listeners(stack: ExitStack, node: Node) -> list[socket.socket]:
    subscriber = connect(node, b"SUBSCRIBE news\r\n", b":1\r\n")
    cache = connect(node, b"HELLO 3\r\nCLIENT TRACKING ON\r\nGET absent\r\n", b"+OK\r\n_\r\n")
    return [stack.enter_context(subscriber), stack.enter_context(cache)]


@pytest.mark.parametrize("shards", [1, 3])
def test_a_snapshot_closes_listeners_and_so_does_a_removal(tmp_path: Path, shards: int) -> None:
    cluster = Cluster(tmp_path, proxied=True, shards=shards, **SETTINGS, **SMALL_LOG)
    with cluster.start(), ExitStack() as stack:
        leader = cluster.leader()
        victim, other = cluster.followers(leader)
        socks = listeners(stack, victim)
        behind = leader.info("mako")["shard1"]["last"] + 20  # messages without keys are in the first shard's log
        cluster.cut(victim)
        for way, proxy in cluster.proxies.items():
            if victim in way:
                proxy.reset()  # or it would deliver everything later
        client = leader.client()
        client.publish("news", "skipped")

        def is_cut() -> bool:
            write(leader, 0, 20, size=2000)
            client.publish("filler", "x" * 20_000)
            return all(node.info("mako")["shard1"]["first"] > behind for node in (leader, other))

        wait_for(is_cut, "the log is cut")
        cluster.heal()
        client.publish("news", "after the gap")
        for sock in socks:
            assert b"after the gap" not in read_until(sock, None)
        wait_for(lambda: "no longer has the changes that this node lacks" in victim.output(), "it says why")

        cluster.wait_equal()
        for attempts_left in range(shards, -1, -1):  # each group's snapshot closes the listeners once
            try:
                socks = listeners(stack, victim)
                client.publish("news", "heard")
                heard = read_until(socks[0], b"heard\r\n")
                break
            except AssertionError, ConnectionError:
                if shards == 1 or not attempts_left:
                    raise
        assert heard.count(b"message") == 1
        wait_for(lambda: client.execute_command("MAKO", "REMOVE", victim.id), "the node is removed")
        for sock in socks:
            read_until(sock, None)
        wait_for(lambda: "this node is not a member" in victim.output(), "it says why")
        with connect(victim, b"SUBSCRIBE news\r\n", b"") as late:
            assert read_until(late, None) == b""


@pytest.mark.parametrize("shards", [1, 3])
def test_a_node_that_replays_its_log_delivers_none_of_it(tmp_path: Path, shards: int) -> None:
    parameters = {"notify-keyspace-events": "K$"}
    with Cluster(tmp_path, proxied=True, shards=shards, parameters=parameters, **SETTINGS).start() as cluster:
        leader = cluster.leader()
        victim, client = cluster.followers(leader)[0], leader.client()
        client.publish("news", "old")
        client.set("old", 1)
        victim.kill()
        cluster.cut(victim)
        victim.start()
        wait_for(lambda: victim.client().ping(), "it has started")
        with connect(victim, b"PING\r\nSUBSCRIBE news __keyspace@0__:old __keyspace@0__:new\r\n", b"PONG\r\n") as sock:
            cluster.heal()
            assert b"message" not in read_until(sock, b":3\r\n")
            client.publish("news", "fresh")
            assert read_until(sock, b"fresh\r\n").count(b"message") == 1
            client.set("new", 1)
            assert read_until(sock, b"new\r\n$3\r\nset\r\n").count(b"message") == 1
