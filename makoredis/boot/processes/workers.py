"""`makoredis --workers N`: a supervisor that runs N nodes on one machine (docs/adr/0110).

The first worker is the node that the command line describes. The others join its cluster, keep their data in its
directory under `worker-K`, and have its machine label. All of them listen on the client port; their other ports are
`PORT_STEP` apart. `worker_setup` changes the cluster until it has these workers.

A worker that stops in order (SHUTDOWN, a signal) stops all. One that dies is started again; if it then fails before it
is ready, all stop. A damaged one is started again for its repair (`self_repair`). The workers also stop when the
supervisor is killed, because their standard input ends.
"""

import argparse
import math
import os
import secrets
import select
import signal
import socket
import sys
import traceback
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import NoReturn

from makoredis.base import console
from makoredis.base.addresses import PORT_MAX, address_text
from makoredis.base.config import ConfigError, FileConfig, NodeConfig
from makoredis.base.console import Console
from makoredis.base.errors import Fatal
from makoredis.base.ids import NodeId
from makoredis.base.ports import NO_PORTS, PORT_KINDS, PORT_PARAMETERS, Port, as_announced
from makoredis.base.uptime import monotonic
from makoredis.boot.damage.self_repair import SelfRepair
from makoredis.boot.ping import ADDRESS_FILE
from makoredis.boot.processes.launcher import STOP_SECONDS_MAX
from makoredis.boot.processes.worker_setup import WorkerSetup
from makoredis.boot.setup.member import (
    LOOPBACK,
    Member,
    bind_hosts,
    check_free,
    describes_cluster,
    founder,
    peer_port_of,
    read_member,
    record_founder,
)
from makoredis.boot.setup.settings import configure
from makoredis.boot.start.peer_calls import READ_BYTES, STDIN, Stopped
from makoredis.boot.start.process import begin_log, go_on_alone, pid_file, tell_others, tell_systemd
from makoredis.boot.start.serving import Supervision, serve
from makoredis.client.wire import Refused, Wire
from makoredis.cluster.node import Node
from makoredis.cluster.settings import NodeSettings
from makoredis.cluster.topology.joining import DEFAULT_REPLICATION_FACTOR
from makoredis.cluster.topology.start_checks import check_members
from makoredis.placement.model import Labels
from makoredis.server.config.config import Config
from makoredis.server.net.listeners import Endpoint, open_listeners, open_shared
from makoredis.server.server import Server
from makoredis.storage.directory import WORKER_PREFIX, DataDirectory, has_data, old_places, worker_directories
from makoredis.version import VERSION, build_warning

PORT_STEP = 100
"""It leaves room for nodes on consecutive ports of one machine."""
POLL_SECONDS = 0.1
SLOW_POLL_SECONDS = 0.5
"""While shards move behind the `ready` line: each look is a request to all of them."""
RESTART_SECONDS = 0.5
ASK_SECONDS = 30.0
DAMAGED_STATUS = 3
"""The exit status of a worker that is to be started again for its repair."""
DIVIDE_SECONDS = 15.0
"""The `ready` line waits no longer for shards to move. Clients are served meanwhile."""


@dataclass(slots=True)
class _Process:
    pid: int
    stdin: int
    channel: socket.socket
    """To a session of the worker that needs no password."""
    is_ready: bool = False


def _shifted(port: int, number: int) -> int:
    return port and port + PORT_STEP * (number - 1)


def _both_shifted(ports: tuple[int, int], number: int) -> tuple[int, int]:
    return _shifted(ports[0], number), _shifted(ports[1], number)


def worker_count(directory: Path, wanted: int | None) -> int:
    """Without `--workers`, the number stays as it was, also through a repair."""
    return wanted or max((number for each in old_places(directory) for number in worker_directories(each)), default=1)


def check_no_save_points(config: Config, wanted: int | None) -> None:
    """No worker has all keys, so a dump that `save` points promise would never be written. Raises: ConfigError."""
    if config.redis_directory is not None and config.table["save"] and worker_count(Path(config.directory), wanted) > 1:
        raise ConfigError(
            f"--workers: several workers cannot write {config.table['dbfilename']}; pass --workers 1, or "
            f"--save '' --durability {config.durability} and back up with makoctl backup"
        )


