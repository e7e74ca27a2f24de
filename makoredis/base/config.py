"""The configuration file: which nodes and shards there are, and how they behave.

Every key has a default, an unknown key is an error, and every error is one line with file, key, value, and what would
be valid. `conf/*.yml` are the reference for users: each key with a comment. A value is read as text and
converted by the type of its key.
"""

import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from makoredis.base import scalars
from makoredis.base.addresses import DEFAULT_PORT, Address, address_text
from makoredis.base.ids import NODE_ID_MAX
from makoredis.base.ports import PORT_KEYS, PORT_KINDS, Port, PortPair, as_announced
from makoredis.base.yaml_text import Null, as_text, as_utf8, parse

DEFAULT_DIRECTORY = "makoredis-data"
PEER_PORT_OFFSET = 10_000
"""A node's port for its peers, if none is given, is its client port plus this (as in Redis Cluster)."""
WRITE_BUFFERS_BYTES = 64 * 1024 * 1024
"""Of the store: the one being filled and the one being written. Opening it writes as much before anything else."""
EXTRA_PORT_KEYS = (*PORT_KEYS, *(f"announce_{key}" for key in PORT_KEYS))


class ConfigError(Exception):
    """One line: file, key, value, what would be valid."""


@dataclass(slots=True)
class NodeConfig:
    """One node of the file."""

    name: str
    id: int
    host: str = "127.0.0.1"
    port: int = DEFAULT_PORT
    tls_port: int = 0
    ports: dict[str, int] = field(default_factory=dict)
    """The ports of the other kinds, and what is announced of them, by the keys in `EXTRA_PORT_KEYS`."""
    peer_port: int = 0
    http_port: int = 0
    """For metrics, health and a page that shows the cluster; 0: nowhere."""
    zone: str = ""
    """Where the node runs, such as a rack or an availability zone."""
    machine: str = ""
    """Equal for nodes that fail together. They never hold the same shard."""
    region: str = ""
    observer: bool = False
    """Keeps data, but has no vote."""
    dir: str = f"./{DEFAULT_DIRECTORY}"
    previous_dir: str = ""
    """Where the node's data was before `dir` was changed; used for as long as the data is there and not in `dir`."""
    witness: bool = False
    """Votes, but keeps no data."""
    join: bool = False
    """Not one of the first members: begins empty and waits until it is added."""
    announce_host: str = ""
    announce_port: int = 0
    announce_tls_port: int = 0
    """What clients are told, where NAT or a container's port mapping makes it differ from what the node listens on."""
    announce_peer_host: str = ""
    announce_peer_port: int = 0
    """The same for the other nodes."""

    @property
    def client_address(self) -> Address:
        """Where clients reach this node; port 0 if it takes only TLS."""
        return self.announce_host or self.host, self.port and (self.announce_port or self.port)

    def value(self, key: str) -> Any:
        """Returns the value of one of `NODE_KEYS`."""
        return self.ports.get(key, 0) if key in EXTRA_PORT_KEYS else getattr(self, key)

    def ports_of(self, kind: Port, prefix: str = "") -> PortPair:
        """Returns where the node listens, or with the prefix `announce_` what its file says about NAT."""
        plain, with_tls = (self.value(prefix + key) for key in PORT_KINDS[kind].keys)
        return plain, with_tls

    def announced_ports(self, kind: Port) -> PortPair:
        return as_announced(self.ports_of(kind), self.ports_of(kind, "announce_"))

    @property
    def peer_address(self) -> Address:
        """Where the other nodes dial this one."""
        host = self.client_address[0] if self.host in _WILDCARDS else self.host
        return self.announce_peer_host or host, self.announce_peer_port or self.peer_port

    @property
    def host_key(self) -> str:
        """Equal for nodes that are known to share ports and a file system."""
        is_behind_nat = self.host in _WILDCARDS and self.peer_address[0] != self.host
        return f"of {self.name}" if is_behind_nat else self.host


NODE_KEYS = (*(name for name in NodeConfig.__slots__ if name not in ("name", "ports")), *EXTRA_PORT_KEYS)


