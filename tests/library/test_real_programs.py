"""The library beside multiprocessing, gevent and freezegun, and without a directory."""

import os
import tempfile

import pytest

import makoredis
from tests.library.test_embedding import python
from tools.ports import free_ports

PROLOGUE = """
import faulthandler, multiprocessing, os, signal, socket, warnings
import makoredis

warnings.simplefilter("ignore", DeprecationWarning)  # of fork() beside threads
faulthandler.dump_traceback_later(150, exit=True)
processes = multiprocessing.get_context("fork")
"""


@pytest.mark.release
def test_descendants_fill_write_buffers_after_their_ancestors_have_compacted(tmp_path):
    source = """
def fill(generation):
    signal.alarm(120)
    with makoredis.open("data") as db:
        for number in range(100 if generation == 1 else 70):
            db.put(b"k", b"%d %d " % (generation, number) + bytes(1_000_000))
    if generation == 1:
        in_child(2)

def in_child(generation):
    child = processes.Process(target=fill, args=(generation,))
    child.start()
    child.join()
    assert child.exitcode == 0, child.exitcode

for _ in range(6):
    with makoredis.open("data") as db:
        db.put(b"k", b"v")
in_child(1)
with makoredis.open("data") as db:
    assert db.get(b"k").startswith(b"2 69 ")
"""
    python(tmp_path, PROLOGUE + source)


def test_a_pool_keeps_neither_the_directory_nor_ports_nor_connections(tmp_path):
    source = """
def opened():
    return makoredis.open("data", port={}, parameters=dict([("http-port", {})]))

def add_one(_):
    with opened() as db:
        db.put(b"n", b"%d" % (int(db.get(b"n")) + 1))

db = opened()
db.put(b"n", b"1")
client = socket.create_connection(("127.0.0.1", int(db.url.rpartition(":")[2])))
client.sendall(b"PING\\r\\n")
assert client.recv(100) == b"+PONG\\r\\n"
with open("data/mine", "wb", buffering=0) as mine, processes.Pool(2, mine.write, (b"x",)) as pool:
    db.close()
    assert client.recv(100) == b""
    add_one(None)
    pool.map(add_one, [None])
    pool.close()
    pool.join()
with opened() as db:
    assert db.get(b"n") == b"3"
assert open("data/mine").read() == "xx"
"""
    python(tmp_path, PROLOGUE + source.format(*free_ports(2)))


def test_a_killed_program_releases_its_database_though_its_child_lives(tmp_path):
    source = """
reader, writer = os.pipe()
if not (program := os.fork()):
    os.close(writer)
    makoredis.open("data", port={0}).put(b"k", b"v")
    if os.fork():
        os.kill(os.getpid(), 9)
    os.read(reader, 1)
    os._exit(0)
os.waitpid(program, 0)
with makoredis.open("data", port={0}) as db:
    assert db.get(b"k") == b"v"
"""
    python(tmp_path, PROLOGUE + source.format(*free_ports(1)))


def test_under_gevent_open_names_the_cause_and_connect_works(tmp_path, embedded):
    source = f"""
from gevent import monkey; monkey.patch_all()
import gevent, makoredis

try:
    makoredis.open("data")
except makoredis.DatabaseError as error:
    print(error)
with makoredis.connect({embedded.url!r}) as db:
    db.put(b"green", b"0")
    def add(txn):
        txn.put(b"green", b"%d" % (int(txn.get(b"green")) + 1))
    gevent.joinall([gevent.spawn(db.run, add) for _ in range(5)], raise_error=True)
    assert db.get(b"green") == b"5"
"""
    assert "gevent's monkey patching" in python(tmp_path, source)
    assert not list(tmp_path.iterdir())


def test_a_busy_node_closes_after_the_clock_was_unfrozen_during_a_turn(tmp_path):
    source = """
import threading, freezegun

with makoredis.open("data") as db:
    frozen, thawed = freezegun.freeze_time("2020-01-01"), threading.Event()
    defer = db._transport._server.clients.defer

    def stay_busy():
        defer(stay_busy)

    def thaw():
        frozen.stop()
        thawed.set()
        stay_busy()

    frozen.start()
    db.put(b"k", b"v")
    db._transport._token.result().run_sync_soon(defer, thaw)
    thawed.wait()
    faulthandler.dump_traceback_later(30, exit=True)
"""
    python(tmp_path, PROLOGUE + source)


def test_an_idle_http_connection_ends_under_a_frozen_clock(tmp_path):
    source = """
import freezegun

freezegun.api.call_stack_inspection_limit = 0  # else threads with short stacks get the real time
with makoredis.open("data", parameters=dict([("http-port", {0})])), freezegun.freeze_time("2020-01-01"):
    assert socket.create_connection(("127.0.0.1", {0}), timeout=30).recv(1) == b""
"""
    python(tmp_path, PROLOGUE + source.format(*free_ports(1)))


def test_the_fixtures_work_under_freezegun(tmp_path):
    (tmp_path / "test_app.py").write_text("""
import freezegun, pytest

@pytest.fixture
def frozen():
    with freezegun.freeze_time("2020-01-01") as clock:
        yield clock

def fail_over(one, two, three):
    one.run(lambda txn: [txn.put(b"%d" % number, b"v") for number in range(10)])
    one.close()
    two.put(b"k", b"v")
    assert three.count() == 11

def test_frozen_first(frozen, makoredis_cluster):
    fail_over(*makoredis_cluster)

def test_frozen_later(makoredis_cluster, frozen):
    fail_over(*makoredis_cluster)

def test_keys_expire_by_the_frozen_clock(frozen, makoredis_db):
    makoredis_db.put(b"k", b"v", ttl=3600)
    assert makoredis_db.get(b"k") == b"v"
    frozen.tick(3601)
    assert makoredis_db.get(b"k") is None and makoredis_db.redis().get("k") is None
""")
    options = ["-qs", "-p", "makoredis.pytest_plugin", "-p", "no:cacheprovider", "--basetemp", "temp"]
    run = f"import pytest; os.environ['PYTEST_DISABLE_PLUGIN_AUTOLOAD'] = '1'; sys.exit(pytest.main({options}))"
    assert "3 passed" in python(tmp_path, PROLOGUE + run)


def test_an_empty_database_takes_little_disk(tmp_path):
    with makoredis.open(tmp_path) as db:
        db.put(b"k", b"v")
        assert sum(path.stat().st_blocks * 512 for path in tmp_path.rglob("*")) < 5_000_000


def test_a_temporary_database_leaves_nothing(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    with pytest.raises(makoredis.DatabaseError, match="maxmemory"):
        makoredis.open(parameters={"maxmemory": "much"})
    makoredis.open(port=0).close()
    descriptors = len(os.listdir("/proc/self/fd"))
    with makoredis.open() as one, makoredis.open(port=0) as two, makoredis.connect(two.url) as remote:
        one.put(b"k", b"1")
        assert remote.get(b"k") is None and len(list(tmp_path.iterdir())) == 2
    assert not list(tmp_path.iterdir())
    assert len(os.listdir("/proc/self/fd")) <= descriptors


def test_the_version(embedded):
    assert makoredis.__version__ == embedded.redis().info("server")["makoredis_version"]
