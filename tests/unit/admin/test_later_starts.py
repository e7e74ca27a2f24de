"""A start beside Redis's files is not refused for what the server's own saves, or their failures, have left there."""

import errno
import shutil
from pathlib import Path

import pytest

from makoredis.base.errors import StorageError
from makoredis.boot.setup.first_start import NotLoaded, load_redis_files
from makoredis.cluster.settings import NodeSettings
from makoredis.server.transfer.redis_files import marks_of, write_known
from resp.encode import encode_command
from tests.unit.server.conftest import server

__all__ = ["server"]


@pytest.fixture
def start(server, tmp_path):
    """Makes the server stand in for a Redis. Returns a function that runs the checks of its next start."""
    server.config.redis_directory, server.config.directory = tmp_path, str(tmp_path / "data")
    return lambda: load_redis_files(server.config, NodeSettings(), print, None)


def save(server, name):
    server.config.redis_version = name  # the dump has it, so that no two are equal
    server.saves.finish(dumps=True)


def test_a_save_that_cannot_rename_its_dump_leaves_no_other_data(server, start, tmp_path, monkeypatch):
    dump, replace = tmp_path / "dump.rdb", Path.replace

    def refuse(path, target):
        if target == dump:
            raise OSError(errno.EIO, "Input/output error")
        return replace(path, target)

    save(server, "first")
    earlier = shutil.copy(dump, tmp_path / "earlier")
    with monkeypatch.context() as patch, pytest.raises(StorageError, match="Input/output"):
        patch.setattr(Path, "replace", refuse)
        save(server, "second")
    start()
    save(server, "third")
    start()
    shutil.copy(earlier, dump)
    with pytest.raises(NotLoaded, match="either may be meant"):
        start()


def test_an_append_only_file_that_is_off_counts_only_if_it_was_loaded(server, start, tmp_path):
    """A backup job may have moved the dump away."""
    log = tmp_path / "appendonly.aof"
    server.config.table.set_at_start("appendonly", "no")
    log.write_bytes(encode_command((b"SET", b"key", b"1")))
    start()
    write_known(tmp_path / "data", {log.name: marks_of(log)})
    log.write_bytes(encode_command((b"SET", b"key", b"2")))
    with pytest.raises(NotLoaded, match="either may be meant"):
        start()
