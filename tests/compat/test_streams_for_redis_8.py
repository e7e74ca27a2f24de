"""Streams reach Redis 7.0 and 8.8 whole, also where those versions disagree on an encoding or on an expiry."""

import time

import pytest

from makoredis.admin.tools import rdb_tool
from makoredis.copying.from_redis import export
from tests.cluster.backups.test_redis_replicas import catch_up, serving
from tests.cluster.processes import Cluster, wait_for
from tests.compat.test_rdb_tool import real_server
from tests.compat.test_takeover_of_redis_8 import redis_8

LONG = b"x" * 16_378
STREAMS = {"value": [b"f", LONG], "field": [LONG, b"v"], "longer": [b"f", b"y" * 2_097_146]}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("streams"), 1, disk_ballast_bytes=0).start() as cluster:
        client = cluster.leader().client()
        for key, fields in STREAMS.items():
            for number, each in enumerate(([b"f", b"v"], fields, [b"f", b"w"]), 1):
                client.execute_command("XADD", key, number, *each)
        yield cluster.leader()


def check_streams(real):
    real.response_callbacks.clear()
    for key, fields in STREAMS.items():
        entries = [[b"1-0", [b"f", b"v"]], [b"2-0", fields], [b"3-0", [b"f", b"w"]]]
        assert real.execute_command("XRANGE", key, "-", "+") == entries
        assert real.execute_command("XREVRANGE", key, "+", "-") == entries[::-1]


@pytest.mark.parametrize("is_key_by_key", [False, True])
def test_an_export_is_for_one_version_or_names_the_key(monkeypatch, capsys, node, tmp_path, is_key_by_key):
    if is_key_by_key:
        monkeypatch.setattr(export, "_from_backup", lambda *_: None)
    words = ["export", str(tmp_path / "dump.rdb"), "--port", str(node.port)]
    assert rdb_tool.main(words) == 1 and not (tmp_path / "dump.rdb").exists()
    text = capsys.readouterr().err
    assert any(f"the stream '{key}'" in text for key in STREAMS), text
    for version, server in (("7.0", real_server), ("8.8", redis_8)):
        assert rdb_tool.main([*words, "--redis-version", version]) == 0
        with server(tmp_path) as real:
            check_streams(real)


def test_a_replica_takes_the_streams_and_an_id_that_is_used_again(node, tmp_path):
    client = node.client()
    with redis_8(tmp_path) as real, serving(tmp_path, node, "--replica-version", "8.8") as tool:
        real.replicaof("127.0.0.1", tool.port)
        wait_for(lambda: real.info()["master_link_status"] == "up", "the replica has its copy")
        client.restore("value", 0, client.dump("value"), replace=True)
        client.xadd("ids", {"f": "v"})
        client.execute_command("XCFGSET", "ids", "IDMP-DURATION", 1)
        while client.xlen("ids") < 3:
            client.execute_command("XADD", "ids", "IDMP", "producer", "same", "*", "f", "v")
            time.sleep(0.02)
        catch_up(real, client)
        assert real.info("stats")["unexpected_error_replies"] == 0 and real.xlen("ids") == 3
        check_streams(real)
