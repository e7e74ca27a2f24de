"""A cluster of real makoredis processes on free ports: each node is started, stopped, paused and killed by itself.

If wanted there is a proxy on every way from node to node, which can be cut and slowed down.
"""

import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from itertools import cycle, permutations
from pathlib import Path
from types import TracebackType
from typing import Any

import redis
import yaml

from tests.cluster.proxy import Proxy
from tests.forked_process import ForkedProcess, pause, start_forked
from tools.ports import free_ports

ROOT = Path(__file__).parents[2]
WAIT_SECONDS = 60.0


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


class Node:
    """One process of a cluster."""

    namespace = ""
    """Of its network, if it has one of its own."""

    def __init__(self, folder: Path, id: int, host: str, ports: Sequence[int]) -> None:
        self.id = id
        self.name = f"n{id}"
        self.host = host
        self.port, self.peer_port = ports
        self.settings: dict[str, object] = {}
        """What else the configuration file says of this node."""
        self.data = folder / self.name
        self.config = folder / f"{self.name}.yml"
        self.log_path = folder / f"{self.name}.log"
        self.process: ForkedProcess | None = None

    def __repr__(self) -> str:
        return self.name

    def start(self, *options: str) -> "Node":
        """Starts the process, without waiting until it answers."""
        assert self.process is None
        words = ["--config", str(self.config), "--node", self.name, *options]
        self.process = start_forked(words, self.log_path, self.namespace)
        return self

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            self.process = None

    def stop(self) -> int:
        """An orderly stop. Returns the exit status. A node that does not stop prints where it is, and dies."""
        assert self.process is not None
        self.process.terminate()
        try:
            status = self.process.wait(WAIT_SECONDS)
        except subprocess.TimeoutExpired:
            status = self.abort()
        self.process = None
        return status

    def abort(self) -> int:
        """Ends it when it hangs: it prints where. Returns the exit status."""
        assert self.process is not None
        self.process.send_signal(signal.SIGABRT)
        return self.process.wait()

    def pause(self) -> None:
        """Returns when every thread has stopped: until the signal is delivered, the node goes on answering."""
        assert self.process is not None
        if self.process.poll() is None:
            pause(self.process.pid)

    def resume(self) -> None:
        assert self.process is not None
        self.process.send_signal(signal.SIGCONT)

    def output(self) -> str:
        """Everything that it has printed since the first start."""
        return self.log_path.read_text(encoding="utf-8", errors="replace")

    def client(self, **options: Any) -> Any:
        """A client that asks once: what became of a request whose connection is lost is the test's business."""
        return redis.Redis(host=self.host, port=self.port, **{"socket_timeout": 60, "retry": None, **options})

    def info(self, section: str) -> dict[str, Any]:
        with self.client() as client:
            found: dict[str, Any] = client.info(section)
            return found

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

    def explain(self, error: BaseException) -> None:
        """Adds to what a test failed with whether the node was running, and the last lines that it printed."""
        if not self.log_path.exists():
            return
        state = "not running"
        if self.process is not None:
            state = "running" if (status := self.process.poll()) is None else f"ended with {status}"
        error.add_note("\n".join([f"--- {self.name}, {state}", *self.output().splitlines()[-40:]]))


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
            reader.config.write_text(yaml.safe_dump({"nodes": nodes, **self.settings}), encoding="utf-8")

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
