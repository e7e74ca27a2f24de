"""SENTINEL: for clients that ask a Redis Sentinel where the master is. Here every node can tell.

The master's name is `sentinel-master-name`, or else the cluster's. Nodes that lead no shard are replicas,
and so are the replica ports of the others. All nodes are sentinels: they elect a leader among themselves, whatever
their clients think of them. A standby has no master, so a client that lists the nodes of both clusters goes on to the
source's. After `makoctl go-back`, the master is the Redis that has taken over.
"""

from functools import partial
from typing import TYPE_CHECKING

from makoredis.base.errors import ClientError
from makoredis.base.ids import NodeId
from makoredis.base.ports import Port
from makoredis.cluster.changes.own_address import announced
from makoredis.cluster.membership.driver import successors
from makoredis.cluster.topology.members import notes_of, wanted_group
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.server.commands.mako import mako_transfer
from makoredis.server.lookup.routes import NO_REPLY, session_command, unknown_command
from makoredis.server.notify.sentinel_events import master_name
from makoredis.server.sessions.session import Session
from makoredis.server.state.standby import NOT_PROMOTED
from makoredis.server.state.topology import (
    alive_nodes,
    applied_index,
    named_master,
    node_name,
    sentinel_places,
    shown_replicas,
    shown_shard,
    shows_cluster,
    summed_terms,
)
from resp.replies import NULL_ARRAY, Map, Reply, Simple

if TYPE_CHECKING:
    from makoredis.server.server import Server

Pairs = list[tuple[bytes, bytes]]
_NO_MASTER = ClientError("ERR No such master with that name")
_PROBING_CLIENT = b"redisinsight"
"""RedisInsight's connection names begin so. It refuses a database that answers SENTINEL MASTERS."""


@session_command("SENTINEL|GET-MASTER-ADDR-BY-NAME", "Returns the address of the leader of a cluster.")
def sentinel_get_master_addr_by_name(server: "Server", session: Session, name: bytes) -> Reply:
    leader, addresses = _named(server, session)
    if name != _name(server) or leader is None:
        return NULL_ARRAY
    host, port = addresses[leader]
    return [host.encode(), b"%d" % port]


@session_command("SENTINEL|MASTERS", "Returns a list of monitored masters: the leader of this cluster.")
def sentinel_masters(server: "Server", session: Session) -> Reply:
    if session.port is not Port.SENTINEL and session.name.startswith(_PROBING_CLIENT):
        raise ClientError(unknown_command([b"sentinel", b"masters"]))
    return [_master(server, session)]


@session_command("SENTINEL|MASTER", "Returns the state of the leader of a cluster.")
def sentinel_master(server: "Server", session: Session, name: bytes) -> Reply:
    _need_name(server, name)
    return _master(server, session)


@session_command("SENTINEL|SLAVES", "Returns a list of the nodes that do not lead.")
@session_command("SENTINEL|REPLICAS", "Returns a list of the nodes that do not lead.")
def sentinel_replicas(server: "Server", session: Session, name: bytes) -> Reply:
    _need_name(server, name)
    leader, addresses = _nodes(server, session)
    host, port = addresses.get(leader, ("?", 0)) if leader is not None else ("?", 0)
    is_up = leader is not None
    if server.standby.mark is not None:
        host, port, is_up = server.standby.link()
    link: Pairs = [
        (b"master-link-down-time", b"%d" % (0 if is_up else server.switches.down_ms(None))),
        (b"master-link-status", b"ok" if is_up else b"err"),
        (b"master-host", host.encode()),
        (b"master-port", b"%d" % port),
        (b"slave-priority", b"100"),
        (
            b"slave-repl-offset",
            b"%d" % applied_index(server.node, shown_shard(server.node, server.node.settings.id)[0]),
        ),
        (b"replica-announced", b"1"),
    ]
    return [
        Map([*_state(server, b"%b:%d" % (at[0].encode(), at[1]), node, at, b"slave"), *link])
        for node, at in _replicas(server, session, leader, addresses).items()
    ]