@dataclass(slots=True)
class FileConfig:
    """The whole file."""

    path: Path | None = None
    cluster: str = "makoredis"
    nodes: list[NodeConfig] = field(default_factory=list)
    shards: int = 1
    first_shards: int = 0
    """Among how many of them the slots are divided in the beginning; 0: all. The others get theirs by command."""
    replication_factor: int = 0
    """Voting replicas per shard; 0: one on every node."""
    dead_after_ms: int = 300_000
    leader_region: str = ""
    preferred_leader: str = ""
    """A node's name."""
    consensus: str = "raft"
    fast_path: str = "never"
    durability: str = "sync"
    execution: str = "speculative"
    reads: str = "lease"
    redirect: str = "forward"
    heartbeat_ms: int = 50
    election_ms: int = 500
    quiesce_ms: int = 5000
    max_staleness_ms: int = 10_000
    max_clock_offset_ms: int = 250
    prefer_spread_leaders: bool = True
    shows_cluster: bool = True
    http_api: bool = False
    checkpoint_log_bytes: int = 64 * 1024 * 1024
    """A checkpoint is made when so much log was written since the last one."""
    log_keep_bytes: int = 64 * 1024 * 1024
    """Log kept in memory for nodes that were away; one that misses more gets a snapshot."""
    disk_free_bytes_min: int = 256 * 1024 * 1024
    """Writes are refused while less than this is free below the data directory."""
    disk_ballast_bytes: int = 128 * 1024 * 1024
    """Reserved in the data directory, to be given up when the disk is full: reopening the store takes some space. 0:
    nothing."""
    peer_delay_ms: int = 0
    """Injected between nodes, for tests and benchmarks only."""
    region_delay_ms: dict[tuple[str, str], int] = field(default_factory=dict)
    """The same by pair of regions, in both orders."""
    parameters: dict[str, str] = field(default_factory=dict)
    """What CONFIG SET would take."""

    def tls_port_of(self, node: NodeConfig) -> int:
        """Where a node listens for clients that speak TLS: its own port, or else that of all nodes; 0: nowhere."""
        return node.tls_port or int(self.parameters.get("tls-port", 0))

    def announced_tls_port(self, node: NodeConfig) -> int:
        """Where such clients reach it. `announce_port` counts for a node that takes only TLS."""
        port = self.tls_port_of(node)
        return port and (node.announce_tls_port or (0 if node.port else node.announce_port) or port)

    def node(self, name: str) -> NodeConfig:
        """Finds a node by its name, or else by its id, which health and the log use. Raises: ConfigError."""
        by_name = {str(node.id): node for node in self.nodes} | {node.name: node for node in self.nodes}
        if name in by_name:
            return by_name[name]
        known = ", ".join(node.name for node in self.nodes)
        raise ConfigError(f"{self.path}: there is no node '{name}'; the file has: {known}")


_CHOICES = {
    "consensus": ("raft", "paxos"),
    "fast_path": ("never", "always", "adaptive"),
    "durability": ("sync", "interval", "memory"),
    "execution": ("speculative", "synchronous"),
    "reads": ("lease", "quorum"),
    "redirect": ("forward", "moved"),
}
_RANGES = {
    "shards": (1, 1024),
    "first_shards": (0, 1024),
    "replication_factor": (0, 9),
    "dead_after_ms": (100, 30 * 86_400_000),
    "heartbeat_ms": (5, 60_000),
    "election_ms": (20, 600_000),
    "quiesce_ms": (0, 86_400_000),
    "max_staleness_ms": (0, 86_400_000),
    "max_clock_offset_ms": (1, 60_000),
    "checkpoint_log_bytes": (4096, 1 << 40),
    "log_keep_bytes": (4096, 1 << 40),
    "disk_free_bytes_min": (0, 1 << 50),
    "disk_ballast_bytes": (0, 1 << 40),
    "peer_delay_ms": (0, 10_000),
    "id": (1, NODE_ID_MAX),
    **{key: (0, 65_535) for key in NODE_KEYS if key.endswith("port")},
}
_BOOLEANS = ("prefer_spread_leaders", "shows_cluster", "http_api", "witness", "join", "observer")
_LABELS = ("zone", "machine", "region", "leader_region")
_OPTIONAL_TEXTS = (*_LABELS, "preferred_leader", "previous_dir", "announce_host", "announce_peer_host")
_WILDCARDS = ("0.0.0.0", "::")
SECRET_PARAMETERS = ("requirepass", "masterauth", "sentinel-pass", "tls-key-file-pass", "tls-client-key-file-pass")
OWN_KEYS = {"bind": "nodes.NAME.host", "port": "nodes.NAME.port", "dir": "nodes.NAME.dir", "durability": "durability"}
"""Parameters that the file says elsewhere: under `parameters` they would have no effect. The only node of a file
may leave `port` to them, by `port: 0`."""
_NAME = re.compile(r"[A-Za-z0-9_.-]{1,64}\Z")


