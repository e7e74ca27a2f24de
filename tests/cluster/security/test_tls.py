"""Nodes that speak TLS to each other, and that know a secret, work as others do, and with nobody else."""

import json
import socket
from pathlib import Path

import pytest
import redis
import yaml

from makoredis.admin.ctl import makoctl
from tests.certificates import Authority
from tests.cluster.processes import Cluster, Node, wait_for
from tools.ports import free_ports


def start_with(node: Node, **parameters: str) -> None:
    """Starts a node with other parameters than its next time."""
    usual = node.config
    config = yaml.safe_load(usual.read_text("utf-8"))
    config["parameters"] |= parameters
    node.config = usual.with_name("other.yml")
    node.config.write_text(yaml.safe_dump(config), encoding="utf-8")
    node.start()
    node.config = usual


def test_a_cluster_whose_nodes_speak_tls(authority: Authority, tmp_path: Path) -> None:
    parameters = {**authority.parameters(), "tls-cluster": "yes", "masterauth": "sesame"}
    with Cluster(tmp_path, parameters=parameters).start() as cluster:
        with cluster.followers()[0].client() as client:
            for number in range(100):
                client.set(f"key:{number}", bytes([number]) * 1000 * number)
        leader = cluster.leader()
        with socket.create_connection(("127.0.0.1", leader.peer_port), 60) as stranger:
            stranger.sendall(b"*1\r\n$4\r\nPING\r\n" * 100)
            wait_for(lambda: "refused a peer: TLS handshake failed: " in leader.output(), "it is refused")
        leader.kill()
        with cluster.followers(leader)[0].client() as client:
            wait_for(lambda: client.incr("counter"), "the others go on")
        leader.start()
        contents = cluster.wait_equal()
        assert len(contents) == 101
        assert all(contents[b"key:%d" % number] == bytes([number]) * 1000 * number for number in range(100))


def test_who_does_not_know_the_secret_or_the_authority(authority: Authority, tmp_path: Path) -> None:
    parameters = {**authority.parameters(), "tls-cluster": "yes", "masterauth": "sesame"}
    cluster = Cluster(tmp_path / "cluster", parameters=parameters)
    with cluster.start():
        cluster[3].kill()
        log = cluster[1].log_path

        start_with(cluster[3], masterauth="open")
        refusal = "refused a peer: node 3 has a different masterauth"
        wait_for(lambda: refusal in log.read_text("utf-8"), "node 3 is refused")
        cluster[3].kill()

        start_with(cluster[3], **Authority(tmp_path / "others").parameters())
        refusal = "TLS handshake failed with node 3: certificate verify failed"
        wait_for(lambda: refusal in log.read_text("utf-8"), "it is refused without a certificate of the authority")
        cluster[3].kill()

        assert cluster.leader() in (cluster[1], cluster[2])
        cluster[3].start()
        with cluster[3].client() as client:
            wait_for(lambda: client.set("key", "value"), "node 3 gets in with both")
        cluster[3].kill()


def test_nodes_get_a_secret_and_begin_to_speak_tls_while_the_cluster_runs(authority: Authority, tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    with cluster.start():
        for node in cluster.nodes:
            with node.client() as client:
                client.config_set("masterauth", "sesame")
        for id, mode in ((1, "optional"), (2, "optional"), (3, "optional"), (1, "yes")):
            cluster.settings["parameters"] = {**authority.parameters(), "masterauth": "sesame", "tls-cluster": mode}
            cluster.write_config()
            assert cluster[id].stop() == 0
            with cluster.followers()[0].client() as client:
                assert client.incr("counter"), "the others go on"
            cluster[id].start()
            wait_for(lambda: {each.info("mako")["connected_peers"] for each in cluster.nodes} == {2}, mode)
        assert cluster.wait_equal() == {b"counter": b"4"}
        log = cluster[3].output()
        assert "refused a peer: it uses TLS and this node does not; check tls-cluster" in log


def test_a_secret_of_any_bytes(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, parameters={"masterauth": "sesame"})
    with cluster.start():
        cluster[3].kill()
        for id in (1, 2):
            with cluster[id].client() as client:
                client.config_set("masterauth", b"\xff\xfe")
        cluster[3].start()
        refusal = "has a different masterauth"
        wait_for(lambda: refusal in cluster[3].output(), "the others call with it")
        with cluster[1].client() as client:
            assert client.set("key", "value")


def test_makoctl_asks_every_node_over_tls(
    authority: Authority, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    cluster = Cluster(tmp_path, shards=3, parameters=authority.parameters())
    ports = with_tls_ports(cluster)
    certificate, key = authority.issue("operator")
    options = ["--tls", "--cacert", str(authority.certificate), "--cert", certificate, "--key", key]
    with cluster.start():
        assert makoctl.main(["-p", str(ports[1]), *options, "--json", "each", "client", "info"]) == 0
        answers = json.loads(capsys.readouterr().out)["answers"]
        assert {f":{port} " in answers[str(number)] for number, port in enumerate(ports, 1)} == {True}
        assert makoctl.main(["-p", str(ports[1]), "--tls", "--insecure", "status"]) == 1
        log = cluster[2].output()
        assert "TLS handshake failed with client 127.0.0.1:" in log, "it may have hung up before the tool has read why"


def with_tls_ports(cluster: Cluster) -> list[int]:
    """Gives each node a port for TLS too."""
    ports = free_ports(len(cluster.nodes))
    for port, node in zip(ports, cluster.nodes):
        node.settings["tls_port"] = port
    cluster.write_config()
    return ports


def test_cluster_clients_are_sent_to_ports_for_tls(authority: Authority, tmp_path: Path) -> None:
    settings = {"redirect": "moved", "shards": 3, "parameters": authority.parameters()}
    cluster = Cluster(tmp_path, **settings)
    ports = with_tls_ports(cluster)
    with cluster:
        for each in cluster.nodes:
            each.start()
        for each in cluster.nodes:
            look = each.client().execute_command
            wait_for(lambda look=look: look("CLUSTER INFO")["cluster_state"] == "ok", "all are led")  # type: ignore[misc]
        options = authority.client_options()
        with redis.RedisCluster(host="127.0.0.1", port=ports[0], **options) as client:  # type: ignore[abstract, arg-type]
            for number in range(50):
                assert client.set(f"key:{number}", number)
            assert {node.port for node in client.get_nodes()} == set(ports)
        with redis.RedisCluster(host="127.0.0.1", port=cluster[1].port) as plain:  # type: ignore[abstract]
            assert [int(plain.get(f"key:{number}")) for number in range(50)] == list(range(50))
            assert {node.port for node in plain.get_nodes()} == {node.port for node in cluster.nodes}
