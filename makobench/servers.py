"""Servers that makobench starts itself: the nodes of a topology file, and redis-server.

They listen on free loopback ports and keep their data in a temporary directory (`TMPDIR`), whatever the file says.
"""

import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import redis
import yaml

from makobench.console import BenchError, Progress
from makobench.request import PREFIX
from makobench.target import Address, Target
from makobench.volume import require_slow_syncs, slow_syncs

HOST = "127.0.0.1"
START_SECONDS = 90.0
WORKER_PORT_STEP = 100
REDIS_DURABILITY = {
    "memory": ("--appendonly", "no"),
    "sync": ("--appendonly", "yes", "--appendfsync", "always"),
    "interval": ("--appendonly", "yes", "--appendfsync", "everysec"),
}
"""By makoredis's durability, the options that give redis-server the same."""
REPLICATED_REDIS = "redis-server, two replicas"
_NODE_KEYS_KEPT = ("id", "witness", "observer", "zone", "machine", "region")
_PARAMETERS_DROPPED = ("daemonize", "logfile", "pidfile", "unixsocket", "tls-port")

Topology = dict[str, Any]
"""The contents of a makoredis configuration file."""


@dataclass
class Node:
    name: str
    address: Address
    process: subprocess.Popen[bytes]
    log: Path
    joins_as: tuple[int, str] = (0, "")
    """Of a spare: its id and its address for peers."""


@dataclass
class Deployment:
    """What a run measures."""

    name: str
    target: Target
    nodes: list[Node] = field(default_factory=list)
    """Those that makobench started and has not killed; leaders first."""
    shards: int = 1
    execution: str = ""
    round_trip_ms: int = 0
    spares: list[Node] = field(default_factory=list)
    """Nodes that run, and wait to be added."""
    sync_ms: float = 0.0
    """The time that is added to each sync."""

    def routed(self, *, is_cluster: bool) -> "Deployment":
        return replace(self, target=replace(self.target, is_cluster=is_cluster))

    def shards_led(self, node: Node) -> int:
        with self.target.client(node.address) as client:
            is_master = client.info("replication").get("role") == "master"  # a node that is loading has no role
            return int(client.info("mako").get("shards_led", is_master))

    def shards_held(self, node: Node) -> int:
        with self.target.client(node.address) as client:
            return int(client.info("mako").get("shards_held", self.shards))

    def add(self, spare: Node) -> None:
        with self.target.client() as client:
            client.execute_command("MAKO", "ADD", *spare.joins_as)
        self.spares.remove(spare)
        self.nodes.append(spare)

    def kill_leader(self) -> Node:
        """Kills, with SIGKILL, the node that leads the most shards."""
        victim = max(self.nodes, key=self.shards_led)
        victim.process.kill()
        victim.process.wait()
        self.nodes.remove(victim)
        self.target = replace(self.target, addresses=tuple(node.address for node in self.nodes), fallbacks=())
        return victim


def topology_of(nodes: int, shards: int = 1, **settings: object) -> Topology:
    return {"nodes": {f"n{number}": {} for number in range(1, nodes + 1)}, "shards": shards, **settings}


def read_topology(path: Path) -> Topology:
    """Reads what makobench needs of the file. The nodes check the rest when they start."""
    try:
        topology = yaml.safe_load(path.read_text(encoding="utf-8"))
    except (OSError, ValueError, yaml.YAMLError) as error:
        raise BenchError(f"{path}: {' '.join(str(error).split())}") from None
    nodes = topology.get("nodes") if isinstance(topology, dict) else None
    if not nodes or not isinstance(nodes, dict) or not all(isinstance(each, dict | None) for each in nodes.values()):
        raise BenchError(f"{path}: not a makoredis configuration file with a mapping 'nodes'")
    return dict(topology)


def installed_makoredis() -> list[str]:
    """The command that starts the makoredis of this Python environment, not sources in the working directory."""
    return [sys.executable, "-P", "-m", "makoredis"]


