"""A node inside a program: its directory, its process, its failures."""

import logging
import re
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest
import redis

import makoredis
from makoredis.library.transport import CommandTransport
from tests.cluster.processes import wait_for
from tests.cluster.threads import Threads
from tools.server_command import is_current

PACKAGES = str(Path(makoredis.__file__).parents[1])
DOCS = Path(__file__).parents[2] / "docs/library.md"


def python(folder, source):
    """Runs a program with the makoredis that is being tested. Returns what it printed."""
    program = f"import sys; sys.path.insert(0, {PACKAGES!r})\n{source}"
    done = subprocess.run([sys.executable, "-c", program], cwd=folder, capture_output=True, text=True, timeout=180)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def test_the_library_and_the_server_share_a_directory_but_not_at_once(new_server):
    server = new_server()
    with makoredis.open(server.data) as db:
        db.put(b"from", b"library")
        assert db.url is None
        with pytest.raises(makoredis.DatabaseError, match="in use by another makoredis"):
            makoredis.open(server.data)
        assert "in use by another makoredis" in server.start_refused()
    with pytest.raises(makoredis.DatabaseError, match="closed"):
        db.get(b"from")
    db.close()
    assert server.start().client().set("from", "server", get=True) == b"library"
    with pytest.raises(makoredis.DatabaseError, match="in use by another makoredis"):
        makoredis.open(server.data)
    server.kill()
    with makoredis.open(server.data) as db:
        assert db.get(b"from") == b"server"


def test_opening_leaves_the_process_as_it_was(tmp_path):
    source = """
import gc, locale, logging, os, random, resource, signal, threading, warnings
import numpy, redis, trio
import makoredis

assert "makoredis.library" not in sys.modules
resource.setrlimit(resource.RLIMIT_NOFILE, (600, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))

def settings():
    return [
        [signal.getsignal(number) for number in signal.valid_signals()], signal.set_wakeup_fd(-1),
        gc.isenabled(), gc.get_threshold(), gc.get_freeze_count(), list(gc.callbacks),
        sys.getrecursionlimit(), sys.getswitchinterval(), sys.get_int_max_str_digits(), threading.stack_size(),
        sys.excepthook, sys.get_asyncgen_hooks(), resource.getrlimit(resource.RLIMIT_NOFILE), os.umask(0o22),
        os.getcwd(), dict(os.environ), os.sched_getaffinity(0), locale.setlocale(locale.LC_ALL), random.getstate(),
        logging.root.level, list(logging.root.handlers), list(warnings.filters), numpy.geterr(),
    ]

os.umask(0o22)
before = settings()
db = makoredis.open("data", durability="memory")
db.run(lambda txn: txn.put(b"a", b"%d" % txn.count()))
db.redis().execute_command("VADD", "v", "VALUES", 1, 1, "x")
try:
    db.redis().config_set("maxclients", 5000)
except redis.ResponseError:
    pass
assert settings() == before, [pair for pair in zip(before, settings()) if pair[0] != pair[1]]
assert not [line for line in db.redis().info("server") if line.startswith("listener")]

with warnings.catch_warnings(action="ignore"):
    child = os.fork()
if not child:
    try:
        db.get(b"a")
    except makoredis.DatabaseError as error:
        os._exit("fork" not in str(error))
    os._exit(1)
assert os.waitpid(child, 0)[1] == 0
os.chdir("/")
"""
    assert python(tmp_path, source) == ""
    with makoredis.open(tmp_path / "data") as db:
        assert db.get(b"a") == b"0", "the end of the program closes the database"


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"path": None}, "needs a directory"),
        ({"path": ""}, "needs a directory"),
        ({"durability": "often"}, "durability"),
        ({"port": 70_000}, "port"),
        ({"parameters": {"maxmemory": "much"}}, "maxmemory"),
        ({"parameters": {"unheard-of": 1}}, "no parameter"),
        ({"config": "missing.yml"}, "No such file"),
        ({"node": "n1"}, "needs a configuration file"),
    ],
)
def test_bad_arguments_are_refused_before_anything_is_written(tmp_path, arguments, message):
    with pytest.raises(makoredis.DatabaseError, match=message):
        makoredis.open(**{"path": tmp_path / "data", **arguments})
    assert not list(tmp_path.iterdir())


def test_no_descriptor_outlasts_close(tmp_path):
    """In a process of its own, which runs the compiled modules where they are installed."""
    program = """
import os, sys, makoredis
for _ in range(3):
    with makoredis.open(sys.argv[1]) as db:
        db.put(b"k", b"v")
print([each for each in os.scandir("/proc/self/fd") if os.readlink(each).startswith(sys.argv[1])])
"""
    words = [sys.executable, "-c", program, str(tmp_path / "data")]
    assert subprocess.check_output(words, cwd=tmp_path if is_current() else PACKAGES) == b"[]\n"


