"""What is synced beside the log file that LevelDB syncs itself."""

import errno
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from makoredis.storage.engine import LevelDbEngine
from makoredis.storage.errors import DiskFull

BUFFER_BYTES = 1 << 16


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    return tmp_path / "db"


@pytest.fixture
def engine(folder: Path) -> Iterator[LevelDbEngine]:
    opened = LevelDbEngine(folder, create=True, write_buffer_bytes=BUFFER_BYTES)
    yield opened
    opened.close()


@pytest.fixture
def synced(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Names of the files and directories that Python code has synced, in order."""
    names: list[str] = []
    for call in ("fsync", "fdatasync"):
        monkeypatch.setattr(os, call, lambda fd: names.append(Path(os.readlink(f"/proc/self/fd/{fd}")).name))
    return names


def newest_log(folder: Path) -> str:
    return max(path.name for path in folder.glob("*.log"))


def fill_buffer(engine: LevelDbEngine, *, sync: bool) -> None:
    """The next write starts a new log file."""
    engine.write_ops([(b"large", bytes(2 * BUFFER_BYTES))], sync=sync)


def test_sync_covers_the_log_that_is_about_to_be_replaced(
    engine: LevelDbEngine, folder: Path, synced: list[str]
) -> None:
    fill_buffer(engine, sync=False)
    written_to = newest_log(folder)
    engine.sync()
    assert synced == [written_to, "db"]


def test_sync_covers_all_log_files_oldest_first(engine: LevelDbEngine, folder: Path, synced: list[str]) -> None:
    for number in (1, 2, 1_000_000):
        (folder / f"{number:06}.log").touch()
    engine.sync()
    assert synced == ["000001.log", "000002.log", "000003.log", "1000000.log", "db"]


def test_a_log_file_that_leveldb_has_just_deleted_is_skipped(
    engine: LevelDbEngine, folder: Path, synced: list[str]
) -> None:
    (folder / "000001.log").symlink_to("gone")
    engine.sync()
    assert synced == ["000003.log", "db"]


def test_a_synced_write_syncs_the_directory_once_for_each_new_log(
    engine: LevelDbEngine, folder: Path, synced: list[str]
) -> None:
    for _ in range(3):
        fill_buffer(engine, sync=True)
        before = newest_log(folder)
        synced.clear()
        engine.write([engine.batch([(b"first", b"")])], sync=True)
        assert newest_log(folder) != before and synced[-1] == "db"
        synced.clear()
        engine.write_ops([(b"second", b"")], sync=True)
        assert not synced


def test_a_log_started_by_a_flush_is_noticed(engine: LevelDbEngine, synced: list[str]) -> None:
    engine.write_ops([(b"a", b"")], sync=True)
    engine.flush()
    synced.clear()
    engine.write_ops([(b"b", b"")], sync=True)
    assert synced == ["db"]


def test_a_synced_write_covers_unsynced_writes_in_older_logs(
    engine: LevelDbEngine, folder: Path, synced: list[str]
) -> None:
    engine.write_ops([(b"a", b"")], sync=True)
    engine.write_ops([(b"b", b"")], sync=False)
    (folder / "000001.log").touch()
    synced.clear()
    engine.write_ops([(b"c", b"")], sync=True)
    assert synced == ["000001.log"]


def test_no_space_at_a_sync_is_a_full_disk(engine: LevelDbEngine, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(descriptor: int) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(os, "fdatasync", fail)
    with pytest.raises(DiskFull):
        engine.sync()