def read_document(path: Path) -> dict[str, Any]:
    """The file's keys, each with its value as it was typed. Raises: ConfigError."""
    try:
        raw = parse(as_text(path.read_bytes()))
    except OSError as error:
        raise ConfigError(f"{path}: {error.strerror}") from None
    except ValueError as error:
        raise ConfigError(f"{path}: {error}") from None
    if not isinstance(raw, dict | Null):
        raise ConfigError(f"{path}: the file must be a mapping of keys to values ('key: value', with the space)")
    return dict(_entries(path, "", raw, [name for name in FileConfig.__slots__ if name != "path"]))


def load_config(path: Path) -> FileConfig:
    """Reads and checks a configuration file.

    Raises: ConfigError.
    """
    config = FileConfig(path=path)
    for key, value in read_document(path).items():
        if key == "nodes":
            config.nodes = _nodes(path, value)
        elif key == "region_delay_ms":
            config.region_delay_ms = _region_delays(path, value)
        elif key == "parameters":
            config.parameters = {name: _parameter(path, name, each) for name, each in typed_parameters(path, value)}
        else:
            setattr(config, key, _checked(path, key, value))
    if "port" in config.parameters:  # there, CONFIG REWRITE can change it
        if len(config.nodes) != 1 or config.nodes[0].port:
            raise _no_parameter(path, "port")
        config.nodes[0].port = _checked(path, "parameters.port", config.parameters["port"])
    _check_whole(config)
    return config


def _entries(path: Path, prefix: str, raw: object, known: Collection[str] | None) -> Iterator[tuple[str, Any]]:
    """The entries of a mapping, whose keys may be in any case. Known keys may have `-` for `_`. Raises: ConfigError."""
    seen: set[str] = set()
    for typed, value in raw.items() if isinstance(raw, Mapping) else ():
        key = str(typed).lower() if known is None else str(typed).lower().replace("-", "_")
        if known is not None and key not in known:
            raise ConfigError(f"{path}: unknown key {prefix + str(typed)!r}; valid keys are: {', '.join(known)}")
        if key in seen:
            raise ConfigError(f"{path}: {prefix}{key} is given twice")
        seen.add(key)
        yield key, value


def _checked(path: Path, key: str, value: object) -> Any:
    if not isinstance(value, str):
        raise ConfigError(f"{path}: {key}: takes one value, not a list or a mapping; put it in quotes if it is one")
    try:
        return _converted(key.rsplit(".", 1)[-1], value)
    except ValueError as error:
        raise ConfigError(f"{path}: {key}: {value!r} {error}") from None


def checked_key(name: str, value: object) -> Any:
    """The value of a key that comes from elsewhere than a file. Raises: ValueError, which names the value."""
    try:
        return _converted(name, str(value))
    except ValueError as error:
        raise ValueError(f"{name}: {str(value)!r} {error}") from None


