"""`member.json`: what a node knows of its cluster when no configuration file describes that (docs/adr/0110).

A node writes it when it joins, and a standalone node when the first other one joins it. The members and their addresses
are in the log. Only this module writes the file. It is readable only by its owner, because it may hold secrets.
"""

import argparse
import secrets
import socket
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from copy import copy
from dataclasses import fields, replace
from functools import partial
from ipaddress import ip_address
from pathlib import Path

import msgspec

from makoredis.base.addresses import PORT_MAX, Address, family_of, is_loopback, locate
from makoredis.base.config import PEER_PORT_OFFSET, ConfigError, FileConfig, NodeConfig, checked_key
from makoredis.base.errors import ClientError, StorageError
from makoredis.base.files import replace_file
from makoredis.base.ids import NodeId
from makoredis.boot.setup.settings import configure, node_settings, with_security
from makoredis.cluster.settings import Invitation, NodeSettings, SharedKeys
from makoredis.cluster.topology.joining import DEFAULT_REPLICATION_FACTOR, Roster
from makoredis.server.config.config import Config
from makoredis.server.net.peer_guard import exposure
from makoredis.server.state.lineage import grown_id
from makoredis.storage.bad_sectors import read_with_zeros
from makoredis.storage.directory import MEMBER_FILE, DataDirectory, has_data, old_places, read_identity
from makoredis.storage.errors import Damaged

LOOPBACK = "127.0.0.1"
_WILDCARDS = ("0.0.0.0", "::", "*", "::*")
_NOT_SHARED = ("path", "nodes", "parameters", "http_api", "durability", "preferred_leader", "region_delay_ms")
SHARED_KEYS = tuple(each.name for each in fields(FileConfig) if each.name not in _NOT_SHARED)
LABELS = ("zone", "machine", "region", "observer")


class Member(msgspec.Struct):
    """Fields are a file format: a new one needs a default."""

    node: int
    host: str
    """Where the other nodes dial this one."""
    peer_port: int
    cluster_id: str
    is_founder: bool = False
    """Whether the node's first start creates the cluster."""
    port: int = 0
    """For a start that names none; 0: the default."""
    announce_host: str = ""
    zone: str = ""
    machine: str = ""
    region: str = ""
    observer: bool = False
    keys: SharedKeys = {}
    """The cluster's. A value that the node's own file changes from its default goes first."""
    databases: int = 0
    """0: the node's own number."""
    preferred_leader: int = 0
    secret: str = ""
    """For the peer port, unless there is a `masterauth`."""
    peers: dict[int, Address] = {}
    """The members when it joined, or when it was last found damaged."""
    seeds: list[Address] = []
    """The addresses of `--join` when it joined."""
    first_voters: int = 0
    """A founder has founded the cluster for this many nodes that were waiting to join, itself included."""
    finder_password: str = ""
    """Without a `masterauth`, this is derived from the password of the join, which an emptied member may still have."""


def read_member(directory: Path) -> Member | None:
    """Raises: Damaged, OSError."""
    path = directory / MEMBER_FILE
    try:
        member = msgspec.json.decode(read_with_zeros(path)[0], type=Member)
        member.keys = {key: checked_key(key, value) for key, value in member.keys.items() if key in SHARED_KEYS}
    except FileNotFoundError, NotADirectoryError:
        return None
    except ValueError as error:
        raise Damaged(str(path), f"is not a valid member file ({error})") from None
    return member


def _write(directory: Path, member: Member) -> None:
    """Raises: OSError."""
    replace_file(directory / MEMBER_FILE, msgspec.json.format(msgspec.json.encode(member)) + b"\n", mode=0o600)


def record_founder(directory: Path, member: Member) -> None:
    """Records the first member of a new cluster. Raises: OSError."""
    assert member.is_founder
    _write(directory, member)


