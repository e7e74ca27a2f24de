"""A log rotation truncates the write-ahead log of an open store, or puts an empty file in its place."""

import os
from contextlib import closing

import pytest

from makoredis.storage.engine import LevelDbEngine


@pytest.mark.parametrize("sync", [True, False])
@pytest.mark.parametrize("is_replaced", [True, False])
@pytest.mark.parametrize(("before", "after"), [(1, 0), (1, 1), (0, 1)])
def test_an_emptied_log_is_restored(tmp_path, sync, is_replaced, before, after):
    rows = [(b"before", b"1")] * before + [(b"later", b"2")] * after
    with closing(LevelDbEngine(tmp_path, create=True)) as engine:
        if before:
            engine.write_ops(rows[:1], sync=sync)
        engine.sync()
        (log,) = tmp_path.glob("*.log")
        if is_replaced:
            log.rename(f"{log}.1")
            log.touch()
        os.truncate(log, 0)
        if after:
            engine.write_ops(rows[-1:], sync=sync)
        engine.check_files()
    with closing(LevelDbEngine(tmp_path, create=False)) as engine:
        assert list(engine.scan(b"", b"z")) == rows


def test_a_new_log_is_left_alone(tmp_path):
    with closing(LevelDbEngine(tmp_path, create=True)) as engine:
        for step in (engine.sync, lambda: engine.write_ops([(b"key", b"")], sync=True), engine.flush) * 2:
            step()
            logs = list(tmp_path.glob("*.log"))
            engine.check_files()
            assert list(tmp_path.glob("*.log")) == logs