def installed_makoctl() -> list[str]:
    return [sys.executable, "-P", "-c", "from makoredis.__main__ import makoctl; raise SystemExit(makoctl())"]


@contextmanager
def start_makoredis(
    name: str,
    topology: Topology,
    program: Sequence[str],
    spares: int = 0,
    sync_ms: float = 0.0,
    ports: dict[str, int] | None = None,
) -> Iterator[Deployment]:
    """Runs the nodes until the end of the block. Clients connect to those that lead a shard.

    Args:
        ports: further ports of the first node, by their keys in a configuration file.
    """
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="makobench-")))
        program = [*stack.enter_context(slow_syncs(sync_ms)), *program]
        topology, file = _relocated(topology, folder, stack), folder / "topology.yml"
        members = topology["nodes"]
        next(iter(members.values())).update(ports or {})
        for number in range(len(members), len(members) + spares):
            members[f"spare{number + 1}"] = {"id": number + 1, "join": True, **_place(folder, number, stack)}
        file.write_text(yaml.safe_dump(topology, sort_keys=False), encoding="utf-8")
        nodes: list[Node] = []
        waiting: list[Node] = []
        for node_name, member in members.items():
            words = [*program, "--config", str(file), "--node", node_name, "--stop-with-stdin"]
            node = _spawn(stack, node_name, member["port"], words, Path(f"{member['dir']}.log"))
            node.joins_as = (member.get("id", 0), f"{HOST}:{member['peer_port']}")
            (waiting if member.get("join") else nodes).append(node)
        serving = [node for node in nodes if not members[node.name].get("witness")]
        password = topology["parameters"].get("requirepass")
        target = Target(tuple(node.address for node in serving), options={"password": password and str(password)})
        deployment = Deployment(name, target, nodes, topology.get("shards", 1), spares=waiting)
        _wait(waiting, "the spare nodes run", lambda: not any(map(deployment.shards_led, waiting)))
        _wait(nodes, "the leaders are in place", lambda: _are_leaders_placed(deployment, serving, topology))
        leaders = [node for node in serving if deployment.shards_led(node)] or serving
        deployment.nodes = [*leaders, *(node for node in nodes if node not in leaders)]
        deployment.target = replace(
            target,
            addresses=tuple(node.address for node in leaders),
            fallbacks=tuple(node.address for node in serving if node not in leaders),
        )
        deployment.execution = topology.get("execution", "speculative")
        deployment.round_trip_ms = 2 * topology.get("peer_delay_ms", 0)
        yield _on_volume(deployment, sync_ms)


def _on_volume(deployment: Deployment, sync_ms: float) -> Deployment:
    for node in deployment.nodes if sync_ms else ():
        require_slow_syncs(node.process.pid)
    return replace(deployment, sync_ms=sync_ms)


def _relocated(topology: Topology, folder: Path, stack: ExitStack) -> Topology:
    """The first members of the topology, without anything that leads to the files or ports of a real deployment."""
    members = {}
    for number, (name, given) in enumerate(topology["nodes"].items()):
        if not (given or {}).get("join"):
            kept = {key: value for key, value in (given or {}).items() if key in _NODE_KEYS_KEPT}
            members[str(name)] = {**kept, **_place(folder, number, stack)}
    parameters = topology.get("parameters") or {}
    if not isinstance(parameters, dict):
        raise BenchError("parameters: must map names to values")
    parameters = {name: value for name, value in parameters.items() if str(name).lower() not in _PARAMETERS_DROPPED}
    # Without `shows_cluster` a client cannot tell the leaders.
    return {**topology, "nodes": members, "parameters": parameters, "shows_cluster": True}


def _place(folder: Path, number: int, stack: ExitStack) -> dict[str, object]:
    ports = {"port": reserve_port(stack), "peer_port": reserve_port(stack)}
    return {**ports, "host": HOST, "dir": str(folder / str(number))}


