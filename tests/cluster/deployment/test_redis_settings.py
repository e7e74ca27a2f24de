"""Requests of Redis's operators that a cluster cannot carry out are refused."""

from pathlib import Path

import pytest
import redis

from tests.cluster.processes import Cluster, Commands, wait_for


def test_what_would_change_nothing_is_refused(tmp_path: Path) -> None:
    with Cluster(tmp_path, 3, durability="interval") as cluster:
        follower = redis.Redis(port=cluster.start().wait_spread().followers()[0].port)
        with pytest.raises(redis.ResponseError, match="does not promote a follower"):
            follower.execute_command("REPLICAOF", "NO", "ONE")
        with pytest.raises(redis.ResponseError, match="set durability in the file"):
            follower.config_set("appendfsync", "always")
        assert follower.config_get("appendfsync", "durability") == {"appendfsync": "everysec", "durability": "interval"}


@pytest.mark.parametrize(("words", "expected"), [((), "sync"), (("--durability", "interval"), "interval")])
def test_a_node_with_peers_has_interval_only_if_its_own_settings_name_it(tmp_path, words, expected):
    def durability(node):
        client = node.client()
        return client.info("persistence")["durability"], client.config_get("durability")["durability"]

    with Commands(tmp_path) as commands:
        first, options = commands.new(), ("--appendonly", "yes", *words)
        assert durability(first.start(*options).ready()) == ("interval", "interval")
        second = commands.new().start("--join", first.address, *options)
        third = commands.new().start("--join", first.address)
        wait_for(lambda: first.voters() == [1, 2, 3], "three voters")
        assert durability(first) == durability(second) == (expected, expected) and durability(third) == ("sync", "sync")
        assert first.client().config_set("appendfsync", "everysec")
        first.kill()
        assert durability(first.start(*options).ready()) == (expected, expected)


def test_lines_that_a_rewrite_wrote_can_be_deleted(tmp_path):
    def restarted():
        node.stop()
        file.write_text("")
        return node.start(str(file)).ready().client().config_get("maxmemory", "maxmemory-policy")

    with Commands(tmp_path) as commands:
        node, file = commands.new(), tmp_path / "redis.conf"
        file.write_text("")
        client = node.start(str(file)).ready().client()
        assert client.config_set("maxmemory", "10mb", "maxmemory-policy", "allkeys-lru") and client.config_rewrite()
        assert restarted() == {"maxmemory": "0", "maxmemory-policy": "noeviction"}
        assert node.client().config_rewrite() and node.client().config_set("maxmemory", 10**9)
        assert restarted()["maxmemory"] == str(10**9), "the file has never had that line"
