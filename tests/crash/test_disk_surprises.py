"""A checkpoint is far larger than its log, or an operator frees a full disk by deleting files of the store."""

import shutil
import time
from pathlib import Path

import pytest
import redis

from makoredis.admin.tools import rdb_tool
from makoredis.base.ids import NodeId
from makoredis.storage.disk import DiskState, DiskThread, Durability
from makoredis.storage.errors import DiskFull, FilesDeleted
from makoredis.storage.store import open_store
from tests.crash.test_full_disk import FREE_BYTES_MIN, MIB, accepts, server_on, small_disk, wait_for  # noqa: F401
from tools.ports import free_series


@pytest.mark.parametrize("pattern", ["*.log", "*.ldb", "MANIFEST*", "CURRENT"])
def test_files_that_are_deleted_on_a_full_disk_end_no_node(tmp_path, pattern):
    store = open_store(tmp_path / "data", cluster="c", node_id=NodeId(1), now_ms=0, ballast_bytes=0)
    store.write_ops([(b"in a table", b"")], sync=True)
    store.reopen()
    store.write_ops([(b"in the log", bytes(MIB))], sync=True)
    disk = DiskThread(store, Durability.SYNC)
    disk.state, disk.failure = DiskState.FULL, DiskFull("no space")
    for path in store.directory.database_path.glob(pattern):
        path.unlink()
    disk.recover()
    disk.recover()  # the loop repeats the request until it sees an outcome
    disk.close()
    store.close()
    assert isinstance(disk.failure, FilesDeleted)


@pytest.mark.long
@pytest.mark.parametrize("is_first", [True, False])
def test_a_checkpoint_of_bitmaps_does_not_fill_the_disk(small_disk, new_server, is_first):  # noqa: F811
    server = server_on(small_disk, new_server, FREE_BYTES_MIN)
    client = server.client(socket_timeout=30)
    if not is_first:
        client.set("large", bytes(MIB))
        client.save()
    for number in range(60):
        client.setbit(number, 32 * MIB, 1)
    client.bgsave()
    wait_for(lambda: "for a checkpoint" in server.output(), "the node names the space that it needs")
    time.sleep(3)  # further attempts must not fill it either
    assert shutil.disk_usage(small_disk).free > FREE_BYTES_MIN
    assert client.delete(*range(58)) == 58
    wait_for(lambda: accepts(client, "new"), "writes are accepted")
    wait_for(lambda: not client.info("persistence")["rdb_bgsave_in_progress"], "the checkpoint is written")


@pytest.mark.long
@pytest.mark.parametrize("pattern", ["**/db", "db", "worker-2/db"])
def test_the_keys_of_workers_can_be_exported_after_files_are_deleted(new_server, tmp_path, pattern):
    port = free_series()
    server = new_server(port=port, arguments=["--workers", "2"]).start()
    client = server.client(socket_timeout=30)
    client.mset(dict.fromkeys(range(20), "old"))
    for number in range(20):
        client.set(number, number)
    paths = list(server.data.glob(pattern))
    for path in paths:
        shutil.rmtree(path)
    writer = redis.Connection(port=port)
    writer.send_command("MSET", "a", "in flight", "b", "in flight")
    wait_for(lambda: server.output().count("so writes are refused") == len(paths), "the workers notice")
    file = str(tmp_path / "saved.rdb")
    time.sleep(2)  # until the next report of each worker
    for _ in range(4):  # either worker may get the connection
        Path(file).unlink(missing_ok=True)
        assert rdb_tool.main(["export", file, "--port", str(port), "--timeout", "10"]) == 0
    writer.disconnect()
    target = new_server().start()
    assert rdb_tool.main(["import", file, "--port", str(target.port)]) == 0
    assert target.client().mget(range(20)) == [b"%d" % number for number in range(20)]
