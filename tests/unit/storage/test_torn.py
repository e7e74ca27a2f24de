"""Unsynced writes that a power cut has zeroed, or lost in front of later ones, are cut off. Synced ones never are."""

import os
import shutil

import pytest

from makoredis.storage.errors import Damaged
from makoredis.storage.torn import BLOCK_BYTES
from tests.sim.marks import reaches

from .conftest import open_test_store
from .test_damage import append, files, flip, load_all


def written(path, count, size, *, sync=False):
    """100 synced entries and further ones. Returns the log, and where each of the further ones begins."""
    store = open_test_store(path)
    append(store, 1, 100)
    log, starts = files(path, "*.log")[-1], []
    for index in range(101, 101 + count):
        starts.append(log.stat().st_size)
        append(store, index, index, sync=sync, size=size)
    store.close()
    return log, starts


def zero(file, start, end=None):
    content = bytearray(file.read_bytes())
    content[start:end] = bytes(len(content[start:end]))
    file.write_bytes(content)


@pytest.mark.parametrize("size", [10_000, 100_000])
@pytest.mark.parametrize("pages", [(0, None), (1, None), (0, 1), (1, 2)])
def test_pages_of_the_last_write_are_zero(data_path, size, pages):
    log, (start,) = written(data_path, 1, size)
    first, end = (None if page is None else (start // 4096 + page) * 4096 for page in pages)
    zero(log, max(start, first), end)
    assert load_all(data_path) == 100
    store = open_test_store(data_path)
    append(store, 101, 102)
    store.close()
    assert load_all(data_path) == 102


@reaches("store: a torn tail is cut off")
def test_writes_behind_a_gap_are_dropped(data_path):
    """LevelDB skips zeros up to the end of their block without a word."""
    log, starts = written(data_path, 100, 400)
    zero(log, starts[10], (starts[10] // BLOCK_BYTES + 1) * BLOCK_BYTES)
    assert load_all(data_path) == 110


@pytest.mark.parametrize("cut", [0, 100])
def test_a_newer_log_is_dropped_if_the_older_has_lost_its_end(data_path, tmp_path, cut):
    older, starts = written(data_path, 5, 400)
    before = shutil.copytree(data_path, tmp_path / "before")
    store = open_test_store(data_path)
    append(store, 106, 107, sync=False)
    store.close()
    shutil.copy(files(data_path, "*.log")[-1], before / "db")
    assert load_all(shutil.copytree(before, tmp_path / "whole")) == 107
    os.truncate(before / "db" / older.name, starts[3] + cut)
    assert load_all(before) == 103


@reaches("store: the manifest is torn")
def test_a_zeroed_end_of_the_manifest(data_path):
    written(data_path, 0, 0)
    with files(data_path, "MANIFEST-*")[-1].open("ab") as manifest:
        manifest.write(b"\x12\x34\x56\x78\x00\x04\x01".ljust(1031, b"\0"))
    assert load_all(data_path) == 100


def test_zeros_in_synced_writes_are_refused_and_nothing_is_cut(data_path):
    log, starts = written(data_path, 10, 10_000, sync=True)
    zero(log, starts[2] + 1000, starts[2] + 6000)
    content = log.read_bytes()
    with pytest.raises(Damaged, match="batch 110 was synced"):
        load_all(data_path)
    assert log.read_bytes() == content


def test_a_flipped_bit_is_refused_although_the_mark_is_lost(data_path):
    log, starts = written(data_path, 3, 10_000, sync=True)
    (data_path / "synced").unlink()
    flip(log, starts[1] + 5000)
    with pytest.raises(Damaged, match="checksum mismatch"):
        load_all(data_path)
