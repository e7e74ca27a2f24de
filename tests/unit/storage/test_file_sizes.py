"""The size of a store is exact, and measuring it does not touch every table."""

import os

from makoredis.storage.file_sizes import RECENT_FILES, FileSizes


def table(folder, number):
    return folder / f"{number:06}.ldb"


def test_files_that_grow_appear_and_vanish_are_counted(tmp_path):
    for number in range(1, 1001):
        table(tmp_path, number).write_bytes(b"t")
    sizes = FileSizes(tmp_path)
    (tmp_path / "000000.log").write_bytes(bytes(10))
    assert sizes.measure() == (1010, 10)
    (tmp_path / "000000.log").write_bytes(bytes(20))
    table(tmp_path, 980).write_bytes(bytes(101))  # a compaction's output, which flushes have overtaken
    table(tmp_path, 1).unlink()
    table(tmp_path, 1000).unlink()
    (tmp_path / "copy.ldb").write_bytes(bytes(5))
    assert sizes.measure() == (sum(file.stat().st_size for file in tmp_path.iterdir()), 20) == (1123, 20)


def test_complete_tables_are_measured_once(tmp_path, monkeypatch):
    for number in range(2000):
        table(tmp_path, number).write_bytes(b"t")
    sizes, asked, stat = FileSizes(tmp_path), [], os.stat
    sizes.measure()
    with monkeypatch.context() as patch:
        patch.setattr(os, "stat", lambda path: asked.append(path) or stat(path))
        assert sizes.measure() == (2000, 0)
    assert len(asked) == RECENT_FILES + 1
