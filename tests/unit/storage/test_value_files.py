"""Long values in files: the engine stays a map, dead files go, and no fault loses a value silently."""

import errno
import os
import shutil
from contextlib import closing
from random import Random
from threading import Thread

import pytest

from makoredis.base.errors import StorageError
from makoredis.base.levels import VALUE_FILES
from makoredis.storage import file_sizes, value_collector, value_files
from makoredis.storage.disk import DIRECT_BYTES_MAX
from makoredis.storage.engine import LevelDbEngine
from makoredis.storage.errors import Damaged, DiskFull, FilesDeleted
from makoredis.storage.layout import seal
from makoredis.storage.salvage import SoundCopy
from makoredis.storage.separating_engine import LOG_BYTES_MIN, STATE_BYTES_MIN, UNSYNCED_BYTES_MAX, SeparatingEngine
from tests.unit.storage.conftest import open_test_store

SIZE = STATE_BYTES_MIN + 4
IN_FILE = 8


@pytest.fixture(autouse=True)
def small_files(monkeypatch):
    monkeypatch.setattr(value_files, "FILE_BYTES", IN_FILE * SIZE)


@pytest.fixture
def no_thread(monkeypatch):
    """The test makes the collector's rounds."""
    monkeypatch.setattr(value_collector.Collector, "start", lambda self: None)


def opened(path):
    engine = SeparatingEngine(path, create=not path.exists())
    engine.allow_value_files()
    return engine


@pytest.fixture
def path(tmp_path):
    return tmp_path / "db"


@pytest.fixture
def engine(path, no_thread):
    with closing(opened(path)) as engine:
        yield engine


def row(key, version=0, size=SIZE):
    return key, seal(key, Random(version).randbytes(size - 4))


def fill(engine, count, table=b"p", size=SIZE):
    rows = dict(row(table + b"%03d" % number, number, size) for number in range(count))
    for each in rows.items():
        engine.write_ops([each], sync=True)
    return rows


def delete(engine, rows, keys):
    engine.write_ops([(key, None) for key in keys], sync=False)
    return {key: value for key, value in rows.items() if key not in keys}


def files(path):
    return sorted(path.glob("*.values"))


def content(reader):
    return dict(reader.scan(b"c", b"x"))


@pytest.mark.parametrize(
    ("key", "size", "sync", "is_in_file"),
    [
        (b"p", STATE_BYTES_MIN, True, True),
        (b"w", STATE_BYTES_MIN, True, True),
        (b"p", STATE_BYTES_MIN - 1, True, False),
        (b"l", LOG_BYTES_MIN, True, True),
        (b"l", LOG_BYTES_MIN - 1, True, False),
        (b"s", LOG_BYTES_MIN, True, False),
        (b"l", DIRECT_BYTES_MAX, False, False),
        (b"l", UNSYNCED_BYTES_MAX + 1, False, True),
    ],
)
@pytest.mark.parametrize("is_batch", [False, True])
def test_which_values_go_to_files(engine, path, key, size, sync, is_in_file, is_batch):
    ops = [row(key, size=size)]
    engine.write([engine.batch(ops)], sync=sync) if is_batch else engine.write_ops(ops, sync=sync)
    assert ops == [row(key, size=size)], "a full disk has them written again"
    assert engine.get(key) == ops[0][1] and content(engine) == dict(ops)
    assert sum(each.stat().st_size for each in files(path)) == size * is_in_file
    assert (engine.buffered_bytes() < 200) == is_in_file
    assert engine.approximate_size(key, key + b"z") == size * is_in_file


def test_a_store_writes_files_only_from_their_level_on(data_path):
    with closing(open_test_store(data_path)) as store:
        store.raise_level(VALUE_FILES - 1)
        store.write_ops([row(b"p1")], sync=True)
        assert not files(data_path / "db")
        store.raise_level(VALUE_FILES)
        store.write_ops([row(b"p2")], sync=True)
    with closing(open_test_store(data_path)) as store:
        store.write_ops([row(b"p3")], sync=True)
        assert len(files(data_path / "db")) == 2 and content(store.engine) == dict(map(row, (b"p1", b"p2", b"p3")))


