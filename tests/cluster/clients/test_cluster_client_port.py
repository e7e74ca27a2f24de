"""With a port for cluster clients, they and plain clients both count each key once."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis
from redis.cluster import LoadBalancingStrategy, RedisCluster

from makoredis.base.config import ConfigError, load_config
from tests.certificates import Authority
from tests.cluster.processes import ROOT, Cluster, Node, wait_for
from tests.compat.client_programs import node_packages, write
from tools.ports import free_ports

KEYS = sorted(b"key:%d" % number for number in range(300))


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory, authority: Authority) -> Iterator[Cluster]:
    settings = {"shards": 3, "disk_ballast_bytes": 0, "election_ms": 1500, "parameters": authority.parameters()}
    cluster = Cluster(tmp_path_factory.mktemp("ports"), **settings)
    ports = iter(free_ports(9))
    for node in cluster.nodes:
        node.settings |= {name: next(ports) for name in ("cluster_client_port", "tls_port", "cluster_client_tls_port")}
    cluster.write_config()
    with cluster.start():
        wait_for(lambda: cluster[1].client().mset(dict.fromkeys(KEYS, 1)), "the shards have leaders")
        yield cluster


@pytest.fixture
def cluster(running: Cluster) -> Cluster:
    wait_for(lambda: running[1].client().execute_command("MAKO", "SPREAD"), "leaders may spread")
    for node in running.nodes:
        wait_for(lambda node=node: len(masters(node)) == 3, "each node leads a shard")
    return running


def masters(node: Node) -> set[int]:
    return {row[2][1] for row in node.client().execute_command("CLUSTER", "SLOTS")}


def ports(cluster: Cluster, name: str = "cluster_client_port") -> set[object]:
    return {node.settings[name] for node in cluster.nodes}


def at_cluster_port(node: Node):
    return redis.Redis(node.host, node.settings["cluster_client_port"], single_connection_client=True)


def test_the_shipped_file_has_the_port() -> None:
    assert all(node.value("cluster_client_port") for node in load_config(ROOT / "conf/3shard.yml").nodes)


def test_plain_clients_see_all_keys_on_any_node(cluster: Cluster) -> None:
    for node in cluster.nodes:
        client = node.client()
        assert client.dbsize() == len(KEYS) and sorted(client.scan_iter()) == sorted(client.keys()) == KEYS
        assert client.info("server")["tcp_port"] == node.port
        assert all(client.get(key) == b"1" for key in KEYS[:10])


@pytest.mark.parametrize("kind", ["plain", "readonly", "tls"])
def test_redis_py_counts_each_key_once(cluster: Cluster, authority: Authority, kind: str) -> None:
    options = {
        "plain": {},
        "readonly": {"load_balancing_strategy": LoadBalancingStrategy.ROUND_ROBIN},
        "tls": authority.client_options(),
    }[kind]
    seed = cluster[2].settings["tls_port"] if kind == "tls" else cluster[2].port
    with RedisCluster("127.0.0.1", seed, **options) as client:
        name = "cluster_client_tls_port" if kind == "tls" else "cluster_client_port"
        assert {node.port for node in client.get_nodes()} == ports(cluster, name)
        wait_for(lambda: client.dbsize(target_nodes=RedisCluster.PRIMARIES) == len(KEYS), "the sum is right", 10)
        assert sorted(client.scan_iter()) == sorted(client.keys(target_nodes=RedisCluster.PRIMARIES)) == KEYS


def test_the_port_answers_for_the_shards_that_the_node_leads(cluster: Cluster) -> None:
    client, other = at_cluster_port(cluster[1]), at_cluster_port(cluster[2])
    own = client.keys()
    assert 0 < client.dbsize() == len(own) < len(KEYS) and all(client.randomkey() in own for _ in range(20))
    with pytest.raises(redis.exceptions.MovedError) as moved:
        other.get(own[0])
    assert moved.value.port == cluster[1].settings["cluster_client_port"]
    with pytest.raises(redis.ResponseError, match="invalid cursor"):
        other.execute_command("SCAN", "x")
    nodes = cluster[1].client().execute_command("CLUSTER NODES")
    assert {int(address.rpartition(":")[2]) for address in nodes} == ports(cluster)


def test_a_scan_returns_each_key_once_although_leaders_move(cluster: Cluster) -> None:
    clients = [at_cluster_port(node) for node in cluster.nodes]
    begun = [client.scan(0, count=10) for client in clients]
    wait_for(lambda: cluster[1].client().execute_command("MAKO", "TRANSFER", 1, "SHARD", "ALL"), "leaders move")
    wait_for(lambda: [client.dbsize() for client in clients] == [len(KEYS), 0, 0], "the first node leads all")
    found = []
    for client, (cursor, keys) in zip(clients, begun):
        found += keys
        while cursor:
            assert cursor < 2**53
            cursor, keys = client.scan(cursor, count=10)
            found += keys
    assert sorted(found) == KEYS
    clients[1].execute_command("READONLY")
    assert clients[1].dbsize() == len(KEYS), "a replica answers for its master"


def test_announced_ports_reach_nodes_whose_files_lack_them(tmp_path: Path) -> None:
    own, port, announced = free_ports(3)
    cluster = Cluster(tmp_path, 2, labels=[{"cluster_client_port": own}, {}], shards=2, disk_ballast_bytes=0)
    first_file = cluster[1].config.read_text("utf-8")
    cluster[2].settings |= {"cluster_client_port": port, "announce_cluster_client_port": announced}
    cluster.write_config()
    cluster[1].config.write_text(first_file, "utf-8")
    with cluster.start():
        for node in cluster.nodes:
            wait_for(lambda node=node: masters(node) == {own, announced}, "both ports are named")


@pytest.mark.parametrize(
    ("keys", "error"),
    [
        ("port: 7000, cluster_client_port: 7000", "cluster_client_port: 7000 is used twice on this node"),
        ("port: 0, tls_port: 7000, cluster_client_port: 7001", "use cluster_client_tls_port"),
        ("port: 7000, cluster_client_tls_port: 7001", "takes a tls_port"),
        ("cluster_replica_port: 7001", "takes a cluster_client_port"),
        ("cluster_client_port: 7001, cluster_replica_port: 7001", "7001 is used twice"),
        ("cluster_client_port: 1, cluster_replica_port: 2, announce_cluster_replica_port: 1", "announced twice"),
    ],
)
def test_ports_that_cannot_work_are_refused(tmp_path: Path, keys: str, error: str) -> None:
    file = tmp_path / "nodes.yml"
    file.write_text(f"nodes:\n  n1: {{{keys}}}\n", "utf-8")
    with pytest.raises(ConfigError, match=error):
        load_config(file)


@pytest.mark.long
def test_ioredis_counts_each_key_once(cluster: Cluster, tmp_path: Path) -> None:
    folder = node_packages(tmp_path, "ioredis@5")
    write(
        folder,
        "count.js",
        """
        const cluster = new (require("ioredis").Cluster)([{ host: "127.0.0.1", port: Number(process.argv[2]) }]);
        cluster.once("ready", async () => {
          let size = 0, scanned = 0;
          for (const node of cluster.nodes("master")) {
            size += await node.dbsize();
            for await (const keys of node.scanStream()) scanned += keys.length;
          }
          console.log(size, scanned);
          cluster.disconnect();
        });
        """,
    )
    command = ["node", "count.js", str(cluster[1].port)]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=60, check=True)
    assert done.stdout.split() == [str(len(KEYS))] * 2
