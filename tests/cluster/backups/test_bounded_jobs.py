"""Jobs and tools that go over all data take memory for a part of it, and commands read only the values they need."""

import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event

import pytest
import redis

from makoredis.data.config import DataConfig
from makoredis.data.rdb.file import FileWriter
from tests.cluster.memory.test_cold_values import COLD, COUNT, LIMIT, anonymous_bytes, check, fill, value_of
from tests.cluster.processes import ROOT, wait_for
from tests.compat.test_redis_files import configured  # noqa: F401

FIXED_BYTES = 12 << 20
"""Of buffers that do not shrink with the limit; it is within the quarter from about 50 MB on."""
DATA_BYTES = 10_000 * COUNT
MEASURED = "import sys; from makoredis.{} import main; status = main(sys.argv[1:]); "
MEASURED += "print(open('/proc/self/status').read().split('VmHWM:')[1].split()[0]); sys.exit(status)"


def run(client, line):
    return client.execute_command(*line.split())


@pytest.fixture
def sampled():
    """Gives a list that grows by a process's anonymous memory until the test ends."""
    is_done = Event()

    def sample(pid, sizes):
        while not is_done.wait(0.005):
            sizes.append(anonymous_bytes(pid))

    with ThreadPoolExecutor() as threads:
        yield lambda pid: threads.submit(sample, pid, sizes := []) and sizes
        is_done.set()