@pytest.mark.parametrize("seed", range(4))
def test_it_is_a_map_through_collections_views_and_restarts(path, no_thread, seed):
    rng, model, views, engine = Random(seed), {}, [], opened(path)

    def some_ops():
        keys = [rng.choice([b"l", b"p", b"w", b"s"]) + b"%d" % rng.randrange(6) for _ in range(rng.randrange(4))]
        sizes = [0, 4, value_files.POINTER_BYTES, SIZE, SIZE, LOG_BYTES_MIN]
        return [row(key, rng.random(), size) if (size := rng.choice(sizes)) else (key, None) for key in keys]

    for _ in range(200):
        batches = [some_ops() for _ in range(rng.randint(1, 3))]
        engine.write([engine.batch(ops) for ops in batches], sync=rng.random() < 0.8)
        model = {key: value for key, value in (model | dict(op for ops in batches for op in ops)).items() if value}
        step = rng.randrange(20)
        if step < 5:
            engine._collector.make_round()
        elif step == 5:
            engine.compact()
        elif step == 6:
            views.append((engine.snapshot(), model))
        elif step < 9 and views:
            view, seen = views.pop(rng.randrange(len(views)))
            assert content(view) == seen == {key: view.get(key) for key in seen}
            assert dict(each for rows in view.row_batches(b"c", b"x", 5) for each in rows) == seen
            view.close()
        elif step == 9 and not views:
            engine.close()
            engine = opened(path)
        assert content(engine) == model == {key: engine.get(key) for key in model}
    for view, _ in views:
        view.close()
    delete(engine, model, model)
    engine.compact()
    assert not files(path) and not list(engine.scan(b"", b"z")) and not engine.damage()
    engine.close()


def test_writes_and_reads_go_on_beside_the_collectors_thread(path):
    rng, wrong, is_done = Random(1), [], False
    with closing(opened(path)) as engine:
        fixed = {}

        def read():
            while not is_done:
                try:
                    wrong.extend(key for key, value in list(fixed.items()) if engine.get(key) != value)
                except StorageError as error:
                    wrong.append(error)

        reader, model = Thread(target=read), {}
        reader.start()
        try:
            for version in range(400):
                key, value = row(b"p%d" % (rng.randrange(20) if version % 10 else 100 + version), version)
                engine.write_ops([(key, value)], sync=True)
                (model if version % 10 else fixed)[key] = value
        finally:
            is_done = True
            reader.join()
        assert not wrong and content(engine) == model | fixed and not engine.damage()
    with closing(opened(path)) as engine:
        assert content(engine) == model | fixed


@pytest.mark.parametrize(("live_count", "stays"), [(0, False), (3, False), (4, True)])
def test_a_round_replaces_a_file_that_is_more_than_half_dead(engine, path, live_count, stays):
    rows = fill(engine, IN_FILE)
    (file,) = files(path)
    rows = delete(engine, rows, list(rows)[live_count:])
    engine._collector.make_round()
    assert file.exists() == stays and content(engine) == rows


def test_live_files_do_not_hide_the_dead_ones_of_the_log(engine, path):
    fill(engine, 6 * IN_FILE)
    entries = fill(engine, 10, b"l", IN_FILE * SIZE)
    delete(engine, entries, list(entries)[:9])
    engine._collector.make_round()
    assert len(files(path)) == 6 + 1


def test_deletions_start_a_round_at_the_next_check(engine, monkeypatch):
    rows, starts = fill(engine, IN_FILE), []
    engine.check_files()
    monkeypatch.setattr(value_collector.Collector, "start", lambda self: starts.append(self))
    engine.check_files()
    assert not starts
    delete(engine, rows, rows)
    engine.check_files()
    assert len(starts) == 1


@pytest.mark.parametrize("newer", [None, row(b"p000", 99)[1], row(b"p000", 99, 10)[1]], ids=["gone", "long", "short"])
def test_a_move_does_not_undo_a_write_that_overtakes_it(engine, monkeypatch, newer):
    rows = fill(engine, IN_FILE)
    delete(engine, rows, list(rows)[1:])
    repoint = engine.repoint

    def overtaken(*arguments):
        engine.write_ops([(b"p000", newer)], sync=True)
        repoint(*arguments)

    monkeypatch.setattr(engine, "repoint", overtaken)
    engine._collector.make_round()
    assert engine.get(b"p000") == newer


def test_a_scan_follows_the_values_that_move_meanwhile(engine, path):
    rows = fill(engine, IN_FILE)
    (file,), scan = files(path), engine.scan(b"p", b"q")
    first = next(scan)
    rows = delete(engine, rows, list(rows)[1:-1])
    engine._collector.make_round()
    assert not file.exists() and dict([first, *scan]) == rows and not engine.damage()


def test_a_view_keeps_only_the_files_of_its_moment(engine, path):
    rows = fill(engine, IN_FILE)
    kept, view = files(path), engine.snapshot()
    delete(engine, fill(engine, 3 * IN_FILE), list(engine.key_batches(b"p", b"q", 100))[-1])
    engine._collector.make_round()
    assert files(path) == kept and content(view) == rows
    view.close()
    engine._collector.make_round()
    assert not files(path)


