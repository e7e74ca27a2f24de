"""CLUSTER and READONLY: the topology for clients that want to go straight to the leader, or read from followers."""

from collections.abc import Iterator, Mapping
from itertools import islice
from typing import TYPE_CHECKING, NamedTuple

from makoredis.base.errors import ClientError, printable
from makoredis.base.ids import SLOT_COUNT, NodeId, ShardId
from makoredis.base.ports import Port
from makoredis.cluster.directory.slots import count_slots
from makoredis.commands.arguments import int64
from makoredis.data.slots import slot_of
from makoredis.server.lookup.routes import NO_REPLY, session_command
from makoredis.server.sessions.client import Client
from makoredis.server.sessions.session import Session
from makoredis.server.state.topology import (
    alive_nodes,
    applied_index,
    covered_shards,
    node_name,
    shard_of_slot,
    shown_masters,
    shown_shard,
    shown_shards,
    shows_cluster,
    slots_of,
    sole_master,
    summed_terms,
)
from resp.replies import OK, Map, Reply, Verbatim

if TYPE_CHECKING:
    from makoredis.server.server import Server

_DISABLED = ClientError("ERR This instance has cluster support disabled")
_NEED_INFO = (b"ioredis", b"iovalkey")
"""The cluster clients of these libraries do not start without a reply to CLUSTER INFO."""


class Listed(NamedTuple):
    """What clients take for a node. A master with a replica port is listed twice (docs/adr/0115)."""

    node: NodeId
    name: bytes
    host: str
    port: int
    is_master: bool


def _forwards(server: "Server", session: Client, slot: int, *words: bytes) -> bool:
    """Has the leader of a slot run a CLUSTER subcommand, unless this node holds the slot. Raises: ClientError."""
    shard = shard_of_slot(server.node, slot).id
    if session.is_server or server.node.shards.holds(shard):
        return False
    if not isinstance(session, Session) or server.scripting.answers_within(session):
        raise ClientError(f"ERR this node does not hold slot {slot}; send the command outside MULTI and scripts")
    command = session.last_command

    def again() -> None:
        session.connection.backlog.appendleft(command)
        server.clients.reply(session, b"")

    server.metadata.administer(session, shard, [b"CLUSTER", *words], is_change=False, again=again)
    return True


def _keys_of_slot(server: "Server", slot: int) -> tuple[int, Iterator[bytes]]:
    """Counts and lists a slot in database 0. While it moves it is in two shards, of which this node may see one at a
    later moment than the other, or hold only one."""
    shards = server.node.shards
    spaces = [local.space for shard, local in shards.snapshot.local.items() if shards.holds(shard)]
    parts = [space.databases[0] for space in spaces if space.databases[0].slot_size(slot)]
    if len(parts) == 1:
        return parts[0].slot_size(slot), parts[0].slot_keys(slot)
    keys = dict.fromkeys(key for database in parts for key in database.slot_keys(slot))
    return len(keys), iter(keys)


def _need_cluster(server: "Server") -> None:
    if not shows_cluster(server.node, server.config):
        raise _DISABLED


def _need_followers(server: "Server") -> None:
    if not server.node.is_replicated:
        raise _DISABLED


def _view(server: "Server", session: Client) -> tuple[dict[ShardId, NodeId], list[Listed]]:
    """Returns each shard's master, and the nodes for clients like this one: by id, and then the masters' replica ports.

    If a client's sum over the leaders would be wrong, one of them is the master of all shards (docs/adr/0115).
    A log witness is listed only by itself, because clients would subscribe there.
    """
    here, masters, has_tls = server.node, shown_masters(server.node), session.has_tls
    sole = sole_master(here, has_tls=has_tls)
    is_divided = sole is None
    replica_ports = here.ports_of(Port.REPLICA, has_tls=has_tls)
    clients = here.cluster_client_addresses(has_tls=has_tls) if is_divided else here.client_addresses(has_tls=has_tls)
    if sole is not None:
        masters = dict.fromkeys(masters, sole)
    nodes = [
        Listed(node, node_name(here, node), *clients[node], node in masters.values())
        for node in sorted(clients)
        if node == here.settings.id or node not in here.settings.witnesses
    ]
    return masters, nodes + [
        Listed(each.node, node_name(here, each.node, "/replica"), each.host, port, False)
        for each in nodes
        if is_divided and each.is_master and (port := replica_ports.get(each.node))
    ]


def _own_name(server: "Server", session: Client) -> bytes:
    me = server.node.settings.id
    is_second = session.is_at_replica_port and me in shown_masters(server.node).values()
    return node_name(server.node, me, "/replica" if is_second else "")


