"""Failovers as redis-py sees them with its default timeouts and retries."""

import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import redis
from redis.cluster import RedisCluster
from redis.sentinel import Sentinel

from tests.cluster.clients.test_topology import master_port
from tests.cluster.processes import Cluster, Node, wait_for
from tools.ports import free_ports

KEYS = ("a", "b", "c")
"""One in each of three shards."""


def master_of(cluster: Cluster) -> Node:
    """The node that all running ones name as Sentinel's master."""
    ports = wait_for(lambda: len(named := set(map(master_port, cluster.running()))) == 1 and named - {0}, "all agree")
    return next(node for node in cluster.nodes if node.port in ports)


def start(folder: Path, shards: int) -> Cluster:
    cluster = Cluster(folder, shards=shards, disk_ballast_bytes=0)
    for node, port in zip(cluster.nodes, free_ports(3)):
        node.settings["cluster_client_port"] = port
    cluster.write_config()
    return cluster.start().wait_spread()


@pytest.mark.sample(2)
@pytest.mark.parametrize("fault", ["kill", "pause"])
@pytest.mark.parametrize("shards", [1, 3])
def test_a_client_of_another_node_sees_no_error_and_each_write_once(tmp_path: Path, shards: int, fault: str) -> None:
    with start(tmp_path, shards) as cluster:
        master = master_of(cluster)
        clients = [redis.Redis(node.host, node.port) for node in cluster.followers(master)]
        for count in range(1, 21):
            if count == 10:
                getattr(master, fault)()
            with ThreadPoolExecutor() as pool:
                single = pool.submit(lambda: [clients[0].incr(key) for key in KEYS])
                assert clients[1].pipeline().incr("{a}2").incr("{b}2").incr("{c}2").execute() == [count] * 3
                assert single.result() == [count] * 3


@pytest.mark.parametrize("kind", ["sentinel", "cluster"])
def test_a_client_that_finds_the_master_goes_on_after_its_death(tmp_path: Path, kind: str) -> None:
    with start(tmp_path, 3) as cluster:
        if kind == "sentinel":
            client = Sentinel([(node.host, node.port) for node in cluster.nodes]).master_for("makoredis")
        else:
            client = RedisCluster("127.0.0.1", cluster[2].port)
        assert [client.incr(key) for key in KEYS] == [1] * 3
        master_of(cluster).kill()
        for count in (2, 3):
            assert [wait_for(lambda key=key: client.incr(key), "it is served") for key in KEYS] == [count] * 3


def test_sentinel_clients_hear_of_the_successor_of_a_hung_master(tmp_path: Path) -> None:
    with start(tmp_path, 3) as cluster:
        old = master_of(cluster)
        others = cluster.followers(old)
        listeners = [redis.Redis(node.host, node.port).pubsub() for node in others]
        for listener in listeners:
            listener.subscribe("+switch-master")
            assert listener.get_message(timeout=60)["type"] == "subscribe"
        wait_for(lambda: all(node.info("mako")["quiesced_groups"] for node in others), "the cluster is idle")
        for listener in listeners:  # the last switch of the start may be published a tick late
            while earlier := listener.get_message(timeout=0.3):
                assert earlier["data"].endswith(b" %d" % old.port)
        old.pause()
        deadline = time.monotonic() + 10
        messages = [listener.get_message(timeout=max(0.1, deadline - time.monotonic())) for listener in listeners]
        new = others[0]
        assert [each and each["data"] for each in messages] == [
            b"makoredis 127.0.0.1 %d 127.0.0.1 %d" % (old.port, new.port)
        ] * 2
        assert [master_port(node) for node in others] == [new.port] * 2
        assert new.info("replication")["role"] == "master"
