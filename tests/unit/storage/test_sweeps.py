"""A search for rows, which may have to pass millions of deleted ones, does not block its caller."""

import threading

import pytest

from makoredis.base.errors import StorageError
from makoredis.cluster.checkpoints.snapshot_stream import StreamWriter
from makoredis.consensus.types import Configuration, SnapshotMetadata
from makoredis.storage.engine import BATCH_BYTES, LevelDbEngine
from makoredis.storage.state import StateTable

KEYS = [b"b", b"b\0", b"b\0\0", b"b1", b"b2", b"b3"]


class HeldEngine(LevelDbEngine):
    def kept_open(self):
        assert self.may_scan.wait(60)
        return super().kept_open()


@pytest.fixture
def engine(tmp_path):
    engine = HeldEngine(tmp_path / "db", create=True)
    engine.may_scan = threading.Event()
    engine.write_ops([(key, b"value") for key in [b"a", *KEYS, b"c"]], sync=False)
    yield engine
    engine.may_scan.set()
    engine.close()


@pytest.mark.parametrize("count", [1, 4, 6, 7])
def test_each_key_of_the_range_comes_once(engine, count):
    engine.may_scan.set()
    batches = list(engine.key_batches(b"b", b"c", count))
    assert [key for batch in batches for key in batch] == KEYS
    assert max(map(len, batches)) <= count


def test_the_caller_goes_on_during_a_long_search(engine):
    batches = engine.key_batches(b"b", b"c", 10)
    assert next(batches) == next(batches) == []
    engine.may_scan.set()
    assert [batch for batch in batches if batch] == [KEYS]


def test_a_failed_search_raises_in_the_caller(engine):
    view = engine.snapshot()
    engine.may_scan.set()
    engine.close()
    for batches in (engine.key_batches, view.row_batches):
        with pytest.raises(StorageError, match="closed"):
            list(batches(b"b", b"c", 10))


@pytest.mark.parametrize("count", [1, 4, 6, 7])
def test_a_view_gives_its_own_rows_whatever_is_read_between_its_batches(engine, count):
    engine.may_scan.set()
    view, found = engine.snapshot(), []
    engine.write_ops([(b"b1", None), (b"b4", b"later")], sync=False)
    for batch in view.row_batches(b"b", b"c", count):
        assert len(batch) <= count and view.get(b"a") == b"value"
        found += batch
    assert found == [(key, b"value") for key in KEYS]


def test_a_batch_of_long_rows_is_short(engine):
    engine.may_scan.set()
    engine.write_ops([(key, bytes(BATCH_BYTES // 2)) for key in KEYS], sync=False)
    assert [len(batch) for batch in engine.snapshot().row_batches(b"b", b"c", 10) if batch] == [2, 2, 2]


@pytest.mark.parametrize("use", [lambda view: view.get(b"a"), lambda view: view.close()])
def test_other_calls_of_a_view_wait_for_its_search(engine, use):
    view = engine.snapshot()
    batches = view.row_batches(b"b", b"c", 10)
    assert next(batches) == []
    threading.Timer(0.05, engine.may_scan.set).start()
    use(view)
    assert engine.may_scan.is_set()
    assert [key for batch in batches for key, _ in batch] == KEYS


def test_an_idle_search_has_no_thread_and_can_go_on(engine):
    before, sweep = set(threading.enumerate()), engine.key_batches(b"b", b"c", 1)
    assert next(sweep) == []
    [thread] = [each for each in set(threading.enumerate()) - before if each.name == "search"]
    engine.may_scan.set()
    thread.join(30)
    assert not thread.is_alive()
    assert [key for batch in sweep for key in batch] == KEYS


def checkpointed(engine):
    table, row = StateTable(engine, 1), (0, 7, b"key", 3, None, 1, b"value")
    writer = table.writer()
    writer.put(row)
    for ops in [*writer.take_batches(), writer.finish(SnapshotMetadata(9, 1, Configuration()), b"blob")]:
        engine.write_ops(ops, sync=False)
    return table, row


def test_a_stream_pauses_during_a_search_and_has_the_same_bytes(engine):
    table, row = checkpointed(engine)
    stream = StreamWriter(b"blob", table.rows_in_steps(engine.snapshot()))
    assert not any(stream.chunks.fill(1 << 20, lambda: True) for _ in range(5))
    engine.may_scan.set()
    assert stream.chunks.read(1 << 20) == StreamWriter(b"blob", [row]).chunks.read(1 << 20)
    assert stream.key_count == 1


def test_a_listing_of_keys_pauses_during_a_search(engine):
    steps = checkpointed(engine)[0].keys_after(engine.snapshot(), b"", 10)
    assert next(steps) is next(steps) is None
    engine.may_scan.set()
    with pytest.raises(StopIteration) as end:
        while True:
            next(steps)
    assert end.value.value[0] == [(0, b"key")]
