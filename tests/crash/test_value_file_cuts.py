"""The power fails at each sync of a store that writes, moves and deletes long values."""

import shutil
import sys
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from makoredis.base.levels import VALUE_FILES
from makoredis.storage import value_files
from makoredis.storage.layout import seal
from makoredis.storage.separating_engine import LOG_BYTES_MIN, STATE_BYTES_MIN
from makoredis.storage.value_collector import Collector
from tests.cluster.processes import ROOT
from tests.crash.power import Recorder, write_tree
from tests.unit.storage.conftest import open_test_store


def writes(count):
    """Each has a value that stays, so that files have to be moved; some have a log entry, or delete the last one."""
    rng = Random(1)
    for step in range(count):
        keys = [b"p%d" % step, *(b"w%d" % number for number in range(3))]
        ops = [(key, seal(key, rng.randbytes(STATE_BYTES_MIN))) for key in keys]
        yield [*ops, (b"l", None if step % 2 else seal(b"l", rng.randbytes(LOG_BYTES_MIN)))]


def live(data, progress, count):
    value_files.FILE_BYTES, Collector.start = 6 * STATE_BYTES_MIN, lambda self: None
    with closing(open_test_store(data)) as store:
        for step, ops in enumerate(writes(count), 1):
            store.write_ops(ops, sync=True)
            progress.write_bytes(bytes(step))
            store.engine._collector.make_round()


@pytest.mark.parametrize("count", [3, pytest.param(12, marks=pytest.mark.long)])
def test_every_cut_leaves_the_last_write_or_the_next(tmp_path, count):
    disk, left, progress, states = tmp_path / "disk", tmp_path / "left", tmp_path / "progress", [{}]
    for ops in writes(count):
        states.append({key: value for key, value in (states[-1] | dict(ops)).items() if value})
    with closing(open_test_store(disk)) as store:
        store.raise_level(VALUE_FILES)
    progress.touch()
    with closing(Recorder(tmp_path, disk, lambda: progress.stat().st_size)) as recorder:
        words = [sys.executable, "-m", __name__, disk, progress, str(count)]
        assert recorder.start(words, cwd=ROOT).wait(120) == 0
    assert not (disk / "db" / value_files.file_name(2)).exists(), "its live values were moved"
    rng = Random(2)
    for number, moment in enumerate(recorder.moments):
        tried = []
        for name, tree in moment.outcomes(rng):
            if tree not in tried:
                tried.append(tree)
                write_tree(left, tree)
                with closing(open_test_store(left)) as store:
                    store.engine._collector.compact()
                    is_right = dict(store.engine.scan(b"l", b"x")) in states[moment.promised : moment.promised + 2]
                assert is_right, f"sync {number}, {name}"
                shutil.rmtree(left)


if __name__ == "__main__":
    live(Path(sys.argv[1]), Path(sys.argv[2]), int(sys.argv[3]))
