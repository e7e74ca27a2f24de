"""Real makoredis processes on free ports, which a test starts, stops, pauses and kills.

A `ServerProcess` is a single server, a `Command` has only a command line, and a `Node` belongs to a `Cluster` with a
file. A cluster can have a proxy on each way from node to node, which can be cut and slowed down.
"""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from itertools import cycle, permutations
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import redis
import yaml

from tests.cluster.proxy import Proxy
from tests.forked_process import ForkedProcess, pause, start_forked
from tools.ports import free_ports, free_series

ROOT = Path(__file__).parents[2]
WAIT_SECONDS = 60.0
SERVER_SECONDS = 180.0
"""A single server may have much data to load or save."""
_READY = re.compile(r"ready on \S+?:(\d+)[;, ]")


def wait_for(condition: Callable[[], Any], what: str, seconds: float = WAIT_SECONDS) -> Any:
    """The condition's value once it is true. An error, of the connection or in a reply, counts as "not yet"."""
    deadline = time.monotonic() + seconds
    while True:
        last: object
        try:
            if value := condition():
                return value
            last = value
        except (redis.RedisError, OSError) as error:
            last = repr(error)
        assert time.monotonic() < deadline, f"{what} did not happen in {seconds} s (at last: {last})"
        time.sleep(0.02)