def _converted(name: str, text: str) -> str | int | bool:
    """Raises: ValueError."""
    if name in _CHOICES:
        if text.strip().lower() not in _CHOICES[name]:
            raise ValueError(f"is not one of: {', '.join(_CHOICES[name])}")
        return text.strip().lower()
    if name in _RANGES:
        low, high = _RANGES[name]
        units = scalars.MILLISECONDS if name.endswith("_ms") else scalars.BYTES if "bytes" in name else scalars.NO_UNITS
        if not low <= (number := scalars.number(text, units)) <= high:
            raise ValueError(f"is not an integer from {low} to {high}")
        return number
    if name in _BOOLEANS:
        if (flag := scalars.boolean(text)) is None:
            raise ValueError("is neither true nor false")
        return flag
    if isinstance(text, Null) or not text:
        if name in _OPTIONAL_TEXTS:
            return ""
        raise ValueError("is null in YAML; put it in quotes if it is meant as text")
    if name in _LABELS:
        return zone_name(text)
    return _host(text) if name.endswith("host") else text


def zone_name(text: str) -> str:
    """Raises: ValueError."""
    if text and not _NAME.match(text):
        raise ValueError("is not a name of up to 64 letters, digits, '_', '.', '-'")
    return text


def _host(text: str) -> str:
    """Raises: ValueError."""
    if re.search(r"[$/,]", text) or re.fullmatch(r"([^:]+|\[.*\]):[0-9]+", text):
        raise ValueError("is not a host name or address; the port has a key of its own, and variables are not expanded")
    return text.strip().removeprefix("[").removesuffix("]")


def _nodes(path: Path, raw: Any) -> list[NodeConfig]:
    if not isinstance(raw, Mapping) or not raw:
        raise ConfigError(f"{path}: nodes: must map node names to their settings")
    nodes: list[NodeConfig] = []
    for position, (name, settings) in enumerate(raw.items(), 1):
        if not isinstance(name, str) or not _NAME.match(name):
            raise ConfigError(f"{path}: nodes: {name!r} is not a name of letters, digits, '_', '.', '-'")
        if not isinstance(settings, Mapping | Null):
            raise ConfigError(f"{path}: nodes.{name}: {settings!r} is not a mapping")
        node = NodeConfig(str(name), position)
        for key, value in _entries(path, f"nodes.{name}.", settings, NODE_KEYS):
            store = node.ports.__setitem__ if key in EXTRA_PORT_KEYS else partial(setattr, node)
            store(key, _checked(path, f"nodes.{name}.{key}", value))
        if node.peer_port == 0 and node.port:
            node.peer_port = node.port + PEER_PORT_OFFSET
        nodes.append(node)
    return nodes


def _region_delays(path: Path, raw: object) -> dict[tuple[str, str], int]:
    rows = raw if isinstance(raw, Mapping) else {}
    if not isinstance(raw, Mapping | Null) or not all(isinstance(row, Mapping) for row in rows.values()):
        raise ConfigError(f"{path}: region_delay_ms: must map regions to delays, such as '{{east: {{west: 30}}}}'")
    delays: dict[tuple[str, str], int] = {}
    for one, row in rows.items():
        for other, text in row.items():
            place = f"{path}: region_delay_ms.{one}.{other}"
            try:
                delay = int(_converted("peer_delay_ms", str(text)))
            except ValueError as error:
                raise ConfigError(f"{place}: {text!r} {error}") from None
            if delays.get((one, other), delay) != delay:
                raise ConfigError(f"{place}: {delay} differs from the opposite direction; give each pair once")
            delays[str(one), str(other)] = delays[str(other), str(one)] = delay
    return delays


def typed_parameters(path: Path, raw: object) -> Iterator[tuple[str, object]]:
    """What stands under `parameters`: texts, and for secrets perhaps where they come from. Raises: ConfigError."""
    if not isinstance(raw, Mapping | Null):
        raise ConfigError(f"{path}: parameters: must map names to values")
    for name, value in _entries(path, "parameters.", raw, None):
        if name in OWN_KEYS and name != "port":
            raise _no_parameter(path, name)
        if not isinstance(value, Null):
            yield name, value
        elif name not in SECRET_PARAMETERS:
            yield name, ""
        elif value.is_swallowed:
            raise ConfigError(f"{path}: parameters.{name}: YAML drops a value that begins with '#' or '&'; quote it")
        else:
            yield name, str(value)


