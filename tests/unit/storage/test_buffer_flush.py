"""The thread that accompanies the flush of a write buffer."""

import os
from contextlib import suppress
from pathlib import Path

import pytest

from makoredis.storage import buffer_flush
from makoredis.storage.engine import LevelDbEngine
from makoredis.storage.wal import WriteAheadLog
from tests.cluster.processes import wait_for


def open_files(folder):
    targets = []
    for each in Path("/proc/self/fd").iterdir():
        with suppress(FileNotFoundError):
            targets.append(os.readlink(each))
    return [Path(each).name for each in targets if each.startswith(str(folder))]


@pytest.fixture
def written(monkeypatch):
    names = set()
    monkeypatch.setattr(buffer_flush, "POLLS_MAX", 10**6)
    monkeypatch.setattr(buffer_flush, "_start_writeback", lambda path: names.add(path.name))
    return names


@pytest.mark.parametrize("is_deleted", [False, True])
def test_the_old_log_is_open_until_it_is_deleted_or_the_store_closes(tmp_path, written, is_deleted):
    for name in ("000003.log", "000007.log"):
        (tmp_path / name).touch()
    wal = WriteAheadLog(tmp_path)
    wal.written(is_synced=True, syncs_file=False)
    wait_for(lambda: "000008.ldb" in written, "the table is written back")
    assert open_files(tmp_path) == ["000003.log"]
    (tmp_path / "000003.log").unlink() if is_deleted else wal.close()
    wait_for(lambda: not open_files(tmp_path), "the log file is closed")


def test_leveldb_numbers_the_table_as_expected(tmp_path):
    engine = LevelDbEngine(tmp_path, create=True)
    engine.write_ops([(b"key", b"value")], sync=True)
    engine.flush()
    engine.close()
    (log,), (table,) = tmp_path.glob("*.log"), tmp_path.glob("*.ldb")
    assert 0 < int(table.stem) - int(log.stem) <= buffer_flush.NUMBERS_AHEAD
