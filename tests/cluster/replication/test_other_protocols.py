"""Clusters that elect by Paxos's rule, or whose answers rest on a quorum instead of the leader's lease."""

import socket
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from resp.encode import encode_command
from tests.cluster.processes import Cluster, wait_for
from tests.cluster.replication.test_three_replicas import Counter

SETTINGS = {"paxos": {"consensus": "paxos"}, "quorum": {"reads": "quorum"}}


@pytest.fixture(params=SETTINGS)
def cluster(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Cluster]:
    with Cluster(tmp_path, **SETTINGS[request.param]).start() as running:
        yield running


def test_leaders_come_and_go_and_nothing_is_lost_repeated_or_old(cluster: Cluster) -> None:
    counters = [Counter(node) for node in cluster.nodes]
    for counter in counters:
        counter.wait_for(50)
    _leader_sleeps(cluster)
    for counter in counters:
        counter.wait_for(20)
    leader = cluster.leader()
    surviving = [each for each, node in zip(counters, cluster.nodes) if node != leader]
    leader.kill()
    for counter in surviving:
        counter.wait_for(20)
    cluster.start(leader)
    _all_kinds_of_requests(cluster)
    expected = [str(counter.stop()).encode() for counter in surviving]
    cluster.wait_until_shown(lambda client: client.mget([counter.key for counter in surviving]), expected)


def _leader_sleeps(cluster: Cluster) -> None:
    """A read that waits in the socket of a leader which sleeps through an election must see what came meanwhile."""
    old = cluster.leader()
    old.client().set("x", "before")
    with socket.create_connection(("127.0.0.1", old.port), 30) as sock:
        sock.sendall(encode_command([b"PING"]))
        assert sock.recv(100) == b"+PONG\r\n"
        old.pause()
        survivor = cluster.followers(old)[0]
        sock.sendall(encode_command([b"GET", b"x"]))
        wait_for(lambda: survivor.client().set("x", "after"), "the others elect a leader")
        old.resume()
        assert sock.recv(100) == b"$5\r\nafter\r\n"


def _all_kinds_of_requests(cluster: Cluster) -> None:
    leader = cluster.leader().client()
    pipeline = leader.pipeline(transaction=True)
    assert pipeline.set("a", 1).incr("a").get("a").execute() == [True, 2, b"2"]
    assert leader.transaction(_count_a, "a") == [3]
    assert leader.eval("return redis.call('INCR', KEYS[1])", 1, "a") == 4
    leader.rpush("queue", "item")
    assert leader.blpop("queue", 1) == (b"queue", b"item")
    leader.set("short", "lived", px=50)
    wait_for(lambda: leader.dbsize() == len(leader.keys()) and not leader.exists("short"), "it expires")
    deadline = time.monotonic() + 60
    while not any(node.client().info("stats")["expired_keys"] for node in cluster.nodes):
        assert time.monotonic() < deadline, "nothing deletes expired keys"
        time.sleep(0.05)


def _count_a(transaction: "redis.client.Pipeline") -> None:
    transaction.multi()
    transaction.incr("a")
