"""Checkpoints, compactions and other programs' clean-up jobs cost neither the node nor its keys."""

import os
import shutil
import signal
import subprocess
import sys

import pytest
import redis

from makoredis.admin.tools import rdb_tool
from makoredis.storage.space import DiskSpace
from tests.cluster.processes import Cluster
from tests.crash.test_full_disk import MIB, accepts, fill, small_disk, wait_for  # noqa: F401 - a fixture
from tests.forked_process import pause

COMPACTING = """
import resource, sys, threading, time
from contextlib import suppress
from pathlib import Path
from makoredis.base.errors import StorageError
from makoredis.storage.engine import LevelDbEngine

path = Path(sys.argv[1])
engine = LevelDbEngine(path, create=True, write_buffer_bytes=32 << 20)
for _ in range(2):
    engine.write_ops([(b"%d" % number, b"v") for number in range(300_000)], sync=False)
    engine.flush()
engine.close()
engine = LevelDbEngine(path, create=False, write_buffer_bytes=3 << 20)
compaction = threading.Thread(target=engine.compact, args=(b"0", b":"))
compaction.start()
while "Compacting" not in (path / "LOG").read_text():
    time.sleep(0.001)
engine.write_ops([(b"large", bytes(4 << 20))], sync=False)
resource.setrlimit(resource.RLIMIT_FSIZE, (1 << 20, 1 << 20))
with suppress(StorageError):
    engine.write_ops([(b"next", b"")], sync=True)
compaction.join()
assert engine.get(b"7") == b"v"
engine.close()
"""


def test_reads_go_on_when_a_flush_fails_during_a_compaction(tmp_path):
    subprocess.run([sys.executable, "-c", COMPACTING, tmp_path / "db"], check=True, timeout=120)


def delete(server, pattern):
    """The node is paused meanwhile, or it could create a file in a folder that is being deleted."""
    pause(server.pid)
    try:
        paths = list(server.data.rglob(pattern))
        assert paths
        for path in paths:
            shutil.rmtree(path) if path.is_dir() else path.unlink()
    finally:
        os.kill(server.pid, signal.SIGCONT)


@pytest.mark.parametrize(("durability", "then"), [("sync", "write"), ("interval", "idle"), ("sync", "stop")])
def test_a_deleted_log_is_written_again(new_server, durability, then):
    server = new_server(durability=durability).start()
    client = server.client()
    client.mset(dict.fromkeys(range(100), bytes(10_000)))
    delete(server, "*.log")
    if then == "write":
        assert client.set(0, "new")
    if then == "stop":
        assert server.stop() == 0
    else:
        wait_for(lambda: "was deleted" in server.output(), "the node warns")
        server.kill()
    client = server.start().client()
    assert client.dbsize() == 100 and (client.get(0) == b"new") == (then == "write")


@pytest.mark.parametrize(
    "pattern", ["db", *(pytest.param(each, marks=pytest.mark.long) for each in ("*.ldb", "MANIFEST*", "CURRENT"))]
)
def test_the_keys_can_be_exported_after_other_files_are_deleted(new_server, tmp_path, pattern):
    server = new_server().start()
    client = server.client(socket_timeout=30)
    for number in range(15):
        client.set(number, bytes(MIB))
    wait_for(lambda: len(list(server.data.rglob("*.log"))) == 1, "the first table is written")
    delete(server, pattern)
    writer = redis.Connection(port=server.port)
    writer.send_command("SET", 0, "in flight")
    wait_for(lambda: client.info("persistence")["aof_last_write_status"] == "err", "the node notices")
    with pytest.raises(redis.ResponseError, match=r"MISCONF.*makoredis export"):
        client.delete(1)
    assert rdb_tool.main(["export", str(tmp_path / "saved.rdb"), "--port", str(server.port)]) == 0
    writer.disconnect()
    target = new_server().start()
    assert rdb_tool.main(["import", str(tmp_path / "saved.rdb"), "--port", str(target.port)]) == 0
    assert target.client().dbsize() == 15


@pytest.mark.long
def test_a_leader_refuses_writes_when_its_followers_have_no_room(small_disk, tmp_path):  # noqa: F811
    cluster = Cluster(tmp_path, disk_ballast_bytes=72 * MIB, disk_free_bytes_min=8 * MIB, preferred_leader="n1")
    cluster[2].data, cluster[3].data = small_disk / "2", small_disk / "3"
    cluster.write_config()
    with cluster.start():
        wait_for(lambda: cluster.leader() is cluster[1], "node 1 leads")
        client = cluster[1].client()
        client.set("old", 1)
        filler = fill(small_disk, 0)
        with pytest.raises(redis.ResponseError, match="MISCONF"):
            for number in range(20_000):
                client.set(number, os.urandom(10_000))
        assert client.delete("old") == 1
        filler.unlink()
        client.flushall()
        wait_for(lambda: accepts(client, "new"), "writes are accepted again")


def test_a_ballast_that_gets_no_inode_ends_no_node(small_disk):  # noqa: F811
    subprocess.run(["mount", "-o", "remount,nr_inodes=1", small_disk], check=True)
    assert DiskSpace(small_disk, free_bytes_min=0, ballast_bytes=MIB).is_low()
