"""The simulated volume, and sustained writes."""

import json
import os
import shutil

import pytest

from makobench import volume
from makobench.console import BenchError
from tests.bench.conftest import PROGRAM, makobench

needs_tools = pytest.mark.skipif(not all(map(shutil.which, ("cc", "redis-server"))), reason="needs cc and redis-server")


@needs_tools
def test_writes_of_both_servers_wait_for_the_added_time():
    words = "run rw --topology conf/single.yml --redis --keys 100 --rate 60 --seconds 0.3 --warmup 0 --prepared 100"
    done = makobench(*words.split(), "--sync-ms", 20, "--json", *PROGRAM)
    assert done.returncode == 0, done.stderr
    found = [json.loads(line) for line in done.stdout.splitlines()]
    assert [(each["sync_ms"], each["median_ms"]["write"] > 19.5) for each in found] == [(20, True)] * 2


def test_a_volume_that_would_have_no_effect_is_refused(monkeypatch, tmp_path):
    done = makobench("run", "rw", "--socket", tmp_path / "socket", "--sync-ms", 2)
    assert done.returncode == 2 and "cannot slow down a running server" in done.stderr
    with pytest.raises(BenchError, match="did not load"):
        volume.require_slow_syncs(os.getpid())
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(BenchError, match="needs a C compiler"), volume.slow_syncs(2):
        pass


@needs_tools
@pytest.mark.long
def test_sustained_writes_span_checkpoints_and_a_restart():
    done = makobench("sustained", "--keys", 10_000, "--log-mb", 2, *PROGRAM)
    assert done.returncode == 0, done.stderr
    [row] = [line for line in done.stdout.splitlines() if line.startswith("| overwrite")]
    assert [float(cell) > 0 for cell in row.split("|")[2:-1]] == [True, True]
