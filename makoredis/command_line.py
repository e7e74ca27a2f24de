"""What the command line says is done: a node is started, or all of them."""

import argparse
import os
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from functools import partial
from importlib import import_module
from pathlib import Path

from makoredis.base import console
from makoredis.base.addresses import Address
from makoredis.base.config import (
    OWN_KEYS,
    ConfigError,
    FileConfig,
    NodeConfig,
    checked_key,
    load_config,
    zone_name,
)
from makoredis.base.errors import Fatal
from makoredis.base.ids import NodeId
from makoredis.base.levels import LEVEL_MAX
from makoredis.base.record import record
from makoredis.boot.damage.self_repair import DAMAGE_VARIABLE, SelfRepair, restart
from makoredis.boot.join.joining import NEEDS_FACTOR, Joiner, read_seeds
from makoredis.boot.join.lookout import Lookout
from makoredis.boot.join.repair import Repair, advice, check_room, recorded
from makoredis.boot.offline.survivor import carry_on
from makoredis.boot.processes import workers
from makoredis.boot.processes.launcher import launch
from makoredis.boot.processes.worker_setup import WORKERS_MAX
from makoredis.boot.setup.data_path import (
    directory_in_use,
    expanded,
    is_beside_redis_files,
    own_directory,
    volume_or,
    within_redis_dir,
)
from makoredis.boot.setup.decision import Content, Outcome, Peers, Refusal, Request, content_of, decide, withdrawal
from makoredis.boot.setup.first_start import mark_append_only_file, names_files
from makoredis.boot.setup.member import Member, configured, describes_cluster, founder, inherit
from makoredis.boot.setup.settings import configure, labels_of
from makoredis.boot.start.check_config import describe
from makoredis.boot.start.peer_calls import Stopped
from makoredis.boot.start.serving import holding_ports, serve
from makoredis.cluster.net.messages import PROTOCOL_VERSION
from makoredis.cluster.settings import NodeSettings
from makoredis.server.config.config import Config
from makoredis.server.config.config_file import understood
from makoredis.server.config.redis_conf import RedisConf, is_redis_conf, split_command_line
from makoredis.server.server import Server
from makoredis.storage.bad_sectors import zero_unreadable_pages
from makoredis.storage.directory import MEMBER_FILE, Intent, keeping_owner, read_intent, worker_directories
from makoredis.storage.errors import Damaged
from makoredis.storage.layout import FORMAT_VERSION
from makoredis.version import VERSION, build_kind, build_warning

_VERSIONS = (
    f"makoredis {VERSION} (peer protocol {PROTOCOL_VERSION}, disk format {FORMAT_VERSION}, feature level {LEVEL_MAX})"
)
_NODE_KEYS = ("zone", "region", "machine", "announce-host", "peer-port")

_Prepared = tuple[Config, NodeSettings, Member | None]
"""What a node runs with, and the member that a standalone node becomes for its workers."""


@record
class _Start:
    """The inputs of one node's start."""

    options: argparse.Namespace
    file: FileConfig
    node: NodeConfig
    directory: Path

    @property
    def peers(self) -> Peers:
        if self.options.join:
            return Peers.JOIN
        return Peers.LISTED if describes_cluster(self.file, self.node) else Peers.NONE

    def joiner(self) -> Joiner:
        """Raises: ConfigError."""
        return Joiner(self.options, self.file, self.node)


_TOOLS = {
    "demo": "makoredis.admin.demo",
    "example": "makoredis.admin.examples",
    "export": "makoredis.admin.tools.rdb_tool",
    "follow": "makoredis.admin.tools.follow",
    "import": "makoredis.admin.tools.rdb_tool",
    "init": "makoredis.admin.init.command",
    "restart": "makoredis.admin.init.restart",
    "salvage": "makoredis.boot.offline.salvage",
}
"""The module of each subcommand. It is imported only for that, which saves a server memory."""


