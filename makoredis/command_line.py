"""What the command line says is done: a node is started, or all of them."""

import argparse
import gc
import os
import re
import resource
import signal
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from makoredis.admin import examples, first_start, follow, rdb_tool
from makoredis.admin.check_config import describe
from makoredis.admin.container import volume_or
from makoredis.admin.data_path import directory_in_use, expanded
from makoredis.admin.launcher import launch
from makoredis.admin.loading import Loading
from makoredis.admin.ping import ADDRESS_FILE
from makoredis.admin.process import begin_log, go_on_alone, pid_file, stay_on, tell_others, tell_systemd
from makoredis.admin.repair import Repair, advice
from makoredis.admin.survivor import carry_on
from makoredis.admin.web.recorder import Recorder
from makoredis.base import console
from makoredis.base.addresses import address_text
from makoredis.base.config import (
    DEFAULT_DIRECTORY,
    OWN_KEYS,
    SECRET_PARAMETERS,
    ConfigError,
    FileConfig,
    NodeConfig,
    load_config,
    zone_name,
)
from makoredis.base.errors import Fatal
from makoredis.base.ids import NodeId
from makoredis.base.tls import BadTls
from makoredis.cluster.net.messages import PROTOCOL_VERSION
from makoredis.cluster.net.names import wait_for_own_name
from makoredis.cluster.net.own_address import OwnAddress
from makoredis.cluster.node import Node, open_node
from makoredis.cluster.settings import Announced, NodeSettings
from makoredis.consensus.core import ElectionRule
from makoredis.placement.model import Labels
from makoredis.server.config.config import Config
from makoredis.server.config.config_file import understood
from makoredis.server.config.parameters import BadValue, ParameterTable
from makoredis.server.config.redis_conf import RedisConf, is_redis_conf, split_command_line
from makoredis.server.info.cluster import warnings
from makoredis.server.memory.meter import MemoryMeter
from makoredis.server.net.admission import room_for_clients
from makoredis.server.net.listeners import Listeners, Places
from makoredis.server.server import Server
from makoredis.storage.directory import DataDirectory
from makoredis.storage.errors import Damaged
from makoredis.storage.layout import FORMAT_VERSION
from makoredis.version import VERSION, build_kind

if TYPE_CHECKING:
    from makoredis.admin.web.listener import Web

_VERSIONS = f"makoredis {VERSION} (peer protocol {PROTOCOL_VERSION}, disk format {FORMAT_VERSION})"
STDIN = 0
READ_BYTES = 4096