@pytest.mark.parametrize("live_count", [0, 1])
def test_views_that_overlap_do_not_keep_a_file_for_ever(engine, path, live_count):
    rows = fill(engine, IN_FILE)
    (old,), first = files(path), engine.snapshot()
    left = delete(engine, rows, list(rows)[live_count:])
    engine._collector.make_round()
    second = engine.snapshot()
    engine._collector.make_round()
    assert content(first) == rows
    first.close()
    engine._collector.make_round()
    assert not old.exists() and content(second) == content(engine) == left
    second.close()


def test_a_reclaim_copies_no_file_that_a_view_keeps(engine, path):
    """It runs when space is short, and the copies would lie beside all their originals."""
    rows = fill(engine, 4 * IN_FILE)
    left, before, view = delete(engine, rows, list(rows)[::4]), files(path), engine.snapshot()
    engine.compact()
    assert files(path) == before
    view.close()
    engine.compact()
    assert set(before).isdisjoint(files(path)) and content(engine) == left


def test_a_view_that_begins_during_a_move_keeps_the_file(engine, path, monkeypatch):
    rows = fill(engine, IN_FILE)
    rows, repoint, views = delete(engine, rows, list(rows)[1:]), engine.repoint, []
    monkeypatch.setattr(engine, "repoint", lambda *arguments: (views.append(engine.snapshot()), repoint(*arguments)))
    engine._collector.make_round()
    assert content(views[0]) == rows
    views[0].close()
    engine._collector.make_round()
    assert len(files(path)) == 1 and content(engine) == rows


def test_what_a_row_needs_is_synced_before_it_and_outlives_it(engine, path, monkeypatch):
    events, write, sync, unlink = [], LevelDbEngine._write, engine._wal.sync, engine._files.delete
    monkeypatch.setattr(os, "fdatasync", lambda descriptor: events.append("file"))
    monkeypatch.setattr(value_files, "sync_directory", lambda folder: events.append("directory"))
    monkeypatch.setattr(engine._wal, "written", lambda **how: None)
    monkeypatch.setattr(LevelDbEngine, "_write", lambda *what, **how: (write(*what, **how), events.append("rows")))
    rows = fill(engine, IN_FILE)
    assert events == ["file", "directory", "rows", *["file", "rows"] * (IN_FILE - 1)]
    delete(engine, rows, list(rows)[1:])
    events.clear()
    monkeypatch.setattr(os, "fdatasync", lambda descriptor: "rows" in events or events.append("file"))
    monkeypatch.setattr(engine._wal, "sync", lambda: (sync(), events.append("journal")))
    monkeypatch.setattr(engine._files, "delete", lambda file: (unlink(file), events.append("deletion")))
    engine._collector.make_round()
    assert events == ["file", "directory", "rows", "rows", "journal", "deletion"]


def refuse(code):
    def call(*arguments):
        raise OSError(code, os.strerror(code))

    return call


def is_journal(descriptor):
    return os.readlink(f"/proc/self/fd/{descriptor}").endswith(".log")


def test_a_full_disk_writes_no_row_and_returns_the_space(engine, path, monkeypatch):
    rows = fill(engine, 2)
    with monkeypatch.context() as patch, pytest.raises(DiskFull):
        patch.setattr(os, "fdatasync", refuse(errno.ENOSPC))
        engine.write_ops([row(b"p1"), row(b"s", size=10)], sync=True)
    assert content(engine) == rows and files(path)[0].stat().st_size == 2 * SIZE
    engine.write_ops([row(b"p1")], sync=True)
    assert content(engine) == rows | dict([row(b"p1")])


@pytest.mark.parametrize("failing", ["journal", "second file"])
def test_a_batch_that_met_a_full_disk_is_whole_when_it_is_written_again(engine, path, monkeypatch, failing):
    """The disk thread keeps its batches, and gives them to the engine that it opens next."""
    ops = [row(b"l", size=LOG_BYTES_MIN), row(b"p")]
    batch = engine.batch(ops)

    def run_out_of_space(*what, **how):
        raise DiskFull("the disk is full")

    with monkeypatch.context() as patch, pytest.raises(DiskFull):
        target = (LevelDbEngine, "_write") if failing == "journal" else (engine._of_state, "append")
        patch.setattr(*target, run_out_of_space)
        engine.write([batch], sync=True)
    engine.close()
    with closing(opened(path)) as reopened:
        reopened.write([batch], sync=True)
        reopened._collector.make_round()
        assert content(reopened) == dict(ops)