def main(arguments: list[str] | None = None) -> int:
    """Runs what the command line says. Returns the exit status."""
    words = sys.argv[1:] if arguments is None else arguments
    if words and words[0] in _TOOLS:
        status: int = import_module(_TOOLS[words[0]]).main(words if words[0] in ("import", "export") else words[1:])
        return status
    # As redis-server: whoever closes the terminal stops nothing by it.
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    zero_unreadable_pages()
    if arguments is None:  # this process is the server, whose first line may come long before it is ready
        console.Console.first_remark = build_warning()
    if os.getpid() == 1:  # it gets no signal that it has no handler for, so it could not be stopped while it loads
        signal.signal(signal.SIGTERM, lambda number, frame: os._exit(128 + number))
    try:
        options, file = _read(words)
        if len(file.nodes) > 1 and options.node is None and not options.check_config:
            _refuse_for_all(options)
            return launch(file, Path(options.config), stops_with_stdin=options.stop_with_stdin)
        return _run_node(words, options, file)
    except Damaged as error:
        is_member = any(each.joinpath(MEMBER_FILE).exists() for each in Path(error.place).parents)
        remedy = advice(file, options.node, is_member, options.dir)
        print(f"makoredis: {error.place}: {error.what}; {remedy}", file=sys.stderr)
        return 1
    except (ConfigError, Fatal) as error:
        print(f"makoredis: {error}", file=sys.stderr)
        return 1
    except OSError as error:
        print(f"makoredis: {error.strerror}: {error.filename or ''}", file=sys.stderr)
        return 1
    except Stopped as cause:
        console.log("info", f"{cause}: stopped")
        return 0
    except KeyboardInterrupt:
        # Ctrl-C while the data is being loaded; later it is a signal that stops the server in order.
        print("makoredis: interrupted before it was ready", file=sys.stderr)
        return 128 + signal.SIGINT


def _run_node(words: list[str], options: argparse.Namespace, file: FileConfig) -> int:
    """Runs one node, or its workers. Raises: ConfigError, Fatal, OSError."""
    node = _pick_node(file, options.node)
    in_file = {NodeId(each.id): labels_of(each) for each in file.nodes}
    _override(options, file, node)
    _locate_data(options, file, node)
    given_dir = node.dir
    _choose_own_directory(options, file, node, claims=False)
    _check_recovery(options)
    workers.check_no_save_points(configure(options, file, node), options.workers)
    if options.check_config:
        read_seeds(options.join or ())
        placeholder = founder(file, node, node.host, node.peer_port) if options.join or options.workers else None
        config, _ = configured(options, file, node, placeholder)
        print(f"the configuration is valid\n{describe(file, node, config)}", end="")
        return 0
    node.dir = given_dir
    _choose_own_directory(options, file, node, claims=True)  # only now, so that a refused start writes nothing
    directory = Path(configure(options, file, node).directory)
    damage = os.environ.pop(DAMAGE_VARIABLE, "")
    count = options.workers = workers.worker_count(directory, options.workers)  # before a repair moves them
    with keeping_owner(directory):
        with _stopped_by_sigterm():
            start = _Start(options, file, node, directory)
            outcome = _decide(start, damage)
            is_new_repair = options.repair and not damage and read_intent(directory) is not Intent.REPAIR
            with recorded(directory) if is_new_repair else nullcontext():
                config, settings, first = _PREPARATIONS[outcome](start)
        if describes_cluster(file, node):
            settings = replace(settings, first_labels=in_file, founds_with_majority=options.found_with_majority)
        # With more members the file has all addresses, and no node can found a cluster alone.
        seeds = read_seeds(options.join or ()) if len(settings.members) < 2 else None
        before_clients = partial(_before_clients, seeds, first, options.redis_conf)
        if count > 1 or worker_directories(directory):
            supervisor = workers.Workers(config, settings, count)
            return supervisor.run(before_clients, stops_with_stdin=options.stop_with_stdin)
        self_repair = SelfRepair(config, settings, stops_with_stdin=options.stop_with_stdin)
        status = self_repair.run(damage if outcome is Outcome.REPORT else "", serve, before_clients)
        if self_repair.damage:
            restart(words, self_repair.damage)
        return status