def main(arguments: list[str] | None = None) -> int:
    """Runs what the command line says. Returns the exit status."""
    words = sys.argv[1:] if arguments is None else arguments
    if words[:1] in (["import"], ["export"]):
        return rdb_tool.main(words)
    if words[:1] == ["example"]:
        return examples.main(words[1:])
    if words[:1] == ["follow"]:
        return follow.main(words[1:])
    # As redis-server: whoever closes the terminal stops nothing by it.
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        options, file = _read(words)
        for name in ("repair", "alone"):
            if getattr(options, name) and options.node is None:
                raise ConfigError(f"--{name} needs --node NAME and a configuration file with several nodes")
        if len(file.nodes) > 1 and options.node is None and not options.check_config:
            _refuse_for_all(options)
            return launch(file, Path(options.config))
        node = _pick_node(file, options.node)
        _set_zone(options, file, node)
        _locate_data(options, file, node)
        config = configure(options, file, node)
        settings = with_security(node_settings(file, node, options.durability), file, config)
        if options.check_config:
            print(f"the configuration is valid\n{describe(file, node, config)}", end="")
            return 0
        if options.repair:
            return _repair(Repair(file, node, config.tls.of_tools()), config, settings)
        if options.alone:
            _progress(carry_on(file, node, Path(config.directory)))
        return serve(config, settings, stops_with_stdin=options.stop_with_stdin)
    except Damaged as error:
        print(f"makoredis: {error.place}: {error.what}; {advice(file, options.node)}", file=sys.stderr)
        return 1
    except (ConfigError, Fatal) as error:
        print(f"makoredis: {error}", file=sys.stderr)
        return 1
    except OSError as error:
        print(f"makoredis: {error.strerror}: {error.filename or ''}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        # Ctrl-C while the data is being loaded; later it is a signal that stops the server in order.
        print("makoredis: interrupted before it was ready", file=sys.stderr)
        return 128 + signal.SIGINT


def _read(words: list[str]) -> tuple[argparse.Namespace, FileConfig]:
    """The command line, and the file that it names: one of makoredis (`.yml`) or a redis.conf. Raises: ConfigError."""
    words, lines = split_command_line(words)
    options = _parser().parse_args(words)
    if options.file and options.config:
        raise ConfigError(f"two configuration files given: {options.file} and {options.config}; use one")
    path = options.config = options.config or options.file
    redis_conf = RedisConf()
    file = FileConfig()
    if path is not None and is_redis_conf(path):
        redis_conf.read(path)
    elif path is not None:
        file = load_config(Path(path))
        if len(file.nodes) > 1 and options.node is None and lines:
            raise ConfigError(f"--{lines[0][0].decode()} is for one node; add --node NAME, or set it in {path}")
    for line in lines:
        redis_conf.take(line, "command line")
    options.redis_conf = redis_conf
    for name, value in redis_conf.parameters.items():
        if name not in OWN_KEYS:
            file.parameters[name] = value
        elif getattr(options, name) is None:
            # Redis has its files right there, among them those that makoredis would take over.
            setattr(options, name, value if name != "dir" else os.path.join(value, DEFAULT_DIRECTORY))
    file.parameters = understood(file)
    options.durability = options.durability or redis_conf.durability()
    return options, file


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="makoredis",
        description="A Redis-compatible, durable, serializable database",
        formatter_class=argparse.RawDescriptionHelpFormatter,
        epilog="Redis parameters are accepted as with redis-server, for example --maxmemory 2gb.\n\n"
        "other commands (each has its own --help):\n"
        "  makoredis import FILE.rdb    load a Redis RDB file into a running server\n"
        "  makoredis export FILE.rdb    write all keys to an RDB file\n"
        "  makoredis follow HOST:PORT   copy a running Redis and replicate its writes\n"
        "  makoredis example NAME       print a configuration: single, 3replica or 3shard",
    )
    parser.add_argument("file", nargs="?", metavar="FILE", help="the same as --config")
    parser.add_argument("--config", metavar="FILE", help="YAML configuration file, or a redis.conf")
    parser.add_argument("--node", metavar="NAME", help="the node of the file to run (default: all of them)")
    parser.add_argument("--port", type=int, metavar="N", help="client port (default: 6380)")
    parser.add_argument("--bind", metavar="ADDRESS", help="address to listen on for clients (default: 127.0.0.1)")
    parser.add_argument("--http-port", type=int, metavar="N", help="port for metrics, health checks and the console")
    parser.add_argument("--zone", metavar="NAME", help="where this node runs, such as a rack or an availability zone")
    parser.add_argument("--dir", metavar="D", help="data directory (default: ./makoredis-data)")
    parser.add_argument(
        "--durability",
        type=str.lower,
        choices=("sync", "interval", "memory"),
        help="when a write reaches the disk: before its reply (sync, the default), within a second (interval), "
        "or only at SAVE and shutdown (memory)",
    )
    parser.add_argument(
        "--repair", action="store_true", help="move this node's data aside and fetch it from the other replicas"
    )
    parser.add_argument(
        "--alone", action="store_true", help="continue with only this node's data after a majority is permanently lost"
    )
    parser.add_argument("--stop-with-stdin", action="store_true", help="shut down when standard input closes")
    parser.add_argument("--check-config", action="store_true", help="validate and print the configuration, then exit")
    parser.add_argument("--version", action="version", version=f"{_VERSIONS}, {build_kind()}")
    return parser


def _refuse_for_all(options: argparse.Namespace) -> None:
    """Raises: ConfigError for an option that means one node when all nodes of a file are started."""
    names = ("port", "bind", "http-port", "zone", "dir", "durability")
    given = [name for name in names if getattr(options, name.replace("-", "_")) is not None]
    if given:
        raise ConfigError(f"--{given[0]} is for one node; add --node NAME, or set it in {options.config}")


