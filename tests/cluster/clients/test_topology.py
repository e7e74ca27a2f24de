"""What Sentinel and cluster clients are told: behind NAT, after a failover, and when nodes are down."""

from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.certificates import Authority
from tests.cluster.processes import Cluster, Node, wait_for
from tests.cluster.proxy import Proxy
from tests.conftest import ServerFactory
from tools.ports import free_ports


def ask(node: Node, *words: str) -> Any:
    with node.client(decode_responses=True, protocol=2) as client:
        client.response_callbacks.clear()
        return client.execute_command(*words)


def slot_addresses(node: Node) -> set[tuple[str, int]]:
    return {(host, port) for _, _, *nodes in ask(node, "CLUSTER", "SLOTS") for host, port, *_ in nodes}


def health(node: Node) -> dict[int, str]:
    nodes = [each for shard in ask(node, "CLUSTER", "SHARDS") for each in shard[3]]
    return {each[each.index("port") + 1]: each[each.index("health") + 1] for each in nodes}


def master_port(node: Node) -> int:
    return int((ask(node, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "makoredis") or ["", 0])[1])


def test_clients_are_told_the_announced_addresses(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        cluster[1].settings |= {"announce_host": "one.test", "announce_port": 7001}
        cluster.write_config()
        cluster[1].start()
        cluster[2].start("--cluster-announce-ip", "two.test", "--cluster-announce-port", "7002")
        cluster[3].start("--replica-announce-ip", "three.test", "--replica-announce-port", "7003")
        expected = {("one.test", 7001), ("two.test", 7002), ("three.test", 7003)}
        wait_for(lambda: all(slot_addresses(node) == expected for node in cluster.nodes), "all know the addresses")
        wait_for(lambda: master_port(cluster[1]) in (7001, 7002, 7003), "the master has one of them")
        assert f"one.test:7001@{cluster[1].peer_port} " in ask(cluster[2], "CLUSTER", "NODES")

        ask(cluster[2], "CONFIG", "SET", "cluster-announce-ip", "", "cluster-announce-port", "0")
        expected = {("one.test", 7001), ("127.0.0.1", cluster[2].port), ("three.test", 7003)}
        wait_for(lambda: all(slot_addresses(node) == expected for node in cluster.nodes), "all hear of the change")
        assert ask(cluster[2], "SET", "key", "value") == "OK"


def test_a_single_node_behind_nat(new_server: ServerFactory) -> None:
    server = new_server(parameters={"replica-announce-ip": "nat.test", "replica-announce-port": 7000}).start()
    sentinel = server.client().execute_command
    assert sentinel("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "makoredis") == [b"nat.test", b"7000"]
    with pytest.raises(redis.ResponseError, match="NOGOODSLAVE"):
        sentinel("SENTINEL", "FAILOVER", "makoredis")
    with pytest.raises(redis.ResponseError, match="No such master"):
        sentinel("SENTINEL", "FAILOVER", "other")


@pytest.mark.parametrize("shards", [1, 3])
def test_a_failover_and_a_dead_node(tmp_path: Path, shards: int) -> None:
    with Cluster(tmp_path, shards=shards).start().wait_spread() as cluster:
        asked = cluster[1]
        for _ in range(2):  # the second time, the node that is asked has the other role
            old = wait_for(lambda: master_port(asked), "there is a master")
            assert wait_for(lambda: ask(asked, "SENTINEL", "FAILOVER", "makoredis"), "it is accepted") == "OK"
            wait_for(lambda old=old: master_port(asked) not in (0, old), "another node is the master")
        assert ask(asked, "SET", "key", "value") == "OK"

        dead = next(node for node in cluster.nodes[1:] if node.port != master_port(asked))
        dead.kill()
        alive = {("127.0.0.1", node.port) for node in cluster.running()}
        for node in cluster.running():
            wait_for(lambda node=node: slot_addresses(node) == alive, "the slots are at living nodes")
            expected = {each.port: "fail" if each is dead else "online" for each in cluster.nodes}
            wait_for(lambda node=node, expected=expected: health(node) == expected, "it is called failed")
            assert sum(last - first + 1 for first, last, *_ in ask(node, "CLUSTER", "SLOTS")) == 16384


def test_a_hung_follower_lags_by_seconds(tmp_path: Path) -> None:
    with Cluster(tmp_path).start() as cluster:
        leader = cluster.leader()
        hung, other = cluster.followers(leader)
        hung.pause()
        with leader.client() as client:
            for number in range(200):
                client.set("key", number)
        info = wait_for(lambda: (found := leader.info("replication"))["slave1"]["lag"] and found, "it lags")
        assert info["slave1"]["port"] == hung.port and info["slave1"]["lag"] < 100
        assert (info["connected_slaves"], info["slave0"]["port"], info["slave0"]["lag"]) == (1, other.port, 0)
        assert health(leader)[hung.port] == "fail"
        assert [int(port) for _, port, _ in ask(leader, "ROLE")[2]] == [other.port]


def test_a_hidden_cluster_names_no_other_node(tmp_path: Path) -> None:
    with Cluster(tmp_path, shows_cluster=False).start() as cluster:
        for node in cluster.nodes:
            info = node.info("replication")
            assert (info["role"], info["connected_slaves"], "slave0" in info) == ("master", 0, False)
            assert ask(node, "ROLE")[2] == []


@pytest.mark.parametrize(
    ("parameters", "warning"),
    [
        ({"requirepass": "a"}, None),
        ({"requirepass": "${A}", "masterauth": "b"}, "requirepass is taken literally"),
        ({"requirepass": "a", "masterauth": "b"}, None),
        ({}, None),
    ],
)
def test_warnings_at_the_start(tmp_path: Path, parameters: dict[str, str], warning: str | None) -> None:
    with Cluster(tmp_path, parameters=parameters) as cluster:
        node = cluster[1].start()
        wait_for(lambda: "ready on" in node.output(), "it starts")
        before_ready = node.output().partition("ready on")[0]
        warnings = [line for line in before_ready.splitlines() if " warning: " in line]
        assert [warning in line for line in warnings] == ([True] if warning else [])


def test_nodes_dial_the_announced_peer_address(tmp_path: Path) -> None:
    """A proxy stands for the port mapping in front of the node that joins."""
    with Cluster(tmp_path, 2, joining=1) as cluster, closing(Proxy(cluster[3].peer_port)) as mapping:
        cluster[3].settings["announce_peer_port"] = mapping.port
        cluster.write_config()
        cluster.start()
        cluster[3].start()
        wait_for(lambda: ask(cluster[1], "MAKO", "ADD", "3", f"127.0.0.1:{mapping.port}"), "it is added")
        wait_for(lambda: "this node is now a voter" in cluster[3].output(), "it votes")
        cluster[3].kill()
        cluster.start(cluster[3])
        assert "the other nodes dial this node at" not in cluster[3].output()


def test_each_client_is_told_the_ports_for_what_it_speaks(tmp_path: Path, authority: Authority) -> None:
    with Cluster(tmp_path, 2, parameters=authority.parameters()) as cluster:
        tls_ports = dict(zip(cluster.nodes, free_ports(2)))
        for node, port in tls_ports.items():
            node.settings["tls_port"] = port
        cluster.write_config()
        old = cluster.start().leader()
        (new,) = cluster.followers(old)
        secure = redis.Redis("127.0.0.1", tls_ports[new], socket_timeout=60, **authority.client_options())
        assert secure.info("replication")["master_port"] == secure.execute_command("ROLE")[2] == tls_ports[old]
        assert new.info("replication")["master_port"] == old.port
        listeners = {new.client().pubsub(): (old.port, new.port), secure.pubsub(): (tls_ports[old], tls_ports[new])}
        for listener, subscribe in zip(listeners, ("subscribe", "psubscribe")):
            getattr(listener, subscribe)("+switch-master")
            assert listener.get_message(timeout=60)["type"] == subscribe
        wait_for(lambda: ask(new, "SENTINEL", "FAILOVER", "makoredis"), "the failover is accepted")
        for listener, ports in listeners.items():
            assert listener.get_message(timeout=60)["data"] == b"makoredis 127.0.0.1 %d 127.0.0.1 %d" % ports