def _are_leaders_placed(deployment: Deployment, nodes: list[Node], topology: Topology) -> bool:
    members, name, region = topology["nodes"], topology.get("preferred_leader"), topology.get("leader_region")
    voters = [node for node in nodes if not members[node.name].get("observer")]
    preferred = [node for node in voters if node.name == name]
    preferred = preferred or [node for node in voters if region and members[node.name].get("region") == region]
    led = [deployment.shards_led(node) for node in preferred or voters]
    if preferred:  # they can lead only the shards that they hold
        if sum(led) < min(deployment.shards, sum(map(deployment.shards_held, preferred))):
            return False
    elif sum(led) != deployment.shards:
        return False
    elif deployment.shards > 1:
        is_spread = topology.get("prefer_spread_leaders", True) or topology.get("replication_factor")
        if max(led) - min(led) > 1 if is_spread else max(led) < deployment.shards:
            return False
    for node in nodes:
        with deployment.target.client(node.address) as client, suppress(redis.exceptions.MovedError):
            client.get(PREFIX)
    return True


@contextmanager
def start_workers(count: int, program: Sequence[str]) -> Iterator[Deployment]:
    """Runs `makoredis --workers` until the end of the block, which begins when the workers lead as many shards."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="makobench-")))
        port, peer_port = _reserve_ports(stack, count + 1), _reserve_ports(stack, count)
        words = [*program, "--workers", str(count), "--port", str(port), "--peer-port", str(peer_port)]
        words += ["--dir", str(folder / "data"), "--stop-with-stdin"]
        node = _spawn(stack, "workers", port, words, folder / "log")
        stack.callback(node.process.wait)
        stack.callback(node.process.terminate)  # the workers have to end before their directory is removed
        target = Target((node.address,))

        def is_divided() -> bool:
            slots: Counter[Address] = Counter()
            for first, last, leader in target.slot_ranges() or [(0, 0, node.address)]:
                slots[leader] += last + 1 - first
            return len(slots) == count and max(slots.values()) < 1.1 * min(slots.values())

        _wait([node], "the slots are divided among the workers", is_divided)
        yield Deployment(f"{count} worker{'s' * (count > 1)}", target, [node])


@contextmanager
def start_redis(
    durability: str = "sync",
    replicas: int = 0,
    options: Sequence[str] = (),
    sync_ms: float = 0.0,
    name: str = "redis-server",
) -> Iterator[Deployment]:
    """Runs a redis-server, and replicas of it, until the end of the block."""
    if shutil.which("redis-server") is None:
        raise BenchError("there is no redis-server on the PATH (Debian: redis-server)")
    with ExitStack() as stack:
        nodes: list[Node] = []
        program = [*stack.enter_context(slow_syncs(sync_ms)), "redis-server"]
        for number in range(1 + replicas):
            folder, port = stack.enter_context(tempfile.TemporaryDirectory(prefix="makobench-")), reserve_port(stack)
            words = [*program, "--bind", HOST, "--port", str(port), "--dir", folder, "--save", ""]
            words += [*REDIS_DURABILITY[durability], *options]
            if nodes:
                words += ["--replicaof", HOST, str(nodes[0].address[1])]
            nodes.append(_spawn(stack, f"replica{number}" if nodes else "redis", port, words, Path(folder, "log")))
        target = Target((nodes[0].address,))
        with target.client() as client:
            _wait(nodes, "redis-server is ready", lambda: bool(client.wait(replicas, 100) >= replicas))
        yield _on_volume(Deployment(name, target, nodes), sync_ms)


@contextmanager
def start_replicated_redis(sync_ms: float = 0.0) -> Iterator[Deployment]:
    """Runs a Redis that is as durable as three replicas: each write waits for the syncs of the primary and a replica.

    WAITAOF is pipelined with its write, so it costs no round trip. Reads do not wait for it, and there is no failover.
    """
    with start_redis("sync", 2, ("--repl-diskless-sync-delay", "0"), sync_ms, REPLICATED_REDIS) as deployment:
        with deployment.target.client() as client:
            client.response_callbacks.clear()
            flags = {row[0]: row[2] for row in client.execute_command("COMMAND")}
        if b"waitaof" not in flags:
            raise BenchError("the redis-server on the PATH has no WAITAOF; it needs version 7.2 or later")
        reads = frozenset([b"multi", b"exec", *(name for name in flags if b"readonly" in flags[name])])
        yield replace(deployment, target=replace(deployment.target, unconfirmed=reads))


@contextmanager
def restarted(deployment: Deployment, seconds: float, *, is_emptied: bool = False) -> Iterator[Node]:
    """Kills a deployment's last node with SIGKILL, and runs it again until the end of the block, which begins when it
    takes a write. A replica must also have all keys, and find the cluster healthy."""
    old = deployment.nodes[-1]
    _kill(old.process)
    old.process.wait()
    if is_emptied:
        shutil.rmtree(old.log.with_suffix(""))
    assert isinstance(old.process.args, list)
    with ExitStack() as stack, deployment.target.client(old.address) as client:
        node = deployment.nodes[-1] = _spawn(stack, old.name, old.address[1], old.process.args, old.log)
        _wait([node], "the data is loaded", lambda: client.delete(PREFIX) == 0, seconds)
        if len(deployment.nodes) > 1:
            _wait([node], "the replica has caught up", lambda: _has_caught_up(client), seconds)
        yield node


def _has_caught_up(client: Any) -> bool:
    health = client.execute_command("MAKO", "HEALTH")
    is_healthy = dict(zip(health[::2], health[1::2]))[b"verdict"] == b"healthy"
    return bool(is_healthy and client.memory_stats()["keys.count"] >= client.dbsize())


def _reserve_ports(stack: ExitStack, count: int) -> int:
    """The first of several that are `WORKER_PORT_STEP` apart."""
    while True:
        first = reserve_port(stack)
        with suppress(OSError, OverflowError):
            for number in range(1, count):
                reserve_port(stack, first + WORKER_PORT_STEP * number)
            return first


def reserve_port(stack: ExitStack, port: int = 0) -> int:
    """A port that stays bound, so that nobody else is given it. The server can bind it too, with SO_REUSEADDR."""
    holder = stack.enter_context(socket.socket())
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind((HOST, port))
    return int(holder.getsockname()[1])


def _spawn(stack: ExitStack, name: str, port: int, words: list[str], log: Path) -> Node:
    with log.open("wb") as output:
        process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=output, stderr=output, start_new_session=True)
    stack.enter_context(process)
    stack.callback(_kill, process)
    return Node(name, (HOST, port), process, log)


def _kill(process: subprocess.Popen[bytes]) -> None:
    """Kills a server with its children: a rewrite of redis-server would go on writing to the directory."""
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)


def require_running(nodes: list[Node]) -> None:
    """Raises: BenchError with the last output of a node that has ended."""
    for node in nodes:
        if (status := node.process.poll()) is not None:
            output = "\n".join(node.log.read_text(errors="replace").splitlines()[-15:])
            raise BenchError(f"{node.name} ended with status {status}:\n{output}")


def _wait(nodes: list[Node], what: str, condition: Callable[[], bool], seconds: float = START_SECONDS) -> None:
    deadline, progress, last = time.monotonic() + seconds, Progress("starting"), ""
    while time.monotonic() < deadline:
        require_running(nodes)
        try:
            if condition():
                return
        except redis.RedisError as error:
            last = f" ({error})"
        progress.show(f"waiting until {what}")
        time.sleep(0.05)
    raise BenchError(f"gave up after {seconds:.0f} s of waiting until {what}{last}")
