"""LevelDB is reopened while it compacts: on a slow disk, and with a kill, a power cut or a full disk at each sync."""

import shutil
import subprocess
import sys
from dataclasses import replace
from random import Random

import pytest

from makobench.volume import slow_syncs
from makoredis.base.ids import NodeId
from makoredis.storage.store import open_store
from tests.cluster.processes import ROOT
from tests.crash.power import Recorder, write_tree

pytestmark = pytest.mark.skipif(shutil.which("cc") is None, reason="there is no C compiler")

PRELUDE = """
import ctypes, select, sys, time
from pathlib import Path
from makoredis.storage import engine as engine_module
from makoredis.storage.disk import DiskThread, Durability
from makoredis.storage.engine import LevelDbEngine
from makoredis.storage.errors import DiskFull
from makoredis.storage.store import open_store

def opened(buffer_bytes):
    def open_engine(place, create):
        return LevelDbEngine(place, create=create, write_buffer_bytes=buffer_bytes)
    return open_store(Path(sys.argv[1]), cluster="c", node_id=1, now_ms=0, ballast_bytes=0, open_engine=open_engine)

def manifest():
    return Path(sys.argv[1], "db/CURRENT").read_text()
"""

SYNC_SECONDS = 0.2
UNDER_LOAD = """
store = opened(12 << 20)
disk, first, count, writes_after = DiskThread(store, Durability.SYNC), manifest(), 0, 0
store.engine._opened_history_bytes, written = 0, time.monotonic()
longest = 0
while writes_after < 3:
    while disk.queued_bytes < 4 << 20:
        disk.submit([(b"%d" % (count % 60), bytes(1 << 20))], count)
        count += 1
    select.select([disk.wakeup_fd], [], [])
    if disk.take_completed():
        longest, written = max(longest, time.monotonic() - written), time.monotonic()
        writes_after += manifest() != first
        engine_module.HISTORY_BYTES = 1 << 30 if writes_after else 1
disk.close()
store.close()
print(longest)
"""

WRITES = """
store, count = opened(64 << 10), 0

def write(rows, sync):
    global count
    for _ in range(rows):
        store.write_ops([(b"row%d" % (count % 20), b"%05d" % count * 4000)], sync=sync)
        count += 1
"""

RENEWING = """
def promise():
    with open(sys.argv[2], "a") as file:
        print(count, file=file)

for _ in range(2):
    write(13, sync=False)  # four flushes begin a compaction
    write(1, sync=True)
    promise()
    write(1, sync=False)
    first = manifest()
    store.renew()
    assert manifest() != first
    write(1, sync=True)
    promise()
store.close()
"""

FULL_DISK = r"""
#include <errno.h>
#include <sys/syscall.h>
#include <unistd.h>

long calls_left = 1L << 60;
static int is_full(int fd) { return fd > 2 && __sync_fetch_and_sub(&calls_left, 1) <= 0 && (errno = ENOSPC); }
ssize_t write(int fd, const void *data, size_t size) { return is_full(fd) ? -1 : syscall(SYS_write, fd, data, size); }
int fsync(int fd) { return -is_full(fd); }
int fdatasync(int fd) { return -is_full(fd); }
"""

FILLING = """
calls_left, failures = ctypes.c_long.in_dll(ctypes.CDLL(None), "calls_left"), 0
for calls in range(60):
    write(14, sync=True)
    calls_left.value = calls
    try:
        store.renew()
        write(1, sync=True)
    except DiskFull:
        failures += not store.is_open
    calls_left.value = 1 << 60
    store.reopen()  # a compaction may have failed unnoticed
    for number in range(max(0, count - 19), count):
        assert store.engine.get(b"row%d" % (number % 20)) == b"%05d" % number * 4000, (calls, number)
store.close()
print(failures)
"""


def opened(path):
    return open_store(path, cluster="c", node_id=NodeId(1), now_ms=0, ballast_bytes=0)


def run(program, folder, prefix):
    words = [*prefix, sys.executable, "-c", PRELUDE + program, folder / "data"]
    return float(subprocess.check_output(words, cwd=ROOT, timeout=120))


@pytest.mark.long
def test_writes_wait_for_a_few_syncs_and_not_for_the_compaction(tmp_path):
    for number in range(6):  # each opening makes a table, and the last begins a compaction of 30 syncs
        store = opened(tmp_path / "data")
        store.write_ops([(b"%d" % (number + 6 * each), bytes(1 << 20)) for each in range(10)], sync=False)
        store.close()
    with slow_syncs(1000 * SYNC_SECONDS) as prefix:
        assert run(UNDER_LOAD, tmp_path, prefix) < 14 * SYNC_SECONDS


@pytest.mark.long
def test_a_kill_or_a_power_cut_at_each_sync_loses_nothing(tmp_path):
    (tmp_path / "disk").mkdir()
    (promises := tmp_path / "promises").write_text("0\n")
    recorder = Recorder(tmp_path, tmp_path / "disk", lambda: int(promises.read_text().split()[-1]))
    try:
        words = [sys.executable, "-c", PRELUDE + WRITES + RENEWING, tmp_path / "disk/data", promises]
        assert recorder.start(words, cwd=ROOT).wait(120) == 0
    finally:
        recorder.close()
    rng, moments = Random(1), [replace(each, keeps_synced_tables=True) for each in recorder.moments if each.promised]
    assert len(moments) > 20
    for moment in moments:
        for name, tree in [("killed", moment.killed()), *moment.outcomes(rng)]:
            write_tree(tmp_path / "left", tree)
            store = opened(tmp_path / "left/data")
            try:
                for number in range(moment.promised)[-20:]:
                    assert int(store.engine.get(b"row%d" % (number % 20))[:5]) >= number, name
            finally:
                store.close()
            shutil.rmtree(tmp_path / "left")


def test_a_disk_that_fills_at_each_write_or_sync_loses_nothing(tmp_path):
    library = tmp_path / "full.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-", "-o", library], input=FULL_DISK.encode(), check=True)
    assert 5 < run(WRITES + FILLING, tmp_path, ["env", f"LD_PRELOAD={library}"]) < 50