def record_join(path: Path, member: Member, add: Callable[[], Roster]) -> None:
    """Has `add` make a node a member. The file comes first, so that no member's directory ever looks unused."""
    with closing(DataDirectory(path)) as directory:
        _write(path, member)
        roster = add()
        member.cluster_id, member.peers = roster.cluster_id, roster.addresses
        _write(path, member)
        directory.finish_intent()


def record_alone(directory: Path, member: Member | None, cluster: str, cluster_id: str) -> None:
    """Records the cluster of one that `--alone` has made. Without `member`, a configuration file describes it."""
    if member is None:
        (directory / MEMBER_FILE).unlink(missing_ok=True)
    else:
        member.cluster_id, member.peers, member.seeds, member.observer = cluster_id, {}, [], False
        member.keys = {**member.keys, "cluster": cluster}
        _write(directory, member)


def note_peers(directory: Path, addresses: Mapping[NodeId, Address]) -> None:
    """Adds to `Member.peers`, if there is a member file. Raises: Damaged, OSError."""
    if (member := read_member(directory)) is not None:
        member.peers |= {int(node): address for node, address in addresses.items()}
        _write(directory, member)


def with_noted_peers(directory: Path, settings: NodeSettings) -> NodeSettings:
    """Returns the settings with the addresses of `note_peers`. Raises: Damaged, OSError."""
    member = read_member(directory)
    noted = {} if member is None else {NodeId(node): at for node, at in member.peers.items() if node != settings.id}
    return replace(settings, addresses={**settings.addresses, **noted})


def describes_cluster(file: FileConfig, node: NodeConfig) -> bool:
    """Whether the file names the node's peers. Such a file goes before the member file."""
    return len(file.nodes) > 1 or node.join


def bind_hosts(config: Config) -> list[str]:
    """The addresses of `bind` that this machine must have."""
    return [host for host in config.table["bind"].split() if not host.startswith("-")] or [LOOPBACK]


def has_wildcard(hosts: Sequence[str]) -> bool:
    return any(host in _WILDCARDS for host in hosts)


def peer_port_of(node: NodeConfig, config: Config, port: int = 0) -> int:
    """The configured one, or else the one at a fixed distance from the client port. Raises: ConfigError."""
    port = port or config.table.integer("port") or config.table.integer("tls-port")
    if node.peer_port and node.peer_port != node.port + PEER_PORT_OFFSET:
        return node.peer_port
    if not port:
        raise ConfigError("a member of a cluster needs a fixed port; pass --port N")
    return port + PEER_PORT_OFFSET if port + PEER_PORT_OFFSET <= PORT_MAX else port - PEER_PORT_OFFSET


def check_free(host: str, port: int, purpose: str, advice: str = "") -> None:
    """Raises: ConfigError if this process could not listen there."""
    try:
        address = locate(host)
        with socket.socket(family_of(address)) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind((address, port))
    except OSError as error:
        raise ConfigError(f"cannot listen {purpose} on {host} port {port}: {error.strerror}{advice}") from None


def listen_host(member: Member, config: Config) -> str:
    """Returns where a member listens for its peers; `::` takes both address families.

    An unauthenticated peer port is opened no wider than it has to be.
    """
    hosts, listed = bind_hosts(config), [host.removeprefix("-") for host in config.table["bind"].split()]
    if has_wildcard(listed) and (member.secret or config.table["masterauth"] or member.announce_host):
        has_ipv6 = ("::" in listed or "::*" in listed) and socket.has_dualstack_ipv6()
        return "::" if has_ipv6 or ":" in member.host else "0.0.0.0"
    if not member.announce_host or member.host in hosts:
        return member.host
    with suppress(OSError, ValueError):  # behind NAT, the name may resolve only for the other nodes
        if len(listed) > 1 and (dialled := locate(member.host)) in listed:
            return dialled
    return hosts[-1]


