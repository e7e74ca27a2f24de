"""A disk that answers with EIO: a bad sector is damage like any other, and a failed write is never acknowledged."""

import signal
import subprocess
import sys
from contextlib import closing, suppress

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from makoredis.storage.engine import LevelDbEngine
from tests.cluster.damage.test_flipped_bit import COLD, VALUES, compact, reasons, saved
from tests.cluster.processes import Cluster, ServerProcess, wait_for
from tests.failing_disk import failing_disk

LONG = pytest.mark.long
SMALL = {"disk_ballast_bytes": 0}


@pytest.fixture
def disk(tmp_path):
    with failing_disk(tmp_path / "real", tmp_path / "disk") as mounted:
        yield mounted


@pytest.fixture
def server(disk, tmp_path):
    """A stopped node, which has its values in a table and one more key in its log."""
    with ServerProcess(tmp_path, data=disk.path / "data", settings=SMALL) as node:
        client = node.client()
        client.mset(VALUES)
        saved(client)
        node.stop()
        compact(node.data)
        node.start().client().set("logged", 1)
        node.kill()
        yield node


def spoil_value(disk, data, value):
    places = [(each, each.read_bytes().rfind(value)) for each in (data / "db").glob("*.ldb")]  # rows follow the log
    for table, at in (found := [each for each in places if each[1] >= 0]):
        disk.spoil(table, at + len(value) // 2)
    assert found


def salvage(server):
    """Returns the exit status, the lost keys and the report."""
    words = [sys.executable, "-m", "makoredis", "salvage", server.data]
    done = subprocess.run(words, capture_output=True, text=True, timeout=120)
    assert "Traceback" not in done.stderr
    return done.returncode, {line.split()[1].strip('"').encode() for line in done.stdout.splitlines()}, done.stderr


def refusal(server):
    output = server.start_refused()
    assert "Traceback" not in output
    return output


def test_a_bad_sector_of_a_table_costs_its_block(disk, server):
    spoil_value(disk, server.data, VALUES[b"key2"])
    output = refusal(server)
    assert ".ldb: cannot be read at byte" in output and "makoredis salvage" in output
    status, lost, report = salvage(server)
    assert status == 0 and (lost or "unnamed keys" in report)
    values = server.start().client().mget(VALUES)
    assert all(value in (None, written) for value, written in zip(values, VALUES.values()))
    assert values.count(None) in (1, 2) and values[2] is None


@pytest.mark.parametrize("is_compaction", [False, pytest.param(True, marks=LONG)], ids=["read", "compaction"])
def test_a_running_node_outlives_a_bad_sector(disk, tmp_path, is_compaction):
    """The fault is in a thread of the node, or in LevelDB's own."""
    with ServerProcess(tmp_path, data=disk.path / "data", settings=SMALL, parameters=COLD) as server:
        client = server.client()
        client.mset(VALUES)
        saved(client)
        server.stop()
        compact(server.data)
        client = server.start().client(retry=Retry(NoBackoff(), 0))
        spoil_value(disk, server.data, VALUES[b"key2"])
        if is_compaction:
            with suppress(redis.RedisError):
                while "cannot be read at byte" not in server.output():
                    client.set("filler", bytes(4 << 20))
                    client.save()
            wait_for(lambda: "makoredis salvage" in server.output(), "the log has the advice")
        else:
            with pytest.raises(redis.ResponseError, match="makoredis salvage"):
                client.get("key2")
            assert client.get("key50") == VALUES[b"key50"]
        assert "cannot be read at byte" in server.output() and "Traceback" not in server.output()


def spoil_lookup(disk, table, part):
    """Spoils what LevelDB has verified when it opened the table. The filter's name lies between filter and index."""
    content = table.read_bytes()
    name_at = content.rindex(b"filter.leveldb")
    if b"newnew" in content:
        disk.spoil(table, {"filter": name_at - 5000, "index": name_at + 5000, "end": len(content) - 60}[part])


@LONG
@pytest.mark.parametrize("part", ["filter", "index"])
def test_a_bad_sector_of_an_open_table_serves_no_overwritten_value(disk, tmp_path, part):
    with ServerProcess(tmp_path, data=disk.path / "data", settings=SMALL, parameters=COLD) as server:
        for value in (b"old" * 400, b"new" * 400):
            server.client().mset(dict.fromkeys(range(3000), value))
            saved(server.client())
            server.stop()
            if value.startswith(b"old"):
                compact(server.data)
            server.start()
        client = server.client(retry=Retry(NoBackoff(), 0))
        with pytest.raises(redis.RedisError):
            for key in range(3000):
                assert client.get(key) == value
                for table in server.data.glob("db/*.ldb") if key % 500 == 0 else ():
                    with suppress(OSError, ValueError):  # it is spoilt already, or a compaction is at work
                        spoil_lookup(disk, table, part)
        with suppress(redis.ConnectionError):  # a compaction fails, and stops the node
            wait_for(lambda: "cannot be read" in str(client.execute_command("MAKO", "HEALTH")), "health names it")
        wait_for(lambda: "makoredis salvage" in server.output(), "the log has the advice")
        server.kill()
        assert salvage(server)[:2] == (0, set())
        assert set(server.start().client().mget(range(3000))) == {value}


@pytest.mark.parametrize("action", ["store.compact()", "next(store.scan(b'', b'z'))", "store.get(b'1')"])
def test_no_compaction_or_read_takes_a_table_with_a_bad_index_for_empty(disk, tmp_path, action):
    path, keys = disk.path / "db", [b"%d" % number for number in range(300)]
    for value in (b"old" * 400, b"new" * 400):
        with closing(LevelDbEngine(path, create=not path.exists())) as engine:
            engine.write_ops([(key, value) for key in keys], sync=True)
    source = f"""
import pathlib
from makoredis.storage import bad_sectors, engine
bad_sectors.zero_unreadable_pages()
store = engine.LevelDbEngine(pathlib.Path("{path}"), create=False)
input("open\\n")
try:
    {action} or store.write_ops([(b"later", b"")], sync=True)
except engine.Damaged:
    print(store.damage())
store.close()
"""
    with subprocess.Popen([sys.executable, "-c", source], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        spoil_lookup(disk, table := max(path.glob("*.ldb")), "end")
        assert process.communicate(b"\n", timeout=60)[0].splitlines()[-1].startswith(table.name.encode())
    with closing(LevelDbEngine(tmp_path / "real/db", create=False)) as engine:
        assert set(map(engine.get, keys)) == {value}


@pytest.mark.parametrize(
    ("name", "offset", "outcome"),
    [
        ("db/*.log", 0, "the log is damaged"),
        pytest.param("db/*.ldb", -1, "lost keys", marks=LONG),
        ("synced", 0, "lost keys: 0"),
        pytest.param("db/MANIFEST-*", 0, "restore a backup", marks=LONG),
        pytest.param("db/CURRENT", 0, "restore a backup", marks=LONG),
        pytest.param("identity.json", 0, "restore a backup", marks=LONG),
    ],
)
def test_a_bad_sector_of_another_file_is_damage(disk, server, name, offset, outcome):
    file = max(server.data.glob(name), key=lambda each: each.stat().st_size)
    disk.spoil(file, offset % file.stat().st_size)
    assert "makoredis salvage" in refusal(server)
    status, _, report = salvage(server)
    assert outcome in report and status == (outcome == "restore a backup")
    if not status:
        assert server.start().client().mget(VALUES).count(None) < 3


def test_a_bad_sector_of_a_file_that_is_not_needed_costs_nothing(disk, server):
    for name, offset in (("lock", 0), ("db/LOG", 0), ("synced", 4096)):
        disk.spoil(server.data / name, offset)
    assert server.start().client().mget([*VALUES, "logged"]) == [*VALUES.values(), b"1"]


def test_a_mark_that_cannot_be_written_costs_a_warning(disk, server):
    disk.failing["write"] = "synced"
    assert server.start().client().set("key", 1) and server.stop() == 0
    assert "synced cannot be written" in server.output()


@pytest.mark.parametrize("operation", ["write", "fsync"])
@pytest.mark.parametrize("pattern", ["*.log", *(pytest.param(each, marks=LONG) for each in ("*.ldb", "MANIFEST-*"))])
def test_a_failed_write_stops_the_node_and_loses_nothing(disk, server, operation, pattern):
    client, acknowledged = server.start().client(retry=Retry(NoBackoff(), 0)), []
    disk.failing[operation] = pattern
    with pytest.raises(redis.RedisError):
        for number in range(100):
            client.set(number, bytes(2 << 20))
            acknowledged.append(number)
    assert server.wait() == 1 and (pattern != "*.log" or not acknowledged)
    assert "Input/output error" in server.output() and "Traceback" not in server.output()
    assert "Input/output error" in refusal(server)
    disk.failing.clear()
    client = server.start().client()
    assert client.exists(*acknowledged, *VALUES) == len(acknowledged) + len(VALUES)


@pytest.mark.parametrize("name", ["*.ldb", pytest.param("*.log", marks=LONG)])
def test_a_replica_with_a_bad_sector_is_repaired(disk, tmp_path, name):
    with Cluster(tmp_path / "cluster", **SMALL) as cluster:
        node = cluster[3]
        (disk.path / "data").mkdir()
        node.data.parent.mkdir(parents=True, exist_ok=True)
        node.data.symlink_to(disk.path / "data")
        cluster.start()[1].client().mset(VALUES)
        cluster.wait_equal()
        saved(cluster[1].client(), node.client())
        node.kill()
        if name == "*.ldb":
            compact(node.data)
            spoil_value(disk, disk.path / "data", VALUES[b"key2"])
        else:
            disk.spoil(max((disk.path / "data/db").glob(name)), 0)
        node.start()
        wait_for(lambda: "now a voter" in node.output().partition("the old data is in")[2], "it is repaired")
        wait_for(lambda: not reasons(node), "the cluster is healthy")
        assert VALUES.items() <= cluster.wait_equal().items()


def test_a_store_closes_while_its_compaction_waits_for_a_bad_sector(disk):
    """The handler needs the interpreter, which plyvel does not release while it closes."""
    path = disk.path / "db"
    for number in range(4):  # each start makes a table of the log, and the fourth table begins a compaction
        with closing(LevelDbEngine(path, create=not number)) as engine:
            engine.write_ops(VALUES.items(), sync=True)
    (disk.path / "synced").write_bytes(b"x")
    disk.spoil(disk.path / "synced", 0)
    disk.spoil(min(path.glob("*.ldb")), 100_000)
    disk.failure_seconds = 1.0
    source = f"""
import mmap, os, pathlib, time
from makoredis.storage import bad_sectors, engine
bad_sectors.zero_unreadable_pages()
assert mmap.mmap(os.open("{disk.path}/synced", os.O_RDWR), 1)[0] == 0
store = engine.LevelDbEngine(pathlib.Path("{path}"), create=False)
time.sleep(0.5)
store.close()
"""
    assert subprocess.run([sys.executable, "-c", source], timeout=30).returncode == 0


@pytest.mark.parametrize("fault", ["os.kill(os.getpid(), 7)", "view = mmap.mmap(fd, 1); os.ftruncate(fd, 0); view[0]"])
def test_any_other_bus_error_still_ends_the_process(fault, tmp_path):
    source = f"""
import mmap, os
from makoredis.storage.bad_sectors import zero_unreadable_pages
zero_unreadable_pages()
os.write(fd := os.open({str(tmp_path / "other")!r}, os.O_RDWR | os.O_CREAT), b"x")
{fault}
"""
    assert subprocess.run([sys.executable, "-c", source], timeout=60).returncode == -signal.SIGBUS
