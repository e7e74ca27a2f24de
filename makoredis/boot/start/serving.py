"""Runs one node: opens its ports and its data, serves, and stops in order."""

import gc
import os
import re
import resource
import signal
import socket
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from copy import copy
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryFile
from typing import TYPE_CHECKING

import trio

from makoredis.base import console
from makoredis.base.addresses import address_text
from makoredis.base.config import SECRET_PARAMETERS, ConfigError
from makoredis.base.errors import Fatal
from makoredis.base.ids import DATABASES_MAX
from makoredis.base.ports import parameter_ports
from makoredis.base.record import record
from makoredis.base.uptime import monotonic
from makoredis.boot.ping import ADDRESS_FILE
from makoredis.boot.setup import first_start
from makoredis.boot.setup.decision import settings_to_open
from makoredis.boot.start import collector
from makoredis.boot.start.loading import Loading
from makoredis.boot.start.log_starts import hear_log_starts
from makoredis.boot.start.old_level import raise_old_level
from makoredis.boot.start.peer_calls import READ_BYTES, STDIN
from makoredis.boot.start.process import begin_log, go_on_alone, pid_file, stay_on, tell_others, tell_systemd, to_null
from makoredis.cluster.log.budget import budget_for
from makoredis.cluster.net.names import wait_for_own_name
from makoredis.cluster.node import Clients, Node, open_node
from makoredis.cluster.settings import NodeSettings
from makoredis.health.recorder import Recorder
from makoredis.server.commands.admin import save_at_stop
from makoredis.server.config.config import Config
from makoredis.server.config.places import Places
from makoredis.server.memory.meter import release_free_pages, use_one_arena
from makoredis.server.net.admission import room_for_clients
from makoredis.server.net.listeners import Listeners
from makoredis.server.server import Server
from makoredis.server.settings.local import has_cold_values, stored_maxmemory
from makoredis.storage.directory import DataDirectory
from makoredis.storage.disk import Durability
from makoredis.storage.engine import WRITE_BUFFER_BYTES
from makoredis.version import VERSION, build_warning

if TYPE_CHECKING:
    from makoredis.web.listener import Web


@record
class Supervision:
    """What a worker has of its supervisor (`workers`)."""

    channel: socket.socket
    """Becomes a session that needs no password."""
    workers: int
    """How many share the client port; 0: this one does not."""
    is_daemon: bool
    stop_all: Callable[[], None]
    """Has the supervisor stop all workers."""


def listen_for_clients(config: Config, loading: Loading) -> Listeners:
    """Opens the ports for clients. Raises: ConfigError."""
    places = config.places
    for host in places.hosts:
        wait_for_own_name(host, partial(console.log, "warning"))
    listeners = Listeners(loading, config.table.integer("tcp-backlog"))
    try:
        listeners.move(places)
    except OSError as error:
        others = (port for pair in places.others.values() for port in pair)
        ports = " and ".join(str(port) for port in (places.port, places.tls_port, *others) if port)
        raise ConfigError(f"cannot listen on {' '.join(places.hosts)} port {ports}: {error.strerror}") from None
    if unix_path := config.table["unixsocket"]:
        try:
            listeners.open_unix(unix_path, int(config.table["unixsocketperm"], 8))
        except OSError as error:
            raise ConfigError(f"cannot listen on {unix_path}: {error.strerror}") from None
    return listeners


@contextmanager
def holding_ports(config: Config, info: str = "") -> Iterator[None]:
    """Answers `-LOADING` on the client ports of a node that cannot start yet. Raises: ConfigError.

    Args:
        info: more lines for INFO.
    """
    config, inherited = copy(config), config.places.inherited
    if inherited is not None:  # a worker needs them again
        config.places = replace(config.places, inherited={at: each.dup() for at, each in inherited.items()})
    loading = Loading(config)
    loading.info = info
    listeners = listen_for_clients(config, loading)
    try:
        with loading:
            yield
    finally:
        listeners.close_unix()
        listeners.move(Places((), 0))
        loading.hang_up()


