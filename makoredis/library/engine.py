"""A node in a thread of this process, and the transport to it.

Commands travel over socket pairs and take the request path like any client's. The exception is `get`, for which two
thread switches would cost many times as much as the read: the calling thread reads the leader's keyspace itself, if the
leader would answer at once. The node's thread holds a lock except while it sleeps, so no read sees a part of a turn.

What the `makoredis` command does to its process is left out: signal handlers, the garbage collector's thresholds, the
limit on open files, CPU affinity, the pid file, and writing the log to standard output.
"""

import atexit
import logging
import os
import select
import shutil
import socket
import tempfile
import time
from argparse import Namespace
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from threading import Lock, Thread
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakSet

import numpy
import redis
import trio

from makoredis.base.addresses import address_text
from makoredis.base.config import ConfigError, FileConfig, NodeConfig, load_config
from makoredis.base.console import Console
from makoredis.base.errors import Fatal
from makoredis.base.ids import ShardId
from makoredis.base.loop_clock import UptimeClock
from makoredis.boot.damage.self_repair import SelfRepair
from makoredis.boot.setup import member
from makoredis.boot.setup.data_path import directory_in_use, expanded
from makoredis.boot.start.serving import start
from makoredis.cluster.settings import NodeSettings
from makoredis.data.access import Access
from makoredis.data.resting.records import Rested
from makoredis.health.recorder import Recorder
from makoredis.library.errors import DatabaseError
from makoredis.library.forking import kept_from_children, open_files
from makoredis.library.transport import CommandTransport
from makoredis.library.views import Stored
from makoredis.server.config.config import Config
from makoredis.server.config.config_file import understood
from makoredis.server.config.places import Places
from makoredis.server.config.redis_conf import RedisConf
from makoredis.server.net.admission import room_for_clients
from makoredis.server.server import Server
from makoredis.storage.directory import DataDirectory, worker_directories

if TYPE_CHECKING:
    from makoredis.web.listener import Web

StrPath = str | os.PathLike[str]

YIELDS_MAX: Final = 8
"""A `get` yields the GIL this often to a node that is finishing a turn. A busier node gets a request instead."""
VISIT_SECONDS: Final = 0.002
"""The node waits for input on its own epoll for up to this long. A wait through trio costs a quarter of a write, but
only trio notices a new connection."""
_LOG: Final = logging.getLogger("makoredis")
_LEVELS: Final = {"info": logging.INFO, "warning": logging.WARNING, "error": logging.ERROR}
_OF_THE_PROCESS: Final = ("daemonize", "logfile", "pidfile", "server_cpulist")
"""Parameters that only the `makoredis` command follows."""
_HELD_FILES: Final = ("lock", "synced", "db")
"""What a node keeps open in its directory (`storage.layout`)."""


def configured(
    path: StrPath | None,
    file_path: StrPath | None,
    name: str | None,
    port: int | None,
    durability: str | None,
    parameters: Mapping[str, str | int],
) -> tuple[Config, NodeSettings]:
    """The node that the arguments of `open` describe. Raises: DatabaseError."""
    try:
        file = FileConfig(path=Path("makoredis.open")) if file_path is None else load_config(Path(file_path))
        if file_path is None:
            file.disk_ballast_bytes = 0
        node = _pick_node(file, name)
        if path is not None:
            node.dir = os.fspath(path)
        elif file.nodes:
            node.dir, node.previous_dir = expanded(node.dir), node.previous_dir and expanded(node.previous_dir)
            node.dir = directory_in_use(file, node)
        if not node.dir or (path is None and not file.nodes):
            raise ConfigError("open() needs a directory")
        node.dir = os.path.abspath(node.dir)  # the program may change its working directory
        file.parameters |= {name: str(value) for name, value in parameters.items()}
        file.parameters = understood(file)
        config_path = None if file_path is None else os.path.abspath(file_path)
        unset = dict.fromkeys(("bind", "http_port", "peer_port"))
        options = Namespace(port=port, durability=durability, config=config_path, redis_conf=RedisConf(), **unset)
        config, settings = member.configured(options, file, node)
        if worker_directories(Path(config.directory)):
            raise ConfigError(f"{config.directory} has several workers; run makoredis --workers 1 on it first")
    except (ConfigError, Fatal, OSError) as error:
        raise DatabaseError(str(error)) from None
    if port is None and not file.nodes:
        config.places = Places((), 0)
    if ignored := [name for name in _OF_THE_PROCESS if name in file.parameters]:
        _LOG.warning("without effect in a database that a program has opened: %s", ", ".join(ignored))
    config.is_embedded = True
    config.maxclients = room_for_clients(config.maxclients, may_raise_limit=False)
    config.table.set_at_start("maxclients", str(config.maxclients))
    return config, settings


def _pick_node(file: FileConfig, name: str | None) -> NodeConfig:
    if name is None and len(file.nodes) > 1:
        raise ConfigError(f"{file.path} has several nodes; choose one with node=")
    if name is not None and not file.nodes:
        raise ConfigError("node= needs a configuration file with nodes")
    return file.node(name) if name is not None else file.nodes[0] if file.nodes else NodeConfig("n1", 1)


