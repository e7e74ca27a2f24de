"""Who receives a snapshot while the disk is full: the store is closed until it can be opened anew."""

from collections.abc import Iterator
from pathlib import Path
from threading import Event
from types import SimpleNamespace
from typing import Any

import pytest

from makoredis.base.ids import Index, NodeId, ShardId, Term
from makoredis.cluster.checkpoints.checkpointer import ShardCheckpointer
from makoredis.cluster.checkpoints.snapshots.receiver import SnapshotReceiver
from makoredis.cluster.checkpoints.snapshots.spool import FILE_BYTES
from makoredis.cluster.jobs import Slice
from makoredis.consensus.core import ChunkWrite
from makoredis.consensus.types import Configuration, SnapshotMetadata
from makoredis.storage.engine import Engine, LevelDbEngine
from makoredis.storage.errors import DiskFull
from makoredis.storage.log import ShardLog
from makoredis.storage.state import StateTable
from makoredis.storage.store import Store, open_store

SHARD = ShardId(1)
NODE = NodeId(1)
METADATA = SnapshotMetadata(Index(7), Term(2), Configuration(voters=(NodeId(2),), witnesses=(NODE,)))
"""For a witness: it gets nothing but this."""


class Disk:
    """Fills up when the test says so, and writes at once otherwise."""

    def __init__(self, path: Path) -> None:
        self.is_full = False
        self.store: Store = open_store(
            path, cluster="test", node_id=NODE, now_ms=0, ballast_bytes=0, open_engine=self.open_engine
        )
        self.queued_bytes = 0

    def open_engine(self, path: Path, create: bool) -> Engine:
        if self.is_full:
            raise DiskFull("no space")
        return LevelDbEngine(path, create=create)

    def fill(self) -> None:
        self.is_full = True
        with pytest.raises(DiskFull):
            self.store.reopen()

    def submit(self, ops: Any, token: Any) -> None:
        self.store.write_ops(ops, sync=False)
        token.written()


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Disk]:
    disk = Disk(tmp_path / "data")
    yield disk
    disk.store.close()


def owner(disk: Disk) -> Any:
    """A replica as far as snapshots need it."""
    core = SimpleNamespace(
        status=lambda: SimpleNamespace(node=NODE),
        chunk_stored=lambda receipt, offset: None,
        snapshot_installed=lambda metadata: None,
        wants_snapshot=lambda: True,
    )
    local = SimpleNamespace(version=0)
    return SimpleNamespace(
        shard=SHARD,
        is_silent=False,
        now=lambda: 0.0,
        announce=lambda: None,
        core=core,
        log=ShardLog(SHARD, Index(0), Term(0)),
        disk=disk,
        snapshot=SimpleNamespace(local={SHARD: local}),
        new_loader=lambda metadata, blob: SimpleNamespace(pages=None),
        take_state=lambda loader, metadata: None,
    )


def test_a_snapshot_is_installed_when_the_store_is_open_again(disk: Disk) -> None:
    replica, table = owner(disk), StateTable(disk.store.engine, SHARD)
    receiver = SnapshotReceiver(replica, disk.store, table, ShardCheckpointer(replica, disk.store, table))
    receiver.write(ChunkWrite(1, METADATA, 0, b"chunk", is_last=True))
    disk.fill()
    receiver.install(METADATA)
    receiver.tick()
    assert receiver.is_installing and not receiver.installed_count
    disk.is_full = False
    disk.store.reopen()
    receiver.tick()
    assert receiver.installed_count == 1 and not receiver.is_installing
    assert StateTable(disk.store.engine, SHARD).checkpoint.metadata == METADATA


def test_a_hung_sync_delays_the_next_chunks_and_not_the_loop(disk: Disk, monkeypatch: pytest.MonkeyPatch) -> None:
    replica, table, kept, ends = owner(disk), StateTable(disk.store.engine, SHARD), [], Event()
    receiver = SnapshotReceiver(replica, disk.store, table, ShardCheckpointer(replica, disk.store, table))
    replica.core.chunk_stored = lambda receipt, received: kept.append(received // FILE_BYTES)
    monkeypatch.setattr("os.fdatasync", lambda descriptor: ends.wait(30))
    for number in range(3):
        receiver.write(ChunkWrite(1, METADATA, number * FILE_BYTES, bytes(FILE_BYTES), is_last=False))
        receiver.tick()
    assert kept == [1, 2]
    ends.set()
    receiver._spool._sync.join()
    receiver.tick()
    assert kept == [1, 2, 3]
    replica.core.wants_snapshot, counts = lambda: False, []
    while receiver.tick():
        counts.append(len(list(disk.store.directory.path.glob("snapshot.receiving*"))))
    assert counts == [2, 1, 0]


def test_garbage_stays_until_the_store_is_open_again(disk: Disk) -> None:
    cleaner = ShardCheckpointer(owner(disk), disk.store, StateTable(disk.store.engine, SHARD)).cleaner
    cleaner.restart()
    disk.fill()
    cleaner.clean_up(Slice())
    assert cleaner.has_garbage
    disk.is_full = False
    disk.store.reopen()
    cleaner.clean_up(Slice())
    assert not cleaner.has_garbage


def test_a_chunk_that_does_not_fit_waits(disk: Disk) -> None:
    replica, table = owner(disk), StateTable(disk.store.engine, SHARD)
    receiver = SnapshotReceiver(replica, disk.store, table, ShardCheckpointer(replica, disk.store, table))
    kept: list[int] = []
    replica.core.chunk_stored = lambda receipt, received: kept.append(received)
    receiver.write(ChunkWrite(1, METADATA, 0, b"first", is_last=False))
    file = disk.store.directory.path / "snapshot.receiving.1"
    aside = file.rename(file.with_name("aside"))
    file.symlink_to("/dev/full")
    receiver.write(ChunkWrite(1, METADATA, 5, b" chunk", is_last=True))
    receiver.tick()
    assert kept == [5]
    aside.replace(file)
    receiver.tick()
    assert kept == [5, 11] and file.read_bytes() == b"first chunk"
    receiver.close()