def prepare_first_worker(options: argparse.Namespace, file: FileConfig, node: NodeConfig) -> Member | None:
    """Checks that a node can have workers. Returns the member that a standalone one is to become.

    Raises: ConfigError, Fatal, OSError.
    """
    config = configure(options, file, node)
    directory = Path(config.directory)
    if config.durability == "memory":
        raise ConfigError("--workers: durability 'memory' is for a single process; use 'interval' or 'sync'")
    if describes_cluster(file, node):
        if node.witness:
            raise ConfigError("--workers: a witness has no shards to divide")
        return None
    if has_data(directory) and read_member(directory) is not None:
        return None
    member = founder(file, node, LOOPBACK, peer_port_of(node, config))
    member.keys = {"replication_factor": DEFAULT_REPLICATION_FACTOR}
    return member


def record_first_worker(member: Member, node: Node) -> None:
    """Writes that member file, once the loaded data has shown that the node is standalone."""
    check_members(node.metadata.core.status().configuration, node.settings.id, (), is_alone=True)
    record_founder(node.store.directory.path, member)


class Workers:
    """The supervisor. It has no thread and no event loop, so it can fork."""

    def __init__(self, config: Config, settings: NodeSettings, count: int) -> None:
        """
        Args:
            settings: of the first worker, as a member of a cluster.
        """
        assert settings.listen is not None
        self.count = count
        self._config = config
        self._damaged: set[int] = set()
        """The workers whose next start is for a repair."""
        self._listen = settings.listen
        self._directory = Path(config.directory)
        labels = settings.labels.get(settings.id, Labels())
        self.labels = Labels(labels.zone, labels.machine or f"node-{settings.id}", labels.region, labels.is_observer)
        self._settings = settings
        places, (plain, with_tls) = config.places, config.places.others.get(Port.CLUSTER, NO_PORTS)
        self._own_ports = (plain or _shifted(places.port, 2), with_tls or _shifted(places.tls_port, 2))
        self._processes: dict[int, _Process] = {}
        self._listeners: dict[int, dict[Endpoint, socket.socket]] = {}
        """By worker, at the shared ports. A worker's clients wait there while it restarts."""
        self._restart_at: dict[int, float] = {}
        self._status: int | None = None
        """The exit status, once the workers are being stopped."""
        self._kill_at = 0.0
        self._is_daemon = False
        self._before_first: Callable[[Server], None] | None = None

    # -- what `WorkerSetup` needs

    def directory(self, number: int) -> Path:
        return self._directory if number == 1 else self._directory / f"{WORKER_PREFIX}{number}"

    def peer_address(self, number: int) -> tuple[str, int]:
        """It follows the first worker's, also when that changes."""
        host, port = self._settings.addresses[self._settings.id]
        return host, _shifted(port, number)

    def nodes(self) -> dict[int, NodeId]:
        """The running workers' node ids, by number."""
        return {number: self._node_of(number) for number in self._processes}

    def start(self, number: int) -> None:
        """Forks a worker whose directory says which node it is."""
        if number <= self.count and number not in self._listeners and self._status is None:
            backlog = self._config.table.integer("tcp-backlog")
            self._listeners[number] = open_shared(self._config.places, backlog, self.count)
        stdin, writer = os.pipe()
        own, other = socket.socketpair()
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGINT, signal.SIGTERM))
        stop_all = partial(_ask_to_stop, os.getpid())
        if not (pid := os.fork()):
            os.close(writer)
            own.close()
            self._work(number, stdin, other, stop_all)
        self._processes[number] = _Process(pid, writer, own)
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        os.close(stdin)
        other.close()
        self._before_first = None
        self._damaged.discard(number)
        with suppress(OSError):  # it has ended already
            own.sendall(b"PING\r\n")

    def stop(self, number: int) -> None:
        """Ends a worker that is no member any more."""
        process = self._processes.pop(number)
        os.kill(process.pid, signal.SIGKILL)
        os.waitpid(process.pid, 0)
        _close(process)

    # -- a worker's process

    def _node_of(self, number: int) -> NodeId:
        member = None if number == 1 else read_member(self.directory(number))
        if number > 1 and member is None:
            raise Fatal(f"{self.directory(number)}: the member file is missing; restore it, or start with --repair")
        return self._settings.id if member is None else NodeId(member.node)

    def _work(self, number: int, stdin: int, channel: socket.socket, stop_all: Callable[[], None]) -> NoReturn:
        status = 1
        try:
            os.setsid()  # Ctrl-C reaches only the supervisor
            for each in (signal.SIGINT, signal.SIGTERM, signal.SIGUSR1):
                signal.signal(each, signal.SIG_DFL)
            signal.pthread_sigmask(signal.SIG_UNBLOCK, (signal.SIGINT, signal.SIGTERM))
            os.dup2(stdin, STDIN)
            os.close(stdin)
            for process in self._processes.values():
                _close(process)
            self._config.places = replace(self._config.places, inherited=self._listeners.pop(number, None))
            self._close_listeners()
            for name in ("NOTIFY_SOCKET", ADDRESS_FILE):
                os.environ.pop(name, None)
            Console.label = f"worker {number}: "
            supervision = Supervision(channel, self.count if number <= self.count else 0, self._is_daemon, stop_all)
            status = self._serve(number, supervision)
        except Stopped:
            status = 0
        except (ConfigError, Fatal, OSError) as error:
            print(f"makoredis: worker {number}: {error}", file=sys.stderr, flush=True)
        except BaseException:  # noqa: BLE001 - it must not unwind into the supervisor's frames
            traceback.print_exc()
        os._exit(status)

    def _serve(self, number: int, supervision: Supervision) -> int:
        """Returns the exit status. Raises: ConfigError, Fatal, OSError."""
        repair = SelfRepair(self._config, self._configure(number), stops_with_stdin=True)
        damage = f"the store of worker {number} is damaged" if number in self._damaged else ""
        status = repair.run(damage, partial(serve, supervision=supervision), self._before_first)
        if repair.damage:
            console.log("error", repair.damage)
        return DAMAGED_STATUS if repair.damage else status

    def _configure(self, number: int) -> NodeSettings:
        """Makes this process's copy of the configuration that of one worker."""
        config, table, first, node = self._config, self._config.table, self._settings, self._node_of(number)
        plain, with_tls = (_shifted(port, number) for port in self._own_ports)
        is_staying = number <= self.count
        as_replica = _both_shifted(config.places.others.get(Port.REPLICA, NO_PORTS), number)
        own = {Port.CLUSTER: (plain, with_tls), Port.REPLICA: as_replica if is_staying else NO_PORTS}
        config.places = config.places.with_others(own)
        table.set_at_start("pidfile", "")
        ports = {key: pair for key, pair in first.ports.items() if PORT_KINDS[key[0]].is_taken_from_file}
        for kind, pair in own.items():
            outside = _both_shifted(first.ports.get((kind, first.id), NO_PORTS), number)
            ports[kind, node] = as_announced(pair, outside)
        settings = replace(first, labels={**first.labels, first.id: self.labels, node: self.labels}, ports=ports)
        if number == 1:
            return settings
        member = read_member(self.directory(number))
        assert member is not None
        config.directory = str(self.directory(number))
        table.set_at_start("unixsocket", "")
        config.unwritten = PORT_PARAMETERS
        table.values |= dict.fromkeys(config.unwritten, "0")
        table.set_at_start("http-port", str(_shifted(table.integer("http-port"), number)))
        if number > self.count:  # it only gives its shards away
            config.places = replace(config.places, port=plain, tls_port=with_tls, others={})
            config.redis_directory = None
        peers = {NodeId(peer): address for peer, address in member.peers.items()}
        return replace(
            settings,
            id=node,
            members=(),
            witnesses=(),
            has_joined=True,
            listen=(self._listen[0], _shifted(self._listen[1], number)),
            addresses={**peers, **first.addresses, node: self.peer_address(number)},
            clients={**first.clients, node: first.clients[first.id]},
        )

    # -- the supervisor

    def run(self, before_first: Callable[[Server], None] | None, *, stops_with_stdin: bool) -> int:
        """Supervises until all workers have stopped. Returns the exit status. Raises: ConfigError, Fatal, OSError.

        Args:
            before_first: called in the first worker, once it has its directory and its ports.
        """
        config = self._config
        numbers = sorted({1, *worker_directories(self._directory)})
        DataDirectory(self._directory).close()
        self._check_ports(max(self.count, *numbers))
        has_supervisor = stops_with_stdin or "NOTIFY_SOCKET" in os.environ
        self._is_daemon = config.table["daemonize"] == "yes" and not has_supervisor
        detach = go_on_alone() if self._is_daemon else None
        begin_log(config)
        if address_file := os.environ.get(ADDRESS_FILE):
            tell_others(address_file, "")
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        for each in (signal.SIGINT, signal.SIGTERM):
            signal.signal(each, self._on_signal)
        signal.signal(signal.SIGUSR1, lambda number, frame: self._stop_all(0))
        self._before_first = before_first
        with pid_file(config.table["pidfile"]):
            try:
                for number in numbers:
                    self.start(number)
                self._set_up(detach, stops_with_stdin)
                while self._status is None:
                    for process in self._processes.values():
                        if process.is_ready:
                            process.channel.close()
                    self._look(stops_with_stdin)
            finally:
                self._stop_all(1)
                while self._processes:
                    self._look(stops_with_stdin=False)
        console.log("info", "stopped")
        return self._status or 0

    def _check_ports(self, count: int) -> None:
        """The shared port is tried without sharing, or a second server could take part of this one's clients."""
        places, http_port = self._config.places, self._config.table.integer("http-port")
        if not (places.port or places.tls_port):
            raise ConfigError("--workers needs a fixed port; pass --port N")
        ports = [port for port in (places.port, places.tls_port) if port]
        for number in range(1, count + 1):
            ports += [_shifted(port, number) for port in (*self._own_ports, http_port) if port]
        peer_ports = [_shifted(self._listen[1], number) for number in range(1, count + 1)]
        for at, port in enumerate(every := ports + peer_ports):
            if port > PORT_MAX or port in every[:at]:
                problem = "is not a valid port" if port > PORT_MAX else "would be used twice"
                raise ConfigError(f"--workers: the workers' ports are {PORT_STEP} apart, and {port} {problem}")
        for port in ports:
            try:
                for listener in open_listeners(places.hosts, port, 0):
                    listener.close()
            except OSError as error:
                raise ConfigError(f"cannot listen on {' '.join(places.hosts)} port {port}: {error.strerror}") from None
        for number, port in enumerate(peer_ports, 1):
            if not has_data(self.directory(number)):
                check_free(self._listen[0], port, "for other nodes")

    def _set_up(self, detach: Callable[[], None] | None, stops_with_stdin: bool) -> None:
        """Runs until the cluster has exactly these workers, and each has its shards."""
        setup, logged = WorkerSetup(self._config, self), ""
        announce_at: float | None = 0.0 if len(self._processes) == self.count and setup.has_all_workers else math.inf
        while self._status is None:
            self._look(stops_with_stdin, SLOW_POLL_SECONDS if announce_at is None else POLL_SECONDS)
            try:
                wire = self._wire()
                if wire is None or self._restart_at or not all(each.is_ready for each in self._processes.values()):
                    continue
                if announce_at is not None and monotonic() > announce_at:
                    self._announce(detach)
                    announce_at = None
                waiting = setup.step(wire)
            except Refused as error:
                waiting = f"waiting for the cluster: {error}"
                if error.code == "ERR" and not setup.has_all_workers:
                    raise Fatal(f"--workers: {str(error).removeprefix('ERR ')}") from None
            if not waiting:
                break
            if waiting != logged and self._status is None:
                console.log("info", logged := waiting)
            if announce_at == math.inf and setup.has_all_workers:
                announce_at = monotonic() + DIVIDE_SECONDS
        if announce_at is not None and self._status is None:
            self._announce(detach)

    def _wire(self) -> Wire | None:
        """To the first worker, behind any reply that came too late.

        Raises: Refused.
        """
        first = self._processes.get(1)
        if first is None or not first.is_ready or self._status is not None:
            return None
        wire, mark, received = Wire(first.channel, ASK_SECONDS), secrets.token_hex(8).encode(), b""
        try:
            first.channel.sendall(b"ECHO %b\r\n" % mark)
            while mark not in received or not received.endswith(b"\r\n"):
                if not (data := first.channel.recv(READ_BYTES)):
                    raise Refused("the first worker has closed the supervisor's session")
                received += data
        except OSError as error:
            raise Refused(f"the first worker does not answer: {error}") from None
        return wire

    def _announce(self, detach: Callable[[], None] | None) -> None:
        config, places = self._config, self._config.places
        ports = [(port, " (TLS)" * is_tls) for is_tls, port in enumerate((places.port, places.tls_port)) if port]
        addresses = [f"{address_text(host, port)}{kind}" for host in bind_hosts(config) for port, kind in ports]
        own = ", ".join(str(_shifted(self._own_ports[not places.port], each + 1)) for each in range(self.count))
        durability = "sync" if self.count > 1 else config.durability  # each worker is the only voter of its shards
        console.announce(
            f"makoredis {VERSION}: ready on {', '.join(addresses)}; data in {config.directory}; durability "
            f"{durability}; {self.count} worker{'s' * (self.count > 1)}, for cluster clients on port {own}"
            f"{build_warning()}"
        )
        if address_file := os.environ.get(ADDRESS_FILE):
            host = {"*": "0.0.0.0", "::*": "::"}.get(bind_hosts(config)[0], bind_hosts(config)[0])
            tell_others(address_file, f"{host} {ports[0][0]} {'plain' if places.port else 'tls'}\n")
        tell_systemd("READY=1")
        if detach is not None:
            detach()

    def _look(self, stops_with_stdin: bool, seconds: float = POLL_SECONDS) -> None:
        """Waits a moment, and handles what has happened to the workers."""
        starting = {each.channel.fileno(): each for each in self._processes.values() if not each.is_ready}
        for fd in select.select([*starting, *[STDIN] * stops_with_stdin], [], [], seconds)[0]:
            with suppress(OSError):
                data = os.read(fd, READ_BYTES)
                if fd in starting:
                    starting[fd].is_ready = bool(data)
                elif not data:
                    console.log("info", "standard input closed: stopping")
                    self._stop_all(0)
        for number, process in list(self._processes.items()):
            pid, status = os.waitpid(process.pid, os.WNOHANG)
            if pid:
                _close(self._processes.pop(number))
                self._ended(number, os.waitstatus_to_exitcode(status), was_ready=process.is_ready)
        now = monotonic()
        if self._status is not None and now > self._kill_at:
            self._signal(signal.SIGKILL)
        for number in [number for number, at in self._restart_at.items() if at <= now and self._status is None]:
            del self._restart_at[number]
            self.start(number)

    def _ended(self, number: int, status: int, *, was_ready: bool) -> None:
        is_damaged, status = status == DAMAGED_STATUS, 1 if status == DAMAGED_STATUS else status
        how = f"exited with status {status}" if status >= 0 else f"was ended by {signal.Signals(-status).name}"
        if self._status is not None:
            if status not in (0, -signal.SIGTERM):
                console.log("warning", f"worker {number} {how}")
                self._status = 1
        elif not status:
            self._stop_all(0)
        elif is_damaged:
            self._damaged.add(number)
            self._restart_at[number] = monotonic()
        elif was_ready:
            console.log("warning", f"worker {number} {how}; starting it again")
            self._restart_at[number] = monotonic() + RESTART_SECONDS
        else:
            console.log("error", f"worker {number} {how} before it was ready: stopping")
            self._stop_all(1)

    def _on_signal(self, number: int, frame: object) -> None:
        """The first signal stops the workers in order, a second one at once."""
        if self._status is None:
            console.log("info", f"{signal.Signals(number).name}: stopping")
            self._stop_all(0)
        else:
            self._signal(signal.SIGKILL)

    def _stop_all(self, status: int) -> None:
        if self._status is None:
            self._status, self._kill_at = status, monotonic() + STOP_SECONDS_MAX
            tell_systemd("STOPPING=1")
            self._signal(signal.SIGTERM)
            self._close_listeners()

    def _close_listeners(self) -> None:
        while self._listeners:
            for listener in self._listeners.popitem()[1].values():
                listener.close()

    def _signal(self, number: signal.Signals) -> None:
        for process in self._processes.values():
            with suppress(ProcessLookupError):
                os.kill(process.pid, number)


def _ask_to_stop(supervisor: int) -> None:
    """Has the supervisor stop all workers. SIGTERM would kill them if a stop has begun already."""
    if os.getppid() == supervisor:
        os.kill(supervisor, signal.SIGUSR1)


def _close(process: _Process) -> None:
    os.close(process.stdin)
    process.channel.close()