def test_a_failed_open_holds_nothing(tmp_path):
    (tmp_path / "notes.txt").write_text("mine")
    with pytest.raises(makoredis.DatabaseError, match="not a makoredis data directory"):
        makoredis.open(tmp_path)
    data, threads = tmp_path / "data", set(threading.enumerate())
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        with pytest.raises(makoredis.DatabaseError, match="cannot listen"):
            makoredis.open(data, port=port)
    with makoredis.open(data, port=0) as db:
        db.redis(db=9).set("a", 1)
        db.redis().save()
    with pytest.raises(makoredis.DatabaseError, match="databases"):
        makoredis.open(data, parameters={"databases": 2})
    with makoredis.open(data) as db:
        assert db.redis(db=9).get("a") == b"1"
    wait_for(lambda: set(threading.enumerate()) <= threads, "its threads have ended")


def test_a_node_logs_to_the_logger_and_may_be_shut_down(tmp_path, caplog, capfd):
    with makoredis.open(tmp_path, parameters={"io-threads": 2}) as db:
        with pytest.raises(redis.ConnectionError):
            db.redis().execute_command("SHUTDOWN")
        with pytest.raises(makoredis.Unavailable, match="has stopped"):
            db.get(b"a")
    assert ("makoredis", logging.WARNING, "without effect in makoredis: io-threads") in caplog.record_tuples
    assert capfd.readouterr().out == ""


def test_a_forked_child_holds_up_neither_opening_nor_stopping(tmp_path):
    """A child inherits every socket, so closing one does not end its connection."""
    source = """
import faulthandler, os, socket
import redis
import makoredis

reader, writer = os.pipe()
socketpair = socket.socketpair

def shared_with_a_child():
    pair = socketpair()
    if not os.fork():
        os.close(writer)
        os.read(reader, 1)  # until the program ends
        os._exit(0)
    return pair

socket.socketpair = shared_with_a_child
faulthandler.dump_traceback_later(60, exit=True)
with makoredis.open("data") as db:
    try:
        db.redis().execute_command("SHUTDOWN")
    except redis.ConnectionError:
        print("disconnected")
"""
    assert "disconnected" in python(tmp_path, source)


def test_get_needs_no_request_and_never_goes_back_in_time(embedded, monkeypatch):
    embedded.put(b"n", b"0")
    acknowledged, requests, get = [0], [], CommandTransport.get
    monkeypatch.setattr(CommandTransport, "get", lambda self, key: requests.append(key) or get(self, key))

    def is_read_in_place():
        requests.clear()
        return embedded.get(b"n") == b"0" and not requests

    def write():
        while not threads.is_over.is_set():
            acknowledged[0] = embedded.redis().incr("n")

    wait_for(is_read_in_place, "a get is answered in the calling thread")
    with Threads() as threads:
        threads.run(write)
        last = 0
        while last < 100:
            least = max(last, acknowledged[0])
            last = int(embedded.get(b"n"))
            assert last >= least


def test_connect_reports_what_is_wrong(makoredis_auth_server):
    url = f"redis://127.0.0.1:{makoredis_auth_server.port}"
    for options in ({}, {"password": "wrong"}):
        with pytest.raises(makoredis.DatabaseError, match=r"(?i)password|auth") as raised:
            makoredis.connect(url, **options)
        assert type(raised.value) is makoredis.DatabaseError
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        nobody = f"redis://127.0.0.1:{deaf.getsockname()[1]}"
        with pytest.raises(makoredis.Unavailable):
            makoredis.connect(nobody)
        with makoredis.connect(nobody, url, password="secret") as db:
            assert db.get(b"no such key") is None


def test_a_write_without_a_reply_is_not_repeated(embedded):
    with makoredis.connect(embedded.url, timeout=0.5) as db:
        calls = []
        embedded.redis().client_pause(60_000, all=False)
        try:
            with pytest.raises(makoredis.UnknownOutcome):
                db.run(lambda txn: calls.append(txn.put(b"a", b"1")))
        finally:
            embedded.redis().client_unpause()
    assert len(calls) == 1


def test_the_examples_of_the_documentation(tmp_path):
    """The last one uses the plugin's fixtures; the others are one program, which runs twice on its data."""
    *program, tests = re.findall(r"(?s)```python\n(.*?)```", DOCS.read_text(encoding="utf-8"))
    (tmp_path / "test_app.py").write_text(tests)
    options = ["-q", "-p", "makoredis.pytest_plugin", "-p", "no:cacheprovider", "--basetemp", "temp"]
    run = f"import os, pytest; os.environ['PYTEST_DISABLE_PLUGIN_AUTOLOAD'] = '1'; sys.exit(pytest.main({options}))"
    assert "2 passed" in python(tmp_path, "\n".join([*program, *program, run]))


@pytest.mark.long
def test_get_takes_less_than_half_the_time_of_redis_py(tmp_path, makoredis_server):
    def micros(get):
        started, cpu = time.perf_counter(), time.process_time()
        for _ in range(20_000):
            assert get(b"timed") == b"x" * 100
        return (time.perf_counter() - started) * 50, (time.process_time() - cpu) * 50

    client = redis.Redis(port=makoredis_server.port)
    client.set(b"timed", b"x" * 100, ex=600)
    remote = micros(client.get)
    with makoredis.open(tmp_path) as db:
        db.put(b"timed", b"x" * 100)
        embedded = micros(db.get)
    print("µs of wall and CPU time: embedded {:.1f}, {:.1f}; redis-py {:.1f}, {:.1f}".format(*embedded, *remote))
    assert 2 * embedded[0] < remote[0] and 2 * embedded[1] < remote[1]