class _Connection(redis.UnixDomainSocketConnection):
    """One end of a socket pair, whose other end is a session of the node."""

    def __init__(self, engine: "Engine", **options: Any) -> None:
        super().__init__(**options)  # type: ignore[no-untyped-call]
        self._engine = engine

    def _connect(self) -> socket.socket:
        sock = self._engine.new_session()
        sock.settimeout(self.socket_timeout)
        return sock


class _NodeEnd(socket.socket):
    """The node's end of such a pair. Closing it ends the connection, even if a forked process has a copy."""

    def close(self) -> None:
        with suppress(OSError):
            self.shutdown(socket.SHUT_RDWR)
        super().close()


class _LockWhileAwake(trio.abc.Instrument):
    """Releases a lock for as long as a trio loop sleeps."""

    def __init__(self, lock: Lock) -> None:
        self._lock = lock

    def before_io_wait(self, timeout: float) -> None:
        self._lock.release()

    def after_io_wait(self, timeout: float) -> None:
        self._lock.acquire()


def _poll_unlocked(lock: Lock, epoll: select.epoll, seconds: float, count: int) -> list[tuple[int, int]]:
    """Does the same for the reactor's own wait between two turns."""
    lock.release()
    try:
        return epoll.poll(min(seconds, VISIT_SECONDS), count)
    finally:
        lock.acquire()


class Engine(CommandTransport):
    """The transport to a node of this process, which it starts and stops."""

    def __init__(
        self,
        config: Config,
        settings: NodeSettings,
        reconfigure: Callable[[], tuple[Config, NodeSettings]],
        *,
        is_temporary: bool = False,
    ) -> None:
        """Returns when the data is loaded. Raises: DatabaseError.

        Args:
            reconfigure: reads the configuration again, for the restart in a repair.
            is_temporary: the directory is deleted when the node stops.
        """
        options = {"connection_class": _Connection, "engine": self, "path": config.directory, "socket_timeout": None}
        super().__init__([options])
        self._awake = Lock()
        self._server: Server | None = None
        """None unless the node's loop is running."""
        self._web: Web | None = None
        self._session_ends: WeakSet[socket.socket] = WeakSet()
        self._directory = os.path.realpath(config.directory)
        self._reconfigure = reconfigure
        self._is_temporary = is_temporary
        self._pid = os.getpid()
        self._is_stopping = False
        self._token: Future[trio.lowlevel.TrioToken] = Future()
        self._failure: BaseException | None = None
        self._thread = Thread(target=self._run, args=(config, settings), name=f"makoredis-{settings.id}", daemon=True)
        self._thread.start()
        try:
            self._token.result()
        except BaseException:  # after Ctrl-C, too, the directory must be released
            self._stop()
            raise
        atexit.register(self.close)

    # -- in any thread

    def get(self, key: bytes) -> Stored:
        # Not `acquire(timeout=…)`: Ctrl-C between that and a `try` would leave the node locked out for ever.
        for _ in range(YIELDS_MAX if self._awake.locked() else 0):
            time.sleep(0)
            if not self._awake.locked():
                break
        if not self._awake.locked() and self._pid == os.getpid():
            with self._awake:
                value = _NOT_NOW if self._server is None else _read_in_place(self._server, key)
            if value is None or isinstance(value, bytes):
                return value
        return super().get(key)

    def new_session(self) -> socket.socket:
        """Raises: OSError if the node has stopped."""
        if self._pid != os.getpid():
            raise DatabaseError("the database was opened before fork(); a child process has to connect() to a port")
        token = self._token.result()
        ours, other = socket.socketpair()
        theirs = _NodeEnd(fileno=other.detach())
        try:
            token.run_sync_soon(self._adopt, theirs)
        except trio.RunFinishedError:
            ours.close()
            theirs.close()
            raise ConnectionError(f"the node has stopped: {self._failure or 'it was shut down'}") from None
        self._session_ends.add(ours)
        return ours

    def close(self) -> None:
        """Raises: DatabaseError if the last writes could not be saved."""
        atexit.unregister(self.close)
        if self._pid != os.getpid():
            return
        was_running = self._server is not None
        self._stop()
        super().close()
        if was_running and self._failure is not None:
            raise _translated(self._failure)

    def _stop(self) -> None:
        self._is_stopping = True
        token, server = self._token, self._server
        if server is not None:
            with suppress(trio.RunFinishedError):
                token.result().run_sync_soon(server.stop.begin)
        self._thread.join()

    def _descriptors(self) -> Iterator[int]:
        """In a forked child: those that belong to the node."""
        yield from open_files(tuple(os.path.join(self._directory, name) for name in _HELD_FILES))
        yield from (sock.fileno() for sock in self._session_ends)
        if self._server is not None:
            yield from self._server.reactor.descriptors()
            if self._web is not None:
                yield from self._web.descriptors()

    # -- in the node's thread

    def _run(self, config: Config, settings: NodeSettings) -> None:
        first_start = self._token
        try:
            # numpy's setting belongs to this thread. Vectors may hold any value, and that is no reason for a warning.
            with self._awake, _logged(), numpy.errstate(all="ignore"), ExitStack() as stack:
                stack.enter_context(kept_from_children(self._descriptors))
                if self._is_temporary:
                    stack.callback(shutil.rmtree, self._directory, ignore_errors=True)
                while self._run_node(config, settings):
                    config, settings = self._reconfigure()
        except BaseException as error:  # noqa: BLE001 - the node ends here, and the program must learn why
            self._failure = error
            if first_start.done():
                _LOG.error("the node in %s has stopped", config.directory, exc_info=error)
            if not self._token.done():
                self._token.set_exception(_translated(error))

    def _run_node(self, config: Config, settings: NodeSettings) -> bool:
        """Returns whether the node has to start again, because a repair has replaced its store."""
        repair = SelfRepair(config, settings, stops_with_stdin=False)
        with ExitStack() as stack:
            DataDirectory(Path(config.directory)).close()
            server, recorder, web = start(config, settings)
            self._web = web
            if self._is_temporary:
                server.saves_at_stop = False
            stack.callback(server.close)
            if web is not None:
                stack.callback(web.close)
                web.attach(server, recorder)
            repair.watch(None, server)
            instruments = [_LockWhileAwake(self._awake)]
            try:
                trio.run(self._serve, server, recorder, clock=UptimeClock(), instruments=instruments)
            except BaseException:
                server.saves_at_stop = False
                raise
            if not repair.damage or self._is_stopping:
                return False
            server.saves_at_stop = False
            self._token = Future()  # new sessions wait for the next start
        repair.replace_store()
        return True

    async def _serve(self, server: Server, recorder: Recorder) -> None:
        server.reactor.visit_seconds = VISIT_SECONDS
        server.reactor.poll = partial(_poll_unlocked, self._awake, server.reactor.epoll)
        host, port, has_tls = server.listeners.bound_address()
        self.url = f"{'rediss' if has_tls else 'redis'}://{address_text(host, port)}" if port else None
        self._server = server
        self._token.set_result(trio.lowlevel.current_trio_token())
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(server.reactor.run)
                nursery.start_soon(server.timer.run)
                nursery.start_soon(recorder.run)
                if not self._is_stopping:
                    await server.stop_event.wait()
                nursery.cancel_scope.cancel()
        finally:
            self._server = None

    def _adopt(self, sock: socket.socket) -> None:
        if self._server is None:
            sock.close()
        else:
            self._server.reactor.adopt(sock, 0)


