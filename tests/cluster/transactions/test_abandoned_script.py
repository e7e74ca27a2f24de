"""Killing the leader ends an endless script whose client has left."""

import socket

import pytest

from tests.cluster.processes import Cluster, wait_for
from tests.cluster.slots import leader_port

ENDLESS = b"EVAL \"redis.call('set', KEYS[1], 'lost') while true do end\" 1 k\r\n"


@pytest.mark.parametrize("shards", [1, 3])
def test_the_next_leader_does_not_run_it(tmp_path, shards):
    settings = {"shards": shards, "election_ms": 1500, "disk_free_bytes_min": 0, "disk_ballast_bytes": 0}
    with Cluster(tmp_path, **settings).start() as cluster:
        client = cluster.wait_spread()[1].client()
        client.set("k", "kept")
        port = leader_port(cluster[1], "k")
        follower, other, leader = sorted((cluster[number] for number in (1, 2, 3)), key=lambda node: node.port == port)
        leader.client().config_set("busy-reply-threshold", 100)
        with socket.create_connection(("127.0.0.1", follower.port), 60) as connection:
            connection.sendall(ENDLESS)
            wait_for(lambda: "slow script" in leader.output(), "the leader runs the script")
        leader.kill()
        for node in (follower, other):
            assert node.client().append("k", "!")
        assert follower.client().get("k") in ("kept!!", b"kept!!")