def _listen_for_web(config: Config, loading: Loading) -> "Web | None":
    """What serves metrics and health, if it is wanted. Raises: ConfigError."""
    port = config.table.integer("http-port")
    if not port:
        return None
    from makoredis.web.listener import Web  # loading it takes a tenth of a second

    try:
        return Web(config, lambda: loading.progress)
    except OSError as error:
        raise ConfigError(f"cannot listen on {config.table['bind']} port {port}: {error.strerror}") from None


def _listen_for_peers(server: Server, progress: Callable[[str], None]) -> None:
    """Raises: ConfigError."""
    if server.node.settings.listen is None:
        return
    host, port = server.node.settings.listen
    wait_for_own_name(host, progress)
    try:
        server.connect()
    except OSError as error:
        raise ConfigError(f"cannot listen for other nodes on {host} port {port}: {error.strerror}") from None


def start(
    config: Config,
    settings: NodeSettings,
    before_clients: Callable[[Server], None] | None = None,
    *,
    stops_with_stdin: bool = False,
) -> tuple[Server, Recorder, "Web | None"]:
    """Listens, then loads the data while `Loading` answers. It changes no setting of the process, and after an error
    it holds no port and no directory, because the library calls it too.

    Raises: ConfigError, Fatal, Stopped.
    """
    directory, loading = Path(config.directory), Loading(config)
    settings = settings_to_open(directory, settings)
    listeners = listen_for_clients(config, loading)

    def load(clients: Clients) -> Node:
        sized = replace(settings, write_buffer_bytes=_write_buffer_bytes(config))
        hear = None if settings.listen is None else partial(hear_log_starts, settings)
        node = open_node(
            directory, config.durability, config.databases, config.data, loading.report, sized, clients, hear
        )
        undo.callback(node.close, saves=False)
        return node

    with ExitStack() as undo:
        undo.callback(listeners.move, Places((), 0))
        undo.callback(listeners.close_unix)
        web = _listen_for_web(config, loading)
        if web is not None:
            undo.callback(web.close)
        with loading:
            if settings.members:  # a node that joins gets its data from the cluster
                first_start.load_redis_files(config, settings, loading.report, start)
            raise_old_level(config, settings, loading.report, stops_with_stdin=stops_with_stdin)
            server = Server(config, load, Recorder)
            _listen_for_peers(server, loading.report)
            if before_clients is not None:
                before_clients(server)
        undo.pop_all()
    server.listeners.take_over(listeners)
    _open_sentinel_ports(server)
    loading.hand_over(server.reactor.doors)
    assert isinstance(server.reporter, Recorder)
    return server, server.reporter, web


def _open_sentinel_ports(server: Server) -> None:
    """They open behind the load, so that clients ask the next Sentinel meanwhile. Raises: ConfigError."""
    ports = parameter_ports(server.config.table.__getitem__)
    try:
        server.listeners.move(server.listeners.places.with_others(ports))
    except OSError as error:
        server.close()
        named = " and ".join(str(port) for pair in ports.values() for port in pair if port)
        raise ConfigError(f"cannot listen on the Sentinel port {named}: {error.strerror}") from None


def _write_buffer_bytes(config: Config) -> int:
    """LevelDB holds a size that it is opened with exactly; `Reclaimer` can only flush once in a tick."""
    limit = stored_maxmemory(Path(config.directory)) or config.maxmemory_bytes
    budget = budget_for(limit, 0, 1, has_cold=True)
    return min(budget.buffer_bytes, WRITE_BUFFER_BYTES) if config.data.cold_values else WRITE_BUFFER_BYTES


def _start(
    config: Config, settings: NodeSettings, before_clients: Callable[[Server], None] | None, *, stops_with_stdin: bool
) -> tuple[Server, Recorder, "Web | None"]:
    """`start`, for a node that has the process to itself."""

    def loaded(server: Server) -> None:
        if before_clients is not None:
            before_clients(server)
        gc.freeze()  # what was loaded stays
        release_free_pages()

    # A second process is refused before it can replace the first one's Unix socket.
    DataDirectory(Path(config.directory)).close()
    if address_file := os.environ.get(ADDRESS_FILE):
        tell_others(address_file, "")  # a restarted container is not healthy before it has loaded its data
    collector.tame()
    server, recorder, web = start(config, settings, loaded, stops_with_stdin=stops_with_stdin)
    collections = collector.Collector()
    server.reclaimer.collect_garbage, server.reclaimer.collect_young = collections.collect, collections.tick
    if address_file:
        host, port, has_tls = server.listeners.bound_address()
        tell_others(address_file, f"{host or config.table['unixsocket']} {port} {'tls' if has_tls else 'plain'}\n")
    return server, recorder, web


