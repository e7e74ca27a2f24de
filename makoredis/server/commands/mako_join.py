"""MAKO JOIN and MAKO RECOVER: a member's side of `makoredis --join` and `makoctl recover` (docs/adr/0110, 0111).

    MAKO JOIN OFFER <request> <proof>    checks the new node, and returns the settings for it; changes nothing
    MAKO JOIN ROSTER                     the members and the next id, from the metadata leader
    MAKO JOIN ADD <request> <proof>      adds the node; a standalone node opens its peer port first
    MAKO JOIN FIND <search>              which node this is, for a member that misses one
    MAKO RECOVER STATE                   this node's replicas, and what it knows to be committed
    MAKO RECOVER AUDIT <timestamps>      its cross-shard transactions that other shards may have lost
    MAKO RECOVER FENCE <lost nodes>      refuses these nodes from now on
    MAKO RECOVER FORCE <order>           makes a replica here the only voter of its group

They are administrative commands on the client port, so passwords, ACLs and protected mode apply.
"""

from hmac import compare_digest
from typing import TYPE_CHECKING, TypeVar

import msgspec

from makoredis.base import console
from makoredis.base.addresses import PORT_MAX, address_text, is_loopback, read_address
from makoredis.base.config import zone_name
from makoredis.base.errors import Busy, ClientError, NotLeader, StorageError, printable
from makoredis.base.ids import NODE_ID_MAX
from makoredis.cluster.changes import recovery
from makoredis.cluster.changes.growth import grow
from makoredis.cluster.changes.recovery_plan import Order
from makoredis.cluster.net.messages import PROTOCOL_VERSION
from makoredis.cluster.node import Node
from makoredis.cluster.topology.joining import Found, Offer, Request, Roster, Search, founded, joined, proof, roster
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.consensus.core import ChangeRefused
from makoredis.consensus.types import Configuration
from makoredis.placement.model import Labels
from makoredis.server.lookup.routes import NO_REPLY, session_command
from makoredis.server.sessions.client import Client
from makoredis.server.sessions.session import Session
from makoredis.storage.disk import Durability
from makoredis.storage.layout import FORMAT_VERSION
from resp.replies import Reply

if TYPE_CHECKING:
    from makoredis.server.server import Server

T = TypeVar("T")


@session_command("MAKO|JOIN", "Lets a new node join the cluster; `makoredis --join` sends it.")
def mako_join(server: "Server", session: Client, step: bytes, *words: bytes) -> Reply:
    step = step.upper()
    if (step, len(words)) not in ((b"OFFER", 2), (b"ROSTER", 0), (b"ADD", 2), (b"FIND", 1)):
        raise ClientError("ERR syntax error")
    if step == b"FIND":
        node = server.node
        node.identity.searched(_read(words[0], Search))
        server.conditions.refresh()
        return msgspec.json.encode(Found(node.identity.cluster_id, node.settings.id, node.settings.peer_address))
    if session.user is server.acl.finder:
        raise ClientError("NOPERM this login may only look for a member")
    if not isinstance(session, Session):  # on the metadata leader
        return msgspec.json.encode(_add(server.node, _decoded(words[0])) if words else _committed_roster(server.node))
    if words:
        request = _decoded(words[0])
        _check_secret(server.config.table["masterauth"], *words)
        _check_fit(server, request)
        if step == b"OFFER":
            offer = _offer(server)
            if offer.secret and _may_be_overheard(session):
                raise ClientError(
                    "ERR the cluster's generated secret would cross the network in the clear; run `makoctl each CONFIG "
                    "SET masterauth SECRET`, and start every node with --masterauth SECRET from now on"
                )
            return msgspec.json.encode(offer)
        if not 1 <= request.node <= NODE_ID_MAX or not request.address[0] or not 1 <= request.address[1] <= PORT_MAX:
            raise ClientError(f"ERR a node needs a peer address and an id from 1 to {NODE_ID_MAX}")
        if not server.node.is_replicated:
            _open_peer_port(server, session)
    server.metadata.administer(session, METADATA, [b"MAKO", b"JOIN", step, *words], is_change=bool(words))
    return NO_REPLY


@session_command("MAKO|RECOVER", "Recovers this node's groups from a lost majority; `makoctl recover` sends it.")
def mako_recover(server: "Server", session: Session, step: bytes, *words: bytes) -> Reply:
    node, step = server.node, step.upper()
    if (step, len(words)) not in ((b"STATE", 0), (b"AUDIT", 1), (b"FENCE", 1), (b"FORCE", 1)):
        raise ClientError("ERR syntax error")
    if not node.is_replicated:
        raise ClientError("ERR this is a standalone node")
    if server.acl.is_stranger(session):
        raise ClientError(
            "NOPERM the cluster may have got a password that this node has missed; log in as the user `masterauth`, "
            "with the secret as password. Without a secret, run this on the node's machine as its system user"
        )
    if step == b"STATE":
        return msgspec.json.encode(recovery.survey(node))
    if step == b"AUDIT":
        return msgspec.json.encode(recovery.audit(node, _read(words[0], dict[int, int])))
    if step == b"FORCE":
        recovery.carry_out(node, _read(words[0], Order))
        return b"true"
    lost = _read(words[0], dict[int, int])
    if node.settings.id in lost or not all(1 <= each <= NODE_ID_MAX for each in (*lost, *lost.values())):
        raise ClientError("ERR the lost nodes must be other nodes, each with a positive number")
    try:
        node.identity.declare_lost(lost)
    except StorageError as error:
        raise ClientError(f"ERR {error}") from None
    node.shards.coordinator.expect_recovery()
    return b"true"


