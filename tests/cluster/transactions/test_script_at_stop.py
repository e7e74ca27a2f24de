"""SIGTERM rolls an endless script back, and stops the server."""

import socket

import pytest

from tests.cluster.processes import Cluster, wait_for

ENDLESS = "redis.call('mset', 'a', 'lost', 'c', 'lost') while true do pcall(function() while true do end end) end"


@pytest.mark.parametrize("shards", [1, pytest.param(3, marks=pytest.mark.long)])
def test_sigterm_ends_an_endless_script(tmp_path, shards):
    with Cluster(tmp_path, 1, shards=shards, disk_free_bytes_min=0, disk_ballast_bytes=0).start() as cluster:
        node = cluster[1]
        client = node.client()
        client.mset({"a": "x", "c": "x"})
        client.config_set("busy-reply-threshold", 100)
        with socket.create_connection(("127.0.0.1", node.port), 60) as connection:
            connection.sendall(f'EVAL "{ENDLESS}" 2 a c\r\n'.encode())
            wait_for(lambda: "slow script" in node.output(), "the script runs")
            node.stop()
            assert b"rolled back" in connection.recv(200)
        assert "Traceback" not in node.output()
        cluster.start(node)
        assert [node.client().strlen(key) for key in "ac"] == [1, 1]
