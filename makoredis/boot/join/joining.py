"""`makoredis --join HOST:PORT`: a node with an empty directory gets an id and the settings from a member.

Nothing is written, here or in the cluster, before the member has accepted the request and this node's ports are known
to be free. A node that dies after it was added joins again under another id, and replaces the first (docs/adr/0110).

With several addresses the node waits until one of them is a member. The node at the first address founds the cluster
instead, but only when every other address answers that it has no data and is waiting too. Its shards take no write
until those nodes have their replicas. If some of them have files of a Redis, the first of those founds the cluster.
"""

import argparse
import secrets
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TypeVar

import msgspec

from makoredis.base import console
from makoredis.base.addresses import Address, address_text, is_loopback, locate_all, read_address
from makoredis.base.config import PEER_PORT_OFFSET, ConfigError, FileConfig, NodeConfig
from makoredis.base.errors import Fatal, StorageError
from makoredis.base.levels import LEVEL_MAX, LEVEL_MIN
from makoredis.base.ports import PORT_PARAMETERS
from makoredis.base.uptime import monotonic
from makoredis.boot.join.lookout import connect_as_node, login_at
from makoredis.boot.join.repair import ask_facts, give_up
from makoredis.boot.setup.first_start import check_no_redis_data, redis_data
from makoredis.boot.setup.member import (
    LABELS,
    LOOPBACK,
    Member,
    bind_hosts,
    check_free,
    describes_cluster,
    founder,
    has_wildcard,
    listen_host,
    peer_port_of,
    read_member,
    record_founder,
    record_join,
)
from makoredis.boot.setup.settings import configure, labels_of
from makoredis.boot.start.serving import holding_ports
from makoredis.client.cluster import REFUSALS, RETRY_SECONDS
from makoredis.client.wire import NoReply, NoServer, Refused, Wire
from makoredis.cluster.net.messages import PROTOCOL_VERSION
from makoredis.cluster.net.names import wait_for_own_name
from makoredis.cluster.topology.joining import Offer, Request, Roster, proof
from makoredis.placement.model import Labels
from makoredis.server.config.config import Config
from makoredis.server.net.listeners import open_listeners
from makoredis.server.net.peer_guard import exposure
from makoredis.server.users.node_login import finder_password
from makoredis.storage.directory import DataDirectory, read_identity, worker_directories
from makoredis.storage.errors import Damaged
from makoredis.storage.layout import FORMAT_VERSION
from makoredis.version import VERSION

UNREACHABLE_SECONDS = 5.0
"""For a single address to answer at all: its node may have been started at the same moment."""
BUSY_SECONDS = 120.0
"""For a single member to load its data, to have a leader, and to finish other changes."""
ASK_SECONDS = 15.0
CHECK_SECONDS = 2.0
"""A restart waits no longer for a member to confirm that it is the same cluster."""
NOTICE_SECONDS = UNREACHABLE_SECONDS + 1
"""After so long, a node that waits for a single member says what for."""
_WITH_FILES = "with-redis-files-"
"""This begins the token of a waiting node that has such files."""
NEEDS_FACTOR = "--workers: the cluster has no replication_factor, so every worker would hold every shard"

_OBSERVER = "-observer"
"""This ends the token of a waiting node that will not vote."""

T = TypeVar("T")


def read_seeds(texts: Sequence[str]) -> list[Address]:
    """The addresses of all `--join` options. Raises: ConfigError."""
    try:
        return [read_address(word.strip()) for text in texts for word in text.split(",")]
    except ValueError as error:
        raise ConfigError(f"--join: {error}") from None


def request_of(config: Config, labels: Labels, cluster: str = "") -> Request:
    return Request(PROTOCOL_VERSION, FORMAT_VERSION, cluster, config.table["tls-cluster"], labels, level_max=LEVEL_MAX)


def ask_roster(wire: Wire) -> Roster:
    """Raises: Refused."""
    return _ask(wire, Roster, b"ROSTER")


def ask_to_add(wire: Wire, config: Config, request: Request, node: int, address: Address) -> Roster:
    """Raises: Refused."""
    return _ask(wire, Roster, b"ADD", *_signed(config, msgspec.structs.replace(request, node=node, address=address)))