@session_command("SENTINEL|SENTINELS", "Returns a list of the other nodes, which also act as Sentinels.")
def sentinel_sentinels(server: "Server", session: Session, name: bytes) -> Reply:
    _need_name(server, name)
    votes = [(b"last-hello-message", b"0"), (b"voted-leader", b"?"), (b"voted-leader-epoch", b"0")]
    return [
        Map([*_state(server, node_name(server.node, node), node, address, b"sentinel"), *votes])
        for node, address in _other_sentinels(server, session).items()
    ]


@session_command("SENTINEL|CKQUORUM", "Checks whether a majority of nodes is reachable.")
def sentinel_ckquorum(server: "Server", session: Session, name: bytes) -> Reply:
    _need_name(server, name)
    nodes = _nodes(server, session)[1]
    shards, alive = server.node.shards, nodes.keys() & alive_nodes(server.node)
    there, groups = len(alive), [wanted_group(shards.cluster(), group).voters for group in shards.all_groups()]
    lacks_majority = any(2 * len(alive.intersection(voters)) <= len(voters) for voters in groups)
    if lacks_majority and shows_cluster(server.node, server.config):
        raise ClientError(f"NOQUORUM {there} usable Sentinels. Not enough available Sentinels to reach the majority")
    return Simple(f"OK {there} usable Sentinels. Quorum and failover authorization can be reached")


@session_command("SENTINEL|FAILOVER", "Transfers leadership to another node.")
def sentinel_failover(server: "Server", session: Session, name: bytes) -> Reply:
    """MAKO TRANSFER of each shard that the master leads or is about to, so that it is no master afterwards."""
    _need_name(server, name)
    leader, addresses = _nodes(server, session)
    if server.standby.mark is not None:
        raise NOT_PROMOTED
    if leader is None:
        raise ClientError("INPROG Failover already in progress")
    node, shards = server.node, server.node.shards
    alive = addresses.keys() & alive_nodes(node) - {leader, *notes_of(shards.cluster()).drained}
    caught_up = successors(node.main_group())
    order = sorted(alive, key=lambda each: (each not in caught_up, each != node.settings.id, each))
    transfers, pins = [], notes_of(shards.cluster()).pinned
    for shard in shards.slots.shards:
        if leader in (shards.leaders.of(shard)[0], pins.get(shard)):
            successor = next(filter(wanted_group(shards.cluster(), shard).may_lead, order), None)
            if successor is None:
                raise ClientError("NOGOODSLAVE No suitable replica to promote")
            transfers.append([b"%d" % successor, b"SHARD", b"%d" % shard])
    if not transfers:
        raise ClientError("NOGOODSLAVE No suitable replica to promote")
    if len(shards.slots.shards) == 1:
        return mako_transfer(server, session, transfers[0][0])
    _transfer(server, session, transfers)
    return NO_REPLY


def _transfer(server: "Server", session: Session, transfers: list[list[bytes]]) -> None:
    """One after the other. The reply is that of the last, or the first error."""
    then = partial(_transfer, server, session, transfers[1:]) if transfers[1:] else None
    server.metadata.administer(session, METADATA, [b"MAKO", b"TRANSFER", *transfers[0]], is_change=True, then=then)


@session_command("SENTINEL|MYID", "Returns the ID of this node.")
def sentinel_myid(server: "Server", session: Session) -> Reply:
    return node_name(server.node, server.node.settings.id)


def _name(server: "Server") -> bytes:
    return master_name(server.node, server.config).encode()


def _need_name(server: "Server", name: bytes) -> None:
    """Raises: ClientError for another cluster's."""
    if name != _name(server):
        raise _NO_MASTER