def _no_parameter(path: Path, name: str) -> ConfigError:
    return ConfigError(f"{path}: parameters.{name}: has no effect there; set '{OWN_KEYS[name]}' instead")


def _parameter(path: Path, name: str, value: object) -> str:
    if isinstance(value, str):
        return value
    place = f"{path}: parameters.{name}"
    if name not in SECRET_PARAMETERS:
        raise ConfigError(f"{place}: takes one value, not a list or a mapping; put it in quotes, with spaces between")
    match value:
        case {"env": str(variable), **rest} if not rest:
            source, secret = f"the environment variable {variable}", scalars.secret_variable(variable)
        case {"file": str(file), **rest} if not rest:
            source, secret = file, _secret_file(place, file)
        case _:
            raise ConfigError(f"{place}: must be text (quoted if it has brackets), {{env: NAME}} or {{file: PATH}}")
    if not secret:  # it would mean that no password is needed
        raise ConfigError(f"{place}: {source} is empty or not set")
    return secret


def _secret_file(place: str, file: str) -> str:
    """The content without the line end that editors and `echo` add. Raises: ConfigError."""
    try:
        content = as_utf8(Path(scalars.expand_path(file)).read_bytes())
        return scalars.bare_secret(content.decode("utf-8", "surrogateescape"))
    except OSError as error:
        raise ConfigError(f"{place}: {file}: {error.strerror}") from None
    except ValueError as error:
        raise ConfigError(f"{place}: {file!r} {error}") from None


def _check_whole(config: FileConfig) -> None:
    for attribute in ("id", "name"):
        seen: set[Any] = set()
        for node in config.nodes:
            value = getattr(node, attribute)
            if value in seen:
                raise ConfigError(f"{config.path}: nodes.{node.name}.{attribute}: {value} is used twice")
            seen.add(value)
    _check_ports(config)
    _check_announced(config)
    _check_labels(config)
    first = [node for node in config.nodes if not node.join]
    if first and all(node.witness for node in first):
        names = ", ".join(node.name for node in first)
        raise ConfigError(f"{config.path}: nodes: {names} are all witnesses; at least one node must store data")
    directories: dict[tuple[str, Path], str] = {}
    for node in config.nodes:
        other = directories.setdefault((node.host_key, Path(node.dir)), node.name)
        if other != node.name:
            raise ConfigError(f"{config.path}: nodes.{node.name}.dir: {node.dir} is used by {other} too")
    if 0 < config.disk_ballast_bytes <= WRITE_BUFFERS_BYTES:
        raise ConfigError(
            f"{config.path}: disk_ballast_bytes: {config.disk_ballast_bytes} must be 0 (none) or more than "
            f"{WRITE_BUFFERS_BYTES}, the space that opening the store may need"
        )
    if config.election_ms < 4 * config.heartbeat_ms:
        raise ConfigError(
            f"{config.path}: election_ms: {config.election_ms} is less than 4 × heartbeat_ms ({config.heartbeat_ms})"
        )
    if config.election_ms < 2 * config.max_clock_offset_ms:
        raise ConfigError(
            f"{config.path}: election_ms: {config.election_ms} is less than 2 × max_clock_offset_ms "
            f"({config.max_clock_offset_ms})"
        )


