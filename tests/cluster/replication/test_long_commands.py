"""A command that blocks a real leader for many election timeouts causes no election."""

import time

import pytest

from tests.cluster.processes import Cluster


def elections(cluster):
    return [node.info("all")["raft_elections_won"] for node in cluster.nodes]


@pytest.mark.parametrize("uses_tls", [pytest.param(False, marks=pytest.mark.long), True])
def test_a_leader_stays_through_a_long_command(tmp_path, authority, uses_tls):
    parameters = {**authority.parameters(), "tls-cluster": "yes"} if uses_tls else {}
    with Cluster(tmp_path, parameters=parameters).start() as cluster:
        leader = cluster.leader()
        client, own = cluster.followers()[0].client(socket_timeout=60), leader.client()
        client.zadd("z", {str(at): at for at in range(20_000)})
        before, count, seconds = elections(cluster), 25, 0.0
        while seconds < 2:
            began = time.monotonic()
            assert client.zunionstore("all", ["z"] * count) == 20_000
            count, seconds = 2 * count, time.monotonic() - began
        assert own.zcard("all") == 20_000 and elections(cluster) == before
        assert not any("keepalive" in node.output() for node in cluster.nodes)