def founder(file: FileConfig, node: NodeConfig, host: str, peer_port: int) -> Member:
    """The first member of a new cluster. It gets a secret, so that its peer port is no way around a password."""
    return Member(
        node=node.id,
        host=node.announce_peer_host or node.announce_host or host,
        peer_port=peer_port,
        cluster_id=secrets.token_hex(16),
        is_founder=True,
        announce_host=node.announce_host,
        keys={} if file.path else {"replication_factor": DEFAULT_REPLICATION_FACTOR},
        secret=secrets.token_hex(32),
    )


def configured(
    options: argparse.Namespace, file: FileConfig, node: NodeConfig, member: Member | None = None
) -> tuple[Config, NodeSettings]:
    """What a node runs with: its file, its command line, and the member file of its directory.

    Args:
        member: in place of the one in the directory.
    Raises: ConfigError, Damaged, OSError.
    """
    config = configure(options, file, node)
    directory, stated_durability = Path(config.directory), options.durability or file.durability
    if member is None and has_data(directory):
        member = read_member(directory)
    if member is not None and not describes_cluster(file, node):
        options, file, node = _taken_over(options, file, node, member)
        config = configure(options, file, node)
        _sync_with_peers(config, stated_durability)
        return config, _guarded(_member_settings(file, node, config, member), config)
    durability = options.durability or options.redis_conf.durability()
    settings = with_security(node_settings(file, node, durability), file, config)
    settings = replace(settings, secret=settings.secret or (b"" if member is None else member.secret.encode()))
    if settings.is_replicated:
        _sync_with_peers(config, stated_durability)
        return config, replace(_guarded(settings, config), invitation=Invitation(_shared_keys(file)))
    first = founder(file, node, "", 0)
    as_member = partial(_as_member, file, node, config, first, stated_durability)
    return config, replace(
        settings, invitation=Invitation(_shared_keys(_with_keys(file, first)), first.secret, "", as_member)
    )


def _sync_with_peers(config: Config, stated_durability: str) -> None:
    """Replicas can differ after a power cut under `interval`, so `appendonly yes` gives it only to a single node."""
    if config.table["durability"] == "interval" != stated_durability:
        config.durability = "sync"
        config.table.set_at_start("durability", "sync")


def _guarded(settings: NodeSettings, config: Config) -> NodeSettings:
    """Returns the settings unless strangers could use their peer port. Raises: ConfigError."""
    if reason := exposure(settings.listen, settings.secret, config.table):
        raise ConfigError(reason)
    return settings


def _shared_keys(file: FileConfig) -> SharedKeys:
    return {key: getattr(file, key) for key in SHARED_KEYS}


def _with_keys(file: FileConfig, member: Member) -> FileConfig:
    file, defaults = copy(file), FileConfig()
    for key, value in member.keys.items():
        if key in SHARED_KEYS and getattr(file, key) == getattr(defaults, key):
            setattr(file, key, value)
    if member.databases:
        file.parameters = {"databases": str(member.databases), **file.parameters}
    return file


def _taken_over(
    options: argparse.Namespace, file: FileConfig, node: NodeConfig, member: Member
) -> tuple[argparse.Namespace, FileConfig, NodeConfig]:
    """Copies in which the member file fills what they leave open."""
    options, node = copy(options), copy(node)
    member.announce_host = node.announce_host or member.announce_host
    member.host = node.announce_peer_host or node.announce_host or _present_host(member, options.bind or "")
    if _has_peer_port(options, node):
        member.peer_port = node.peer_port
    if options.bind is None and node.host == LOOPBACK:
        options.bind = member.host if is_loopback(member.host) else f"{LOOPBACK} {member.host}"
    _fill(options, file, node, member)
    node.observer = node.observer or member.observer
    return options, _with_keys(file, member), node


def inherit(options: argparse.Namespace, file: FileConfig, node: NodeConfig, directory: Path) -> None:
    """Gives a node that joins again the ports and labels of its old member file, where its options leave them open."""
    for place in old_places(directory):
        with suppress(Damaged, OSError):
            if (member := read_member(place)) is not None:
                _fill(options, file, node, member)
                if (options.port or 0) == member.port and not _has_peer_port(options, node):
                    node.peer_port = member.peer_port  # at this address, it replaces the old member


