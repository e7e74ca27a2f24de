"""The cluster as clients are shown it: masters, live nodes and redirections."""

from typing import NamedTuple

from makoredis.base.errors import ClientError
from makoredis.base.ids import NodeId
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.node import Node
from makoredis.server.net.session import Session


def shows_cluster(node: Node) -> bool:
    """Whether clients are told of other nodes."""
    return node.is_replicated and node.settings.shows_cluster


def shown_group(node: Node) -> tuple[ShardReplica, NodeId | None]:
    """What this node's role is about, and who leads it. Of several shards the first that this node leads, else the
    first that has a leader: CLUSTER NODES calls the same nodes masters, and some clients compare the two."""
    leaders = {shard: node.shards.leaders.of(shard)[0] for shard in node.shards.replicas}
    shard = min(leaders, key=lambda shard: (leaders[shard] != node.settings.id, leaders[shard] == 0))
    return node.shards.replicas[shard], NodeId(leaders[shard]) if leaders[shard] else None


def shown_leader(node: Node) -> NodeId | None:
    """Whom clients are told to take for the master."""
    return shown_group(node)[1]


def alive_nodes(node: Node) -> set[NodeId]:
    """The nodes that clients may be sent to. A leader misses a hung follower sooner than the transport does."""
    transport = node.transport
    if transport is None:
        return {node.settings.id}
    # The metadata group is quiesced most of the time, and then misses nobody.
    led = [replica for replica in node.shards.replicas.values() if replica.is_leader] or [node.metadata]
    followers = [each for group in led for each in group.core.status().peers.items()]
    missed = {peer for peer, _ in followers} - {peer for peer, status in followers if status.is_live}
    return {node.settings.id, *(peer for peer in transport.links if transport.is_alive(peer) and peer not in missed)}


class ShownShard(NamedTuple):
    """Its runs of slots, and who leads it (None: nobody is known to)."""

    slots: list[tuple[int, int]]
    leader: NodeId | None
    is_doubtful: bool
    """Whether somebody has stood for election since, so there may be another one."""
    term: int
    applied_index: int


def shown_shards(node: Node) -> list[ShownShard]:
    """All shards as this node knows them."""
    slots = node.shards.slots
    found = []
    for shard, replica in node.shards.replicas.items():
        leader, term = node.shards.leaders.of(shard)
        known, is_doubtful = NodeId(leader) if leader else None, term < replica.term
        found.append(ShownShard(slots.slots_of(shard), known, is_doubtful, term, replica.applied_index))
    return found


def moved(node: Node, session: Session, slot: int) -> ClientError | None:
    """The redirection to the leader, None while there is none: during an election nodes that name earlier leaders might
    send a client in circles. A slot that moves is shown where it comes from, and this node may be its leader there."""
    shard = next(each for each in shown_shards(node) if any(first <= slot <= last for first, last in each.slots))
    if shard.leader is None or shard.is_doubtful or shard.leader == node.settings.id:
        return None
    address = node.cluster_client_addresses(has_tls=session.has_tls).get(shard.leader)
    return None if address is None else ClientError(f"MOVED {slot} {address[0]}:{address[1]}")


def live_peers(group: ShardReplica) -> int:
    """How many other nodes answer a group's leader, which is on this node."""
    return sum(peer.is_live for peer in group.core.status().peers.values())