def _decide(start: _Start, damage: str) -> Outcome:
    """Gathers the facts for `decide`, and changes nothing. Raises: ConfigError, Fatal, OSError."""
    options, directory, peers = start.options, start.directory, start.peers
    typed = Request.ALONE if options.alone else Request.REPAIR if options.repair else Request.NONE
    request = Request.DAMAGE if damage else typed  # the previous process has carried the options out
    joiner, intent = start.joiner() if options.join else None, read_intent(directory)
    outcome = decide(intent, request, peers, content_of(directory))
    if joiner and outcome in (Outcome.RESUME, Outcome.REPORT) and joiner.was_removed():
        outcome = decide(intent, request, peers, Content.REMOVED)
    if isinstance(outcome, Refusal):
        raise outcome.error(directory)
    if intent is Intent.REPAIR:
        console.log("warning", f"resuming an interrupted --repair; {withdrawal(directory)} instead, and restart")
    return outcome


def _continue_alone(start: _Start) -> _Prepared:
    console.log("info", carry_on(start.file, start.node, start.directory))
    return _use_directory(start)


def _join(start: _Start) -> _Prepared:
    return _use_directory(start, start.joiner().join(sets_aside=False))


def _repair(start: _Start) -> _Prepared:
    """Asks the planner. If none knows the directory, that is a new fact for the decision."""
    if _is_repaired_by_planner(start.options, start.file, start.node, start.directory):
        return _use_directory(start)
    outcome = decide(Intent.REPAIR, Request.REPAIR, start.peers, Content.OTHER)
    assert isinstance(outcome, Outcome)
    return _PREPARATIONS[outcome](start)


def _replace(start: _Start) -> _Prepared:
    """Moves the whole directory aside. With a file and with `--join`, that happens in `repair.give_up`."""
    if start.peers is Peers.JOIN:
        if read_intent(start.directory) is Intent.REPAIR:  # a removed node may get less data than it had
            check_room(start.directory)
        inherit(start.options, start.file, start.node, start.directory)
        return _use_directory(start, start.joiner().join(sets_aside=True))
    config, settings, first = _use_directory(start)
    with holding_ports(config):
        Repair(start.file, start.node, config.tls.of_tools()).replace(start.directory)
    return config, settings, first


def _use_directory(start: _Start, joined: Member | None = None) -> _Prepared:
    """Derives the settings from the directory as it is, and changes nothing."""
    options, file, node, directory = start.options, start.file, start.node, start.directory
    has_workers = options.workers > 1 or worker_directories(directory)
    first = workers.prepare_first_worker(options, file, node) if has_workers and joined is None else None
    config, settings = configured(options, file, node, joined or first)
    if options.workers > 1 and not settings.replication_factor:
        raise ConfigError(NEEDS_FACTOR)
    if options.observer and settings.members:
        raise ConfigError("--observer is for a node that joins; add --join HOST:PORT")
    return config, settings, first


_PREPARATIONS: dict[Outcome, Callable[[_Start], _Prepared]] = {
    Outcome.FOUND: _use_directory,
    Outcome.JOIN: _join,
    Outcome.RESUME: _use_directory,
    Outcome.REJOIN: _use_directory,
    Outcome.REPORT: _use_directory,
    Outcome.REPAIR: _repair,
    Outcome.REPLACE: _replace,
    Outcome.ALONE: _continue_alone,
}
"""Each function carries its outcome out, up to the opening of the store. Raises: ConfigError, Fatal, OSError."""


@contextmanager
def _stopped_by_sigterm() -> Iterator[None]:
    """For a wait that can end at any point. Raises: Stopped."""

    def stop(number: int, frame: object) -> None:
        raise Stopped("SIGTERM")

    before = signal.signal(signal.SIGTERM, stop)
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, before)