def _fill(options: argparse.Namespace, file: FileConfig, node: NodeConfig, member: Member) -> None:
    """Leaves out `observer`, because the node may have been promoted since."""
    if options.port is None and not file.nodes:
        options.port = member.port or None
    for name in ("announce_host", "zone", "machine", "region"):
        setattr(node, name, getattr(node, name) or getattr(member, name))


def _has_peer_port(options: argparse.Namespace, node: NodeConfig) -> bool:
    return bool(options.peer_port) or node.peer_port not in (0, node.port + PEER_PORT_OFFSET)


def _present_host(member: Member, bind: str) -> str:
    """The member's recorded host, unless `bind` leaves it out or the machine no longer has that address."""
    if member.announce_host or not _is_address(member.host):
        return member.host
    hosts = [host for host in bind.split() if not host.startswith("-")]
    if hosts and not has_wildcard(hosts):
        # A `bind` that only keeps clients to this machine does not move the peer port.
        able = [host for host in hosts if is_loopback(member.host) or not is_loopback(host)]
        return able[-1] if able and all(map(_is_address, hosts)) and member.host not in hosts else member.host
    try:
        check_free(member.host, 0, "")
    except ConfigError:
        return _host_towards(member) or member.host
    return member.host


def _host_towards(member: Member) -> str:
    """This machine's address on its route to another member; empty if there is none. Nothing is sent."""
    for node, (host, port) in member.peers.items():
        with suppress(OSError, ValueError):
            address = locate(host)
            with socket.socket(family_of(address), socket.SOCK_DGRAM) as probe:
                probe.connect((address, port))
                if node != member.node:
                    return str(probe.getsockname()[0])
    return ""


def _is_address(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def _member_settings(file: FileConfig, node: NodeConfig, config: Config, member: Member, port: int = 0) -> NodeSettings:
    """Raises: ConfigError."""
    hosts = [host for host in bind_hosts(config) if host not in _WILDCARDS and not is_loopback(host)]
    node = replace(
        node,
        id=member.node,
        join=True,
        host=listen_host(member, config),
        port=port or config.table.integer("port"),
        peer_port=member.peer_port,
        announce_peer_host=member.host,
        announce_host=member.announce_host or (hosts[0] if hosts and is_loopback(member.host) else member.host),
    )
    file = replace(file, nodes=[node], preferred_leader="")
    settings = with_security(node_settings(file, node, config.durability), file, config)
    return replace(
        settings,
        members=(settings.id,) if member.is_founder else (),
        has_joined=not member.is_founder,
        awaited_voters=min(member.first_voters, file.replication_factor or member.first_voters),
        addresses={**{NodeId(peer): address for peer, address in member.peers.items()}, **settings.addresses},
        preferred_leader=NodeId(member.preferred_leader) or None,
        secret=settings.secret or member.secret.encode("latin-1"),
        invitation=Invitation(_shared_keys(file), cluster_id=member.cluster_id),
    )


def _as_member(
    file: FileConfig, node: NodeConfig, config: Config, first: Member, stated_durability: str, host: str, port: int
) -> NodeSettings:
    """Records that a standalone node is a member from now on, and returns its settings. Raises: ClientError."""
    try:
        member = msgspec.structs.replace(first, host=first.host or host, peer_port=peer_port_of(node, config, port))
        if (identity := read_identity(Path(config.directory))) is not None:
            member.cluster_id = grown_id(identity.directory_id, first.cluster_id)
        settings = _member_settings(_with_keys(file, member), node, config, member, port)
        check_free(listen_host(member, config), member.peer_port, "for other nodes", "; restart it with --peer-port N")
        _write(Path(config.directory), member)
    except (ConfigError, StorageError) as error:
        raise ClientError(f"ERR the member {error}") from None
    except OSError as error:
        raise ClientError(f"ERR the member cannot write {MEMBER_FILE}: {error.strerror}") from None
    _sync_with_peers(config, stated_durability)
    return settings
