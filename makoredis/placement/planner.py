"""The planner: from the state of a cluster to the next few steps (docs/adr/0100).

It keeps no state, so any metadata leader continues where the last one stopped. `replicas` decides on moves, and
`leaders` evens out the leaderships. Without a replication factor every node has every shard, and only the preference
for leaders is left to plan.
"""

from collections.abc import Collection
from dataclasses import replace

from makoredis.base.errors import ClientError
from makoredis.base.record import changed
from makoredis.placement.copies import is_last_undamaged
from makoredis.placement.leaders import assign_leaders
from makoredis.placement.replicas import Round
from makoredis.placement.spread import METADATA, NO_RANK, Domains
from makoredis.placement.steps import Cluster, Step, Transfer, applied, completed, group_name

MOVES_MAX = 8
"""Replicas that are copied at a time. Further moves wait."""
INCOMING_MAX = 2
"""The same for each node that receives them."""
LEADER_PATHS_MAX = 4
"""Per plan, for balance alone: a transfer holds up its shard's requests for a moment."""
UNLIMITED = 1 << 30


def plan(cluster: Cluster, promoted: int = 0) -> list[Step]:
    """The steps to order now.

    Args:
        promoted: an observer to promote. It keeps the replicas that it is to vote in.
    """
    moves = _moves(cluster, MOVES_MAX, INCOMING_MAX, promoted)
    return [*moves, *_transfers(replace(cluster, placement=applied(cluster, moves)), LEADER_PATHS_MAX)]


def outlook(cluster: Cluster) -> tuple[list[Step], Cluster]:
    """All steps until the cluster is at rest, if nothing else changes, and the cluster then."""
    steps = _moves(cluster, UNLIMITED, UNLIMITED)
    cluster = completed(cluster, steps)
    while moves := _moves(cluster, UNLIMITED, UNLIMITED):
        steps += moves
        cluster = completed(cluster, moves)
    transfers = _transfers(cluster, UNLIMITED)
    return [*steps, *transfers], completed(cluster, transfers)


def healing(cluster: Cluster) -> list[Step]:
    """The further steps if the nodes that are down stay so until they count as dead."""
    if not cluster.placement.replication_factor or cluster.down <= cluster.dead:
        return []
    return outlook(replace(outlook(cluster)[1], dead=cluster.down))[0]


def even_leaders(cluster: Cluster) -> list[Step]:
    """All transfers that spread the leaders, whether or not the balancer is on."""
    return _transfers(replace(cluster, placement=changed(cluster.placement, is_balancing=True)), UNLIMITED)


def check_removal(cluster: Cluster, node: int) -> None:
    """Raises: ClientError if a node's replicas could not all be moved away or spared."""
    placement = cluster.placement
    leaving = sorted({*placement.leaving, node})
    voting = [each for each, labels in placement.labels.items() if not labels.is_observer]
    staying = [each for each in voting if each not in leaving]
    if not staying:
        raise ClientError("ERR no node would be left to store the data; add a node first")
    domains, factor = Domains(placement.labels), placement.replication_factor
    machines = domains.machine_count(staying)
    is_copy = node in voting and node not in cluster.down
    if is_copy and machines < min(factor, domains.machine_count([*staying, node])) and len(staying) >= factor:
        raise ClientError(
            f"ERR without node {node}, {len(staying)} nodes would be left on {machines} machine{'s' * (machines > 1)}, "
            f"too few for {factor} replicas; add a node on another machine first"
        )
    _, after = outlook(replace(cluster, placement=changed(placement, leaving=leaving, is_balancing=False)))
    for shard in [*cluster.shards, METADATA]:
        nodes = after.wanted(shard)
        if node in nodes:
            name = group_name(shard)
            _check_undamaged(cluster, shard, nodes, node)
            if nodes == [node] and node in cluster.down:
                raise ClientError(f"ERR node {node} has the last copy of {name}, and is down; start it first")
            if shard not in cluster.groups:
                raise ClientError(f"TRYAGAIN {name} has no leader, so its replica on node {node} cannot move")
            if new := sorted(cluster.unlabelled.difference(leaving)):
                raise ClientError(
                    f"TRYAGAIN the replica of {name} on node {node} cannot move yet: node {new[0]} was added and has "
                    "not reported; start or remove it"
                )
            unable = ", ".join(map(str, sorted((cluster.down | cluster.full) - {node})))
            raise ClientError(
                f"ERR the replica of {name} on node {node} cannot move: these nodes are down or full: {unable}; "
                "start or remove them, or add a node first"
            )


def check_drop(cluster: Cluster, node: int, staying: Collection[int]) -> None:
    """Checks a removal without a replication factor, which moves no replica. Raises: ClientError."""
    for shard in [*cluster.shards, METADATA]:
        voters = cluster.groups[shard].voters if shard in cluster.groups else cluster.wanted(shard)
        _check_undamaged(cluster, shard, [each for each in voters if each in staying], node)


def _check_undamaged(cluster: Cluster, shard: int, voters: Collection[int], node: int) -> None:
    if is_last_undamaged(cluster, voters, node):
        damaged = ", ".join(map(str, sorted(cluster.damaged.intersection(voters))))
        raise ClientError(
            f"ERR node {node} has the last undamaged replica of {group_name(shard)}; keep it running until these nodes "
            f"are repaired: {damaged}; if it is lost for good, salvage one of them with --alone"
        )


def _moves(cluster: Cluster, moves_max: int, incoming_max: int, promoted: int = 0) -> list[Step]:
    placement = cluster.placement
    round = Round(cluster, Domains(placement.labels, cluster.preference), moves_max, incoming_max)
    if promoted:
        round.promote(promoted)
    if placement.replication_factor:
        round.cancel()
        round.repair()
        if placement.is_balancing:
            round.spread()
            round.balance()
    return round.steps


def _transfers(cluster: Cluster, paths_max: int) -> list[Step]:
    placement = cluster.placement
    domains = Domains(placement.labels, cluster.preference)
    unfit = {*cluster.down, *cluster.full, *cluster.drained, *placement.leaving}
    is_lone = len(cluster.shards) == 1  # it is led where it is elected, and the metadata group follows it
    candidates: dict[int, list[int]] = {}
    for shard in cluster.shards if is_lone else [METADATA, *cluster.shards]:
        fit = [node for node in cluster.wanted(shard) if node not in unfit]
        best = domains.best_leaders(fit)
        is_even = placement.replication_factor and not is_lone and shard != METADATA
        if is_even or (best and domains.rank[best[0]] != NO_RANK):
            candidates[shard] = [cluster.pinned[shard]] if cluster.pinned.get(shard) in fit else best
    current = {shard: group.leader for shard, group in cluster.groups.items()} | placement.leaders
    leaders = assign_leaders({METADATA: candidates.pop(METADATA, [])}, current, 0)
    leaders |= assign_leaders(candidates, current, paths_max if placement.is_balancing else 0)
    return [
        Transfer(shard, leaders.get(shard, 0))
        for shard in [METADATA, *cluster.shards]
        if leaders.get(shard) != placement.leaders.get(shard)
    ]
