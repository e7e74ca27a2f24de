"""With replica ports, cluster clients read from every node although each leads a shard, and count everything once."""

from collections.abc import Iterator

import pytest
import redis
from redis.cluster import LoadBalancingStrategy, RedisCluster
from redis.sentinel import Sentinel

from tests.certificates import Authority
from tests.cluster.clients.test_cluster_sums import KEYS
from tests.cluster.clients.test_topology import ask
from tests.cluster.clients.test_zones import as_map
from tests.cluster.processes import Cluster, Node, wait_for
from tools.ports import free_ports

MASTER, REPLICA = "cluster_client_port", "cluster_replica_port"
PORTS = (MASTER, REPLICA, "tls_port", "cluster_client_tls_port", "cluster_replica_tls_port")


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory, authority: Authority) -> Iterator[Cluster]:
    settings = {"shards": 3, "disk_ballast_bytes": 0, "election_ms": 1500, "parameters": authority.parameters()}
    labels = [{"zone": zone, **dict(zip(PORTS, free_ports(len(PORTS))))} for zone in "abc"]
    labels[2]["announce_cluster_replica_tls_port"] = free_ports(1)[0]
    with Cluster(tmp_path_factory.mktemp("replicas"), labels=labels, **settings).start() as cluster:
        cluster.wait_spread()
        wait_for(lambda: cluster[1].client().mset(dict.fromkeys(KEYS, 1)), "the shards have leaders")
        yield cluster


@pytest.fixture(scope="module", params=[False, True], ids=["all up", "one down"])
def cluster(request: pytest.FixtureRequest, running: Cluster) -> Cluster:
    if request.param:
        running[2].kill()
    nodes = running.running()
    wait_for(lambda: sum(node.info("mako")["shards_led"] for node in nodes) == 3, "the shards have leaders")
    wait_for(lambda: len({str(ask(node, "CLUSTER", "SLOTS")) for node in nodes}) == 1, "all agree")
    for node in nodes:
        wait_for(lambda node=node: sorted(node.contents()) == KEYS, "the replica has all keys")
    return running


def at(node: Node, port: str) -> redis.Redis:
    return redis.Redis(node.host, node.settings[port], socket_timeout=60)


def test_every_slot_has_a_replica_in_every_zone(cluster: Cluster) -> None:
    zones = {node.settings[REPLICA]: node.settings["zone"] for node in cluster.running()}
    for _, _, master, *replicas in ask(cluster[1], "CLUSTER", "SLOTS"):
        assert master[1] not in zones
        assert {each[1]: as_map(each[3])["availability-zone"] for each in replicas} == zones
    for shard in ask(cluster[1], "CLUSTER", "SHARDS"):
        nodes = [as_map(each) for each in as_map(shard)["nodes"]]
        assert {each["port"] for each in nodes if each["role"] == "replica" and each["health"] == "online"} == {*zones}


def test_each_port_is_the_node_that_it_is_listed_as(cluster: Cluster) -> None:
    ids = {each[1]: each[2] for row in ask(cluster[3], "CLUSTER", "SLOTS") for each in row[2:]}
    assert len(set(ids.values())) == 2 * len(cluster.running())
    for port, role in ((MASTER, "master"), (REPLICA, "slave")):
        client, id = at(cluster[1], port), ids[cluster[1].settings[port]]
        lines = [line.split() for line in client.execute_command("CLUSTER", "NODES").decode().splitlines()]
        assert [(line[0], line[2]) for line in lines if "myself" in line[2]] == [(id, f"myself,{role}")]
        assert client.execute_command("CLUSTER", "MYID").decode() == id
        info = client.info("replication")
        assert client.role()[0].decode() == info["role"] == role
        assert info.get("master_link_status", "up") == "up"


def test_a_client_reads_one_key_from_all_nodes_and_counts_it_once(cluster: Cluster) -> None:
    strategy, nodes = LoadBalancingStrategy.ROUND_ROBIN_REPLICAS, cluster.running()
    with RedisCluster("127.0.0.1", cluster[1].port, load_balancing_strategy=strategy) as client:
        for node in nodes:
            node.client().config_resetstat()
        assert [client.strlen(KEYS[0]) for _ in nodes] == [1] * len(nodes)
        assert [node.info("commandstats")["cmdstat_strlen"]["calls"] for node in nodes] == [1] * len(nodes)
        assert client.dbsize(target_nodes=RedisCluster.PRIMARIES) == len(KEYS)
        assert sorted(client.scan_iter(count=100)) == KEYS


def test_a_replica_scans_all_slots_for_which_it_is_listed_and_adds_nothing_to_sums(cluster: Cluster) -> None:
    assert sorted(at(cluster[1], REPLICA).scan_iter(count=100)) == KEYS
    listed = [at(node, port) for node in cluster.running() for port in (MASTER, REPLICA)]
    assert sum(each.dbsize() for each in listed) == len(KEYS)
    with at(cluster[1], REPLICA).pubsub() as listener:
        listener.subscribe("news")
        assert listener.get_message(timeout=60)["type"] == "subscribe"
        assert sum(each.pubsub_numsub("news")[0][1] for each in listed) == 1
        assert [name for each in listed for name in each.pubsub_channels()] == [b"news"]
        cluster[3].client().publish("news", "text")
        assert listener.get_message(timeout=60)["data"] == b"text"


def test_after_readonly_a_replica_port_lists_only_the_keys_of_its_master(cluster: Cluster) -> None:
    for node in cluster.running():
        with at(node, REPLICA).client() as replica:
            assert replica.execute_command("READONLY")
            assert sorted(replica.keys()) == sorted(at(node, MASTER).keys()) != KEYS
            assert replica.dbsize() == at(node, MASTER).dbsize()


def test_a_client_with_tls_is_told_the_announced_ports_for_tls(cluster: Cluster, authority: Authority) -> None:
    name = "cluster_replica_tls_port"
    with redis.Redis("127.0.0.1", cluster[1].settings[name], **authority.client_options()) as client:
        assert client.role()[0] == b"slave"
        ports = {each[1] for each in client.execute_command("CLUSTER", "SLOTS")[0][3:]}
    assert ports == {node.settings.get(f"announce_{name}", node.settings[name]) for node in cluster.running()}


def test_sentinel_clients_read_from_the_replica_ports(cluster: Cluster) -> None:
    sentinel = Sentinel([("127.0.0.1", node.port) for node in cluster.running()])
    name = cluster[1].client().sentinel_masters().popitem()[0]
    replicas = sentinel.discover_slaves(name)
    assert len(replicas) == len(cluster.running()) - 1
    for host, port in replicas:
        with redis.Redis(host, port) as replica:
            assert replica.role()[0] == b"slave"
            assert all(replica.exists(key) for key in KEYS)