def serve(
    config: Config,
    settings: NodeSettings,
    before_clients: Callable[[Server], None] | None = None,
    *,
    stops_with_stdin: bool = False,
    supervision: Supervision | None = None,
) -> int:
    """Opens the data, recovers, and serves until told to stop.

    Args:
        before_clients: called when the data directory is there and the ports are taken.
        stops_with_stdin: the end of standard input is an order to stop.
    """
    started = monotonic()
    has_supervisor = stops_with_stdin or "NOTIFY_SOCKET" in os.environ
    is_ready = go_on_alone() if config.table["daemonize"] == "yes" and not has_supervisor else lambda: None
    begin_log(config)
    _raise_open_files(config)
    if config.data.cold_values or has_cold_values(Path(config.directory)):
        use_one_arena()
    if supervision is not None:
        config.places = replace(config.places, workers=supervision.workers)
    server, recorder, web = _start(config, settings, before_clients, stops_with_stdin=stops_with_stdin)
    addresses = ", ".join(_addresses(config, server))
    recovered = _recovered(server.node, monotonic() - started)
    durability = server.node.effective_durability().value
    banner = f"makoredis {VERSION}: ready on {addresses}; data in {config.directory}; durability {durability}"
    banner += f"; {recovered}{build_warning()}"
    if web is not None:
        web.attach(server, recorder)
        banner += f"; watch it on http://{web.address}/"
    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")  # numpy's, once it is loaded: other processors are for others
    stay_on(config.table["server_cpulist"])

    def announce() -> None:
        for text in (*_config_warnings(config), *_dump_warnings(server)):
            console.log("warning", text)
        if supervision is None:
            console.announce(banner)
        else:  # the supervisor says when all are ready
            console.log("info", f"node {settings.id} has started: {recovered}")
            if supervision.is_daemon:
                to_null(1, 2)
            server.reactor.adopt(supervision.channel, 0)
            server.stop.stop_siblings = supervision.stop_all
        tell_systemd("READY=1")
        is_ready()

    try:
        with pid_file(config.table["pidfile"]):
            trio.run(_run, server, recorder, announce, stops_with_stdin)
    except BaseExceptionGroup as group:
        if group.split(Fatal)[1] is not None:
            raise
        # The node stops with one line, not with a trace: what is wrong is outside of the program.
        error: BaseException = group
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        console.log("error", f"this node stops: {error}")
        raise error from error.__cause__
    finally:
        if web is not None:
            web.close()
    server.close()
    console.log("info", "stopped")
    return 0


def _recovered(node: Node, seconds: float) -> str:
    """What the start found. A replica applies the end of its log only once a leader commits it."""
    keys = sum(space.key_count() for space in node.spaces())
    log_bytes = node.keepers.log_bytes()
    if not node.is_replicated or not log_bytes:
        return f"{keys:,} keys recovered in {seconds:.2f} s"
    size = f"{log_bytes:,} bytes" if log_bytes < 100_000 else f"{log_bytes / 1e6:.1f} MB"
    checkpoint = f"{keys:,} keys and " if keys else ""
    return f"{checkpoint}{size} of log recovered in {seconds:.2f} s; its end is applied once there is a leader"


def _config_warnings(config: Config) -> Iterator[str]:
    """Yields what is accepted but rarely meant, such as a secret that is exactly `${NAME}`."""
    if config.databases > DATABASES_MAX:
        yield f"databases from {DATABASES_MAX} on are refused; keys that an earlier release has put there are not kept"
    for name in SECRET_PARAMETERS:
        if re.fullmatch(r"\$\{\w+\}", config.table[name]):
            yield f"{name} is taken literally; to read it from the environment, write `{name}: {{env: NAME}}`"


