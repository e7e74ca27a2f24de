"""The driver of `make chaos`: real processes on LevelDB, the real tools, the last release, and a real Redis.

Its tasks are gevent's, so only one runs at a time. A seed repeats the plan and the commands, but not the timing.
"""

import os
import shutil
import signal
import subprocess
import sys
import time
from contextlib import contextmanager, suppress
from pathlib import Path
from unittest.mock import patch

import gevent
import gevent.event
import gevent.pool
import gevent.socket
import gevent.ssl
import yaml

from makoredis.storage.directory import intent_files
from tests.certificates import Authority
from tests.cluster.proxy import Proxy
from tests.cluster.release import LAST_RELEASE, extract_release
from tests.damage import WAYS
from tests.forked_process import MAKOCTL, MAKOREDIS, start_forked
from tests.swarm import settings
from tests.swarm.connection import Connection, try_to_ask
from tests.swarm.driver import SECOND_SITE_ID, Driver, Tool
from tests.swarm.machine import Machine, preload
from tests.swarm.referee import Referee
from tools.ports import free_ports, free_series

HOST = "127.0.0.1"
STOP_SECONDS = 120
EMPTY_DISK_BYTES_MAX = 150 << 20
"""LevelDB's write buffers and the garbage below the reclaimer's threshold stay."""
REDIS_DURABILITY = {None: ["durability sync"], "interval": ["appendonly yes"], "memory": ['save ""']}


def _family(pid):
    """Returns the ids of a process and of its descendants."""
    children = []
    with suppress(OSError):
        children = [
            int(each) for path in Path(f"/proc/{pid}/task").glob("*/children") for each in path.read_text().split()
        ]
    return [pid, *(each for child in children for each in _family(child))]


def _signal(process, number):
    pids = _family(process.pid) if process is not None and process.poll() is None else []
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)
    return pids


def _kill(process):
    _signal(process, signal.SIGSTOP)  # or it could fork meanwhile
    for pid in _signal(process, signal.SIGKILL):
        with suppress(OSError):
            while len(os.listdir(f"/proc/{pid}/task")) > 1 or os.listdir(f"/proc/{pid}/fd"):
                time.sleep(0.002)
    if process is not None:
        process.wait()


class Server:
    """Anything on this machine that speaks Redis's protocol."""

    tls_port, redirects = 0, False

    def __init__(self, driver, name):
        self.driver, self.id, self.port = driver, name, free_series()

    def address(self):
        return ["-p", self.port]

    def connect(self, seconds):
        connection = gevent.socket.socket()
        connection.settimeout(seconds)
        connection.setsockopt(gevent.socket.IPPROTO_TCP, gevent.socket.TCP_NODELAY, 1)
        connection.connect((HOST, self.tls_port or self.port))
        return self.driver.tls.wrap_socket(connection) if self.tls_port else connection