def tool_bytes(*words, tool="admin.ctl.makoctl"):
    """The peak resident size of a tool."""
    command = [sys.executable, "-c", MEASURED.format(tool), *map(str, words)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return int(done.stdout.split()[-1]) << 10


def test_an_index_leaves_the_values_on_disk(new_server):
    server = new_server(durability="interval", parameters=COLD).start()
    client = server.client()
    for number in range(3000):
        client.hset(f"doc{number}", mapping={"kind": number % 3, "other": number % 2, "body": value_of(number)})
    client.save()
    server.stop()
    client = server.start().client()
    client.config_set("maxmemory", 0)  # nothing drops what is loaded

    def groups(field):
        words = f"FT.AGGREGATE docs * LOAD 1 @{field} GROUPBY 1 @{field} REDUCE COUNT 0 AS n".split()
        return client.execute_command(*words)

    client.execute_command(*["FT.CREATE", "docs", "SCHEMA", "kind", "TAG"])
    assert str(groups("kind")).count("1000") == 3 and str(groups("other")).count("1500") == 2
    assert client.info("memory")["values_in_memory"] == 0
    server.stop()
    client = server.start().client()
    assert str(groups("kind")).count("1000") == 3
    assert client.info("memory")["values_in_memory"] == 0


@pytest.mark.long
def test_queries_hold_a_window_of_the_long_fields(new_server, sampled):
    server = new_server(durability="interval", parameters=COLD).start()
    client, empty_bytes = server.client(protocol=2), anonymous_bytes(server.pid)
    run(client, "FT.CREATE docs SCHEMA kind TAG body TEXT NOINDEX")
    for start in range(0, COUNT, 50):
        pipeline = client.pipeline(transaction=False)
        for number in range(start, start + 50):
            pipeline.hset(f"doc{number}", mapping={"kind": number % 3, "body": b"%04d" % number * 2500})
        pipeline.execute()
    client.save()
    server.stop()
    client = server.start().client(protocol=2)
    sizes = sampled(server.pid)

    def rows(steps):
        return run(client, f"FT.AGGREGATE docs * {steps}")[1:]

    assert rows("LOAD * GROUPBY 0 REDUCE COUNT 0 AS n") == [[b"n", b"6000"]]
    assert rows("LOAD 1 @body APPLY strlen(@body) AS n GROUPBY 0 REDUCE SUM 1 @n AS n") == [[b"n", b"60000000"]]
    assert rows("LOAD 1 @body SORTBY 2 @body DESC MAX 1") == [[b"body", b"5999" * 2500]]
    assert rows("LOAD 1 @body FILTER startswith(@body,'4711') LIMIT 0 5") == [[b"body", b"4711" * 2500]]
    assert run(client, "FT.SEARCH docs * SORTBY body DESC LIMIT 0 1 NOCONTENT")[1] == b"doc5999"
    for steps in ("LOAD * WITHCURSOR", "GROUPBY 0 REDUCE COUNT_DISTINCT 1 @body"):
        with pytest.raises(redis.ResponseError, match="LOAD @__key"):
            rows(steps)
    first, cursor = run(client, "FT.AGGREGATE docs * LOAD 1 @__key WITHCURSOR COUNT 4000")
    assert len(first[1:] + client.execute_command("FT.CURSOR", "READ", "docs", cursor)[0][1:]) == COUNT
    assert max(sizes) - empty_bytes < 1.25 * LIMIT + FIXED_BYTES


@pytest.mark.long
def test_export_and_sync_take_a_few_values_at_a_time(new_server, tmp_path, sampled):
    server = new_server(durability="interval", parameters=COLD).start()
    client, empty_bytes = server.client(), anonymous_bytes(server.pid)
    bound = tool_bytes("export", tmp_path / "empty.rdb", "--port", server.port, tool="command_line") + (16 << 20)
    for number in range(300):
        client.set(number, os.urandom(400_000))
    sizes = sampled(server.pid)
    assert tool_bytes("export", tmp_path / "all.rdb", "--port", server.port, tool="command_line") < bound
    with server.connect() as sock, sock.makefile("rb") as replies:
        sock.sendall(b"SYNC\r\n")
        length = int(replies.readline()[1:])
        assert len(replies.read(length)) == length > 300 * 400_000
    assert max(sizes) - empty_bytes < 1.25 * LIMIT + FIXED_BYTES


@pytest.mark.long
def test_check_and_restore_take_a_few_keys_at_a_time(new_server, tmp_path):
    source = new_server(durability="interval", parameters=COLD).start()
    port, small, large = source.port, tmp_path / "small", tmp_path / "large"
    source.client().set("one", "key")
    tool_bytes("--port", port, "backup", small)
    fill(source.client())
    tool_bytes("--port", port, "backup", large)
    bound = tool_bytes("check", small) + DATA_BYTES // 2
    assert tool_bytes("check", large) < bound
    assert tool_bytes("--port", port, "restore", large, "--match", "key17", "--replace") < bound
    assert tool_bytes("--port", port, "restore", large, "--replace") < bound
    assert source.client().dbsize() == COUNT + 1
    check(source.client())


def write_dump(path, entries):
    with path.open("wb") as file:
        writer = FileWriter(file, DataConfig())
        for key, value in entries:
            writer.put(0, key, value, 0)
        writer.finish()


@pytest.mark.long
def test_a_first_start_loads_a_dump_within_the_limit(configured, new_server, tmp_path):  # noqa: F811
    empty_bytes = anonymous_bytes(new_server().start().pid)
    noise = os.urandom(10_000)
    write_dump(tmp_path / "dump.rdb", ((b"%d" % number, noise) for number in range(2 * COUNT)))
    server, sizes = configured("cold-values yes", f"maxmemory {LIMIT}").start(wait=False), [0]
    while "ready on" not in server.output():
        children = Path(f"/proc/{server.pid}/task/{server.pid}/children").read_text().split()
        sizes.append(sum(map(anonymous_bytes, [server.pid, *children])))
        time.sleep(0.02)
    server.wait_until_ready()
    assert max(sizes) - empty_bytes < 1.25 * LIMIT + FIXED_BYTES
    assert server.client().dbsize() == 2 * COUNT and server.client().get("17") == noise


def test_a_dump_whose_keys_exceed_the_limit_is_still_loaded(configured, tmp_path):  # noqa: F811
    write_dump(tmp_path / "dump.rdb", ((b"%02000d" % number, b"v") for number in range(3000)))
    assert configured("cold-values yes", "maxmemory 2mb").start().client().dbsize() == 3000


@pytest.mark.parametrize("mode", ["yes", "always"])
def test_commands_that_need_no_value_read_none(new_server, mode):
    lines = [
        *("EXPIRE @ 9000", "PEXPIREAT @ 99999999999999", "PERSIST @", "TTL @", "TYPE @", "EXISTS @", "TOUCH @"),
        *("OBJECT REFCOUNT @", "SET @ v", "SET @ v NX", "SETNX @ v", "DEL @", "UNLINK @", "RENAMENX new @"),
        *("RENAME new @", "COPY new @ REPLACE", "COPY new @", "BITOP NOT @ new", "SUNIONSTORE @ none"),
        *("ZUNIONSTORE @ 1 none", "SCAN 0 TYPE string", "KEYS *"),
    ]
    server = new_server(durability="interval", parameters={"cold-values": mode}).start()
    server.client().mset({f"cold{number}": value_of(number) for number in range(len(lines) + 1)})
    payload = server.client().dump("cold0")
    server.client().save()
    server.stop()
    client = server.start().client()
    wait_for(lambda: client.info("memory")["values_on_disk"] == len(lines) + 1, "all are on disk")
    for number, line in enumerate(lines):
        pipeline = client.pipeline().set("new", "v")
        pipeline.execute_command(*line.replace("@", f"cold{number}").split()).delete("new").execute()
        assert client.info("memory")["cold_reads"] == 0, line
    client.restore(f"cold{len(lines)}", 0, payload, replace=True)
    assert client.info("memory")["cold_reads"] == 0