def _before_clients(seeds: list[Address] | None, first: Member | None, conf: RedisConf, server: Server) -> None:
    mark_append_only_file(server.config, conf)
    if seeds is not None:
        server.polls.add(Lookout(server.node, server.config, seeds).poll)
    if first is not None:
        workers.record_first_worker(first, server.node)


def _check_recovery(options: argparse.Namespace) -> None:
    """Raises: ConfigError."""
    if options.alone and (options.join or options.repair):
        raise ConfigError("--alone continues without the other nodes; leave out --join and --repair")
    if options.found_with_majority and (options.node is None or options.join or options.repair or options.alone):
        raise ConfigError("--found-with-majority needs --node NAME, and excludes --join, --repair and --alone")
    if options.repair and options.node is None and not options.join:
        raise ConfigError("--repair needs --node NAME and a configuration file with several nodes, or --join HOST:PORT")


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
    said = {"tls-port": "0", "unixsocket": "", **redis_conf.parameters}
    if options.port is None and (said.get("port"), said["tls-port"], said["unixsocket"]) == ("0", "0", ""):
        raise ConfigError(f"{path}: with port 0, this server listens nowhere; set a port, a tls-port or a unixsocket")
    options.redis_conf = redis_conf
    options.names_data = is_beside_redis_files(Path(options.dir or ""))
    for name, value in redis_conf.parameters.items():
        if name not in OWN_KEYS:
            file.parameters[name] = value
        elif getattr(options, name) is None:
            setattr(options, name, value if name != "dir" else within_redis_dir(value))
    file.parameters = understood(file)
    return options, file


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(  # as with redis-server, a later option overrides an earlier one
        prog="makoredis",
        description="A Redis-compatible, durable, serializable database",
        formatter_class=argparse.RawDescriptionHelpFormatter,
        epilog="Redis parameters are accepted as with redis-server, for example --maxmemory 2gb.\n\n"
        "other commands (each has its own --help):\n"
        "  makoredis init --hosts A,B,C write the files of a secure cluster\n"
        "  makoredis restart            restart or upgrade that cluster, one node at a time\n"
        "  makoredis demo               run a throw-away cluster on this machine\n"
        "  makoredis import FILE.rdb    load a Redis RDB file into a running server\n"
        "  makoredis export FILE.rdb    write all keys to an RDB file\n"
        "  makoredis follow HOST:PORT   copy a running Redis or makoredis and replicate its writes\n"
        "  makoredis salvage DIR        keep the readable keys of a damaged data directory\n"
        "  makoredis example NAME       print a configuration, a systemd unit, a manifest or alert rules",
    )
    parser.add_argument("file", nargs="?", metavar="FILE", help="the same as --config")
    parser.add_argument("--config", metavar="FILE", help="YAML configuration file, or a redis.conf")
    parser.add_argument("--node", metavar="NAME", help="name or id of the file's node to run (default: all)")
    parser.add_argument("--port", type=int, metavar="N", help="client port (default: 6380)")
    parser.add_argument("--bind", metavar="ADDRESS", help="address to listen on for clients (default: 127.0.0.1)")
    parser.add_argument("--http-port", type=int, metavar="N", help="port for metrics, health checks and the console")
    parser.add_argument("--zone", metavar="NAME", help="where this node runs, such as a rack or an availability zone")
    parser.add_argument("--region", metavar="NAME", help="the region of its zone")
    parser.add_argument("--machine", metavar="NAME", help="equal for nodes that fail together")
    parser.add_argument("--observer", action="store_true", default=None, help="store data, but do not vote")
    parser.add_argument(
        "--join",
        action="append",
        metavar="HOST:PORT",
        help="join the cluster of the node at this client port; with several addresses, wait for one of them",
    )
    parser.add_argument("--announce-host", metavar="HOST", help="where clients and other nodes reach this one")
    parser.add_argument("--peer-port", type=int, metavar="N", help="port for other nodes (default: port + 10000)")
    parser.add_argument(
        "--workers",
        type=int,
        metavar="N",
        help="run N processes that share the port and the shards (default: as before)",
    )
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
    parser.add_argument(
        "--found-with-majority",
        action="store_true",
        help="found a new cluster although some nodes of the file are absent; for the first start only",
    )
    parser.add_argument("--stop-with-stdin", action="store_true", help="shut down when standard input closes")
    parser.add_argument("--check-config", action="store_true", help="validate and print the configuration, then exit")
    parser.add_argument("--version", action="version", version=f"{_VERSIONS}, {build_kind()}")
    return parser


