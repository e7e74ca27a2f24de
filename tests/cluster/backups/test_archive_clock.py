"""Restores to a moment after the nodes' clock was wrong."""

import time
from functools import partial

import pytest

from tests.cluster import processes
from tests.cluster.archiving import Archiver, ctl, now_ts, ts_of
from tests.cluster.processes import Cluster, wait_for
from tests.forked_process import MAKOREDIS, start_forked

STEPPED = """
import mmap, os, sys, time
hours, real, real_ns = mmap.mmap(os.open("{}", os.O_RDWR), 1), time.time, time.time_ns
for module in [time, *(each for name, each in sys.modules.items() if name.startswith("makoredis."))]:
    if vars(module).get("time") is real:
        module.time = lambda: real() + hours[0] * 3600
    if vars(module).get("time_ns") is real_ns:
        module.time_ns = lambda: real_ns() + hours[0] * 3600 * 10**9
"""
long = partial(pytest.param, marks=pytest.mark.long)


@pytest.mark.parametrize(
    ("count", "settings"),
    [(1, {}), long(1, {"shards": 2}), long(3, {}), long(3, {"shards": 3, "replication_factor": 1})],
)
def test_moments_after_the_clock_was_an_hour_ahead(tmp_path, monkeypatch, count, settings):
    def set_clock(hours):
        with (tmp_path / "hours").open("r+b") as file:
            file.write(bytes([hours]))

    def quiet_moment():
        archiver.wait()
        return archiver.wait()

    (tmp_path / "hours").write_bytes(b"\0")
    program = STEPPED.format(tmp_path / "hours") + MAKOREDIS
    monkeypatch.setattr(processes, "start_forked", partial(start_forked, program=program))
    with (
        Cluster(tmp_path, count, disk_ballast_bytes=0, **settings).start() as cluster,
        Archiver(tmp_path).start(node := cluster[1], "--keep", "30min") as archiver,
    ):
        client = node.client()
        empty = archiver.wait()
        assert client.set("before", 1) and ctl("-p", node.port, "full-backup")
        set_clock(1)
        wait_for(lambda: client.set("ahead", 1) and ts_of(archiver.status()["latest"]) > now_ts() + 10**9, "it jumps")
        during = now_ts()
        time.sleep(0.2)
        set_clock(0)
        wait_for(lambda: ts_of(archiver.status()["latest"]) < now_ts(), "the archiver has seen the step")
        for number in range(100):
            client.set(f"key:{number}", number)
        written = quiet_moment()
        assert all(client.delete(f"key:{number}") for number in range(10))
        client.flushall()
        backups = archiver.status()["full_backups"]
        ctl("-p", node.port, "full-backup")
        client.set("last", 1)
        quiet_moment()
        assert archiver.stop() == 0

        status = archiver.status()
        assert len(status["full_backups"]) == len(backups) + 1
        assert any(ts_of(each["from"]) < written <= ts_of(each["to"]) for each in status["clock_steps"])
        error = archiver.restore(node, during, status=1)["error"]
        assert "clock" in error and "nearest restorable moments" in error and client.keys() == [b"last"]
        for moment, key_count in ((written, 102), (status["flushes"][0]["before"], 92), (empty, 0), ("latest", 1)):
            assert archiver.restore(node, moment)["keys"] == key_count == client.dbsize()