def configure(options: argparse.Namespace, file: FileConfig, node: NodeConfig) -> Config:
    """The configuration of a node: the file's, with what the command line says instead.

    Raises: ConfigError.
    """
    table = ParameterTable()
    settings = {
        "http-api": "yes" if file.http_api else "no",
        **file.parameters,
        "bind": options.bind or node.host,
        "port": str(node.port if options.port is None else options.port),
        "dir": node.dir,
        "availability-zone": node.zone,
        "durability": options.durability or file.durability,
    }
    if node.tls_port:
        settings["tls-port"] = str(node.tls_port)
    if node.http_port or options.http_port:
        settings["http-port"] = str(options.http_port or node.http_port)
    for name, value in settings.items():
        try:
            table.set_at_start(name, value)
        except KeyError:
            raise ConfigError(f"{file.path}: parameters: there is no parameter '{name}'") from None
        except BadValue as error:
            raise ConfigError(f"{file.path or 'command line'}: {name}: '{value}': {error}") from None
    try:
        config = Config(table)
        config.load_tls()
    except (BadValue, BadTls) as error:
        raise ConfigError(f"{file.path}: parameters: {error}") from None
    if table["http-api"] == "yes" and not table.integer("http-port") and len(file.nodes) < 2:
        raise ConfigError("the HTTP API needs a port: set the node's http_port, or pass --http-port N")
    config.file = options.config
    config.cluster_client_ports = node.cluster_client_port, node.cluster_client_tls_port
    config.users, config.renamed = options.redis_conf.users, options.redis_conf.renamed
    config.stated = [*file.parameters, *options.redis_conf.passed_over]
    if file.path is None:
        first_start.take_place_of_redis(config, options.redis_conf)
    return config


def _set_zone(options: argparse.Namespace, file: FileConfig, node: NodeConfig) -> None:
    """Raises: ConfigError."""
    stated = file.parameters.get("availability-zone", "")
    try:
        node.zone = node.zone or zone_name(stated)
    except ValueError as error:
        raise ConfigError(f"availability-zone: {stated!r} {error}") from None
    try:
        node.zone = node.zone if options.zone is None else zone_name(options.zone)
    except ValueError as error:
        raise ConfigError(f"--zone: {options.zone!r} {error}") from None


def _locate_data(options: argparse.Namespace, file: FileConfig, node: NodeConfig) -> None:
    """Sets `dir` to where the node's data is; of all nodes when a whole file is checked. Raises: ConfigError."""
    node.dir = options.dir or node.dir
    for each in file.nodes if options.node is None and file.nodes else [node]:
        each.dir, each.previous_dir = expanded(each.dir), each.previous_dir and expanded(each.previous_dir)
    if options.dir is None and not options.check_config:
        node.dir = volume_or(directory_in_use(file, node), file)


def _pick_node(file: FileConfig, name: str | None) -> NodeConfig:
    """The node to run; with several and no name, the first (only to check the file)."""
    if name is not None:
        if file.path is None:
            raise ConfigError("--node needs --config FILE")
        return file.node(name)
    return file.nodes[0] if file.nodes else NodeConfig("n1", 1)


