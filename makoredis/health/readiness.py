"""Whether this node is ready: it has taken up its votes, and can serve some shard (docs/adr/0113).

An orchestrator stops the next node when this one is ready, and sends clients only to ready nodes. So a node that has
lost its data is not ready until the cluster has the redundancy back, and another shard's outage leaves it ready.
"""

from makoredis.base.ids import ShardId
from makoredis.cluster.node import Node
from makoredis.cluster.topology.members import notes_of, placement_of, wanted_group
from makoredis.cluster.topology.reports import group_name
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.consensus.types import Configuration
from makoredis.health.verdict import shard_names
from makoredis.placement.model import Labels, Placement
from makoredis.placement.spread import voter_count
from makoredis.server.info.cluster import unserved_groups
from makoredis.server.info.placement import leavers
from makoredis.server.server import Server


class Readiness:
    """Lives on the node's loop."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._had_votes = False
        """Whether the node has held all its votes since it became a member, or started. Replicas that it is given later
        do not count: healing gives some to every node at once, and no node would be left for the clients."""

    def look(self) -> None:
        """Notes when the node has its votes, whether or not anybody asks."""
        node = self._server.node
        self._had_votes = node.is_member() and (self._had_votes or not _lack_of_votes(self._server))

    def obstacle(self) -> str:
        """Why the node is not ready; empty if it is."""
        self.look()
        if self._server.stop.has_begun:
            return "this node is stopping"
        if self._server.node.settings.id in notes_of(self._server.node.shards.cluster()).drained:
            return f"this node is drained; `makoctl undrain {self._server.node.settings.id}` ends that"
        if problem := self._server.node.identity.problem():
            return problem
        node, unserved = self._server.node, unserved_groups(self._server)
        if awaiting := node.membership.awaiting:
            return f"this new cluster takes no write before it has had {max(awaiting.values())} replicas"
        if node.connectivity.slowness.is_hung:
            return "this node's disk hangs"
        if outvoted := sorted(node.shards.snapshot.outvoted | node.shards.definitions.outvoted):
            return f"this node's copy of {shard_names([*outvoted])} is outvoted, and waits for its repair"
        slots = node.shards.slots
        if all(shard in unserved or shard in slots.set.founding for shard in slots.shards):
            names = "the cluster" if len(slots.shards) == 1 else ", ".join(map(group_name, unserved))
            return f"no leader is reachable for {names}"
        return "" if self._had_votes else _lack_of_votes(self._server)


def _lack_of_votes(server: Server) -> str:
    node = server.node
    if not node.is_replicated:
        return ""
    if not (node.is_member() and node.identity.is_admitted):
        return "this node is not a member of a cluster"
    has_caught_up = node.metadata.is_settled() or node.inbox.recency.at(node.metadata.applied_index) > 0
    if not (server.admission.is_confirmed and (has_caught_up or node.settings.is_witness)):
        return "this node has not caught up with the metadata group since its start"
    if not node.catching_up.is_over and not unserved_groups(server):  # it cannot end while a shard has no leader
        return "this node is catching up with the shards' leaders"
    cluster = node.metadata.core.status().configuration
    groups = (METADATA, *node.shards.slots.set.replicated())
    if lacking := [shard for shard in groups if _is_due(node, cluster, shard) and not _votes(node, shard)]:
        return f"this node does not vote in {shard_names([*lacking])} yet"
    addresses, leaving = node.membership.addresses(cluster), leavers(cluster) - {node.settings.id}
    for other, address in addresses.items():
        if other in leaving and address == addresses.get(node.settings.id):
            return f"this node replaces node {other}, whose replicas are still being rebuilt"
    return ""


def _is_due(node: Node, cluster: Configuration, shard: ShardId) -> bool:
    """Whether this node is to vote in a group, or could take a replica that the planner has yet to assign."""
    wanted, own = wanted_group(cluster, shard), node.settings.id
    placement = placement_of(cluster)
    labels = placement.labels.get(own, node.settings.labels.get(own, Labels()))
    if own in placement.leaving or labels.is_observer:
        return False
    return own in wanted.voters or (not node.settings.is_witness and _has_vacancy(placement, shard, own, labels))


def _has_vacancy(placement: Placement, shard: ShardId, own: int, labels: Labels) -> bool:
    if not (placement.replication_factor and placement.is_balancing):
        return False
    staying = [node for node in placement.replicas.get(shard, ()) if node not in placement.leaving]
    machines = {placement.labels.get(node, Labels()).machine or node for node in staying}
    return len(staying) < voter_count(shard, placement.replication_factor) and (labels.machine or own) not in machines


def _votes(node: Node, shard: ShardId) -> bool:
    """Whether the replica here has its data, and its vote."""
    group = node.shards.groups.get(shard)
    if group is None or node.keepers.of[shard].receiver.is_installing:
        return False
    configuration = group.core.status().configuration
    return node.settings.id in configuration.voters and not configuration.is_joint
