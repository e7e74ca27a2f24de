"""The tables that a view has kept are freed outside LevelDB's lock."""

import os
import threading
from pathlib import Path

import pytest

from makoredis.base.errors import StorageError
from makoredis.storage import replaced_tables
from makoredis.storage.engine import LevelDbEngine
from tests.cluster.processes import wait_for
from tests.sim.marks import reaches

KEYS = [b"%d" % number for number in range(4)]


class Polls:
    """Stands in for the module `time`, so that the thread polls only when the test lets it."""

    def __init__(self):
        self.has_begun, self.may_go_on = threading.Event(), threading.Event()

    def sleep(self, _):
        self.has_begun.set()
        self.may_go_on.wait()


@pytest.fixture
def polls(monkeypatch):
    monkeypatch.setattr(replaced_tables, "TABLES_MIN", len(KEYS))
    monkeypatch.setattr(replaced_tables, "time", found := Polls())
    yield found
    found.may_go_on.set()


@pytest.fixture
def engine(tmp_path):
    opened = LevelDbEngine(tmp_path / "db", create=True)
    for key in KEYS:
        opened.write_ops([(key, b"value")], sync=False)
        opened.flush()
    yield opened
    opened.close()


def replace_tables(engine):
    engine.write_ops([(key, b"new") for key in KEYS], sync=False)
    engine.compact()


def mapped_tables(engine):
    """Returns whether each mapped table is deleted, by its name."""
    lines = Path("/proc/self/maps").read_text().splitlines()
    paths = [line[line.find("/") :] for line in lines if engine.place in line]
    return {Path(path.removesuffix(" (deleted)")).name: path.endswith("(deleted)") for path in paths}


def tables(engine):
    return {name for name in os.listdir(engine.place) if name.endswith(".ldb")}


@reaches("store: a thread frees the tables of a view")
def test_tables_are_freed_after_leveldb_has_deleted_them(engine, polls):
    kept, view = tables(engine), engine.snapshot()
    replace_tables(engine)
    view.close()
    assert polls.has_begun.wait(60) and not engine.has_views()
    replace_tables(engine)
    assert len(kept) == len(KEYS) and not kept & tables(engine)
    assert {name for name, is_deleted in mapped_tables(engine).items() if is_deleted} == kept
    polls.may_go_on.set()
    wait_for(lambda: not any(mapped_tables(engine).values()), "their blocks are freed")


def test_closing_the_store_ends_the_mappings(engine, polls):
    view = engine.snapshot()
    replace_tables(engine)
    view.close()
    assert polls.has_begun.wait(60)
    engine.close()
    assert len(mapped_tables(engine)) == len(KEYS)
    polls.may_go_on.set()
    wait_for(lambda: not mapped_tables(engine), "the mappings end")


def test_a_view_is_not_read_while_a_thread_closes_it(engine, polls, monkeypatch):
    monkeypatch.setattr(replaced_tables, "_free", lambda *_: None)
    view = engine.snapshot()
    rows, batches = view.scan(b"", b"z"), view.row_batches(b"", b"z", 1)
    assert next(rows) == (b"0", b"value") and next(filter(None, batches)) == [(b"0", b"value")]
    replace_tables(engine)
    view.close()
    for read in (lambda: view.get(b"0"), lambda: next(rows), lambda: list(batches)):
        with pytest.raises(StorageError, match="the view was closed"):
            read()


def test_a_view_counts_until_it_has_let_go_of_its_tables(engine, polls, monkeypatch):
    view, may_map = engine.snapshot(), threading.Event()
    replace_tables(engine)
    monkeypatch.setattr(replaced_tables, "_map", lambda path: None if may_map.wait(60) else 0)
    view.close()
    assert engine.has_views()
    may_map.set()
    wait_for(lambda: not engine.has_views(), "its cursor is closed")
