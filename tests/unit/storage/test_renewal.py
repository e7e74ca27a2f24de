"""LevelDB's `LOG` and `MANIFEST` stay short, and no reader or writer notices."""

import os
import threading
import time

import pytest

from makoredis.base.ids import NodeId
from makoredis.storage import disk as disk_module
from makoredis.storage import engine as engine_module
from makoredis.storage.disk import DiskState, DiskThread, Durability
from makoredis.storage.engine import LevelDbEngine
from makoredis.storage.errors import DiskFull, FilesDeleted
from makoredis.storage.store import open_store


def opened(path):
    def open_engine(place, create):
        return LevelDbEngine(place, create=create, write_buffer_bytes=64 << 10)

    return open_store(path, cluster="c", node_id=NodeId(1), now_ms=0, ballast_bytes=0, open_engine=open_engine)


@pytest.fixture
def store(tmp_path, monkeypatch):
    monkeypatch.setattr(engine_module, "HISTORY_BYTES", 2000)
    monkeypatch.setattr(disk_module, "CHECK_SECONDS", 0.001)
    monkeypatch.setattr(disk_module, "CHECK_SHARE", 0)
    store = opened(tmp_path / "data")
    store.write_ops([(b"first", b"1")], sync=True)
    yield store
    store.close()


def manifest(store):
    return store.directory.database_path / (store.directory.database_path / "CURRENT").read_text().strip()


@pytest.mark.parametrize("durability", [Durability.SYNC, Durability.INTERVAL])
def test_the_files_are_renewed_under_writes_and_reads(store, durability):
    disk, engine, is_over, failures = DiskThread(store, durability), store.engine, threading.Event(), []

    def read():
        try:
            while not is_over.wait(0.001):
                assert engine.get(b"first") == b"1" and list(engine.scan(b"f", b"g")) == [(b"first", b"1")]
                view = engine.snapshot()
                assert view.get(b"first") == b"1" and engine.memory_bytes() >= 0
                view.close()
        except Exception as error:  # noqa: BLE001
            failures.append(error)

    reader, names, count = threading.Thread(target=read), set(), 0
    reader.start()
    deadline = time.monotonic() + 60
    while len(names) < 8 and time.monotonic() < deadline and disk.state is DiskState.RUNNING:
        (disk.write if count % 2 else disk.submit)([(b"row%06d" % count, bytes(8000))], count)
        count += 1
        while count % 4 == 0 and not disk.is_idle and disk.state is DiskState.RUNNING:
            time.sleep(0.001)
        disk.take_completed()
        names.add(manifest(store).name)
    is_over.set()
    reader.join()
    disk.close()
    assert len(names) == 8 and not failures and disk.failure is None and store.engine is engine
    store.reopen()
    assert len(list(store.engine.scan(b"row", b"rox"))) == count


def test_a_view_or_a_scan_puts_it_off(store):
    engine = store.engine
    view = engine.snapshot()
    assert not engine.renew() and view.get(b"first") == b"1"
    view.close()
    rows = engine.scan(b"", b"z")
    next(rows)
    assert not engine.renew()
    del rows
    assert engine.renew()


def test_constant_reads_do_not_put_it_off(store):
    engine, is_over = store.engine, threading.Event()

    def read():
        while not is_over.is_set():
            with engine.kept_open():
                engine.get(b"first")

    readers = [threading.Thread(target=read) for _ in range(4)]
    for reader in readers:
        reader.start()
    count = sum(time.sleep(0.01) or engine.renew() for _ in range(20))
    is_over.set()
    for reader in readers:
        reader.join()
    assert count >= 5


def test_damage_in_the_write_ahead_log_loses_nothing(store):
    store.write_ops([(b"row%d" % number, b"x" * 1000) for number in range(10)], sync=True)
    [log] = store.directory.database_path.glob("*.log")
    with log.open("r+b") as file:
        os.pwrite(file.fileno(), b"?", 5000)
    store.renew()
    assert len(list(store.engine.scan(b"row", b"rox"))) == 10


def test_a_damaged_manifest_ends_no_node(store):
    for number in range(4):  # the check of the files compares only the manifest's end
        store.write_ops([(b"row%d" % number, b"")], sync=True)
        store.engine.flush()
    store.engine.check_files()
    with manifest(store).open("r+b") as file:
        os.pwrite(file.fileno(), b"?", 12)
    with pytest.raises(FilesDeleted):
        store.renew()
    assert not store.is_open


def test_the_store_is_opened_again_after_a_full_disk(store, monkeypatch):
    def fail(engine, create):
        raise DiskFull("no space")

    with monkeypatch.context() as patch, pytest.raises(DiskFull):
        patch.setattr(LevelDbEngine, "_open", fail)
        store.renew()
    assert not store.is_open
    store.reopen()
    assert store.engine.get(b"first") == b"1"
