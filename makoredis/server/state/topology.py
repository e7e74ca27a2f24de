"""The cluster as clients are shown it: masters, live nodes and redirections (docs/adr/0115).

Cluster clients combine what the nodes report, so a node reports its *share* to them: the shards of which it is shown
as the master. At its replica port, a node has no share.
"""

from collections.abc import Container, Mapping
from hashlib import sha1
from typing import NamedTuple

from makoredis.base.errors import ClientError
from makoredis.base.ids import SLOT_COUNT, NodeId, ShardId
from makoredis.base.ports import Port
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.node import Node
from makoredis.server.config.config import Config
from makoredis.server.sessions.client import Client


def shown_mode(node: Node, config: Config) -> str:
    """Returns what `shows-cluster` amounts to: `yes`, `no` or `except-info` (docs/adr/0115)."""
    mode = config.table["shows-cluster"]
    if not node.is_replicated or (mode != "yes" and not node.settings.shows_cluster):
        return "no"
    return "yes" if mode == "auto" else mode


def shows_cluster(node: Node, config: Config) -> bool:
    """Whether clients are told of other nodes."""
    return shown_mode(node, config) != "no"


def node_name(node: Node, member: int, suffix: str = "") -> bytes:
    """The 40 hexadecimal digits by which Redis's clients know a node."""
    text = f"{node.settings.cluster}/{member}{suffix}"
    return sha1(text.encode(), usedforsecurity=False).hexdigest().encode()


def shown_replicas(
    node: Node, leader: NodeId | None, addresses: dict[NodeId, tuple[str, int]], *, has_tls: bool, is_standby: bool
) -> dict[NodeId, tuple[str, int]]:
    """The addresses at which nodes other than the master call themselves replicas, since clients check that."""
    replicas: dict[NodeId, tuple[str, int]] = {}
    for member, address in addresses.items():
        if member == leader or member in node.settings.witnesses:
            continue
        if is_standby or member != shown_shard(node, member)[1]:
            replicas[member] = address
        elif replica_port := node.ports_of(Port.REPLICA, has_tls=has_tls).get(member):
            replicas[member] = address[0], replica_port
    return replicas


def shown_shard(node: Node, member: NodeId) -> tuple[ShardId, NodeId | None]:
    """The shard that a member's role is about, and its leader: the first that the member leads, else the first with a
    leader that it holds, else any. ROLE and CLUSTER NODES agree on it, and some clients compare the two."""
    shards = node.shards
    leaders = {shard: shards.leaders.of(shard)[0] for shard in shards.slots.shards}
    shard = next((shard for shard, leader in leaders.items() if leader == member), None)
    if shard is None:
        led = [shard for shard, leader in leaders.items() if leader] or list(leaders)
        shard = next((shard for shard in led if member in shards.holders(shard)), led[0])
    return shard, NodeId(leaders[shard]) if leaders[shard] else None


def shown_leader(node: Node) -> NodeId | None:
    """The master of this node, which may be itself."""
    return shown_shard(node, node.settings.id)[1]


def named_master(node: Node) -> NodeId | None:
    """The one master that all nodes name to Sentinel clients: the lowest reachable node that leads a shard."""
    leaders = {NodeId(leader) for leader in _leaders(node).values() if leader}
    reachable = [leader for leader in leaders if leader == node.settings.id or _is_linked(node, leader)]
    return min(reachable or leaders, default=None)


def without_port(node: Node, *, has_tls: bool) -> set[NodeId]:
    """Returns the members that listen only for clients of the other kind."""
    return {
        member for member, (_, port, tls_port) in node.client_ports().items() if not (tls_port if has_tls else port)
    }


def sentinel_places(node: Node, *, has_tls: bool) -> dict[NodeId, tuple[str, int]]:
    """Returns the addresses that a Sentinel names to one kind of client, which are never ports of the other kind.

    A master without such a port is named at the address of a live node, which forwards to it.
    """
    lacking, addresses = without_port(node, has_tls=has_tls), node.client_addresses(has_tls=has_tls)
    places = {member: address for member, address in addresses.items() if member not in lacking}
    master = named_master(node)
    if master is not None and master in lacking and (able := alive_nodes(node).intersection(places)):
        places[master] = places[min(able)]
    return places