class Node(Server):
    def __init__(self, driver, number, role):
        super().__init__(driver, number)
        self.role, self.is_old, self.process, self.own_words = role, not driver.may_be_finalized, None, None
        self.peer_port = self.port + 10_000
        self.tls_port = free_series() if "tls" in driver.plan else 0
        self.peer_address, self.redirects = f"{HOST}:{self.peer_port}", "redirect" in driver.plan
        self.home, self.log_path = driver.folder / f"n{number}", driver.folder / f"n{number}.log"
        self.data = self.home / "makoredis-data"
        self.home.mkdir()
        self.machine = Machine(driver.folder / f"machine{number}", self.home)
        self.keys = {"id": number, "port": self.port, "tls_port": self.tls_port, "dir": str(self.data)}
        self.keys |= {"zone": settings.zone_of(driver.plan, number), "join": role == "joining"}
        self.keys |= {"witness": role == "witness", "observer": role == "observer"}
        self._may_end, self._logged_bytes, self._strangers = False, 0, 0
        self.plan, self._rng = driver.plan, driver.plan.rng(f"node {number}")

    @property
    def is_up(self):
        return self.process is not None

    def parameters(self):
        return settings.parameters(self.plan) | self.driver.tls_parameters

    def output(self):
        """Returns what it has printed since its last start."""
        return self.log_path.read_bytes()[self._logged_bytes :].decode(errors="replace")

    def look(self):
        if self.is_up and (status := self.process.poll()) is not None:
            is_excused = self._may_end or ("full-disk" in self.driver.plan and "ready on" not in self.output())
            assert is_excused, f"a node ends by itself: node {self.id} with {status}: {self.output()[-1500:]}"
            self.kill()

    def _ask_briefly(self, request):
        with gevent.Timeout(0.3, False):
            return try_to_ask(self, request)

    def leads(self):
        text = self._ask_briefly("INFO replication mako") or b""
        return b"role:master" in text or b"role=leader" in text

    def begin_checkpoint(self):
        self._ask_briefly("BGREWRITEAOF")

    def has_job(self):
        return b"rdb_bgsave_in_progress:1" in (self._ask_briefly("INFO persistence") or b"")

    def unfinished(self):
        """Only a simulated node shows its transactions and locks."""
        return {}

    def leftovers(self):
        size = EMPTY_DISK_BYTES_MAX + 1
        with suppress(FileNotFoundError):
            files = [path for path in self.machine.files() if path.name != "ballast" and "damaged" not in str(path)]
            size = sum(path.stat().st_size for path in files)
        return size if size > EMPTY_DISK_BYTES_MAX else 0

    # -- life

    def start(self, *options):
        if self.is_up or self._strangers or self not in self.driver.nodes:
            return
        if "--alone" in options:
            self.own_words = self.driver.words_without_file(self)
        words = [*map(str, self.own_words or self.driver.write_config(self)), *options]
        if "grow" in self.plan and self.own_words is None and ("--repair" in options or intent_files(self.data)):
            words += ["--join", f"{HOST}:{self.driver.nodes[-1].port}"]  # its file names no peers
        self.log_path.touch()
        self._may_end, self._logged_bytes = False, self.log_path.stat().st_size
        with patch.dict(os.environ, SWARM_MACHINE=str(self.machine.folder)), self.log_path.open("ab") as log:
            if self.is_old:
                tree = extract_release(Path(os.environ["LD_PRELOAD"]).with_name("release"), LAST_RELEASE)
                os.environ["PYTHONPATH"] = str(tree)
                command = [sys.executable, "-u", "-m", "makoredis", *words]
                self.process = subprocess.Popen(command, cwd=tree, stdout=log, stderr=log)
            else:
                size = self.plan["write-buffer"]
                lower = f"from makoredis.boot.start import serving; serving.WRITE_BUFFER_BYTES = {size}; " * bool(size)
                self.process = start_forked(words, self.log_path, program=lower + MAKOREDIS)

    def refused_start(self):
        """Starts the node, and returns its output once it has ended or is ready."""
        self.start()
        self._may_end = True
        while self.is_up and "ready on" not in self.output():
            gevent.sleep(0.02)
            self.look()
        return self.output()

    def kill(self):
        process, self.process = self.process, None
        _kill(process)
        if process is not None and not self.is_old:
            assert "Traceback" not in self.output(), f"a node has crashed: node {self.id}: {self.output()[-2500:]}"

    def cut_power(self, rng):
        self.kill()
        self.machine.cut_power(rng)

    def stop(self):
        process, end = self.process, time.monotonic() + STOP_SECONDS
        if self.is_up and not self._may_end:
            self._may_end = True
            if self._rng.random() < 0.5 and not self.is_old:
                self._ask_briefly(self._rng.choice(("SHUTDOWN", "SHUTDOWN SAVE", "SHUTDOWN NOW")))
            for _ in range(self._rng.choice((1, 1, 1 if self.is_old else 20))):  # supervisors may repeat the signal
                with suppress(ProcessLookupError):
                    process.terminate()
                gevent.sleep(0.002)
        while self.is_up and self.process is process:
            assert time.monotonic() < end, f"a node does not stop: node {self.id}"
            gevent.sleep(0.02)
            self.look()

    def retire(self):
        if self in self.driver.nodes:
            self.kill()
            self.driver.nodes.remove(self)
            for (_, to), proxy in self.driver.proxies.items():
                proxy.target_port *= to is not self

    # -- faults

    def pause(self):
        _signal(self.process, signal.SIGSTOP)

    def resume(self):
        _signal(self.process, signal.SIGCONT)

    def delay_syncs(self, ms):
        self.machine.set(sync_ms=ms)

    def limit_disk(self, free_bytes):
        self.machine.set(free_bytes=-1 if free_bytes is None else free_bytes)

    def set_clock(self, ms):
        self.machine.set(clock_ms=ms)

    @contextmanager
    def displaced(self):
        self.kill()
        self._strangers += 1
        keys = {
            "id": self.id,
            "port": free_series(),
            "peer_port": self.peer_port,
            "dir": str(self.driver.new_path("data")),
        }
        observer = {"id": 99, "port": free_series(), "observer": True}
        path = self.driver.new_path("stranger").with_suffix(".yml")
        path.write_text(yaml.safe_dump({"nodes": {"a": keys, "b": observer}, "disk_ballast_bytes": 0}))
        stranger = self.driver.launch("makoredis", ["--config", path, "--node", "a", "--found-with-majority"])
        yield
        stranger.kill()
        self._strangers -= 1

    def wipe(self):
        shutil.rmtree(self.data)
        self.machine.settle()

    def damage(self, rng):
        files = [path for path in sorted(self.data.glob("db/*")) if path.suffix in (".ldb", ".log")]
        rng.choice([*WAYS.values()])(rng.choice(files), rng)
        self.machine.settle()

    def repair(self):
        self.stop()
        self.start("--repair")


