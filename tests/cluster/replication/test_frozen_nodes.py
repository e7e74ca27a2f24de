"""Rights, order and deadlines on real processes whose leaders move or freeze. The simulation has more cases."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from tests.cluster.processes import Cluster, wait_for

pytestmark = pytest.mark.long


def test_a_script_keeps_its_rights_across_transfers(tmp_path):
    stop = threading.Event()

    def loop(node, script):
        client = node.client(username="app", password="pw")
        while not stop.is_set():
            with pytest.raises(redis.ResponseError, match="No permissions to access a key"):
                client.eval(script, 0)

    with Cluster(tmp_path).start() as cluster, ThreadPoolExecutor(6) as pool:
        admin = cluster.leader().client()
        admin.execute_command("ACL", "SETUSER", "app", "on", ">pw", "~app:*", "+@all")
        admin.set("secret", "hidden")
        scripts = ("return redis.call('GET','secret')", "return redis.call('SET','secret','mine')")
        loops = [pool.submit(loop, node, script) for node in cluster.nodes for script in scripts]
        try:
            for _ in range(10):
                target = cluster.followers()[0]
                wait_for(lambda target=target: admin.execute_command("MAKO", "TRANSFER", target.id), "the transfer")
                time.sleep(0.3)
        finally:
            stop.set()
        assert [each.exception() for each in loops] == [None] * 6 and admin.get("secret") == b"hidden"


def test_a_large_write_that_was_given_up_does_not_overwrite_a_later_one(tmp_path):
    with Cluster(tmp_path, shards=3, election_ms=2000).start().wait_spread() as cluster:
        client = cluster[1].client(single_connection_client=True)
        client.config_set("request-timeout-ms", 3000)
        client.mset({"a": 0, "b": 0})
        for node in cluster.nodes[1:]:
            node.pause()
        with pytest.raises(redis.ResponseError, match="UNKNOWN"):
            client.set("a", b"x" * 40_000_000)
        for node in cluster.nodes[1:]:
            node.resume()
        wait_for(lambda: client.mset({"a": "new", "b": "new"}), "the later write")
        time.sleep(3)
        assert client.strlen("a") == 3


def test_a_large_write_ends_beside_a_dead_and_a_frozen_follower(tmp_path):
    with Cluster(tmp_path, election_ms=2000).start() as cluster:
        client, (dead, frozen) = cluster.leader().client(socket_timeout=15), cluster.followers()
        client.config_set("request-timeout-ms", 2000)
        client.set("a", 0)
        dead.kill()
        frozen.pause()
        with pytest.raises(redis.RedisError, match="no leader answered in time"):
            client.set("a", b"x" * 12_000_000)
        frozen.resume()
