"""Another program truncates, replaces or deletes files of an open store."""

import os
import shutil
from contextlib import closing

import pytest

from makoredis.base.errors import StorageError
from makoredis.base.ids import NodeId
from makoredis.storage.disk import DiskThread, Durability
from makoredis.storage.engine import LevelDbEngine
from makoredis.storage.errors import DiskFull, FilesDeleted
from makoredis.storage.store import open_store
from makoredis.storage.wal import AppendedFile


def halve(path):
    os.truncate(path, path.stat().st_size // 2)


def replace_by_copy(path):
    os.replace(shutil.copy(path, f"{path}.copy"), path)


def opened(path):
    return closing(open_store(path, cluster="c", node_id=NodeId(1), now_ms=0, ballast_bytes=0))


@pytest.mark.parametrize("sync", [True, False])
@pytest.mark.parametrize(("change", "later_count"), [(halve, 0), (halve, 1), (replace_by_copy, 1)])
def test_a_changed_log_is_restored(tmp_path, change, later_count, sync):
    rows = [(b"%d" % number, b"value") for number in range(3 + later_count)]
    with closing(LevelDbEngine(tmp_path, create=True)) as engine:
        engine.write_ops(rows[:3], sync=sync)
        engine.check_files()
        change(*tmp_path.glob("*.log"))
        if later_count:
            engine.write_ops(rows[3:], sync=sync)
        engine.check_files()
    with closing(LevelDbEngine(tmp_path, create=False)) as engine:
        assert list(engine.scan(b"", b"z")) == rows


@pytest.mark.parametrize("change", [halve, replace_by_copy])
def test_a_changed_manifest_stops_writes(tmp_path, change):
    with closing(LevelDbEngine(tmp_path, create=True)) as engine:
        change(*tmp_path.glob("MANIFEST-*"))
        with pytest.raises(FilesDeleted):
            engine.check_files()


def test_overlapping_checks_do_not_take_an_append_for_a_change(tmp_path, monkeypatch):
    path = tmp_path / "file"
    path.write_bytes(b"first")
    watched, pread, reads = AppendedFile(path), os.pread, []

    def read_and_switch_threads(*arguments):
        reads.append(content := pread(*arguments))
        if len(reads) == 2:
            with path.open("ab") as file:
                file.write(b"second")
            assert not watched.is_changed()
        return content

    monkeypatch.setattr(os, "pread", read_and_switch_threads)
    assert not watched.is_changed()
    assert len(reads) == 4


def test_a_deleted_identity_is_restored(tmp_path):
    with opened(tmp_path) as store:
        store.keep_settings(300, 16)
        (tmp_path / "identity.json").unlink()
        DiskThread(store, Durability.SYNC).close()
    with opened(tmp_path) as again:
        assert again.identity == store.identity


def test_a_failed_change_of_the_identity_does_not_mark_the_data_as_unused(tmp_path, monkeypatch):
    def fail(descriptor):
        raise OSError(28, "No space left on device")

    with opened(tmp_path) as store, monkeypatch.context() as patched:
        patched.setattr(os, "fsync", fail)
        with pytest.raises(DiskFull):
            store.keep_settings(300, 16)
    (tmp_path / "identity.json").unlink()
    with pytest.raises(StorageError, match="has no identity"), opened(tmp_path):
        pass


def test_a_full_disk_is_not_taken_for_a_lock_because_of_its_path(tmp_path):
    path = tmp_path / "block-storage"
    path.mkdir()
    (path / "MANIFEST-000001").symlink_to("/dev/full")
    with pytest.raises(DiskFull):
        LevelDbEngine(path, create=True)
