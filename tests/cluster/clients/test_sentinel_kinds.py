"""A Sentinel port names only ports of its own kind, with TLS or without."""

import pytest
import redis
from redis.sentinel import Sentinel

from tests.certificates import Authority
from tests.cluster.processes import Cluster, wait_for
from tools.ports import free_ports


@pytest.mark.parametrize("closed", ["port", "tls-port"])
def test_a_leader_without_the_clients_kind_of_port_is_reached_through_another_node(tmp_path, closed):
    authority, keys = Authority(tmp_path / "tls"), ("tls_port", "sentinel_port", "sentinel_tls_port")
    certificate, key = authority.issue("node")
    parameters = {"tls-cert-file": certificate, "tls-key-file": key, "tls-auth-clients": "no"}
    labels = [dict(zip(keys, free_ports(3))) for _ in range(3)]
    tls = {"ssl": True, "ssl_cert_reqs": "none", "ssl_check_hostname": False}
    with Cluster(tmp_path, labels=labels, parameters=parameters).start() as cluster:
        cluster.leader().client().execute_command("MAKO", "TRANSFER", 3)
        wait_for(lambda: cluster.leader() is cluster[3], "the third node leads")
        if closed == "port":
            leader, options = redis.Redis(port=labels[2]["tls_port"], **tls), {}
            asked, ports = labels[0]["sentinel_port"], {cluster[1].port, cluster[2].port}
        else:
            leader, options = cluster[3].client(), tls
            asked, ports = labels[0]["sentinel_tls_port"], {each["tls_port"] for each in labels[:2]}
        leader.config_set(f"sentinel-{closed}", 0)
        leader.config_set(closed, 0)

        def reasons():
            return cluster[1].client(protocol=3, decode_responses=True).execute_command("MAKO", "HEALTH")["reasons"]

        wait_for(lambda: f"Sentinel clients need a {closed}, which is closed on node 3" in reasons(), "health says so")
        sentinel = Sentinel([("127.0.0.1", asked)], sentinel_kwargs=options)
        assert sentinel.discover_master("makoredis")[1] in ports
        assert sentinel.master_for("makoredis", **options).set("key", "value")

        leader.execute_command("MAKO", "TRANSFER", 2)
        wait_for(lambda: cluster[2].client().role()[0] == b"master", "the second node leads")
        wait_for(
            lambda: len(sentinel.discover_slaves("makoredis")) == 1, "the third node is no replica for this client"
        )
        assert sentinel.discover_slaves("makoredis")[0][1] in ports