def _refuse_for_all(options: argparse.Namespace) -> None:
    """Raises: ConfigError for an option that means one node when all nodes of a file are started."""
    _check_recovery(options)
    if options.alone:
        raise ConfigError("--alone is for one node; add --node NAME")
    names = ("port", "bind", "http-port", "dir", "durability", "join", "workers", "observer", *_NODE_KEYS)
    given = [name for name in names if getattr(options, name.replace("-", "_")) is not None]
    if given:
        raise ConfigError(f"--{given[0]} is for one node; add --node NAME, or set it in {options.config}")


def _override(options: argparse.Namespace, file: FileConfig, node: NodeConfig) -> None:
    """Sets the node's keys that have an option. Raises: ConfigError."""
    stated = file.parameters.get("availability-zone", "")
    try:
        node.zone = node.zone or zone_name(stated)
    except ValueError as error:
        raise ConfigError(f"availability-zone: {stated!r} {error}") from None
    for name in _NODE_KEYS:
        key = name.replace("-", "_")
        if (value := getattr(options, key)) is not None:
            try:
                setattr(node, key, checked_key(key, value))
            except ValueError as error:
                raise ConfigError(f"--{name}{str(error).removeprefix(key)}") from None
    if options.port and describes_cluster(file, node):
        node.port = options.port  # so that clients are sent there
    node.observer = node.observer or bool(options.observer)
    if options.workers is not None and not 1 <= options.workers <= WORKERS_MAX:
        raise ConfigError(f"--workers: {options.workers} is not from 1 to {WORKERS_MAX}")


def _locate_data(options: argparse.Namespace, file: FileConfig, node: NodeConfig) -> None:
    """Sets `dir` to where the node's data is; of all nodes when a whole file is checked. Raises: ConfigError."""
    node.dir = options.dir or node.dir
    for each in file.nodes if options.node is None and file.nodes else [node]:
        each.dir, each.previous_dir = expanded(each.dir), each.previous_dir and expanded(each.previous_dir)
    if options.dir is None and not options.check_config:
        node.dir = volume_or(directory_in_use(file, node), file)


def _choose_own_directory(options: argparse.Namespace, file: FileConfig, node: NodeConfig, *, claims: bool) -> None:
    """Changes `dir` if it has the data of a server with another redis.conf. Raises: ConfigError, OSError."""
    if file.path is None and names_files(options.redis_conf):
        config = configure(options, file, node)
        if is_beside_redis_files(first := Path(config.directory)):
            own = own_directory(first, config.table, is_named=options.names_data, claims=claims)
            node.dir = node.dir if own == first else str(own)


def _pick_node(file: FileConfig, name: str | None) -> NodeConfig:
    """The node to run; with several and no name, the first (only to check the file)."""
    if name is not None:
        if file.path is None:
            raise ConfigError("--node needs --config FILE")
        return file.node(name)
    return file.nodes[0] if file.nodes else NodeConfig("n1", 1)


def _is_repaired_by_planner(options: argparse.Namespace, file: FileConfig, node: NodeConfig, directory: Path) -> bool:
    """Carries out `--repair` for the directory of a member that is one process. Raises: Fatal, OSError, Stopped."""
    try:
        config, settings = configured(options, file, node, None)
    except ConfigError, Fatal:  # the directory does not say whose it is
        return False
    if not options.join:
        Repair(file, node).check(directory)
    return SelfRepair(config, settings, stops_with_stdin=options.stop_with_stdin).request()