def _nodes_of(server: "Server", nodes: list[Listed], shards: list[ShardId], master: NodeId) -> list[Listed]:
    """The master of some shards, then their replicas. Clients lose a master whose address is also a replica's."""
    holders = {node for shard in shards for node in server.node.shards.holders(shard)}
    replicas = [each for each in nodes if not each.is_master and each.node in holders]
    return [each for each in nodes if each.is_master and each.node == master] + replicas


def _shares(masters: Mapping[ShardId, NodeId]) -> dict[NodeId, list[ShardId]]:
    shares: dict[NodeId, list[ShardId]] = {}
    for shard, master in masters.items():
        shares.setdefault(master, []).append(shard)
    return shares


def _is_of_another_master(server: "Server", session: Client, slot: int) -> bool:
    """Whether this node has none of a slot's keys for a cluster client, which may ask every master."""
    shard = shard_of_slot(server.node, slot).id
    return session.is_cluster_client and shard not in covered_shards(server.node, session, is_scan=True)


def _zone(server: "Server", node: NodeId) -> list[tuple[bytes, bytes]]:
    """Valkey's field, which a node without a zone does not have."""
    zone = server.node.zone_of(node)
    return [(b"availability-zone", zone.encode())] if zone else []


@session_command("READONLY", "Enables read-only queries for a connection to a Redis Cluster replica node.")
def readonly(server: "Server", session: Client) -> Reply:
    _need_followers(server)
    server.node.shards.freshness.note_reader(server.node.now())
    session.set_reads_here(True)
    return OK


@session_command("READWRITE", "Enables read-write queries for a connection to a Redis Cluster replica node.")
def readwrite(server: "Server", session: Client) -> Reply:
    _need_followers(server)
    session.set_reads_here(False)
    return OK


@session_command("ASKING", "Signals that a cluster client is following an -ASK redirect.")
def asking(server: "Server", session: Client) -> Reply:
    _need_cluster(server)
    return OK


@session_command("CLUSTER|MYID", "Returns the ID of a node.")
def cluster_myid(server: "Server", session: Client) -> Reply:
    _need_cluster(server)
    return _own_name(server, session)


@session_command("CLUSTER|KEYSLOT", "Returns the hash slot for a key.")
def cluster_keyslot(server: "Server", session: Client, key: bytes) -> Reply:
    _need_cluster(server)
    return slot_of(key)


@session_command("CLUSTER|COUNTKEYSINSLOT", "Returns the number of keys in a hash slot.")
def cluster_countkeysinslot(server: "Server", session: Client, slot: bytes) -> Reply:
    _need_cluster(server)
    number = _slot(slot)
    if _is_of_another_master(server, session, number):
        return 0
    if _forwards(server, session, number, b"COUNTKEYSINSLOT", slot):
        return NO_REPLY
    return _keys_of_slot(server, number)[0]


@session_command("CLUSTER|GETKEYSINSLOT", "Returns the key names in a hash slot.")
def cluster_getkeysinslot(server: "Server", session: Client, slot: bytes, count: bytes) -> Reply:
    _need_cluster(server)
    limit = int64(count)
    if limit < 0:
        raise ClientError("ERR Invalid number of keys")
    number = _slot(slot)
    if _is_of_another_master(server, session, number):
        return []
    if _forwards(server, session, number, b"GETKEYSINSLOT", slot, count):
        return NO_REPLY
    return list(islice(_keys_of_slot(server, number)[1], limit))


def _slot(raw: bytes) -> int:
    slot = int64(raw, ClientError("ERR Invalid or out of range slot"))
    if not 0 <= slot < SLOT_COUNT:
        raise ClientError("ERR Invalid slot")
    return slot


@session_command("CLUSTER|INFO", "Returns information about the state of a node.")
def cluster_info(server: "Server", session: Client) -> Reply:
    """Applications choose their key names by this reply, so a node that has once refused it goes on doing so."""
    mode = server.config.table["shows-cluster"]
    if mode == "auto" and not server.node.is_replicated:
        server.settings.keep_single()
    if mode == "except-info" and not (session.is_cluster_client or session.library_name.startswith(_NEED_INFO)):
        raise _DISABLED
    _need_cluster(server)
    shards = shown_shards(server.node)
    slots_ok = count_slots(run for shard in shards if shard.leader is not None for run in shard.slots)
    (masters, listed), epoch = _view(server, session), server.switches.epoch.current()
    lines = {
        "cluster_enabled": 1,
        "cluster_state": "ok" if slots_ok == SLOT_COUNT else "fail",
        "cluster_slots_assigned": SLOT_COUNT,
        "cluster_slots_ok": slots_ok,
        "cluster_slots_pfail": 0,
        "cluster_slots_fail": SLOT_COUNT - slots_ok,
        "cluster_known_nodes": len(listed),
        "cluster_size": len({masters[shard.id] for shard in shards if shard.slots}),
        "cluster_current_epoch": epoch,
        "cluster_my_epoch": epoch,
        "cluster_stats_messages_sent": 0,
        "cluster_stats_messages_received": 0,
        "total_cluster_links_buffer_limit_exceeded": 0,
    }
    return Verbatim(b"txt", "".join(f"{name}:{value}\r\n" for name, value in lines.items()).encode())