def _signed(config: Config, request: Request) -> tuple[bytes, bytes]:
    encoded = msgspec.json.encode(request)
    return encoded, proof(config.table["masterauth"], encoded)


def _ask(wire: Wire, kind: type[T], *words: bytes) -> T:
    reply = wire.ask(b"MAKO", b"JOIN", *words)
    try:
        return msgspec.json.decode(reply if isinstance(reply, bytes) else b"", type=kind)
    except ValueError:
        raise Refused("ERR its reply is not that of a makoredis of this version") from None


def _check_level(wire: Wire, address: Address) -> None:
    """Raises: Fatal for a cluster whose nodes this one would refuse as peers, Refused."""
    try:
        status = ask_facts(wire, b"MAKO", b"STATUS", b"LOCAL")
    except Refused as error:
        if error.code != "NOPERM":
            raise
        return  # the handshake of the peers checks it too
    is_old = any(node["id"] == status["answered_by"] and node["version"] != VERSION for node in status["nodes"])
    if is_old and status["feature_level"] < LEVEL_MIN:
        raise Fatal(
            f"--join: the cluster of {address_text(*address)} is at feature level {status['feature_level']}, and "
            f"makoredis {VERSION} needs level {LEVEL_MIN}; join with the cluster's release, or first stop all its "
            f"nodes and start them with {VERSION}"
        )


