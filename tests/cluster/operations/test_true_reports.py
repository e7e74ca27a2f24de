"""Health, INFO, the log and `--check-config` show what is in force."""

import pytest

from makoredis.command_line import main
from tests.cluster.processes import Cluster, wait_for


def health(node):
    return node.client(protocol=3, decode_responses=True).execute_command("MAKO", "HEALTH")


def test_a_witness_is_no_follower_for_min_replicas_to_write(tmp_path, capsys):
    labels, parameters = [{}, {}, {"witness": True}], {"min-replicas-to-write": 2}
    with Cluster(tmp_path, labels=labels, parameters=parameters).start() as cluster:
        assert main([str(cluster[1].config), "--check-config"]) == 1
        assert "only 1 follower (a witness stores no data)" in capsys.readouterr().err
        for node in cluster.nodes:
            wait_for(lambda node=node: "min-replicas-to-write (2)" in str(health(node)["reasons"]), "the reason")
            assert health(node)["verdict"] == "unavailable"
        cluster[1].client().config_set("min-replicas-to-write", 1)
        wait_for(lambda: health(cluster[1])["verdict"] == "healthy", "health")
        assert cluster[1].client().set("key", 1)


@pytest.mark.parametrize(
    ("count", "wanted", "factor", "status"), [(3, 2, 0, 0), (3, 3, 0, 1), (5, 3, 3, 1), (1, 1, 0, 0)]
)
def test_check_config_counts_followers(tmp_path, capsys, count, wanted, factor, status):
    settings = {"parameters": {"min-replicas-to-write": wanted}, **({"replication_factor": factor} if factor else {})}
    assert main([str(Cluster(tmp_path, count, **settings)[1].config), "--check-config"]) == status
    assert ("every write is refused" in str(capsys.readouterr())) == (wanted != 2)


def test_interval_shows_as_sync_with_several_shards(tmp_path):
    with Cluster(tmp_path, durability="interval").start() as cluster:
        node = cluster.leader()
        assert node.info("persistence")["durability"] == "interval" and "durability interval" in node.output()
        wait_for(lambda: node.client().execute_command("MAKO", "ADDSHARD", 2), "the shard")
        wait_for(lambda: "the durability is sync: the cluster has several shards" in node.output(), "the log")
        assert node.info("persistence")["durability"] == "sync"
        node.stop()
        cluster.start(node)
        assert "durability sync;" in node.output()