@session_command("CLUSTER|SLOTS", "Returns the mapping of cluster slots to nodes.")
def cluster_slots(server: "Server", session: Client) -> Reply:
    """Nodes that are down are left out. Before a node has joined, no slot is covered."""
    _need_cluster(server)
    alive, shards, (masters, listed) = alive_nodes(server.node), shown_shards(server.node), _view(server, session)
    nodes = {
        shard.id: [
            [host.encode(), port, name, Map(_zone(server, node))]
            for node, name, host, port, _ in _nodes_of(server, listed, [shard.id], masters[shard.id])
            if node in alive
        ]
        for shard in shards
    }
    runs = sorted((*run, shard.id) for shard in shards for run in shard.slots)
    return [[first, last, *nodes[shard]] for first, last, shard in runs if nodes[shard]]


@session_command("CLUSTER|SHARDS", "Returns the mapping of cluster slots to shards.")
def cluster_shards(server: "Server", session: Client) -> Reply:
    """To Redis's clients a shard is a master with its replicas, so the shards of one leader are shown as one."""
    _need_cluster(server)
    (masters, listed), alive = _view(server, session), alive_nodes(server.node)
    replies: list[Reply] = []
    for master, shards in _shares(masters).items():
        offset = sum(applied_index(server.node, shard) for shard in shards)
        nodes = [
            _shard_node(server, each, offset, is_up=each.node in alive)
            for each in _nodes_of(server, listed, shards, master)
        ]
        bounds = [bound for run in slots_of(server.node, shards) for bound in run]
        replies.append(Map([(b"slots", bounds), (b"nodes", nodes)]))
    return replies


def _shard_node(server: "Server", listed: Listed, offset: int, *, is_up: bool) -> Map:
    node, name, host, port, is_master = listed
    return Map(
        [
            (b"id", name),
            (b"port", port),
            (b"ip", host.encode()),
            (b"endpoint", host.encode()),
            (b"role", b"master" if is_master else b"replica"),
            (b"replication-offset", offset),
            (b"health", b"online" if is_up else b"fail"),
            *_zone(server, node),
        ]
    )


@session_command("CLUSTER|NODES", "Returns the cluster configuration for a node.")
def cluster_nodes(server: "Server", session: Client) -> Reply:
    _need_cluster(server)
    return Verbatim(b"txt", b"".join(line + b"\n" for line, _, _ in _node_lines(server, session)))


@session_command("CLUSTER|SLAVES", "Lists the replica nodes of a master node.")
@session_command("CLUSTER|REPLICAS", "Lists the replica nodes of a master node.")
def cluster_replicas(server: "Server", session: Client, master: bytes) -> Reply:
    _need_cluster(server)
    lines = _node_lines(server, session)
    masters = {node: of for _, node, of in lines}
    if master not in masters:
        raise ClientError(f"ERR Unknown node {printable(master)}")
    if masters[master] is not None:
        raise ClientError("ERR The specified node is not a master")
    return [line for line, _, of in lines if of == master]


def _node_lines(server: "Server", session: Client) -> list[tuple[bytes, bytes, bytes | None]]:
    """For each node the line that describes it, its name, and that of its master.

    A node that leads some shard is shown as a master (None) with its slots, any other as a slave (`shown_shard`).
    """
    (masters, listed), me = _view(server, session), server.node.settings.id
    shares, own_epoch, terms = _shares(masters), server.switches.epoch.current(), summed_terms(server.node)
    alive = alive_nodes(server.node)
    peer_addresses = server.node.membership.addresses(server.node.metadata.core.status().configuration)
    lines = []
    own_name, first_name = _own_name(server, session), node_name(server.node, next(iter(shares)))
    for node, name, host, port, is_master in sorted(listed, key=lambda each: each.name != first_name):
        led = shares[node] if is_master else []
        is_up = node in alive
        flags = ("myself," if name == own_name else "") + ("master" if led else "slave") + ("" if is_up else ",fail")
        master = None if led else node_name(server.node, masters[shown_shard(server.node, node)[0]])
        link = "connected" if is_up else "disconnected"
        runs = slots_of(server.node, led)
        slots = "".join(f" {first}-{last}" if first < last else f" {first}" for first, last in runs)
        place = f"{host}:{port}@{peer_addresses.get(node, (host, 0))[1]}"
        text = f"{place} {flags} {(master or b'-').decode()} 0 0 {own_epoch if node == me else terms} {link}{slots}"
        lines.append((name + b" " + text.encode(), name, master))
    return lines
