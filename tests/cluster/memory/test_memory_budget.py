"""The memory of a cluster: values in flight are no data, settings travel together, and a full node is reported."""

import pytest
import redis

from tests.cluster.operations.test_health import _get
from tests.cluster.operations.test_operator import with_http
from tests.cluster.processes import Cluster, Commands, wait_for
from tests.network.test_memory_accounts import MB, fill, write_for_a_while


def test_values_that_reach_no_log_cost_nothing_and_a_full_node_is_reported(tmp_path):
    with with_http(Cluster(tmp_path, durability="interval", parameters={"maxmemory": "20mb"})).start() as cluster:
        leader = cluster.leader()
        client, follower = leader.client(), cluster.followers(leader)[0].client()
        fill(client, 3000, 100)
        for policy, sender in (("noeviction", client), ("allkeys-lru", follower)):
            client.config_set("maxmemory-policy", policy)
            for _ in range(15):
                assert sender.set("1", bytes(2 * MB), nx=True) is None
            write_for_a_while(client)
            assert client.dbsize() == 3000
        for node in cluster.nodes:
            wait_for(lambda node=node: node.info("memory")["mem_account_in_flight"] < 3 * MB, "they are forgotten", 15)

        def metrics():
            return _get(leader.settings["http_port"], "/metrics")[1]

        assert 'makoredis_memory_account_bytes{account="in_flight"}' in metrics()
        client.config_set("maxmemory-policy", "noeviction", "maxmemory", 1)
        with pytest.raises(redis.OutOfMemoryError):
            client.set("k", "v")
        reason = b"writes are refused, because the data is at maxmemory on nodes 1, 2, 3"
        wait_for(lambda: repr(reason) in repr(follower.execute_command("MAKO", "HEALTH")), "it is the reason")
        wait_for(lambda: 'makoredis_health{verdict="degraded"} 1' in metrics(), "it is degraded")
        assert "makoredis_out_of_memory 1" in metrics()
        client.config_set("maxmemory", 0)
        wait_for(lambda: 'makoredis_health{verdict="healthy"} 1' in metrics(), "it is healthy again")


def test_a_node_that_joins_gets_cold_values_with_maxmemory(tmp_path):
    with Commands(tmp_path) as commands:
        first, second = commands.new(), commands.new()
        limits = ("--maxmemory", "8mb", "--maxmemory-policy", "allkeys-lru", "--cold-values", "yes")
        client = first.start("--durability", "interval", *limits).ready().client()
        fill(client, 2000, 10_000)
        second.start("--join", first.address)
        wait_for(lambda: first.voters() == [1, 2], "two voters")
        write_for_a_while(client)
        assert client.dbsize() == 2000
        second.kill()
        joined = second.start().ready().client()
        assert joined.info("memory")["used_memory_peak"] < 16 * MB and joined.info("memory")["cold_values"] == "yes"
        wait_for(lambda: joined.set("0", "x"), "a write")
        assert joined.dbsize() == 2000