def _is_linked(node: Node, peer: NodeId) -> bool:
    """Returns whether the connections to and from a peer are open.

    A dead node's connection to this one closes together with its clients'. The other lasts some milliseconds longer,
    until its keepalive process has ended too.
    """
    return node.transport is not None and node.transport.is_up(peer) and node.transport.callers.has(peer)


def _leaders(node: Node) -> dict[ShardId, int]:
    return {shard: node.shards.leaders.of(shard)[0] for shard in node.shards.slots.shards}


def shown_masters(node: Node) -> dict[ShardId, NodeId]:
    """By shard. During an election the first live node stands in for the leader, and holds requests until there is one:
    clients give up when not all slots are covered."""
    alive = alive_nodes(node).intersection(node.client_addresses())
    stand_in = min(alive.difference(node.settings.witnesses), default=node.settings.id)
    return {shard: NodeId(leader) if leader in alive else stand_in for shard, leader in _leaders(node).items()}


def sole_master(node: Node, *, has_tls: bool) -> NodeId | None:
    """Returns the node that clients see as the master of all shards, or None if they see each leader (docs/adr/0115).

    At its ordinary port a node reports all keys, so a sum over several such masters would be wrong.
    """
    if node.settings.redirects or len(node.shards.slots.shards) < 2:
        return None
    masters = set(shown_masters(node).values())
    own, ordinary = node.cluster_client_addresses(has_tls=has_tls), node.client_addresses(has_tls=has_tls)
    if len(masters) < 2 or all(own.get(master) != ordinary.get(master) for master in masters):
        return None
    named = named_master(node)
    return named if named in masters else min(masters)


def is_cluster_client(node: Node, session: Client) -> bool:
    """Whether a client takes the nodes for a Redis Cluster."""
    is_exempt = session.is_internal or session.is_tool
    return (session.is_cluster_client or node.settings.redirects) and not is_exempt


def covered_shards(node: Node, session: Client, *, is_scan: bool = False) -> list[ShardId]:
    """The shards whose keys a client means by all keys.

    A replica scans for all of its masters, because some clients scan it in their place. After READONLY it answers for
    the one master that CLUSTER NODES names. Otherwise it reports nothing: a client that still takes it for a master
    then gets the right sum.
    """
    if not is_cluster_client(node, session) or (session.reads_here and not session.is_cluster_client):
        return list(node.shards.slots.shards)
    masters = shown_masters(node)
    if is_scan:
        return _followed(node, masters, is_replica=session.is_at_replica_port)
    if session.reads_here:
        own = masters[shown_shard(node, node.settings.id)[0]]
        return [shard for shard, master in masters.items() if master == own]
    if session.is_at_replica_port:
        return []
    return [shard for shard, master in masters.items() if master == node.settings.id]


def notifying_shards(node: Node) -> Container[ShardId]:
    """The shards whose keyspace notifications this node's cluster clients get."""
    return _followed(node, _leaders(node))


def _followed(node: Node, masters: Mapping[ShardId, int], *, is_replica: bool = False) -> list[ShardId]:
    """This node's share, or else the shares of all masters for which it is shown as a replica."""
    me = node.settings.id
    followed: set[int | None] = {me}
    if is_replica or me not in masters.values():
        followed |= {master for shard, master in masters.items() if me in node.shards.holders(shard)}
        followed.add(shown_leader(node))
    return [shard for shard, master in masters.items() if master in followed]


def slots_of(node: Node, shards: Container[int]) -> list[tuple[int, int]]:
    """The runs of slots that are shown for some shards, in order. A slot that is moving counts whole for its source."""
    return [(first, last) for first, last, shard in node.shards.slots.table.slot_runs() if shard in shards]