def _read(text: bytes, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(text, type=kind)
    except ValueError as error:
        raise ClientError(f"ERR invalid request: {printable(str(error).encode()[:200])}") from None


def _decoded(text: bytes) -> Request:
    try:
        request = msgspec.json.decode(text, type=Request)
        for label in (request.labels.zone, request.labels.machine, request.labels.region):
            zone_name(label)
    except ValueError as error:
        raise ClientError(f"ERR invalid join request: {printable(str(error).encode()[:200])}") from None
    return request


def _check_secret(secret: str, request: bytes, shown: bytes) -> None:
    if not compare_digest(shown, proof(secret, request)):
        if not secret:
            raise ClientError("ERR the cluster has no masterauth; start the new node without one")
        raise ClientError("ERR wrong or missing secret; start the new node with the cluster's masterauth")


def _check_fit(server: "Server", request: Request) -> None:
    """Raises: ClientError for a node that the members would refuse as a peer."""
    node, tls_cluster = server.node, server.config.table["tls-cluster"]
    if request.protocol != PROTOCOL_VERSION or request.format < FORMAT_VERSION:
        raise ClientError("ERR the new node has another peer protocol or disk format; compare `makoredis --version`")
    if request.level_max < node.levels.active:
        raise ClientError(f"ERR the cluster is at feature level {node.levels.active}; upgrade the new node first")
    if request.cluster not in ("", node.settings.cluster):
        wanted = printable(request.cluster.encode()[:64])
        raise ClientError(f"ERR this is cluster '{node.settings.cluster}', not '{wanted}'")
    if node.durability is Durability.MEMORY:
        raise ClientError("ERR durability 'memory' is for a single node; restart it with 'interval' or 'sync'")
    if {tls_cluster, request.tls_cluster} == {"yes", "no"}:
        raise ClientError(f"ERR the cluster has tls-cluster {tls_cluster}; set the same on the new node")


def _may_be_overheard(session: Session) -> bool:
    """Returns whether a client is on another machine, without TLS."""
    remote, local = (address.rpartition(":")[0] for address in (session.address, session.laddress))
    return not (session.has_tls or remote == local or is_loopback(remote))


def _offer(server: "Server") -> Offer:
    node, table = server.node, server.config.table
    settings = node.settings
    secret = settings.invitation.secret if node.transport is None else node.transport.hello.secret.decode("latin-1")
    return Offer(
        keys={**settings.invitation.keys, "cluster": settings.cluster},
        databases=server.config.databases,
        secret="" if table["masterauth"] else secret,
        preferred_leader=settings.preferred_leader or 0,
        host="" if settings.peer_address is None else settings.peer_address[0],
    )


def _open_peer_port(server: "Server", session: Session) -> None:
    """The node becomes a member, at the address where the new one has reached it."""
    node, as_member = server.node, server.node.settings.invitation.as_member
    if as_member is None or not server.listeners.bound():
        raise ClientError("ERR this node has no client port, so it cannot become a member of a cluster")
    try:
        host = read_address(session.laddress)[0]
    except ValueError:  # a Unix socket
        host = "127.0.0.1"
    settings = as_member(host, server.listeners.bound_port())
    if server.config.table["durability"] == "sync":  # a member may have to be more durable than a single node
        node.durability = Durability.SYNC
        node.disk.set_durability(Durability.SYNC)
    grow(node, settings)
    try:
        server.connect()
    except OSError as error:  # taken since `as_member` has tried it
        raise ClientError(f"ERR cannot listen for other nodes: {error.strerror}; restart the member") from None
    console.log("info", f"a node is joining; listening for peers on {address_text(*settings.addresses[settings.id])}")


def _roster(node: Node, configuration: Configuration) -> Roster:
    return roster(configuration, node.membership.addresses(configuration), node.settings.addresses)


def _committed_roster(node: Node) -> Roster:
    status = node.metadata.core.status()
    if status.configuration_index > status.commit_index:
        raise ClientError("TRYAGAIN another membership change is in progress")
    return _roster(node, status.configuration)


def _add(node: Node, request: Request) -> Roster:
    settings, current, transport = node.settings, node.metadata.core.status().configuration, node.transport
    assert transport is not None and settings.peer_address is not None
    own, labels = {settings.id: settings.peer_address}, settings.labels.get(settings.id, Labels())
    answering = {settings.id, *(peer for peer in transport.links if transport.callers.has(peer))}
    base = founded(node.identity.with_directories(current), own, labels, settings.replication_factor)
    target = joined(base, _roster(node, base), request, answering)
    try:
        node.membership.change(target)
    except ChangeRefused, Busy, NotLeader:
        raise ClientError("TRYAGAIN another membership change is in progress") from None
    return _roster(node, target)
