"""The simulated volume, its section of the performance page, and sustained writes."""

import json
import os
import shutil

import msgspec
import pytest

from makobench import results, volume
from makobench.console import BenchError
from makobench.suite import DISKS, REDIS, ROUNDS_FOLDER, SUMMARY_FILE, Summary
from tests.bench.conftest import PROGRAM, makobench
from tests.bench.test_rounds import result
from tools.gen_performance import Page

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


@pytest.mark.parametrize("old", ["", "## Disks\n\nOutdated.\n\n"])
def test_the_experiment_replaces_only_its_section(tmp_path, old):
    common = {"workload": "rw", "sync_ms": 2.0, "options": {"keys": 10}, "commit": "abc123"}
    found = [result(100, server=REDIS, **common), result(150, server="one node", **common)]
    for read, write in ((2, 9), (3, 4), (1, 5)):
        found.append(result(2000, server="one node", rate=2000, median_ms={"read": read, "write": write}, **common))
    (tmp_path / DISKS / ROUNDS_FOLDER).mkdir(parents=True)
    results.write(tmp_path / DISKS / ROUNDS_FOLDER, found)
    results.write(tmp_path / DISKS, results.medians(found))
    (tmp_path / SUMMARY_FILE).write_bytes(msgspec.json.encode(Summary("makobench suite", only=DISKS)))
    page = tmp_path / "performance.md"
    page.write_text(f"Before.\n\n{old}## More nodes\n")
    section = Page(tmp_path, tmp_path).write_disks()
    assert page.read_text() == f"Before.\n\n{section}## More nodes\n"
    assert "abc123" in section and "| one node | – | – | 150 · 1.50 | 2.0 | 5.0 |" in " ".join(section.split())


@needs_tools
@pytest.mark.long
def test_sustained_writes_span_checkpoints_and_a_restart():
    done = makobench("sustained", "--keys", 10_000, "--log-mb", 2, *PROGRAM)
    assert done.returncode == 0, done.stderr
    [row] = [line for line in done.stdout.splitlines() if line.startswith("| overwrite")]
    assert [float(cell) > 0 for cell in row.split("|")[2:-1]] == [True, True]