def test_without_space_for_moves_dead_files_still_go(engine, path, monkeypatch):
    rows = fill(engine, 2 * IN_FILE)
    (first, second), sync, full = files(path), os.fdatasync, refuse(errno.ENOSPC)
    rows = delete(engine, rows, list(rows)[1:])
    with monkeypatch.context() as patch:
        patch.setattr(os, "fdatasync", lambda descriptor: sync(descriptor) if is_journal(descriptor) else full())
        engine._collector.make_round()
    assert first.exists() and not second.exists() and content(engine) == rows


def test_a_failed_sync_of_the_collector_keeps_the_file_and_stops_writes(engine, path, monkeypatch):
    rows = fill(engine, IN_FILE)
    delete(engine, rows, rows)
    with monkeypatch.context() as patch:
        patch.setattr(os, "fdatasync", refuse(errno.EIO))
        engine._collector.make_round()
    engine._collector.make_round()
    assert files(path)
    with pytest.raises(StorageError, match="cannot sync"):
        engine.write_ops([row(b"s", size=10)], sync=False)


def flip(file):
    data = bytearray(file.read_bytes())
    data[SIZE + 100] ^= 1
    file.write_bytes(data)


def test_a_damaged_value_is_refused_and_its_file_is_kept(engine, path):
    rows = fill(engine, IN_FILE)
    (file,) = files(path)
    flip(file)
    with pytest.raises(Damaged, match=r"000001\.values has a checksum mismatch"):
        engine.get(b"p001")
    assert file.name in engine.damage() and engine.get(b"p002") == rows[b"p002"]
    delete(engine, rows, list(rows)[2:])
    engine._collector.make_round()
    assert file.exists() and engine.get(b"p000") == rows[b"p000"]
    assert [key for keys in engine.key_batches(b"p", b"q", 10) for key in keys] == [b"p000", b"p001"]


def test_another_version_of_a_value_is_not_taken_for_it(engine, path):
    engine.write_ops([row(b"p", 1)], sync=True)
    files(path)[0].write_bytes(row(b"p", 2)[1])
    with pytest.raises(Damaged):
        engine.get(b"p")


@pytest.mark.parametrize("spoil", [os.unlink, lambda file: os.truncate(file, SIZE)])
def test_a_lost_file_stops_the_next_write_and_the_next_start(engine, path, spoil):
    fill(engine, 2)
    spoil(files(path)[0])
    if not files(path):
        with pytest.raises(FilesDeleted, match="000001"):
            engine.check_files()
    with pytest.raises(FilesDeleted, match="000001"):
        engine.write_ops([row(b"p")], sync=True)
    engine.close()
    for file in files(path):  # the refused write has extended it
        spoil(file)
    with pytest.raises(Damaged, match=r"000001\.values is (missing|cut off)"):
        opened(path)


def test_a_file_without_notes_goes_at_the_first_round_and_not_before(path, no_thread):
    opened(path).close()
    (path / "000007.values").write_bytes(b"left by a crash")
    with closing(opened(path)) as engine:
        rows = fill(engine, 1)
        assert len(files(path)) == 2
        engine._collector.make_round()
        assert [each.name for each in files(path)] == ["000008.values"] and content(engine) == rows


@pytest.mark.parametrize(
    ("spoil", "lost"),
    [(None, []), (flip, [1]), (os.unlink, [0, 1, 2, 3]), (lambda file: os.truncate(file, 4 * SIZE), [])],
)
def test_salvage_copies_the_values_that_are_sound(engine, path, tmp_path, spoil, lost):
    rows = fill(engine, 2 * IN_FILE)
    engine.flush()  # a table keeps the pointers to the file that goes
    rows = delete(engine, rows, list(rows)[4:-1])
    engine._collector.make_round()
    engine.close()
    old, lost = shutil.copytree(path, tmp_path / "old"), {b"p%03d" % number for number in lost}
    if spoil:
        spoil(files(old)[0])
    with closing(LevelDbEngine(tmp_path / "new", create=True)) as new:
        copy = SoundCopy(old, tmp_path / "no mark", new)
        assert copy.is_damaged == bool(spoil) and set(filter(copy.is_in_doubt, rows)) == lost
        assert dict(new.scan(b"", b"z")) == {key: value for key, value in rows.items() if key not in lost}


def test_the_size_of_a_file_is_remembered_only_when_it_is_full(tmp_path, monkeypatch):
    monkeypatch.setattr(file_sizes, "RECENT_FILES", 1)
    for number in range(1, 6):
        (tmp_path / value_files.file_name(number)).write_bytes(bytes(IN_FILE * SIZE if number > 1 else 1))
    sizes = file_sizes.FileSizes(tmp_path)
    before = sizes.measure()[0]
    (tmp_path / value_files.file_name(1)).write_bytes(b"12")
    assert sizes.measure()[0] == before + 1 and len(sizes._complete) == 2
