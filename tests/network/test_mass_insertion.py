"""`redis-cli --pipe` costs what short pipelines cost, in bounded memory. PIPED_COMMANDS sets the size; see `-s`."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from makobench.machine import cpu_seconds
from resp.encode import encode_command

COUNT = int(os.environ.get("PIPED_COMMANDS", "1000000"))
SHORT = 1000
SHORT_ROUNDS = 200


def peak_bytes(pid: int) -> int:
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) << 10


@pytest.mark.long
@pytest.mark.redis
def test_the_cost_of_a_command_does_not_grow_with_its_pipeline(new_server):
    server = new_server(durability="memory").start()
    pipeline = b"".join(encode_command([b"SET", b"key:%d" % number, b"value"]) for number in range(SHORT))
    began = cpu_seconds(server.pid)
    with server.connect() as connection, connection.makefile("rb") as replies:
        for _ in range(SHORT_ROUNDS):
            connection.sendall(pipeline)
            assert replies.read(5 * SHORT) == b"+OK\r\n" * SHORT
    between, peak = cpu_seconds(server.pid), peak_bytes(server.pid)
    with subprocess.Popen(["redis-cli", "-p", str(server.port), "--pipe"], stdin=subprocess.PIPE) as client:
        for _ in range(COUNT // SHORT):
            client.stdin.write(pipeline)
    short, long = (between - began) / SHORT_ROUNDS / SHORT, (cpu_seconds(server.pid) - between) / COUNT
    growth = peak_bytes(server.pid) - peak
    print(f"{short * 1e6:.1f} µs in short pipelines, {long * 1e6:.1f} µs piped, {growth >> 20} MiB more at the peak")
    assert client.returncode == 0 and long < 2 * short and growth < 64 << 20