def _nodes(server: "Server", session: Session) -> tuple[NodeId | None, dict[NodeId, tuple[str, int]]]:
    """Who leads, if anybody is known to, and where clients like this one reach each node."""
    me, is_standby = server.node.settings.id, server.standby.mark is not None
    if shows_cluster(server.node, server.config):
        addresses = sentinel_places(server.node, has_tls=session.has_tls)
        leader = named_master(server.node)
        return leader if leader in addresses and not is_standby else None, addresses
    host, _, port = session.laddress.rpartition(":")  # which is how this client reaches it, unless there is NAT
    present = server.listeners.bound_port(has_tls=session.has_tls) or int(port)  # CONFIG SET may have changed it
    local = (host.strip("[]"), present) if port != "0" else server.listeners.bound_address()[:2]
    own = announced(server.node.settings, server.config.table.values)
    place = own.host or local[0], (own.tls_port if session.has_tls else own.port) or local[1]
    return None if is_standby else me, {me: place}


def _named(server: "Server", session: Session) -> tuple[NodeId | None, dict[NodeId, tuple[str, int]]]:
    """Returns `_nodes`, but this node stands for a Redis that has taken over."""
    (leader, addresses), successor = _nodes(server, session), server.standby.successor()
    me = server.node.settings.id
    return (leader, addresses) if successor is None else (me, addresses | {me: successor})


def _other_sentinels(server: "Server", session: Session) -> dict[NodeId, tuple[str, int]]:
    """Returns the other nodes' ports of the kind that a client has asked."""
    is_apart = session.port is Port.SENTINEL
    addresses = server.node.sentinel_addresses(has_tls=session.has_tls) if is_apart else _nodes(server, session)[1]
    return {node: address for node, address in addresses.items() if node != server.node.settings.id}


def _master(server: "Server", session: Session) -> Map:
    leader, addresses = _named(server, session)
    others = b"%d" % len(_other_sentinels(server, session))
    place = ("?", 0) if leader is None else addresses[leader]
    facts = [
        (b"config-epoch", b"%d" % summed_terms(server.node)),
        (b"num-slaves", b"%d" % len(_replicas(server, session, leader, addresses))),
        (b"num-other-sentinels", others),
        (b"quorum", b"%d" % (len(addresses) // 2 + 1)),
        (b"failover-timeout", b"180000"),
        (b"parallel-syncs", b"1"),
    ]
    return Map([*_state(server, _name(server), leader, place, b"master"), *facts])


def _state(server: "Server", name: bytes, node: NodeId | None, address: tuple[str, int], kind: bytes) -> Pairs:
    """What a Sentinel says of anybody. `node`: None where there should be one."""
    is_up, is_master = node in alive_nodes(server.node), kind == b"master"
    down_ms = b"%d" % (0 if is_up else server.switches.down_ms(node))
    down_times = [] if is_up else [(b"s-down-time", down_ms), *[(b"o-down-time", down_ms)] * is_master]
    role = [(b"info-refresh", down_ms), (b"role-reported", kind), (b"role-reported-time", b"0")]
    return [
        (b"name", name),
        (b"ip", address[0].encode()),
        (b"port", b"%d" % address[1]),
        (b"runid", b"" if node is None else node_name(server.node, node)),
        (b"flags", kind if is_up else b"s_down," + b"o_down," * is_master + kind + b",disconnected"),
        (b"link-pending-commands", b"0"),
        (b"link-refcount", b"1"),
        (b"last-ping-sent", down_ms),
        (b"last-ok-ping-reply", down_ms),
        (b"last-ping-reply", down_ms),
        *down_times,
        (b"down-after-milliseconds", b"30000"),
        *role * (kind != b"sentinel"),
    ]


def _replicas(
    server: "Server", session: Session, leader: NodeId | None, addresses: dict[NodeId, tuple[str, int]]
) -> dict[NodeId, tuple[str, int]]:
    if server.standby.successor() is not None:  # no write arrives here any more
        return {}
    is_standby = server.standby.mark is not None
    return shown_replicas(server.node, leader, addresses, has_tls=session.has_tls, is_standby=is_standby)
