"""An import decodes a small key once, and sends what its first pass has checked."""

import errno
import os
from contextlib import closing
from pathlib import Path

import pytest

from makoredis.base.ids import SLOT_COUNT
from makoredis.client.wire import Failed
from makoredis.copying.loader.bulk import KEY_BYTES_MAX, Bulk, entries_of
from makoredis.copying.loader.file_keys import FileKeys
from makoredis.copying.spool import BUFFER_BYTES, Spool
from makoredis.data import blocks
from makoredis.data.config import DataConfig
from makoredis.data.encoding import encode_value
from makoredis.data.rdb.file import Entry, FileWriter, read_file
from makoredis.data.slots import slot_of
from makoredis.data.values import Hash, Set

ONE_SHARD = [0] * SLOT_COUNT
LONG = b"a" * (KEY_BYTES_MAX + 1)
FILES = sorted((Path(__file__).parents[2] / "data").rglob("*.rdb"))


def written(path, keys):
    with path.open("wb") as file:
        writer = FileWriter(file, DataConfig())
        for each in keys:
            writer.put(*each)
        writer.finish()
    return path


def described(entries):
    return sorted((each.db, each.key, encode_value(each.value), each.deadline_ms) for each in entries)


def test_both_passes_have_the_live_keys_of_all_databases(tmp_path):
    keys = [(0, b"first", LONG, 7000), (0, b"gone", LONG, 1000), (0, b"behind", LONG + b"b", 0), (0, b"old", b"", 9)]
    keys += [(0, b"key:%d" % n, b"%03d" % n * 400, 5000 * (n % 2)) for n in range(2 * BUFFER_BYTES // 1200)]
    keys += [(3, b"set", Set([b"m%d" % n for n in range(9000)]), 0), (3, b"hash", Hash({b"a": b"1"}), 1001)]
    keys += [(3, b"longer", LONG * 40, 0), (5, b"key:1", b"5", 0)]
    wanted = described(Entry(*each, 0) for each in keys if not 0 < each[3] <= 1000)
    with closing(FileKeys(written(tmp_path / "dump.rdb", keys), 1000)) as found:
        assert described(entries_of(found.read(ONE_SHARD))) == wanted and found.expired == 2
        assert described(entries_of(found.again())) == wanted


def test_the_files_of_real_servers_give_the_same_keys_again():
    assert FILES
    for path in FILES:
        with path.open("rb") as file, closing(FileKeys(path, 0)) as found:
            wanted = described(each for each in read_file(file) if isinstance(each, Entry))
            list(found.read(ONE_SHARD))
            assert described(entries_of(found.again())) == wanted, path


def test_small_keys_come_back_by_slot_in_full_bulks_and_without_the_file(tmp_path):
    names = [b"{%d}%d" % (n % 3, n) for n in range(3 * blocks.BLOCK_KEYS + 3)]
    path = written(tmp_path / "dump.rdb", [(0, name, b"v", 0) for name in names])
    with closing(FileKeys(path, 0)) as found:
        list(found.read(ONE_SHARD))
        os.truncate(path, 0)
        bulks = list(found.again())
    assert [len(each.keys) for each in bulks if isinstance(each, Bulk)] == [blocks.BLOCK_KEYS, 1] * 3
    assert [key for each in bulks for key in each.keys] == sorted(names, key=slot_of)


@pytest.mark.parametrize("value", [LONG[:-1] + b"b", LONG + b"a", b"short"], ids=["other", "longer", "shorter"])
def test_a_long_key_that_was_overwritten_in_the_file_is_not_sent(tmp_path, value):
    with closing(FileKeys(written(tmp_path / "dump.rdb", [(0, b"k", LONG, 0)]), 0)) as found:
        list(found.read(ONE_SHARD))
        written(tmp_path / "dump.rdb", [(0, b"k", value, 0)])
        with pytest.raises(Failed, match=r"dump\.rdb has changed"):
            next(found.again())


def test_a_file_may_grow_or_be_replaced_between_the_passes(tmp_path):
    with closing(FileKeys(path := written(tmp_path / "dump.rdb", [(0, b"k", LONG, 0)]), 0)) as found:
        list(found.read(ONE_SHARD))
        with path.open("ab") as file:
            file.write(b"*1\r\n$4\r\nPING\r\n")
        written(tmp_path / "newer.rdb", [(0, b"other", LONG, 0)]).replace(path)
        assert [(each.key, each.value) for each in found.again()] == [(b"k", LONG)]


def test_a_full_temporary_folder_ends_the_first_pass(tmp_path, monkeypatch):
    def full(spool):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(Spool, "flush", full)
    with (
        closing(FileKeys(written(tmp_path / "dump.rdb", [(0, b"k", b"v", 0)]), 0)) as found,
        pytest.raises(Failed, match="No space left on device; set TMPDIR"),
    ):
        list(found.read(ONE_SHARD))