def _check_labels(config: FileConfig) -> None:
    voters = [node for node in config.nodes if not (node.witness or node.observer)]
    if any(node.observer and not node.join for node in config.nodes) and all(node.join for node in voters):
        raise ConfigError(f"{config.path}: nodes: observers cannot lead; at least one node must store data and vote")
    for node in config.nodes:
        if node.witness and node.observer:
            raise ConfigError(f"{config.path}: nodes.{node.name}: is a witness or an observer, not both")
    if not config.nodes:  # its nodes come by --join, and have their labels on the command line
        if config.preferred_leader:
            advice = "list the nodes, or run `makoctl set preferred_leader ID`"
            raise ConfigError(f"{config.path}: preferred_leader: names a node of this file; {advice}")
        return
    if config.preferred_leader and all(node.name != config.preferred_leader for node in voters):
        names = ", ".join(node.name for node in voters)
        raise ConfigError(f"{config.path}: preferred_leader: {config.preferred_leader!r} is not one of: {names}")
    if config.leader_region and all(node.region != config.leader_region for node in voters):
        raise ConfigError(f"{config.path}: leader_region: no node that can lead has region {config.leader_region!r}")
    for region, _ in config.region_delay_ms:
        if all(node.region != region for node in config.nodes):
            raise ConfigError(f"{config.path}: region_delay_ms: no node has region {region!r}")


def _check_ports(config: FileConfig) -> None:
    has_peers = len(config.nodes) > 1 or config.shards > 1
    addresses: dict[tuple[str, int], str] = {}
    has_tls = config.parameters.get("tls-port", "0") != "0"
    for node in config.nodes:
        if len(config.nodes) > 1 and not (node.port or node.tls_port or has_tls):
            raise ConfigError(f"{config.path}: nodes.{node.name}.port: 0 needs a tls_port; set one of the two")
        if len(config.nodes) > 1 and not node.peer_port:
            raise ConfigError(f"{config.path}: nodes.{node.name}.peer_port: must be set when port is 0")
        if has_peers and node.peer_port > _RANGES["peer_port"][1]:
            text = f"port + {PEER_PORT_OFFSET} is {node.peer_port}, which is not a valid port; set one"
            raise ConfigError(f"{config.path}: nodes.{node.name}.peer_port: {text}")
        if node.port and node.port == node.peer_port:
            raise ConfigError(f"{config.path}: nodes.{node.name}.peer_port: {node.port} is also its client port")
        ports = [node.port, node.peer_port]
        _check_needed_ports(config, node)
        for name in ("tls_port", "http_port", *PORT_KEYS):
            port = node.value(name)
            if port and port in ports:
                raise ConfigError(f"{config.path}: nodes.{node.name}.{name}: {port} is used twice on this node")
            ports.append(port)
        for port in ports:
            other = addresses.setdefault((node.host_key, port), node.name)
            if port and other != node.name:
                place = address_text(node.host, port)
                raise ConfigError(f"{config.path}: nodes.{node.name}: {place} is used by {other} too")


def _check_needed_ports(config: FileConfig, node: NodeConfig) -> None:
    for kind in PORT_KINDS.values():
        if kind.needs is Port.PLAIN:
            has_tls = node.tls_port or config.parameters.get("tls-port", "0") != "0"
            needed = (node.port, has_tls)
            texts = [f"takes no TLS, and port is 0; use {kind.keys[1]} instead", "takes a tls_port too"]
        elif kind.needs is not None:
            needed, texts = node.ports_of(kind.needs), [f"takes a {key} too" for key in PORT_KINDS[kind.needs].keys]
        else:
            continue
        for key, is_there, text in zip(kind.keys, needed, texts):
            if node.value(key) and not is_there:
                raise ConfigError(f"{config.path}: nodes.{node.name}.{key}: {text}")


def _check_announced(config: FileConfig) -> None:
    announced: dict[Address, str] = {}
    for node in config.nodes:
        ports = [port for kind in PORT_KINDS for port in node.announced_ports(kind)]
        for port in filter(None, node.announced_ports(Port.REPLICA)):
            if (node.client_address[1], *ports).count(port) > 1:
                raise ConfigError(f"{config.path}: nodes.{node.name}: port {port} is announced twice")
        for address in (node.client_address, node.peer_address, *((node.client_address[0], port) for port in ports)):
            if address[1] and announced.setdefault(address, node.name) != node.name:
                text = f"{address_text(*address)} is announced by {announced[address]} too"
                raise ConfigError(f"{config.path}: nodes.{node.name}: {text}")