class RealTool(Tool):
    def __init__(self, driver, program, words, output):
        super().__init__(driver, output)
        if main := {"makoctl": MAKOCTL, "makoredis": MAKOREDIS}.get(program):
            redirect = f"import os; os.dup2(os.open({str(self.output)!r}, os.O_WRONLY | os.O_APPEND), 1)"
            self.process = start_forked(words, self.error_path, program=f"{redirect}; {main}")
        else:
            with self.output.open("ab") as out, self.error_path.open("ab") as errors:
                self.process = subprocess.Popen([program, *map(str, words)], stdout=out, stderr=errors)

    @property
    def status(self):
        return self.process.poll()

    def kill(self):
        _kill(self.process)


class Real(Driver):
    stretch, poll_seconds, lag_seconds, aftermath_seconds = 2, 0.01, 3, 60

    def __init__(self, plan):
        super().__init__(plan)
        self.epoch_us, self._began = time.time_ns() // 1000, time.monotonic()
        self.proxies, self.tls_parameters = {}, {}
        self._all_nodes, self._tools, self._tasks, self._error = [], [], gevent.pool.Group(), None

    def run(self, play):
        """Runs a function as the first task. A run that fails keeps its directory."""
        preload()
        start_forked([], self.new_path("output"), program="").wait()  # the fork server must get no node's machine
        task = self.spawn(play)
        try:
            while not task.dead and self._error is None:
                gevent.sleep(0.05)
                for node in [node for site in self.sites for node in site.nodes]:
                    node.look()
            if self._error is not None:
                raise self._error
            for node in [node for site in self.sites for node in site.nodes]:
                node.kill()
        finally:
            self._tasks.kill()
            for each in [*(node for site in self.sites for node in site._all_nodes), *self._tools]:
                _kill(each.process)
            for proxy in self.proxies.values():
                proxy.close()
        shutil.rmtree(self.folder)

    def begin(self):
        if "tls" in self.plan:
            self.tls_parameters = Authority(self.folder / "authority").parameters() | {"tls-cluster": "yes"}
            self.tls = gevent.ssl.SSLContext(gevent.ssl.PROTOCOL_TLS_CLIENT)
            self.tls.check_hostname = False
            self.tls.load_verify_locations(self.tls_parameters["tls-ca-cert-file"])
            self.tls.load_cert_chain(self.tls_parameters["tls-cert-file"], self.tls_parameters["tls-key-file"])
        for role in settings.roles(self.plan):
            self._new_node(role)
        return Referee(self.start_redis()) if shutil.which("redis-server") else None

    def found_beside(self):
        self.tls_parameters = {}
        self.nodes = [Node(self, at, role) for at, role in enumerate(settings.roles(self.plan), SECOND_SITE_ID)]
        self._all_nodes = list(self.nodes)

    def _new_node(self, role):
        self._all_nodes.append(node := Node(self, len(self._all_nodes) + 1, role))
        self.nodes.append(node)
        return node

    def add_node(self):
        (node := self._new_node("joining")).start()
        return node

    def join_node(self):
        node = self._new_node("joining")
        node.own_words = [*self.words_without_file(node), "--join", f"{HOST}:{self.nodes[0].port}"]
        node.start()
        return node

    def words_without_file(self, node):
        options = node.parameters() | {"port": node.port, "tls-port": node.tls_port, "dir": node.data}
        options |= {"peer-port": node.peer_port, "durability": node.plan["durability"] or "sync"}
        return [word for name, value in options.items() for word in (f"--{name}", value)]

    def write_config(self, node):
        """Writes a node's file, in which proxies stand for its peers. Returns its command line."""
        workers = ["--workers", self.plan["workers"]] * ("workers" in self.plan)
        if "redis.conf" in self.plan:
            lines = node.parameters() | {"port": node.port, "tls-port": node.tls_port, "dir": node.home}
            lines = [
                *(f'{name} "{value}"' for name, value in lines.items()),
                *REDIS_DURABILITY[node.plan["durability"]],
            ]
            (path := self.folder / "redis.conf").write_text("\n".join(lines))
            without_dump = ["--save", "", "--durability", node.plan["durability"] or "sync"]
            return [path, *workers, *(without_dump if workers else [])]
        others = [each for each in self._all_nodes if each is not node and each.own_words is None]
        nodes = {f"n{each.id}": each.keys | {"peer_port": self._proxy(node, each).port} for each in others}
        keys = settings.chosen(node.plan, settings.FILE_KEYS)
        keys |= {"disk_ballast_bytes": 0, "parameters": node.parameters()}
        path = self.folder / f"n{node.id}.yml"
        path.write_text(yaml.safe_dump(keys | {"nodes": nodes | {f"n{node.id}": node.keys}}))
        return ["--config", path, "--node", f"n{node.id}", *workers]

    def _proxy(self, sender, to):
        if (sender, to) not in self.proxies:
            self.proxies[sender, to] = Proxy(to.peer_port if to in self.nodes else 0)
        return self.proxies[sender, to]

    def start_redis(self):
        server, folder = Server(self, "redis-server"), self.new_path("redis-server")
        folder.mkdir()
        words = ["--port", server.port, "--bind", HOST, "--dir", folder, "--databases", self.plan["databases"] or 16]
        tool = self.launch("redis-server", [*words, "--save", ""])
        while Connection(server).socket is None:
            assert tool.status is None, f"redis-server does not start: {tool.errors()}"
            gevent.sleep(0.05)
        return server

    def free_port(self):
        return free_ports(1)[0]

    def now(self):
        return time.monotonic() - self._began

    def new_event(self):
        return gevent.event.Event()

    def sleep(self, seconds):
        gevent.sleep(seconds)

    def spawn(self, function, *arguments):
        def work():
            try:
                return function(*arguments)
            except Exception as error:  # noqa: BLE001 - `run` raises the first one
                self.sites[0]._error = self.sites[0]._error or error

        return self._tasks.spawn(work)

    def launch(self, program, words, output=None):
        self._tools[:] = [each for each in self._tools if each.status is None]
        self._tools.append(RealTool(self, program, words, output))
        return self._tools[-1]

    def set_link(self, sender, to, seconds, *, may_reset=True):
        proxy = self._proxy(sender, to)
        proxy.is_cut, proxy.delay_seconds = seconds is None, seconds or 0

    def break_link(self, sender, to):
        self._proxy(sender, to).reset()

    def logs(self):
        kept = [node for node in self._all_nodes if node.log_path.exists()]
        return {node.id: [*node.log_path.read_text(errors="replace").splitlines(), node.log_path] for node in kept}
