"""The search for rows to delete, which may have to pass millions of deleted ones, does not block its caller."""

import threading

import pytest

from makoredis.base.errors import StorageError
from makoredis.storage.engine import LevelDbEngine

KEYS = [b"b", b"b\0", b"b\0\0", b"b1", b"b2", b"b3"]


class HeldEngine(LevelDbEngine):
    def scan(self, start, stop):
        assert self.may_scan.wait(60)
        return super().scan(start, stop)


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
    engine.close()
    with pytest.raises(StorageError, match="closed"):
        list(engine.key_batches(b"b", b"c", 10))
