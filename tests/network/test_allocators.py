"""`maxmemory` holds whichever allocator the process has."""

import ctypes.util
import os
import subprocess

import pytest
import redis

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