class Process:
    """A directory and a log, and the process that has them."""

    host, port, password = "127.0.0.1", 0, ""
    namespace = ""
    """This names its network, if it has one of its own."""
    patience_seconds = WAIT_SECONDS

    def __init__(self, data: Path, log_path: Path) -> None:
        self.data, self.log_path = data, log_path
        self.process: ForkedProcess | None = None
        self._output_from = 0

    def run(self, *words: str) -> Self:
        """Starts the process with exactly these words, without waiting until it answers."""
        assert not self.is_alive(), "it is running already"
        self.process = start_forked(words, self.log_path, self.namespace)
        return self

    def forget_output(self) -> None:
        self._output_from = self.log_path.stat().st_size if self.log_path.exists() else 0

    def output(self) -> str:
        return self.log_path.read_bytes()[self._output_from :].decode(errors="replace")

    @property
    def pid(self) -> int:
        return self.process.pid

    def is_alive(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def ready(self) -> Self:
        """Waits for the line that says that the process serves."""
        wait_for(lambda: "ready on" in self.output() or not self.is_alive(), "the ready line", self.patience_seconds)
        assert self.is_alive(), f"makoredis did not start:\n{self.output()}"
        return self

    def wait(self) -> int:
        """Waits until the process ends by itself, and returns its exit status."""
        status, self.process = self.process.wait(self.patience_seconds), None
        return status

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.wait()

    def stop(self) -> int:
        """Sends SIGTERM, and returns the exit status. A process that does not stop prints its stacks, and fails."""
        self.process.terminate()
        try:
            return self.wait()
        except subprocess.TimeoutExpired:
            self.abort()
            raise

    def abort(self) -> int:
        """Ends a process that hangs, which prints its stacks. Returns the exit status."""
        self.process.send_signal(signal.SIGABRT)
        return self.wait()

    def pause(self) -> None:
        """Returns when every thread has stopped: until the signal is delivered, the node goes on answering."""
        if self.process.poll() is None:
            pause(self.pid)

    def resume(self) -> None:
        self.process.send_signal(signal.SIGCONT)

    def client(self, **options: Any) -> Any:
        """Returns a client without retries: what became of a lost request is the test's business."""
        defaults = {"port": self.port, "password": self.password or None, "socket_timeout": 60, "retry": None}
        return redis.Redis(self.host, **defaults | options)

    def info(self, section: str) -> dict[str, Any]:
        with self.client() as client:
            return client.info(section)

    def explain(self, error: BaseException) -> None:
        """Adds to what a test failed with whether the node was running, and the last lines that it printed."""
        if not self.log_path.exists():
            return
        state = "not running"
        if self.process is not None:
            state = "running" if (status := self.process.poll()) is None else f"ended with {status}"
        error.add_note("\n".join([f"--- {self.data.name}, {state}", *self.output().splitlines()[-40:]]))


class ServerProcess(Process):
    """A single server. As a context manager it is killed at the end, whatever has happened."""

    patience_seconds = SERVER_SECONDS

    def __init__(
        self,
        folder: Path,
        *,
        durability: str = "sync",
        parameters: Mapping[str, object] | None = None,
        settings: Mapping[str, object] | None = None,
        data: Path | None = None,
        port: int = 0,
        arguments: Sequence[str] = (),
    ) -> None:
        """
        Args:
            folder: for the data (unless `data` says where), the configuration file and the log.
            parameters: what CONFIG SET would take, by name.
            settings: other keys of the configuration file.
            arguments: more of the command line.
            port: 0 for a free one, which the next start changes.
        """
        folder.mkdir(parents=True, exist_ok=True)
        super().__init__(data or folder / "data", folder / "log.txt")
        self.folder = folder
        self.durability = durability
        self.parameters = dict(parameters or {})
        self.settings = dict(settings or {})
        self.asked_port = port
        self.arguments = list(arguments)

    def start(self, *, wait: bool = True) -> Self:
        """Starts the process, and waits until it is ready. `output` begins again."""
        self.forget_output()
        self.run(*self.words())
        if wait:
            self.wait_until_ready()
        return self

    def words(self) -> list[str]:
        """Writes the configuration file, and returns the command line."""
        config = self.folder / "config.yml"
        parameters = {name: str(value) for name, value in self.parameters.items()}
        settings = {"durability": self.durability, "parameters": parameters, **self.settings}
        config.write_text(yaml.safe_dump(settings), encoding="utf-8")
        return ["--config", str(config), "--port", str(self.asked_port), "--dir", str(self.data), *self.arguments]

    def wait_until_ready(self) -> None:
        self.ready()
        self.port = int(wait_for(lambda: _READY.search(self.output()), "the port is printed")[1])

    def start_refused(self) -> str:
        """Starts the process, expects that it ends with an error, and returns what it has printed."""
        assert self.start(wait=False).wait() != 0, f"it should have refused to start:\n{self.output()}"
        return self.output()

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(self, *exception: object) -> None:
        self.kill()

    def connect(self, timeout: float = 60.0) -> socket.socket:
        return socket.create_connection((self.host, self.port), timeout)

    def client(self, **options: Any) -> Any:
        return super().client(**{"single_connection_client": True} | options)

    def memory_bytes(self) -> int:
        """Returns the resident memory of the process."""
        return int(Path(f"/proc/{self.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


class Command(Process):
    """A node that is started by its command line alone. Its `output` begins again with each start."""

    def __init__(self, folder: Path, name: str) -> None:
        super().__init__(folder / name, folder / f"{name}.log")
        self.port = free_series()

    @property
    def address(self) -> str:
        return f"{self.host}:{self.port}"

    def run(self, *words: str) -> Self:
        self.forget_output()
        return super().run(*words)

    def start(self, *words: str) -> Self:
        return self.run("--port", str(self.port), "--dir", str(self.data), *words)

    def refusal(self) -> str:
        """Returns the one line with which the process exits."""
        assert self.wait() == 1, self.output()
        (line,) = self.output().splitlines()
        return line

    def status(self) -> dict[str, Any]:
        with self.client(protocol=3, decode_responses=True) as client:
            return client.execute_command("MAKO", "STATUS")

    def members(self) -> list[int]:
        return [node["id"] for node in self.status()["nodes"]]

    def voters(self) -> list[int]:
        """Those of both the metadata group and the first shard; none while either is changing."""
        status = self.status()
        shard = status["shards"][0]
        of_shard = {each["node"] for each in shard["replicas"] if each["role"] in ("voter", "leader")}
        voters = [node["id"] for node in status["nodes"] if node["role"] in ("voter", "leader")]
        return [] if status["is_changing"] or shard["is_changing"] or {*voters} != of_shard else voters

    def node_id(self) -> int:
        return json.loads((self.data / "identity.json").read_text())["node_id"]


class Commands:
    """This makes `Command`s. As a context manager it leaves no process behind, and adds their output to a failure."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.all: list[Command] = []

    def new(self) -> Command:
        self.all.append(Command(self.folder, f"node{len(self.all) + 1}"))
        return self.all[-1]

    def __enter__(self) -> "Commands":
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        for each in self.all:
            if error is not None:
                each.explain(error)
            each.kill()


class Node(Process):
    """A member of a `Cluster`. Its `output` has all that it has printed since its first start."""

    def __init__(self, folder: Path, id: int, host: str, ports: Sequence[int]) -> None:
        self.id = id
        self.name = f"n{id}"
        super().__init__(folder / self.name, folder / f"{self.name}.log")
        self.host = host
        self.port, self.peer_port = ports
        self.settings: dict[str, object] = {}
        """What else the configuration file says of this node."""
        self.config = folder / f"{self.name}.yml"

    def __repr__(self) -> str:
        return self.name

    def start(self, *options: str) -> "Node":
        return self.run("--config", str(self.config), "--node", self.name, *options)

    def contents(self, *, is_replica: bool = True) -> dict[bytes, bytes]:
        """All strings of database 0 as this replica has them, without asking the leader; or else as the leaders do."""
        with self.client(single_connection_client=True) as client:
            if is_replica:
                client.execute_command("READONLY")
            keys = list(client.scan_iter(count=1000))
            values: list[Any] = []
            for at in range(0, len(keys), 500):
                values += client.mget(keys[at : at + 500])
            return dict(zip(keys, values))


class Cluster:
    """Several nodes, by their ids from 1. As a context manager it leaves no process behind."""

    node_class = Node

    def __init__(
        self,
        folder: Path,
        count: int = 3,
        *,
        joining: int = 0,
        host: str = "127.0.0.1",
        proxied: bool = False,
        labels: Sequence[Mapping[str, object]] = (),
        **settings: Any,
    ) -> None:
        """
        Args:
            joining: further nodes, which start without data and wait to be added.
            proxied: whether there is a proxy on every way from node to node.
            labels: further keys of the nodes, which take them in turn: `[{"zone": "a"}, {"zone": "b"}]`.
            settings: keys of the configuration file.
        """
        folder.mkdir(parents=True, exist_ok=True)
        ports = free_ports(2 * (count + joining))
        self.nodes = [
            self.node_class(folder, id, host, ports[2 * id - 2 : 2 * id]) for id in range(1, count + joining + 1)
        ]
        for node in self.nodes[count:]:
            node.settings["join"] = True
        for node, keys in zip(self.nodes, cycle(labels)):
            node.settings.update(keys)
        self.proxies: dict[tuple[Node, Node], Proxy] = {}
        """By who calls and who is called."""
        self.dead: list[Node] = []
        """Nodes that never return."""
        self._is_proxied = proxied
        self._add_proxies()
        self.settings = settings
        self.write_config()

    def _add_proxies(self) -> None:
        for way in permutations(self.nodes, 2) if self._is_proxied else ():
            if way not in self.proxies:
                self.proxies[way] = Proxy(way[1].peer_port)

    def write_config(self) -> None:
        """Writes what each node reads when it starts: where there are proxies it reaches the others through them."""
        for reader in self.nodes:
            nodes = {}
            for node in self.nodes:
                proxy = self.proxies.get((reader, node))
                nodes[node.name] = {
                    "id": node.id,
                    "host": node.host,
                    "port": node.port,
                    "peer_port": proxy.port if proxy else node.peer_port,
                    "dir": str(node.data),
                    **node.settings,
                }
            draft = reader.config.with_suffix(".new")  # a node that is starting must not read an empty file
            draft.write_text(yaml.safe_dump({"nodes": nodes, **self.settings}), encoding="utf-8")
            draft.replace(reader.config)

    def __getitem__(self, id: int) -> Node:
        assert id > 0
        return self.nodes[id - 1]

    # -- life

    def start(self, *nodes: Node) -> "Cluster":
        """Starts these nodes, or all that do not wait to be added, and waits until they reach a leader."""
        chosen = nodes or [node for node in self.nodes if "join" not in node.settings and node not in self.dead]
        for node in chosen:
            node.start()
        try:
            for node in chosen:
                wait_for(lambda node=node: self._answers(node), f"{node.name} is ready")
        except BaseException as error:
            node.abort()
            self.__exit__(type(error), error, None)
            raise
        return self

    def add_node(self, **keys: object) -> Node:
        """Starts a node with the next id and `join: true`, which waits to be added. All files name it from now on."""
        first = self.nodes[0]
        node = self.node_class(first.data.parent, len(self.nodes) + 1, first.host, free_ports(2))
        node.settings = {"join": True, **keys}
        self.nodes.append(node)
        self._add_proxies()
        self.write_config()
        return node.start()

    def join(self, **keys: object) -> Node:
        """Starts another node, and has the cluster add it. Replicas may still be moving afterwards."""
        asked, node = self.running()[0], self.add_node(**keys)
        wait_for(lambda: node.info("server"), f"{node.name} has started")
        with asked.client() as client:
            words = ("MAKO", "ADD", node.id, f"{node.host}:{node.peer_port}")
            wait_for(lambda: client.execute_command(*words), f"{node.name} is added")
        return node

    def destroy(self, node: Node) -> None:
        """Kills a node for good, with its data."""
        self.dead.append(node)
        for (_, called), proxy in self.proxies.items():
            if called is node:
                proxy.target_port = 0  # its port may be given to another process
        node.kill()
        shutil.rmtree(node.data)

    def _answers(self, node: Node) -> bool:
        with node.client() as client:
            try:
                return client.get("no such key") is None
            except redis.exceptions.MovedError:
                return True

    def __enter__(self) -> "Cluster":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is not None:
            for node in self.nodes:
                node.explain(error)
        for node in self.nodes:
            node.kill()
        for proxy in self.proxies.values():
            proxy.close()

    # -- faults between nodes, where there are proxies

    def cut(self, node: Node) -> None:
        """Nothing goes to or from this node any more, except what its clients say."""
        for way, proxy in self.proxies.items():
            if node in way:
                proxy.is_cut = True

    def slow_down(self, node: Node, seconds: float) -> None:
        """Everything that this node says to others takes so much longer."""
        for (caller, _), proxy in self.proxies.items():
            if caller is node:
                proxy.delay_seconds = seconds

    def heal(self) -> None:
        """All ways are free and fast again."""
        for proxy in self.proxies.values():
            proxy.is_cut = False
            proxy.delay_seconds = 0.0

    # -- looking

    def living(self) -> list[Node]:
        return [node for node in self.nodes if node not in self.dead]

    def running(self) -> list[Node]:
        return [node for node in self.nodes if node.process is not None]

    def leader(self) -> Node:
        """The node that leads, as soon as one says so of itself."""
        found: Node = wait_for(self._find_leader, "a leader is elected")
        return found

    def _find_leader(self) -> Node | None:
        for node in self.running():
            try:
                with node.client(socket_timeout=2) as client:
                    if client.info("replication")["role"] == "master":
                        return node
            except redis.RedisError:
                continue
        return None

    def followers(self, leader: Node | None = None) -> list[Node]:
        """The running nodes beside the leader; or beside that one, which may have led a moment ago."""
        leader = leader or self.leader()
        return [node for node in self.running() if node is not leader]

    def wait_spread(self) -> "Cluster":
        """Waits until no node leads two shards more than another: from then on leaders stay where they are."""

        def is_spread() -> bool:
            led = [node.info("mako")["shards_led"] for node in self.running()]
            return sum(led) == self.settings["shards"] and max(led) - min(led) < 2

        if self.settings.get("shards", 1) > 1:
            wait_for(is_spread, "the leaders are spread")
        return self

    def wait_equal(self, *nodes: Node) -> dict[bytes, bytes]:
        """Waits until these replicas, or all that run, hold the strings that the leaders answer with, and returns them.

        That replicas equal each other is not enough: after a start all of them may lack the end of the log as yet.
        """
        replicas = nodes or self.running()

        def equal() -> list[dict[bytes, bytes]] | None:
            expected = replicas[0].contents(is_replica=False)
            return [expected] if all(node.contents() == expected for node in replicas) else None

        contents: list[dict[bytes, bytes]] = wait_for(equal, "all replicas are equal")
        return contents[0]

    def verify(self) -> None:
        """Checks that the running replicas agree, in memory and on disk. Releases before 0.5.0 cannot."""
        with self.running()[0].client(protocol=3, decode_responses=True) as client:
            status = client.execute_command("MAKO", "STATUS")
            for shard in status["shards"] if status.get("feature_level", 0) >= 5 else ():
                words = ("MAKO", "VERIFY", shard["id"], time.monotonic_ns(), "STORED")
                wait_for(lambda words=words: client.execute_command(*words)["is_done"], "a comparison ends", 120)
                report = client.execute_command(*words)
                left_out = {each["node"] for each in report["left_out"]} & {node.id for node in self.running()}
                assert not report["differences"] and not left_out, report

    def wait_until_shown(self, read: Callable[[Any], Any], expected: Any) -> None:
        """Waits until every running node, read as a replica, gives the expected value."""
        for node in self.running():
            with node.client(single_connection_client=True) as client:
                client.execute_command("READONLY")
                wait_for(lambda client=client: read(client) == expected, f"{node.name} has what was acknowledged")
