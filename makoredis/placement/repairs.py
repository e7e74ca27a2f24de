"""Decides when a damaged node may give up its replicas, and when its repair is over (docs/adr/0155).

A repair takes a voter away from each of the node's groups until the new replicas have caught up. So it begins only if
every group has a majority and an undamaged copy without the node, and no other node is being repaired.
"""

from collections.abc import Collection

from makoredis.placement.copies import why_needed
from makoredis.placement.spread import METADATA, Domains, voter_count
from makoredis.placement.steps import Cluster, group_name


def repair_obstacle(cluster: Cluster, node: int, damaged: Collection[int]) -> str:
    """Returns what a node's repair has to wait for; empty if it can begin.

    Args:
        damaged: all nodes that have reported damage. They still vote, but their data does not count as a copy.
    """
    placement = cluster.placement
    if others := sorted(placement.repairs.keys() - {node}):
        return f"node {others[0]} is being repaired first"
    if placement.leaving:
        return f"node {placement.leaving[0]} is being removed"
    if placement.replication_factor and not placement.is_balancing:
        return "the balancer is off, so the node would get no new replicas"
    groups = (*cluster.shards, METADATA)
    return next(filter(None, (_group_obstacle(cluster, shard, node, damaged) for shard in groups)), "")


def _group_obstacle(cluster: Cluster, shard: int, node: int, damaged: Collection[int]) -> str:
    group = cluster.groups.get(shard)
    if group is not None and group.voters.symmetric_difference(cluster.wanted(shard)) - {node}:
        return f"the replicas of {group_name(shard)} are changing"
    return why_needed(shard, group, [node], cluster.down | cluster.full.difference(damaged), damaged)


def is_rebuilt(cluster: Cluster, node: int) -> bool:
    """Returns whether a node has rejoined, and every group has all its voters again."""
    labels, factor = cluster.placement.labels, cluster.placement.replication_factor
    machines = Domains(labels).machine_count([each for each in labels if not labels[each].is_observer])

    def is_complete(shard: int) -> bool:
        count = min(voter_count(shard, factor), machines) if factor else 0
        return cluster.is_settled(shard) and len(cluster.wanted(shard)) >= count

    return node in labels and node not in cluster.down and all(map(is_complete, (METADATA, *cluster.shards)))