def node_settings(file: FileConfig, node: NodeConfig, durability: str | None = None) -> NodeSettings:
    """Which node this is among the others.

    Args:
        durability: what the command line says instead of the file.
    Raises: ConfigError for what one node can do and several cannot.
    """
    announced = Announced(node.announce_host, node.announce_port, node.announce_tls_port)
    if len(file.nodes) < 2 and not node.join and file.shards == 1:
        return NodeSettings(
            id=NodeId(node.id),
            cluster=file.cluster,
            members=(NodeId(node.id),),
            announced=announced,
            labels={NodeId(node.id): _labels(node)},
            replication_factor=file.replication_factor,
            is_synchronous=file.execution == "synchronous",
            log_bytes_per_checkpoint=file.checkpoint_log_bytes,
            disk_free_bytes_min=file.disk_free_bytes_min,
            disk_ballast_bytes=file.disk_ballast_bytes,
        )
    if not file.nodes:
        raise ConfigError(f"{file.path}: shards: {file.shards} needs `nodes`, for example: 'nodes: {{n1: {{id: 1}}}}'")
    if (durability or file.durability) == "memory":
        place = "--durability" if durability else f"{file.path}: durability"
        raise ConfigError(f"{place}: 'memory' is for a single node; use 'interval' or 'sync'")
    if file.first_shards > file.shards:
        raise ConfigError(f"{file.path}: first_shards: {file.first_shards} is more than shards: {file.shards}")
    if file.redirect == "moved" and not file.shows_cluster:
        raise ConfigError(f"{file.path}: redirect: 'moved' needs shows_cluster: true")
    first = [] if node.join else [each for each in file.nodes if not each.join]
    return NodeSettings(
        id=NodeId(node.id),
        cluster=file.cluster,
        members=tuple(sorted(NodeId(each.id) for each in first)),
        witnesses=tuple(sorted(NodeId(each.id) for each in first if each.witness)),
        addresses={NodeId(each.id): each.peer_address for each in file.nodes},
        clients={NodeId(each.id): each.client_address for each in file.nodes},
        cluster_client_ports={NodeId(each.id): each.announced_cluster_client_ports for each in file.nodes},
        announced=announced,
        labels={NodeId(each.id): _labels(each) for each in file.nodes},
        replication_factor=file.replication_factor,
        dead_after_seconds=file.dead_after_ms / 1000,
        leader_region=file.leader_region,
        preferred_leader=NodeId(file.node(file.preferred_leader).id) if file.preferred_leader else None,
        fast_path=file.fast_path,
        region_delay_seconds={pair: ms / 1000 for pair, ms in file.region_delay_ms.items()},
        redirects=file.redirect == "moved",
        shows_cluster=file.shows_cluster,
        max_staleness_seconds=file.max_staleness_ms / 1000,
        max_clock_offset_ms=file.max_clock_offset_ms,
        listen=(node.host, node.peer_port),
        tick_seconds=file.heartbeat_ms / 1000,
        election_ticks=max(4, file.election_ms // file.heartbeat_ms),
        quiesce_seconds=file.quiesce_ms / 1000,
        election_rule=ElectionRule[file.consensus.upper()],
        lease_reads=file.reads == "lease",
        is_synchronous=file.execution == "synchronous",
        shards=file.shards,
        first_shards=file.first_shards,
        spreads_leaders=file.prefer_spread_leaders,
        peer_delay_seconds=file.peer_delay_ms / 1000,
        log_bytes_per_checkpoint=file.checkpoint_log_bytes,
        log_bytes_keep=file.log_keep_bytes,
        disk_free_bytes_min=file.disk_free_bytes_min,
        disk_ballast_bytes=file.disk_ballast_bytes,
    )


def _labels(node: NodeConfig) -> Labels:
    return Labels(node.zone, node.machine, node.region, node.observer)


def with_security(settings: NodeSettings, file: FileConfig, config: Config) -> NodeSettings:
    """The same with what is said there of TLS, and of how nodes know each other."""
    tls_ports = {NodeId(each.id): file.announced_tls_port(each) for each in file.nodes}
    tls = config.tls if config.has_tls_peers else None
    secret = config.table["masterauth"].encode("utf-8", "surrogateescape")
    is_optional = config.table["tls-cluster"] == "optional"
    return replace(settings, tls_ports=tls_ports, tls=tls, is_tls_optional=is_optional, secret=secret)


def _repair(repair: Repair, config: Config, settings: NodeSettings) -> int:
    """Starts the node as one that was never there."""
    repair.check(Path(config.directory))
    repair.remove()
    _progress(f"the other nodes have removed node {settings.id}")
    aside = repair.put_aside(Path(config.directory))
    if aside is not None:
        _progress(f"the old data is in {aside} now; delete it when you no longer need it")
    return serve(config, replace(settings, members=(), witnesses=()), repair.add)


def _listen(config: Config, loading: Loading) -> Listeners:
    """Opens the ports for clients. Raises: ConfigError."""
    plain, with_tls = config.cluster_client_ports
    places = replace(config.places, cluster_client_port=plain, cluster_client_tls_port=with_tls)
    for host in places.hosts:
        wait_for_own_name(host, partial(console.log, "warning"))
    listeners = Listeners(loading, config.table.integer("tcp-backlog"))
    try:
        listeners.move(places)
    except OSError as error:
        ports = " and ".join(str(port) for port in (places.port, places.tls_port, plain, with_tls) if port)
        raise ConfigError(f"cannot listen on {' '.join(places.hosts)} port {ports}: {error.strerror}") from None
    if unix_path := config.table["unixsocket"]:
        try:
            listeners.open_unix(unix_path, int(config.table["unixsocketperm"], 8))
        except OSError as error:
            raise ConfigError(f"cannot listen on {unix_path}: {error.strerror}") from None
    return listeners


def _listen_for_web(config: Config, loading: Loading) -> "Web | None":
    """What serves metrics and health, if it is wanted. Raises: ConfigError."""
    port = config.table.integer("http-port")
    if not port:
        return None
    from makoredis.admin.web.listener import Web  # loading it takes a tenth of a second

    try:
        return Web(config, lambda: loading.progress)
    except OSError as error:
        raise ConfigError(f"cannot listen on {config.table['bind']} port {port}: {error.strerror}") from None


def _listen_for_peers(server: Server, progress: Callable[[str], None]) -> None:
    """Raises: ConfigError."""
    if server.node.settings.listen is None:
        return
    host, port = server.node.settings.listen
    own_address, table = OwnAddress(server.node, server.config.table.values), server.config.table
    own_address.refresh()
    table.joint_hooks.update((name, own_address.refresh) for name in table.values if "-announce-" in name)
    wait_for_own_name(host, progress)
    try:
        server.node.connect(server.reactor)
    except OSError as error:
        raise ConfigError(f"cannot listen for other nodes on {host} port {port}: {error.strerror}") from None


def start(
    config: Config, settings: NodeSettings, before_clients: Callable[[], None] | None = None
) -> tuple[Server, "Web | None"]:
    """Listens, then loads the data while `Loading` answers. It changes no setting of the process, and after an error
    it holds no port and no directory, because the library calls it too.

    Raises: ConfigError, Fatal.
    """
    directory, loading = Path(config.directory), Loading(config)
    listeners = _listen(config, loading)
    with ExitStack() as undo:
        undo.callback(listeners.move, Places((), 0))
        undo.callback(listeners.close_unix)
        web = _listen_for_web(config, loading)
        if web is not None:
            undo.callback(web.close)
        with loading:
            first_start.load_redis_files(config, settings, loading.report)
            memory = MemoryMeter()
            node = open_node(directory, config.durability, config.databases, config.data, loading.report, settings)
            undo.callback(node.close, saves=False)
            server = Server(config, node, memory)
            _listen_for_peers(server, loading.report)
            if before_clients is not None:
                before_clients()
        undo.pop_all()
    server.listeners.take_over(listeners)
    loading.hand_over(server.reactor.doors)
    return server, web


def _start(
    config: Config, settings: NodeSettings, before_clients: Callable[[], None] | None
) -> tuple[Server, "Web | None"]:
    """`start`, for a node that has the process to itself."""

    def loaded() -> None:
        if before_clients is not None:
            before_clients()
        _tame_collector()

    # A second process is refused before it can replace the first one's Unix socket.
    DataDirectory(Path(config.directory)).close()
    if address_file := os.environ.get(ADDRESS_FILE):
        tell_others(address_file, "")  # a restarted container is not healthy before it has loaded its data
    _tame_collector()  # loading makes no cycles either, and each full collection would go over all that is loaded
    server, web = start(config, settings, loaded)
    if address_file:
        host, port, has_tls = server.listeners.bound_address()
        tell_others(address_file, f"{host} {port} {'tls' if has_tls else 'plain'}\n")
    return server, web


def serve(
    config: Config,
    settings: NodeSettings,
    before_clients: Callable[[], None] | None = None,
    *,
    stops_with_stdin: bool = False,
) -> int:
    """Opens the data, recovers, and serves until told to stop.

    Args:
        before_clients: called when the data directory is there and the ports are taken.
        stops_with_stdin: the end of standard input is an order to stop.
    """
    started = time.monotonic()
    has_supervisor = stops_with_stdin or "NOTIFY_SOCKET" in os.environ
    is_ready = go_on_alone() if config.table["daemonize"] == "yes" and not has_supervisor else _nothing
    begin_log(config)
    _raise_open_files(config)
    server, web = _start(config, settings, before_clients)
    addresses = ", ".join(_addresses(config, server))
    banner = (
        f"makoredis {VERSION}: ready on {addresses}; data in {config.directory}; durability {config.durability}; "
        f"{_recovered(server.node, time.monotonic() - started)}"
    )
    recorder = Recorder(server)
    if web is not None:
        web.attach(server, recorder)
        banner += f"; watch it on http://{web.address}/"
    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")  # numpy's, once it is loaded: other processors are for others
    stay_on(config.table["server_cpulist"])

    def announce() -> None:
        for text in (*warnings(server), *_unexpanded_secrets(config)):
            console.log("warning", text)
        console.announce(banner)
        tell_systemd("READY=1")
        is_ready()

    try:
        with pid_file(config.table["pidfile"]):
            trio.run(_run, server, recorder, announce, stops_with_stdin)
    except BaseExceptionGroup as group:
        fatal, rest = group.split(Fatal)
        if fatal is None or rest is not None:
            raise
        # The node stops with one line, not with a trace: what is wrong is outside of the program.
        error = _first(fatal)
        console.log("error", f"this node stops: {error}")
        raise error from None
    finally:
        if web is not None:
            web.close()
    server.close()
    console.log("info", "stopped")
    return 0


def _recovered(node: Node, seconds: float) -> str:
    """What the start found. A replica applies its log only once a leader commits it, so it cannot count its keys."""
    keys = sum(database.size for space in node.spaces() for database in space.by_id)
    log_bytes = node.keepers.log_bytes()
    if not node.is_replicated or not log_bytes:
        return f"{keys:,} keys recovered in {seconds:.2f} s"
    size = f"{log_bytes:,} bytes" if log_bytes < 100_000 else f"{log_bytes / 1e6:.1f} MB"
    checkpoint = f"a checkpoint of {keys:,} keys and " if keys else ""
    return f"{checkpoint}{size} of log recovered in {seconds:.2f} s; the log is applied once there is a leader"


def _unexpanded_secrets(config: Config) -> Iterator[str]:
    """A secret that is exactly `${NAME}` is taken as it stands, which is rarely what was meant."""
    for name in SECRET_PARAMETERS:
        if re.fullmatch(r"\$\{\w+\}", config.table[name]):
            yield f"{name} is taken literally; to read it from the environment, write `{name}: {{env: NAME}}`"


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
        _progress(f"maxclients is {possible}, because the system allows only {allowed} open files")


def _first(group: BaseExceptionGroup[Fatal]) -> Fatal:
    """One of the errors that several tasks ended with."""
    error: BaseException = group
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    assert isinstance(error, Fatal)
    return error


def _tame_collector() -> None:
    """What was loaded stays: it need not be looked through again. Requests make no cycles, so that young collections
    may be rare (every 0.1 s at full load instead of every millisecond)."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(100_000, 50, 100)


def _nothing() -> None:
    """Nobody waits for this process to be ready."""


def _progress(text: str) -> None:
    console.log("info", text)


async def _run(server: Server, recorder: Recorder, announce: Callable[[], None], stops_with_stdin: bool) -> None:
    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
        # Only now does a signal stop the server in order, so only now is it ready.
        announce()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(server.reactor.run)
            nursery.start_soon(server.timer.run)
            nursery.start_soon(recorder.run)
            nursery.start_soon(_stop_on_signal, server, signals)
            if stops_with_stdin:
                nursery.start_soon(_stop_with_stdin, server)
            await server.stop_event.wait()
            tell_systemd("STOPPING=1")
            nursery.cancel_scope.cancel()


async def _stop_on_signal(server: Server, signals: AsyncIterator[int]) -> None:
    async for number in signals:
        console.log("info", f"{signal.Signals(number).name}: stopping")
        server.stop_event.set()


async def _stop_with_stdin(server: Server) -> None:
    """Whoever started this node has its standard input, and is gone when that ends: killed, for example."""
    await trio.lowlevel.wait_readable(STDIN)
    while os.read(STDIN, READ_BYTES):
        await trio.lowlevel.wait_readable(STDIN)
    console.log("info", "standard input closed: stopping")
    server.stop_event.set()
