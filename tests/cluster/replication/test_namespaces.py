"""Faults of a real network: cables that are pulled, packets lost in one direction or at random."""

import socket
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from tests.cluster.namespaces import Network, NetworkedCluster, Unavailable
from tests.cluster.processes import Node, wait_for
from tests.cluster.threads import Threads


@pytest.fixture
def network() -> Iterator[Network]:
    try:
        with Network(3) as made:
            yield made
    except Unavailable as reason:
        pytest.skip(f"no network namespaces: {reason}")


@pytest.fixture
def cluster(tmp_path: Path, network: Network) -> Iterator[NetworkedCluster]:
    # Patient: a term is compared below, and a busy machine must not make for more elections.
    with NetworkedCluster(tmp_path, network, heartbeat_ms=200, election_ms=2000) as running:
        running.start()
        yield running


class Counters(Threads):
    """Clients, one per node, that count up a key each: what was acknowledged must be there, nothing twice."""

    def __init__(self, nodes: list[Node]) -> None:
        super().__init__()
        self.acknowledged = dict.fromkeys((node.name for node in nodes), 0)
        self.unknown = dict.fromkeys((node.name for node in nodes), 0)
        """Sent, and the connection ended before the answer."""
        for node in nodes:
            self.run(self._count, node)

    def _count(self, node: Node) -> None:
        while not self.is_over.is_set():
            try:
                with node.client(single_connection_client=True, socket_timeout=20) as client:
                    while not self.is_over.is_set():
                        self.unknown[node.name] += 1
                        client.incr(f"count:{node.name}")
                        self.unknown[node.name] -= 1
                        self.acknowledged[node.name] += 1
            except redis.RedisError:
                time.sleep(0.1)

    def wait_progress(self, nodes: list[Node], what: str) -> None:
        """Waits until the clients of these nodes have got ten more answers each."""
        before = dict(self.acknowledged)
        wait_for(lambda: all(self.acknowledged[node.name] >= before[node.name] + 10 for node in nodes), what)

    def check(self, cluster: NetworkedCluster) -> None:
        found = cluster.wait_equal()
        for name, acknowledged in self.acknowledged.items():
            count = int(found.get(f"count:{name}".encode(), 0))
            assert acknowledged <= count <= acknowledged + self.unknown[name], (name, count, self.acknowledged)


def test_the_leader_whose_cable_is_pulled(cluster: NetworkedCluster, network: Network) -> None:
    leader = cluster.leader()
    others = cluster.followers()
    counters = Counters(cluster.nodes)
    counters.wait_progress(cluster.nodes, "all count")
    network.unplug(leader.id)
    counters.wait_progress(others, "the others go on with a new leader")
    network.plug(leader.id)
    counters.wait_progress(cluster.nodes, "all count again")
    counters.stop()
    counters.check(cluster)


def test_a_node_whose_cable_was_pulled_for_long(cluster: NetworkedCluster, network: Network) -> None:
    """Nothing is taken from a list for its clients, and it is back soon. TCP by itself would have the leader wait for a
    quarter of an hour, and ask ever more rarely whether the node is there again."""
    leader, cut = cluster.leader(), cluster.followers()[0]
    with cut.client(single_connection_client=True) as waiting, leader.client() as client:
        waiting.connection.send_command("BLPOP", "jobs", 0)
        wait_for(lambda: leader.info("mako")["proxies"] == 1, "its client waits on the leader")
        network.unplug(cut.id)
        wait_for(lambda: "does not respond" in leader.output(), "the leader gives the connection up")
        client.rpush("jobs", "one")
        assert client.lrange("jobs", 0, -1) == [b"one"]
        time.sleep(7)  # TCP would ask next 13 s behind the last time
        network.plug(cut.id)
        plugged_at = time.monotonic()
        assert waiting.connection.read_response() == [b"jobs", b"one"]
        assert time.monotonic() - plugged_at < 6


@pytest.mark.parametrize("is_heard", [False, True])
def test_a_leader_with_one_direction_left(cluster: NetworkedCluster, network: Network, is_heard: bool) -> None:
    """Not heard, its followers elect another one, it hears of that, and follows. Heard, nobody stands against it, and
    without a majority's answers it must step down by itself."""
    leader = cluster.leader()
    others = cluster.followers()
    ways = [(other.id, leader.id) if is_heard else (leader.id, other.id) for other in others]
    counters = Counters(others)
    for way in ways:
        network.lose(*way)
    counters.wait_progress(others, "the others go on with a new leader")
    for way in ways:
        network.find(*way)
    counters.wait_progress(others, "all goes on")
    counters.stop()
    counters.check(cluster)


def test_a_way_that_only_two_nodes_have_lost(cluster: NetworkedCluster, network: Network) -> None:
    """Leader and one follower do not see each other, both see the third: it takes over, in one election."""
    leader = cluster.leader()
    cut, third = cluster.followers()
    counters = Counters(cluster.nodes)
    term = int(leader.info("raft")["raft_term"])
    network.lose(leader.id, cut.id)
    network.lose(cut.id, leader.id)
    counters.wait_progress([leader, third], "leader and third go on")
    wait_for(lambda: cluster.leader() is third, "the node that reaches both leads")
    counters.wait_progress(cluster.nodes, "all go on")
    assert int(third.info("raft")["raft_term"]) <= term + 1, "it is elected, or disturbs, again and again"
    network.find(leader.id, cut.id)
    network.find(cut.id, leader.id)
    counters.wait_progress(cluster.nodes, "all goes on")
    counters.stop()
    counters.check(cluster)


@pytest.mark.sample(1)
@pytest.mark.parametrize("percent", [3, 10])
def test_packets_that_are_lost_at_random(cluster: NetworkedCluster, network: Network, percent: int) -> None:
    """TCP sends them again, after 0.2 s and more: everything is slower, nothing stops, is lost or done twice."""
    nodes = cluster.nodes
    counters = Counters(nodes)
    counters.wait_progress(nodes, "all count")
    try:
        for node in nodes:
            network.make_lossy(node.id, percent)
    except Unavailable as reason:
        counters.stop()
        pytest.skip(f"no loss at random: {reason}")
    wait_for(lambda: all(network.lost_count(node.id) >= 10 for node in nodes), "packets are lost everywhere")
    counters.wait_progress(nodes, "all go on though packets are lost")
    for node in nodes:
        network.make_lossy(node.id, 0)
    counters.wait_progress(nodes, "all goes on")
    counters.stop()
    counters.check(cluster)


def test_protected_mode_serves_only_the_loopback(cluster: NetworkedCluster, network: Network) -> None:
    node = cluster[1]
    with node.client(single_connection_client=True) as admin:
        admin.config_set("protected-mode", "yes")
        with network.inside(), socket.create_connection((node.host, node.port), 30) as stranger:
            assert stranger.recv(2000).startswith(b"-DENIED Redis is running in protected mode")
        admin.config_set("protected-mode", "no")
    with network.inside(), socket.create_connection((node.host, node.port), 30) as stranger:
        stranger.sendall(b"PING\r\n")
        assert stranger.recv(100) == b"+PONG\r\n"
