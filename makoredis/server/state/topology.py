"""The cluster as clients are shown it: masters, live nodes and redirections."""

from typing import NamedTuple

from makoredis.base.errors import ClientError
from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.node import Node
from makoredis.server.sessions.session import Session


def shows_cluster(node: Node) -> bool:
    """Whether clients are told of other nodes."""
    return node.is_replicated and node.settings.shows_cluster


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
    """Whom clients are told to take for the master."""
    return shown_shard(node, node.settings.id)[1]


def applied_index(node: Node, shard: ShardId) -> int:
    """Of the replica here, or else of the leader as it was last heard."""
    summary = node.summaries.of(shard)
    return 0 if summary is None else summary.applied_index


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

    id: ShardId
    slots: list[tuple[int, int]]
    leader: NodeId | None
    is_doubtful: bool
    """Whether somebody has stood for election since, so there may be another one."""
    term: int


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
        found.append(ShownShard(shard, runs.get(shard, []), NodeId(leader) if leader else None, is_doubtful, term))
    return found


def shard_of_slot(node: Node, slot: int) -> ShownShard:
    return next(each for each in shown_shards(node) if any(first <= slot <= last for first, last in each.slots))


def moved(node: Node, session: Session, slot: int) -> ClientError | None:
    """The redirection to the leader, None while there is none: during an election nodes that name earlier leaders might
    send a client in circles. A slot that moves is shown where it comes from, and this node may be its leader there."""
    shard = shard_of_slot(node, slot)
    if shard.leader is None or shard.is_doubtful or shard.leader == node.settings.id:
        return None
    address = node.cluster_client_addresses(has_tls=session.has_tls).get(shard.leader)
    return None if address is None else ClientError(f"MOVED {slot} {address[0]}:{address[1]}")


def live_peers(group: ShardReplica) -> int:
    """How many other replicas answer a group's leader, which is on this node. One that is being filled is none yet."""
    status = group.core.status()
    learners = status.configuration.learners
    return sum(peer.is_live and (peer.is_caught_up or node not in learners) for node, peer in status.peers.items())
