"""A server finds its directory below a shared `dir` after an operator's mistake, a repair or a renamed dump."""

import json
import os
from contextlib import closing

import pytest

from makoredis.boot.setup.data_path import own_directory
from makoredis.server.config.parameters import ParameterTable
from makoredis.server.transfer.redis_files import marks_of, write_known
from makoredis.storage.directory import OWNER_FILE, DataDirectory


def choose(first, port, dump):
    table = ParameterTable()
    table.set_at_start("port", str(port))
    table.set_at_start("dbfilename", dump)
    return own_directory(first, table, is_named=False, claims=True)


@pytest.fixture
def first(tmp_path):
    return tmp_path / "dir" / "makoredis-data"


@pytest.mark.parametrize("mistake", [(7001, "a.rdb"), (7000, "b.rdb")])
def test_a_refused_start_does_not_take_the_directory_of_a_running_server(first, mistake):
    with closing(DataDirectory(choose(first, 7000, "a.rdb"))):
        assert choose(first, *mistake) == first  # the start ends at the lock
        assert choose(first, 7001, "b.rdb") != first
    assert choose(first, 7000, "a.rdb") == first


def test_a_further_directory_is_found_without_its_record(first):
    """A repair renames the directory with its record, and makes a new one."""
    choose(first, 7000, "a.rdb")
    second = choose(first, 7001, "b.rdb")
    for each in (first, second):
        (each / OWNER_FILE).unlink()
    assert choose(first, 7001, "b.rdb") == second
    assert choose(first, 7000, "a.rdb") == first


@pytest.mark.parametrize("is_copy", [False, True])
def test_a_directory_of_an_earlier_release_follows_its_renamed_dump(first, is_copy):
    first.mkdir(parents=True)
    old, new = first.with_name("a.rdb"), first.with_name("b.rdb")
    old.write_bytes(b"REDIS0011")
    write_known(first, {old.name: marks_of(old)})
    if is_copy:
        new.write_bytes(old.read_bytes())
    else:
        old.rename(new)
    chosen = choose(first, 7000, "b.rdb")
    assert (chosen != first) == is_copy
    assert "b.rdb" in json.loads((chosen / OWNER_FILE).read_bytes())["files"]


def test_new_directories_outlast_a_power_cut(first, monkeypatch):
    synced, fsync = set(), os.fsync
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.add(os.fstat(descriptor).st_ino) or fsync(descriptor))
    DataDirectory(choose(first, 7000, "a.rdb")).close()
    assert {first.parent.stat().st_ino, first.parent.parent.stat().st_ino} <= synced