class ConfigEpoch:
    """`cluster_my_epoch`. A client that has scanned a node skips that node's slots, unless the epoch has risen since.

    It is the sum of the shards' terms, on which all nodes agree. A node that gains slots without an election goes ahead
    of that sum.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._epoch = 0
        self._slots = 0
        """A bit for each slot that a scan of this node covers; above them, the same for its replica port."""
        self._seen: object = None

    def tick(self) -> None:
        """Notices slots that are lost, so that it is a gain when they return."""
        seen = (self._node.shards.slots.table, _leaders(self._node))
        if seen != self._seen:
            self._seen = seen
            self.current()

    def current(self) -> int:
        node = self._node
        masters = shown_masters(node)
        slots = _slot_bits(node, _followed(node, masters))
        if any(node.settings.ports.get((Port.REPLICA, node.settings.id), ())):
            slots |= _slot_bits(node, _followed(node, masters, is_replica=True)) << SLOT_COUNT
        has_gained = bool(self._epoch and slots & ~self._slots)
        self._slots, self._epoch = slots, max(summed_terms(node), self._epoch + has_gained)
        return self._epoch


def _slot_bits(node: Node, shards: Container[int]) -> int:
    return sum((1 << last + 1) - (1 << first) for first, last in slots_of(node, shards))


def summed_terms(node: Node) -> int:
    """Rises with each election."""
    return sum(node.shards.leaders.of(shard)[1] for shard in node.shards.slots.shards)


def applied_index(node: Node, shard: ShardId) -> int:
    """Of the replica here, or else of the leader as it was last heard."""
    return node.summaries.applied_index(shard)


def alive_nodes(node: Node) -> set[NodeId]:
    """The nodes that clients may be sent to. A leader misses a hung follower sooner than the transport does.

    A node that is stopping is left out as soon as it leads no shard.
    """
    transport = node.transport
    if transport is None:
        return {node.settings.id}
    # The metadata group is quiesced most of the time, and then misses nobody.
    led = [replica for replica in node.shards.replicas.values() if replica.is_leader] or [node.metadata]
    followers = [each for group in led for each in group.core.status().peers.items()]
    missed = {peer for peer, _ in followers} - {peer for peer, status in followers if status.is_live}
    heard = [peer for peer in transport.links if _is_linked(node, peer) and transport.is_alive(peer)]
    alive = {node.settings.id, *(peer for peer in heard if peer not in missed)}
    return {each for each in alive if not node.connectivity.stop_of(each) or each in _leaders(node).values()}


class ShownShard(NamedTuple):
    """Its runs of slots, and who leads it (None: nobody is known to)."""

    id: ShardId
    slots: list[tuple[int, int]]
    leader: NodeId | None
    is_doubtful: bool
    """Whether somebody has stood for election since, so there may be another one."""


def shown_shards(node: Node) -> list[ShownShard]:
    """All shards as this node knows them."""
    shards = node.shards
    runs: dict[int, list[tuple[int, int]]] = {}
    for first, last, owner in shards.slots.table.slot_runs():
        runs.setdefault(owner, []).append((first, last))
    found = []
    for shard in shards.slots.shards:
        leader, term = shards.leaders.of(shard)
        is_doubtful = shard in shards.replicas and term < shards.replicas[shard].term
        found.append(ShownShard(shard, runs.get(shard, []), NodeId(leader) if leader else None, is_doubtful))
    return found


def shard_of_slot(node: Node, slot: int) -> ShownShard:
    return next(each for each in shown_shards(node) if any(first <= slot <= last for first, last in each.slots))


def moved(node: Node, session: Client, slot: int) -> ClientError | None:
    """The redirection to the leader, None while there is none: during an election nodes that name earlier leaders might
    send a client in circles. A slot that moves is shown where it comes from, and this node may be its leader there."""
    shard = shard_of_slot(node, slot)
    if shard.leader is None or shard.is_doubtful or shard.leader == node.settings.id:
        return None
    address = node.cluster_client_addresses(has_tls=session.has_tls).get(shard.leader)
    return None if address is None else ClientError(f"MOVED {slot} {address[0]}:{address[1]}")


def moved_to_master(node: Node, session: Client, slot: int) -> ClientError | None:
    """Returns the redirection to the master that CLUSTER SLOTS names, which may be this node."""
    has_tls = session.has_tls
    sole = sole_master(node, has_tls=has_tls)
    if sole is None:
        address = node.cluster_client_addresses(has_tls=has_tls).get(shown_masters(node)[shard_of_slot(node, slot).id])
    else:
        address = node.client_addresses(has_tls=has_tls).get(sole)
    return None if address is None else ClientError(f"MOVED {slot} {address[0]}:{address[1]}")


def live_peers(group: ShardReplica) -> int:
    """How many other replicas answer a group's leader, which is on this node. One that is being filled is none yet."""
    status = group.core.status()
    learners = status.configuration.learners
    peers = [(node, peer) for node, peer in status.peers.items() if node not in status.configuration.witnesses]
    return sum(peer.is_live and (peer.is_caught_up or node not in learners) for node, peer in peers)
