"""The peer port is no weaker than the client port."""

import os
import socket

import pytest
import redis

from makoredis.base.own_user import is_own_user
from makoredis.command_line import main
from tests.certificates import Authority
from tests.cluster.backups.test_restore import ctl
from tests.cluster.processes import Cluster, wait_for
from tests.cluster.release import LAST_RELEASE, UpgradableCluster, extract_release

SECRET = "only the nodes know this"
EVERYWHERE = [{"host": "0.0.0.0", "announce_host": "127.0.0.1"}]


def is_connected(cluster):
    return {node.info("mako")["connected_peers"] for node in cluster.nodes} == {len(cluster.nodes) - 1}


@pytest.fixture
def overheard(monkeypatch):
    """This has all that the proxies between the nodes pass on."""
    passed, sendall = bytearray(), socket.socket.sendall

    def record(sock, data):
        passed.extend(data)
        sendall(sock, data)

    monkeypatch.setattr(socket.socket, "sendall", record)
    return passed


@pytest.mark.parametrize(
    ("parameters", "starts"),
    [
        ({}, False),
        ({"requirepass": "word"}, False),
        ({"masterauth": SECRET}, True),
        ({"tls-cluster": "optional"}, False),
        ({"tls-cluster": "yes"}, True),
        ({"tls-cluster": "yes", "tls-port": 7000}, False),
        ({"tls-cluster": "yes", "tls-port": 7000, "tls-auth-clients": "no"}, True),
    ],
)
def test_a_peer_port_beyond_loopback_needs_a_proof(tmp_path, capsys, parameters, starts):
    files = Authority(tmp_path / "ca").parameters() if "tls-cluster" in parameters else {}
    node = Cluster(tmp_path, labels=EVERYWHERE, parameters=files | parameters)[1]
    words = ["--config", str(node.config), "--node", node.name]
    assert main([*words, "--check-config"]) == (not starts)
    if not starts:
        assert main(words) == 1 and "`masterauth: SECRET`" in capsys.readouterr().err and not node.data.exists()


def test_a_running_node_does_not_give_up_its_secret(tmp_path):
    with Cluster(tmp_path, 1, shards=2, labels=EVERYWHERE, parameters={"masterauth": SECRET}).start() as cluster:
        with pytest.raises(redis.ResponseError, match="peer port"):
            cluster[1].client().config_set("masterauth", "")
        assert cluster[1].client().config_get("masterauth") == {"masterauth": SECRET}


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
def test_a_local_caller_is_known_by_its_system_user(monkeypatch, host):
    with socket.create_server((host, 0), family=socket.AF_INET6 if ":" in host else socket.AF_INET) as listener:
        caller = socket.create_connection(listener.getsockname()[:2])
        with caller, listener.accept()[0] as sock:
            assert is_own_user(sock)
            with monkeypatch.context() as patch:
                patch.setattr(os, "geteuid", lambda: os.getuid() + 1)
                assert not is_own_user(sock)
            caller.close()
            assert not is_own_user(sock)


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
def test_a_listener_is_known_by_its_system_user_before_it_accepts(monkeypatch, host):
    listener = socket.create_server((host, 0), family=socket.AF_INET6 if ":" in host else socket.AF_INET)
    with listener, socket.create_connection(listener.getsockname()[:2]) as sock:
        assert is_own_user(sock)
        monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
        assert not is_own_user(sock)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can open a socket as another user")
def test_a_node_sends_nothing_to_another_user_at_a_dead_peers_port(tmp_path):
    with Cluster(tmp_path).start() as cluster:
        cluster[1].client().config_set("requirepass", SECRET)
        for node in cluster.nodes:
            node.password = SECRET
            wait_for(lambda node=node: node.client().ping(), "it has the password")
        cluster[3].kill()
        os.seteuid(65534)
        try:
            with socket.create_server(("127.0.0.1", cluster[3].peer_port)) as listener:
                listener.settimeout(30)
                for _ in range(3):
                    with listener.accept()[0] as sock:
                        assert sock.recv(100) == b""
        finally:
            os.seteuid(0)


def test_a_new_cluster_never_sends_its_secret(tmp_path, overheard):
    with Cluster(tmp_path, proxied=True, parameters={"masterauth": SECRET}, disk_ballast_bytes=0).start() as cluster:
        assert cluster[1].client().set("key", "value")
        cluster.add_node()
        ctl("-p", cluster[1].port, "add", 4, f"127.0.0.1:{cluster[4].peer_port}")
        assert cluster[4].client().get("key") == b"value"
    assert overheard.count(b"makoredis") >= 6 and SECRET.encode() not in overheard, "the hellos name the cluster"


@pytest.mark.long
def test_a_cluster_of_the_last_release_gets_a_secret_and_is_upgraded_while_it_serves(tmp_path, overheard):
    cluster = UpgradableCluster(tmp_path / "cluster", labels=EVERYWHERE, proxied=True, disk_ballast_bytes=0)
    with cluster.use(extract_release(tmp_path / "old", LAST_RELEASE)).start():
        ctl("-p", cluster[1].port, "each", "CONFIG", "SET", "masterauth", SECRET)
        cluster.settings["parameters"] = {"masterauth": SECRET}
        cluster.write_config()
        cluster.add_node(**EVERYWHERE[0])
        ctl("-p", cluster[1].port, "add", 4, f"127.0.0.1:{cluster[4].peer_port}")
        for node in cluster.nodes[:3]:
            assert node.stop() == 0 and cluster.followers(node)[0].client().incr("counter")
            node.release = None
            node.start()
            wait_for(lambda: is_connected(cluster), "the upgraded node is connected")
        ctl("-p", cluster[1].port, "finalize")
        assert cluster.wait_equal() == {b"counter": b"3"} and SECRET.encode() not in overheard