def temporary_engine(
    name: str | None, port: int | None, durability: str | None, parameters: Mapping[str, str | int]
) -> Engine:
    """An empty node whose directory ends with it. Raises: DatabaseError."""
    path = tempfile.mkdtemp(prefix="makoredis-")
    try:
        config, settings = configured(path, None, name, port, durability or "memory", parameters)
    except BaseException:
        os.rmdir(path)
        raise
    return Engine(config, settings, lambda: (config, settings), is_temporary=True)


_NOT_NOW: Final = object()


def _read_in_place(server: Server, key: bytes) -> object:
    """A string's value, or None if the key does not exist; anything else if the read has to be a request.

    The conditions are those under which the leader answers a read at once (`Leader.run`): it has its lease, owns the
    key, and the key is neither locked nor written by a pending transaction.
    """
    node, names = server.node, [(0, key)]
    shards = node.shards
    if server.conditions.is_special or node.now() >= shards.roster.tick_due:
        return _NOT_NOW
    replica = shards.replicas.get(ShardId(shards.slots.shard_of(key)))
    leader = None if replica is None else replica.look()
    if leader is None or not leader.in_place.is_free(names, is_exclusive=False) or leader.pending.seen_on(names):
        return _NOT_NOW
    access = Access(leader.space, leader.rng, 0, time.time_ns() // 1_000_000)
    access.is_replica = True  # an expired key is hidden, and left for the node to delete
    value = access.find(key, is_use=True)  # a read from the disk would hold the node's lock, and may fail
    value = value.value() if isinstance(value, Rested) else value
    if value is None or type(value) is bytes:
        server.routes.by_name["GET"].calls += 1
        server.stats.hits += value is not None
        server.stats.misses += value is None
    return value


@contextmanager
def _logged() -> Iterator[None]:
    """Sends the lines of all nodes to the logger `makoredis`, for as long as one of them runs."""
    Console.loggers.append(_log)
    try:
        yield
    finally:
        Console.loggers.remove(_log)


def _log(level: str, text: str) -> None:
    _LOG.log(_LEVELS.get(level, logging.INFO), "%s", text)


def _translated(error: BaseException) -> BaseException:
    """A `DatabaseError` for what the `makoredis` command would report in one line; a defect stays what it is."""
    cause = error
    while isinstance(cause, BaseExceptionGroup):
        cause = cause.exceptions[0]
    if not isinstance(cause, ConfigError | Fatal | OSError):
        return error
    translated = DatabaseError(str(cause))
    translated.__cause__ = cause
    return translated
