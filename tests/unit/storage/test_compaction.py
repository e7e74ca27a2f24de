"""Frozen views and compactions: a deleted row stays deleted, and its space is freed (docs/adr/0076)."""

import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from makoredis.base.errors import StorageError
from makoredis.storage import engine as engine_module
from makoredis.storage.engine import LevelDbEngine
from makoredis.storage.errors import Damaged
from makoredis.storage.leveldb import binding

TABLE_BYTES = 2 << 20
"""LevelDB ends a table after the block that takes it past this size."""
DELETED = b"k\x00\xfe'\\" + b"k" * 5000
"""Longer than a block, so that a table can end right behind its deletion."""


@pytest.fixture
def engine(tmp_path: Path) -> Iterator[LevelDbEngine]:
    opened = LevelDbEngine(tmp_path / "db", create=True)
    yield opened
    opened.close()


def delete_under_a_view(db: Any, freeze: Any) -> None:
    """Under a LevelDB snapshot this leaves the deletion at the end of one table and the value in the next."""
    db.put(b"a", bytes(TABLE_BYTES - 2000))
    db.put(DELETED, b"old")
    db.compact_range(start=b"a", stop=b"z")
    view = freeze()
    db.delete(DELETED)
    db.compact_range(start=b"a", stop=b"z")
    assert view.get(DELETED) == b"old"
    view.close()


def compact_the_first_table(db: Any) -> None:
    db.put(b"a", b"new")
    db.compact_range(start=b"a", stop=b"b")


def table_bytes(folder: Path) -> int:
    return sum(path.stat().st_size for path in folder.iterdir() if path.suffix in (".ldb", ".log"))


def test_a_row_deleted_under_a_view_stays_deleted(engine: LevelDbEngine) -> None:
    delete_under_a_view(engine._db, engine.snapshot)
    compact_the_first_table(engine._db)
    assert engine.get(DELETED) is None


def test_a_row_deleted_under_a_snapshot_of_an_earlier_release_stays_deleted(tmp_path: Path) -> None:
    db = binding().DB(str(tmp_path / "db"), create_if_missing=True, compression=None)
    delete_under_a_view(db, db.snapshot)
    db.close()
    engine = LevelDbEngine(tmp_path / "db", create=False)
    compact_the_first_table(engine._db)
    assert engine.get(DELETED) is None
    engine.compact()
    assert [key for key, _ in engine.scan(b"a", b"z")] == [b"a"]
    engine.close()


def test_a_view_outlives_compactions_and_interleaves_its_reads(engine: LevelDbEngine) -> None:
    rows = [(b"%03d" % number, b"value %d" % number) for number in range(100)]
    engine.write_ops(rows, sync=False)
    view = engine.snapshot()
    engine.write_ops([(key, None) for key, _ in rows] + [(b"0505", b"later")], sync=False)
    engine.compact()
    found = []
    for first, second in zip(view.scan(b"000", b"050"), view.scan(b"050", b"999"), strict=True):
        assert view.get(b"099") == b"value 99" and view.get(b"0505") is None and view.get(b"z") is None
        found += [first, second]
    assert sorted(found) == rows
    view.close()
    with pytest.raises(StorageError):
        view.get(b"000")


@pytest.mark.parametrize("offset", [10, 50_000, 99_000])
def test_a_view_reports_damage(tmp_path: Path, offset: int) -> None:
    engine = LevelDbEngine(tmp_path / "db", create=True)
    engine.write_ops([(b"%03d" % number, bytes(1000)) for number in range(100)], sync=False)
    engine.flush()
    engine.close()
    [table] = (tmp_path / "db").glob("*.ldb")
    content = bytearray(table.read_bytes())
    content[offset] ^= 1
    table.write_bytes(content)
    engine = LevelDbEngine(tmp_path / "db", create=False)
    view = engine.snapshot()
    with pytest.raises(Damaged):
        list(view.scan(b"0", b"9"))
    view.close()
    engine.close()


def test_a_write_buffer_that_views_pin_is_counted_once(engine: LevelDbEngine) -> None:
    engine.write_ops([(b"key", bytes(100_000))], sync=False)
    views = [engine.snapshot(), engine.snapshot()]
    engine.flush()
    assert 100_000 < engine.memory_bytes() < 120_000
    for view in views:
        view.close()
    assert engine.memory_bytes() == 0


def test_a_write_buffer_that_an_unfinished_scan_pins_is_counted(engine: LevelDbEngine) -> None:
    engine.write_ops([(b"a", b""), (b"b", bytes(100_000))], sync=False)
    rows = engine.scan(b"a", b"z")
    next(rows)
    engine.flush()
    assert 100_000 < engine.memory_bytes() < 120_000
    rows.close()
    assert engine.memory_bytes() == 0


def test_an_ended_scan_leaves_nothing_among_the_pins(engine: LevelDbEngine) -> None:
    engine.write_ops([(b"a", b""), (b"b", b"")], sync=False)
    rows = engine.scan(b"a", b"z")
    next(rows)
    assert engine._pins._files
    rows.close()
    assert not engine._pins._files


@pytest.mark.parametrize("step_bytes", [1 << 20, 1 << 30])
def test_compacting_frees_deleted_rows(
    engine: LevelDbEngine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step_bytes: int
) -> None:
    monkeypatch.setattr(engine_module, "COMPACTION_STEP_BYTES", step_bytes)
    keys = [b"s%04d" % number for number in range(800)]
    engine.write_ops([(key, bytes(10_000)) for key in keys], sync=False)
    engine.flush()
    engine.write_ops([(key, None) for key in keys if not key.endswith(b"0")], sync=False)
    engine.compact()
    assert table_bytes(tmp_path / "db") < 900_000
    assert [key for key, _ in engine.scan(b"", b"z")] == keys[::10]


def test_closing_ends_a_compaction_in_another_thread(engine: LevelDbEngine) -> None:
    engine.write_ops([(b"%04d" % number, bytes(10_000)) for number in range(500)], sync=False)
    has_begun = threading.Event()

    def compact_until_closed() -> None:
        while engine.approximate_size(b"0", b"9") or engine.memory_bytes():
            engine.compact()
            has_begun.set()

    thread = threading.Thread(target=compact_until_closed)
    thread.start()
    assert has_begun.wait(60)
    engine.close()
    thread.join(60)
    assert not thread.is_alive()
