"""No address that an operator gives ends a node or cuts it off."""

import pytest
import redis

from makoredis.cluster.net import names
from tests.cluster.processes import Cluster, wait_for

MALFORMED = ("tcp://localhost", "127.0.0.1:6380", "127.0.0.1 x", "::g", "a\0b", "a" * 300)


def test_the_cluster_goes_on(tmp_path):
    with Cluster(tmp_path, disk_ballast_bytes=0).start() as cluster:
        client = cluster[1].client(protocol=3, decode_responses=True)

        def command(*words):
            try:
                return client.execute_command("MAKO", *words)
            except redis.ResponseError as error:
                return "is not a host name" in str(error) and "refused"

        for host in MALFORMED:
            assert wait_for(lambda host=host: command("ADD", 4, f"{host}:1"), "a reply") == "refused"
        wait_for(lambda: command("ADD", 4, "[::1%" + "x" * 70 + "]:1") == "OK", "the node is added")
        wait_for(lambda: all("cannot dial node 4" in node.output() for node in cluster.nodes), "all have dialled")
        with pytest.raises(redis.ResponseError, match="must be an address"):
            cluster[2].client().config_set("replica-announce-ip", b"\xff")
        assert cluster[2].client().config_set("replica-announce-ip", "a" * 20_000)
        address = f"{'a' * 255}:{cluster[2].port}"
        wait_for(lambda: command("STATUS", "LOCAL")["nodes"][1]["client_address"] == address, "a new hello")
        assert all(node.client().set("key", "value") for node in cluster.nodes)


@pytest.mark.parametrize("host", MALFORMED)
def test_an_address_that_an_earlier_release_has_recorded_is_only_unreachable(host, monkeypatch):
    def locate(name):
        raise OSError("unknown name")

    monkeypatch.setattr(names, "locate", locate)
    lookup = names.Lookup(host)
    assert not lookup.address and wait_for(lambda: lookup.failure, "the lookup fails")