def _dump_warnings(server: Server) -> Iterator[str]:
    """Yields why the `save` points will write no dump. The first of them may be an hour away."""
    config, name, shards = server.config, server.config.table["dbfilename"], server.node.shards
    directory, remedy = config.redis_directory, "back up with makoctl backup"
    if not config.table["save"]:
        return
    if directory is None:
        yield f"`save` writes checkpoints, but no {name}: that takes one process and no YAML file; {remedy}"
    elif server.node.is_member() and not all(map(shards.holds, shards.slots.shards)):
        yield f"`save` cannot write {name} while this node does not have all shards; {remedy}"
    elif (directory / name).is_dir():
        yield f"`save` cannot write {directory / name}: it is a directory"
    else:
        try:
            TemporaryFile(dir=directory).close()
        except OSError as error:
            yield f"`save` cannot write {directory / name}: {error.strerror}; the data in {config.directory} is safe"


def _addresses(config: Config, server: Server) -> Iterator[str]:
    """Where clients get in, as the banner says it."""
    for host, port, has_tls in server.listeners.bound():
        yield f"{address_text(host, port)}{' (TLS)' if has_tls else ''}"
    if config.table["unixsocket"]:
        yield config.table["unixsocket"]


def _raise_open_files(config: Config) -> None:
    """Makes room for `maxclients` connections, or lowers that to what the system allows, as Redis does."""
    possible = room_for_clients(config.maxclients)
    if possible < config.maxclients:
        config.maxclients = possible
        config.table.set_at_start("maxclients", str(possible))
        allowed = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        console.log("info", f"maxclients is {possible}, because the system allows only {allowed} open files")


async def _run(server: Server, recorder: Recorder, announce: Callable[[], None], stops_with_stdin: bool) -> None:
    for number in (signal.SIGINT, signal.SIGTERM) if server.node.durability is Durability.MEMORY else ():
        signal.signal(number, signal.SIG_IGN)  # trio restores this, so no further signal ends the last checkpoint
    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, partial(_note_signal, server, signal.getsignal(number)))
        # Only now does a signal stop the server in order, so only now is it ready.
        announce()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(server.reactor.run)
            nursery.start_soon(server.timer.run)
            nursery.start_soon(recorder.run)
            nursery.start_soon(_stop_on_signal, server, signals, stops_with_stdin)
            if stops_with_stdin:
                nursery.start_soon(_stop_with_stdin, server)
            await server.stop_event.wait()
            if not server.node.repairs.is_removed:  # that process goes on, and systemd would end it
                tell_systemd("STOPPING=1")
            nursery.cancel_scope.cancel()


def _note_signal(server: Server, trio_handler: object, number: int, frame: object) -> None:
    """Has a long script end, which would keep `_stop_on_signal` from running."""
    server.scripting.is_signalled = True
    assert callable(trio_handler)
    trio_handler(number, frame)


async def _stop_on_signal(server: Server, signals: AsyncIterator[int], has_parent: bool) -> None:
    """A second signal stops at once, unless a parent may have passed on the first: systemd signals both processes."""
    is_repeated = False
    async for number in signals:
        console.log("info", f"{signal.Signals(number).name}: stopping")
        save = save_at_stop(server, []) if server.node.durability is Durability.MEMORY else None
        server.stop.begin(save, at_once=is_repeated and server.stop.has_begun and not has_parent)
        is_repeated = True


async def wait_for_end_of_stdin() -> None:
    """Returns when standard input closes, for example because the parent process was killed."""
    with suppress(PermissionError):  # epoll refuses a file and /dev/null, whose end is there at once
        await trio.lowlevel.wait_readable(STDIN)
        while os.read(STDIN, READ_BYTES):
            await trio.lowlevel.wait_readable(STDIN)
    console.log("info", "standard input closed: stopping")


async def _stop_with_stdin(server: Server) -> None:
    await wait_for_end_of_stdin()
    server.stop.begin()
