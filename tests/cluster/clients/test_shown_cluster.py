"""A node that has refused CLUSTER INFO goes on doing so when it grows, and cluster clients still work."""

import pytest
import redis

from makoredis.admin.ctl.makoctl import table
from makoredis.admin.tools import key_tools, rdb_tool
from makoredis.client.wire import Address
from tests.cluster.archiving import ctl
from tests.cluster.processes import Cluster, Commands, wait_for
from tests.compat.test_redis_files import configured  # noqa: F401 - a fixture


def is_cluster(node, **options):
    try:
        return "cluster_state" in node.client(**options).execute_command("CLUSTER INFO")
    except redis.ResponseError as error:
        if "cluster support disabled" not in str(error):
            raise
        return False


def grown(commands, first):
    nodes = [first, *(commands.new().start("--join", first.address).ready() for _ in range(2))]
    wait_for(lambda: len(first.voters()) == 3 and all(node.client().set("key", 1) for node in nodes), "three voters")
    return nodes


def test_the_answer_survives_a_join_and_a_restart(tmp_path):
    with Commands(tmp_path) as commands:
        first = commands.new().start().ready()
        assert not is_cluster(first)
        first.kill()
        nodes = grown(commands, first.start().ready())
        nodes[1].kill()
        nodes[1].start().ready()
        assert [is_cluster(node) for node in nodes] == [False] * 3
        assert redis.RedisCluster(first.host, first.port).get("key") == b"1"
        assert is_cluster(first, driver_info=redis.DriverInfo("ioredis"))
        assert "shows cluster: except-info" in table(first.status())
        for mode, expected in (("yes", True), ("no", False), ("auto", True)):
            assert nodes[2].client().config_set("shows-cluster", mode)
            assert [is_cluster(node) for node in nodes] == [expected] * 3
            assert [node.client().info()["cluster_enabled"] for node in nodes] == [expected] * 3


def test_a_node_that_was_not_asked_grows_into_a_cluster(tmp_path):
    with Commands(tmp_path) as commands:
        first = commands.new().start().ready()
        with pytest.raises(redis.exceptions.RedisClusterException):
            redis.RedisCluster(first.host, first.port)
        assert all(map(is_cluster, grown(commands, first)))


def test_copies_into_a_cluster(configured, tmp_path, capsys):  # noqa: F811
    source = configured().start()
    assert source.client().set("key", 1) and not is_cluster(source) and source.client().config_rewrite()
    assert "shows-cluster" not in (tmp_path / "redis.conf").read_text()
    source.client().save()
    ctl("-p", source.port, "backup", tmp_path / "backup")
    with Cluster(tmp_path / "cluster").start() as cluster:
        ends = [Address("127.0.0.1", each.port, "default", "") for each in (source, cluster[1])]
        assert rdb_tool.main(["import", str(tmp_path / "dump.rdb"), "--port", str(cluster[1].port)]) == 0
        assert "dump.rdb looks like a single server" in capsys.readouterr().err
        key_tools.compare_kinds(*reversed(ends))
        assert "looks like a cluster" in capsys.readouterr().err
        outcome = ctl("-p", cluster[1].port, "restore", "--replace", tmp_path / "backup")
        assert outcome["changed_parameters"] == {"shows-cluster": "except-info"} and not is_cluster(cluster[2])
        key_tools.compare_kinds(*ends)
        assert "looks like" not in capsys.readouterr().err


def test_redirections_need_the_cluster_to_be_shown(tmp_path):
    with Cluster(tmp_path, redirect="moved").start() as cluster, pytest.raises(redis.ResponseError, match="redirect"):
        cluster[1].client().config_set("shows-cluster", "no")
