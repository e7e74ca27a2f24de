"""Programs that keep their record in Redis: one node grows to three, loses its leader, and restarts.

A program and its nodes run in a network namespace that has only loopback. What the program would fetch from the
internet or report there is switched off. Its settings for Redis are the defaults.
A test is skipped without its program.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from http.client import HTTPException
from itertools import count
from random import Random
from threading import Event

import pytest

from tests.cluster.namespaces import Unavailable, ip
from tests.cluster.processes import Commands, wait_for
from tests.compat.client_programs import python_packages, run_program, write
from tests.forked_process import enter_network
from tests.http_client import Http

pytestmark = pytest.mark.long

WRITES_PER_PHASE = 20
START_SECONDS = 120


@pytest.fixture
def nodes(tmp_path):
    """Three nodes, of which the first has started. This thread, and what it starts, is in their namespace."""
    name = f"mr{os.getpid()}-application"
    with ExitStack() as stack:
        try:
            ip("netns", "add", name)
        except Unavailable as error:
            pytest.skip(str(error))
        stack.callback(ip, "netns", "delete", name)
        ip("-n", name, "link", "set", "lo", "up")
        commands = stack.enter_context(Commands(tmp_path))
        for _ in range(3):
            commands.new().namespace = name
        commands.all[0].start().ready()  # this starts the fork server outside, where later tests need it
        outer, inner = (stack.enter_context(open(path)) for path in ("/proc/self/ns/net", f"/run/netns/{name}"))
        enter_network(inner.fileno())
        stack.callback(enter_network, outer.fileno())
        yield commands.all


@contextmanager
def running(words, folder):
    if shutil.which(words[0]) is None:
        pytest.skip(f"{words[0]} is not installed")
    environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "TMPDIR": str(folder)}
    with (folder / "program.log").open("ab") as log:
        process = subprocess.Popen(words, cwd=folder, env=environment, stdout=log, stderr=log, start_new_session=True)
    try:
        yield
    except Exception as error:
        error.add_note((folder / "program.log").read_text(errors="replace")[-3000:])
        raise
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


class SeaweedFs:
    """The filer keeps its directories and the chunk lists of its files in Redis."""

    def __init__(self, folder, nodes, store):
        self._folder, self._http = folder, Http(8888)
        self.finds_leader = store.endswith("_sentinel")
        place = f'address = "{nodes[0].address}"'
        if self.finds_leader:
            place = f'addresses = {json.dumps([node.address for node in nodes])}\nmasterName = "makoredis"'
        (folder / "filer.toml").write_text(f"[{store}]\nenabled = true\n{place}\n")

    def run(self):
        words = ["weed", "server", "-filer", "-dir=.", "-ip=127.0.0.1", "-master.peers=none", "-master.telemetry=false"]
        return running([*words, "-filer.localSocket=filer.sock"], self._folder)

    def write(self, number):
        return self._http("PUT", f"/files/{number}", b"%d " % number * 500).status == 201

    def check(self, written, tried):
        listing = self._http("GET", f"/files/?limit={tried + 1}", headers={"Accept": "application/json"}).json()
        assert {f"/files/{number}" for number in written} <= {entry["FullPath"] for entry in listing["Entries"]}
        assert all(self._http("GET", f"/files/{number}").body == b"%d " % number * 500 for number in written)


class Rspamd:
    """The Bayes classifier keeps what it has learned in Redis. No other module is loaded."""

    finds_leader = False

    def __init__(self, folder, nodes):
        self._folder, self._http = folder, Http(11334)
        self._client = nodes[0].client()
        (folder / "domains.txt").write_text("com\n")  # the whole list takes minutes to compile
        (folder / "rspamd.conf").write_text(
            f"""
            options {{ dns {{ nameserver = ["127.0.0.1"]; }} url_tld = "domains.txt"; hs_cache_dir = "."; }}
            lang_detection {{ languages = "$SHAREDIR/languages"; }}
            logging {{ type = "console"; }}
            actions {{ reject = 15; }}
            redis {{ servers = "{nodes[0].address}"; }}
            worker "controller" {{ bind_socket = "127.0.0.1:11334"; secure_ip = "127.0.0.1"; }}
            .include "$CONFDIR/statistic.conf"
            """
        )

    def run(self):
        places = [f"--var={name}={self._folder}" for name in ("DBDIR", "RUNDIR", "LOGDIR", "LOCAL_CONFDIR")]
        return running(["rspamd", "--no-fork", "--insecure", "-c", "rspamd.conf", *places], self._folder)

    def write(self, number):
        rng = Random(number)
        text = " ".join("".join(rng.choices("abcdefghijklmnopqrstuvwxyz", k=7)) for _ in range(30))
        message = f"Subject: {number}\r\nContent-Type: text/plain\r\n\r\n{text}\r\n"
        return self._http("POST", "/learnspam", message).status == 200

    def check(self, written, tried):
        """Each word of a message is new, and becomes at least one key."""
        assert len(written) <= int(self._client.hget("RS", "learns_spam")) <= tried
        assert self._client.dbsize() >= 30 * len(written)


PROGRAMS = {
    "seaweedfs": lambda folder, nodes: SeaweedFs(folder, nodes, "redis2"),
    "seaweedfs-sentinel": lambda folder, nodes: SeaweedFs(folder, nodes, "redis2_sentinel"),
    "rspamd": Rspamd,
}


class Writer:
    """Writes through a program without a pause, and notes what it has acknowledged."""

    def __init__(self, program):
        self._program, self._numbers = program, count(1)
        self.written, self.tried = [], 0

    def _write(self, stop):
        while not stop.wait(0.02):
            self.tried = next(self._numbers)
            with suppress(OSError, HTTPException):
                self.written += [self.tried] * self._program.write(self.tried)

    @contextmanager
    def writing(self):
        """Runs the program. At the end, it has everything that it has ever acknowledged."""
        stop = Event()
        with self._program.run():
            with ThreadPoolExecutor(1) as pool:
                work = pool.submit(self._write, stop)
                try:
                    self.wait("the start")
                    yield
                finally:
                    stop.set()
            work.result()
            self._program.check(self.written, self.tried)

    def wait(self, phase):
        goal = len(self.written) + WRITES_PER_PHASE
        wait_for(lambda: len(self.written) >= goal, f"writes after {phase}", START_SECONDS)


@pytest.mark.parametrize("make", PROGRAMS.values(), ids=PROGRAMS)
def test_a_program_keeps_its_record(nodes, tmp_path, make):
    (folder := tmp_path / "program").mkdir()
    first, program = nodes[0], make(folder, nodes)
    writer = Writer(program)
    with writer.writing():
        for node in nodes[1:]:
            node.start("--join", first.address).ready()
        wait_for(lambda: len(first.voters()) == 3, "three voters")
        writer.wait("the growth")
    with writer.writing():  # a program may choose its mode at its start
        leader = first if program.finds_leader else nodes[1]
        wait_for(lambda: first.client().execute_command("MAKO", "TRANSFER", leader.node_id()), "the transfer")
        wait_for(lambda: first.status()["leader"] == leader.node_id(), "the new leader")
        leader.kill()
        writer.wait("the leader's death")
    for node in nodes:
        node.kill()
    for node in nodes:
        node.start()
    wait_for(lambda: first.client().dbsize(), "the restart")  # rspamd reports success for what LOADING has refused
    with writer.writing():
        assert sum(each["keys"] for each in first.client().info("keyspace").values()) >= WRITES_PER_PHASE


@pytest.fixture
def with_redis_om(tmp_path):
    return python_packages(tmp_path, "redis_om")


def test_redis_om_lets_its_fields_expire(with_redis_om, nodes, tmp_path):
    """It sends HEXPIRE only to a server that reports version 7.4 or later."""
    write(
        tmp_path,
        "models.py",
        """
        from redis_om import Field, HashModel

        class Login(HashModel, index=True):
            user: str = Field(index=True)
            token: str = Field(expire=100)

        login = Login(user="ada", token="secret").save()
        print(Login.db().httl(login.key(), "user", "token"))
        """,
    )
    environment = {**with_redis_om, "REDIS_OM_URL": f"redis://{nodes[0].address}"}
    kept, expiring = json.loads(run_program([sys.executable, "models.py"], tmp_path, environment).splitlines()[-1])
    assert kept == -1 and 0 < expiring <= 100