class Joiner:
    """One start with `--join`."""

    def __init__(self, options: argparse.Namespace, file: FileConfig, node: NodeConfig) -> None:
        """Raises: ConfigError."""
        self._seeds = read_seeds(options.join)
        self._file, self._node = file, node
        self._has_workers = (options.workers or 1) > 1
        self._has_bind = options.bind is not None or node.host != LOOPBACK
        self._config = config = configure(options, file, node)
        self._directory = Path(config.directory)
        self._sets_aside = False
        self._token = secrets.token_hex(8) + _OBSERVER * node.observer
        """By which this process recognises itself among the addresses."""
        if describes_cluster(file, node):
            raise ConfigError(f"--join is for a node without a list of nodes, and {file.path} has one; use one of them")
        if config.durability == "memory":
            raise ConfigError("--join: durability 'memory' is for a single node; use 'interval' or 'sync'")
        if config.table["tls-replication"] == "yes" and config.tls.of_tools() is None:
            raise ConfigError("--join: tls-replication needs tls-cert-file, tls-key-file and tls-ca-cert-file")

    def join(self, *, sets_aside: bool) -> Member:
        """Returns the new member. Old data moves once a member has accepted. Raises: ConfigError, Fatal, OSError."""
        self._sets_aside = sets_aside
        self._token = _WITH_FILES * bool(redis_data(self._config)) + self._token
        if self._directory.exists():
            DataDirectory(self._directory).close()
        # INFO tells other joining nodes that this one has no data either.
        with holding_ports(self._config, "" if sets_aside else f"waiting_to_join:{self._token}\r\n"):
            return self._join_any()

    def was_removed(self) -> bool:
        """Checks a directory that has data, as far as a member answers at once. Raises: Fatal."""
        member = read_member(self._directory)
        if member is None:
            raise Fatal(f"--join: {self._directory} has other data; a joining node needs an empty directory")
        for seed in self._seeds:
            with suppress(Refused), closing(self._connect(seed, CHECK_SECONDS)) as wire:
                roster = ask_roster(wire)
                if roster.cluster_id != member.cluster_id:
                    place = address_text(*seed)
                    if seed in member.seeds or (seed[0], seed[1] + PEER_PORT_OFFSET) in member.peers.values():
                        console.log("warning", f"--join: the node at {place} is no longer the member that it was")
                        continue
                    raise Fatal(f"--join: {self._directory} belongs to another cluster than the node at {place}")
                others = map(read_member, worker_directories(self._directory).values())
                if any(each.node in roster.addresses for each in (member, *others) if each):
                    break
                console.log("warning", f"node {member.node} was removed from the cluster, and joins again as a new one")
                return True
        return False

    def _join_any(self) -> Member:
        started, logged = monotonic(), ""
        while True:
            tokens, hosts, reasons, is_unreachable = list[str](), dict[str, str](), list[str](), False
            for seed in self._seeds:
                for address in _resolved(seed):
                    try:
                        if not (token := self._token_of(address)):
                            return self._join(address)
                        tokens.append(token)
                        hosts.setdefault(token, seed[0])
                    except Refused as error:
                        is_unreachable = is_unreachable if reasons else _is_unreachable(error)
                        reasons.append(self._reason(address, error))
            first = min(tokens, key=lambda each: not each.startswith(_WITH_FILES), default="")
            if not reasons and first == self._token and len(set(tokens)) > 1 and len(self._seeds) > 1:
                return self._found(hosts[first], sum(not token.endswith(_OBSERVER) for token in set(tokens)))
            reason = reasons[0] if reasons else "no address is that of a member"
            if len(self._seeds) == 1:
                self._check_patience(reason, tokens, monotonic() - started, is_unreachable=is_unreachable)
            if reason != logged and (len(self._seeds) > 1 or monotonic() - started > NOTICE_SECONDS):
                console.log("info", f"waiting to join: {reason}")
                logged = reason
            time.sleep(RETRY_SECONDS)

    def _reason(self, address: Address, error: Refused) -> str:
        """Raises: Fatal for a refusal that waiting does not change."""
        place, text = address_text(*address), str(error)
        if error.code == "DENIED":
            raise Fatal(f"--join: {place} is in protected mode; set a password there, and the same here")
        if error.code in ("NOAUTH", "WRONGPASS"):
            remedy = "pass --requirepass, or set MAKOREDIS_PASSWORD; in a cluster, its masterauth will do too"
            raise Fatal(f"--join: {place} needs its password; {remedy}")
        if error.code in REFUSALS:
            raise Fatal(f"--join: {place} refuses: {text.removeprefix('ERR ')}")
        if isinstance(error, NoServer):
            return text
        if _is_unreachable(error):
            return f"no server at {place}: {text}; check that both nodes agree on TLS (--tls-replication)"
        return f"{place}: {text}"

    def _check_patience(self, reason: str, tokens: list[str], seconds: float, *, is_unreachable: bool) -> None:
        if (is_unreachable and seconds > UNREACHABLE_SECONDS) or seconds > BUSY_SECONDS:
            raise Fatal(f"--join: {reason}")
        if tokens == [self._token] and len(_resolved(self._seeds[0])) == 1:
            raise Fatal(f"--join: {address_text(*self._seeds[0])} is this node itself; name a running member")

    def _connect(self, address: Address, seconds: float) -> Wire:
        return connect_as_node(login_at(self._config, address), self._config.table["masterauth"], seconds)

    def _token_of(self, address: Address) -> str:
        """That of a node which is waiting to join; empty for any other. Raises: Refused."""
        anonymous = replace(login_at(self._config, address), user="default", password="")
        with closing(Wire(anonymous, CHECK_SECONDS)) as wire:
            (reply,) = wire.ask_all([(b"INFO", b"persistence")])
        text = reply.decode("latin-1") if isinstance(reply, bytes) else ""
        return text.partition("waiting_to_join:")[2].strip()

    def _join(self, address: Address) -> Member:
        """Raises: Refused, ConfigError, Fatal, OSError."""
        config, name = self._config, self._file.cluster
        request = request_of(config, labels_of(self._node), "" if name == FileConfig().cluster else name)
        with closing(self._connect(address, ASK_SECONDS)) as wire:
            offer = _ask(wire, Offer, b"OFFER", *_signed(config, request))
            if not self._sets_aside:
                check_no_redis_data(config)
            roster = ask_roster(wire)
            member = self._member(offer, roster, wire.local_host(), address[0])
            _check_level(wire, address)
            self._check_ports(member)
            if self._sets_aside:
                status = partial(ask_facts, wire, b"MAKO", b"STATUS")
                give_up(self._directory, self._former_nodes(member, roster), status)
                self._sets_aside = False
            add = partial(ask_to_add, wire, config, request, member.node, (member.host, member.peer_port))
            record_join(self._directory, member, add)
        console.log("info", f"joined cluster '{offer.keys['cluster']}' as node {member.node}")
        return member

    def _former_nodes(self, new: Member, roster: Roster) -> list[int]:
        """Returns the members whose data the directory may hold: by its files, and by the address that it had."""
        if not roster.cluster_id:  # a standalone node has had no other members
            return []
        nodes = [node for node, address in roster.addresses.items() if address == (new.host, new.peer_port)]
        with suppress(Damaged):
            if (member := read_member(self._directory)) is not None and member.cluster_id == roster.cluster_id:
                nodes.append(member.node)
        with suppress(StorageError):
            if (identity := read_identity(self._directory)) is not None and identity.cluster_id == roster.cluster_id:
                nodes.append(identity.node_id)
        return nodes

    def _member(self, offer: Offer, roster: Roster, local_host: str, remote_host: str) -> Member:
        """Raises: ConfigError."""
        node, table = self._node, self._config.table
        host = node.announce_peer_host or node.announce_host or self._own_host(offer, local_host)
        if local_host != remote_host and not is_loopback(remote_host):
            if is_loopback(host):
                raise ConfigError(f"--join: other machines cannot reach this node at {host}; change --bind")
            if any(is_loopback(each) for each, _ in roster.addresses.values()):
                raise ConfigError("--join: the members know each other by loopback addresses, so they share a machine")
        if self._has_workers and not (roster.replication_factor or offer.keys["replication_factor"]):
            raise ConfigError(NEEDS_FACTOR)
        if "databases" in self._file.parameters and self._config.databases != offer.databases:
            raise ConfigError(f"--join: the cluster has {offer.databases} databases, this node {table['databases']}")
        password = login_at(self._config, self._seeds[0]).password
        return Member(
            node=roster.next_node,
            host=host,
            peer_port=peer_port_of(node, self._config),
            cluster_id=roster.cluster_id,
            port=table.integer("port"),
            announce_host=node.announce_host,
            keys=offer.keys,
            databases=offer.databases,
            preferred_leader=offer.preferred_leader,
            secret=offer.secret,
            seeds=self._seeds,
            finder_password=finder_password(password) if password and offer.secret else "",
            **{name: getattr(node, name) for name in LABELS},
        )

    def _own_host(self, offer: Offer, local_host: str) -> str:
        """The address from which this machine reaches the member, if `bind` allows it."""
        hosts = bind_hosts(self._config)
        host = offer.host if is_loopback(local_host) and offer.host else local_host
        return host if not self._has_bind or has_wildcard(hosts) or host in hosts else hosts[-1]

    def _check_ports(self, member: Member) -> None:
        """Listens on all the ports that `holding_ports` has left closed, at once. Raises: ConfigError."""
        host = listen_host(member, self._config) if self._has_bind else member.host
        secret = member.secret or self._config.table["masterauth"]
        if reason := exposure((host, member.peer_port), secret.encode(errors="replace"), self._config.table):
            raise ConfigError(f"--join: {reason}")
        wait_for_own_name(host, lambda text: console.log("warning", text))
        table = self._config.table
        with ExitStack() as held:
            for name in (*PORT_PARAMETERS, "http-port"):
                port = table.integer(name)
                try:
                    for listener in open_listeners(table["bind"].split(), port, 1) if port else ():
                        held.enter_context(listener)
                except OSError as error:
                    cause = f"cannot listen on {table['bind']} port {port}: {error.strerror}"
                    raise ConfigError(f"{cause}; stop the program that has it, or change {name}") from None
            check_free(host, member.peer_port, "for other nodes", "; pass --peer-port N")

    def _found(self, host: str, voters: int) -> Member:
        """Founds a cluster for this many waiting nodes, of which this one is at `host`."""
        member = founder(self._file, self._node, host, peer_port_of(self._node, self._config))
        member.first_voters = voters
        self._check_ports(member)
        with closing(DataDirectory(self._directory)):
            record_founder(self._directory, member)
        console.log("info", "no other node has data either: this one founds the cluster")
        return member


def _is_unreachable(error: Refused) -> bool:
    """Returns whether a connection has failed, and its server is not merely slow to respond."""
    return isinstance(error, NoServer) or (isinstance(error, NoReply) and not isinstance(error.cause, TimeoutError))


def _resolved(seed: Address) -> list[Address]:
    """Every address of a name, such as that of a headless service; the name itself while it has none."""
    try:
        return [(host, seed[1]) for host in locate_all(seed[0])]
    except OSError, ValueError:
        return [seed]
