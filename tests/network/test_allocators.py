"""`maxmemory` holds whichever allocator the process has."""

import ctypes.util
import os
import subprocess
import sys

import pytest
import redis

from makoredis.server.memory import meter
from tests.cluster.processes import ROOT, wait_for
from tools.ports import free_ports
from tools.server_command import server_command

JEMALLOC = ctypes.util.find_library("jemalloc")


@pytest.mark.skipif(JEMALLOC is None, reason="jemalloc is not installed")
def test_maxmemory_with_jemalloc(tmp_path) -> None:
    (port,) = free_ports(1)
    options = ["--port", str(port), "--dir", str(tmp_path), "--durability", "memory"]
    limit = ["--maxmemory", "20mb", "--maxmemory-policy", "allkeys-lru"]
    environment = {**os.environ, "LD_PRELOAD": JEMALLOC}
    with subprocess.Popen([*server_command(), *options, *limit], cwd=ROOT, env=environment) as process:
        try:
            client = redis.Redis("127.0.0.1", port, socket_timeout=60)
            wait_for(client.ping, "it starts")
            for number in range(1000):
                client.set(f"key:{number}", os.urandom(100_000))
            wait_for(lambda: 100 < client.dbsize() < 230, "about 20 MB of the 100 are kept", 10)
            assert client.info("memory")["used_memory"] > 10 << 20
        finally:
            process.kill()


def test_counters_that_stand_still_are_not_used(monkeypatch, capfd) -> None:
    monkeypatch.setattr(meter, "_glibc_bytes", lambda: 12345)
    monkeypatch.setattr(meter, "_jemalloc_bytes", lambda: 0)
    monkeypatch.setattr(meter, "_old_glibc_bytes", lambda: 0)
    monkeypatch.setattr(meter, "anonymous_bytes", iter([50 << 20, 50 << 20, 90 << 20]).__next__)
    assert meter.MemoryMeter().used() == (40 << 20) + meter.STARTUP_BYTES
    assert "used_memory is the resident size" in "".join(capfd.readouterr())


def test_the_report_of_an_older_glibc_gives_the_same_figure() -> None:
    if meter._heap_counter() is not meter._glibc_bytes:
        pytest.skip("there is no mallinfo2 to compare with")
    blocks = [bytes(size) for size in (5000, 50_000_000) for _ in range(2)]
    assert meter._old_glibc_bytes() == pytest.approx(meter._glibc_bytes(), abs=1 << 20)
    assert meter._old_glibc_bytes() > sum(map(len, blocks))


@pytest.mark.parametrize("cold", ["yes", "no"])
def test_an_allocator_without_counters_costs_no_more_keys(tmp_path, cold) -> None:
    """Neither the tables that reads map count, nor the memory of evicted keys that the allocator keeps."""
    (port,) = free_ports(1)
    program = "from makoredis.server.memory import meter; meter._heap_counter = lambda: None; import runpy; "
    program += "runpy.run_module('makoredis', run_name='__main__')"
    options = ["--port", str(port), "--dir", str(tmp_path), "--durability", "interval", "--cold-values", cold]
    limit = ["--maxmemory", "16mb", "--maxmemory-policy", "allkeys-lru"]
    with subprocess.Popen([sys.executable, "-c", program, *options, *limit], cwd=ROOT) as process:
        try:
            client = redis.Redis("127.0.0.1", port, socket_timeout=60)
            wait_for(client.ping, "it starts")
            for number in range(1000):
                client.set(number, os.urandom(50_000))
            kept = sum(client.get(number) is not None for number in range(1000))
            assert kept == 1000 if cold == "yes" else 200 < kept < 500
        finally:
            process.kill()
