"""Decides whether a cluster can do without the copies that some nodes hold (docs/adr/0155).

The planner and `--repair` give copies up while the cluster runs, so the rest must have everything and a majority.
`makoctl recover` and `--alone` give up a majority and accept the loss of its last writes, but not of a whole group.
"""

from collections.abc import Collection, Iterable

from makoredis.placement.steps import Cluster, Group, group_name


def why_needed(
    shard: int, group: Group | None, given_up: Collection[int], unable: Collection[int], damaged: Collection[int]
) -> str:
    """Returns why a running group still needs the nodes `given_up`; empty if it does not.

    Args:
        group: None if no leader reports on it.
        unable: the nodes that are down, or whose disks are full.
        damaged: the nodes that have reported damage. They still vote, but their data does not count as a copy.
    """
    name = group_name(shard)
    if group is None:
        return f"{name} has no leader"
    if group.is_joint:
        return f"the replicas of {name} are changing"
    others = (group.voters | group.witnesses).difference(given_up)
    able = (others & group.caught_up).difference(unable)
    if not group.voters.isdisjoint(given_up) and not (able & group.voters).difference(damaged):
        return f"no undamaged node that is up has all of {name}"
    if 2 * len(able) <= len(others):
        nodes = ", ".join(map(str, sorted(others - able)))
        return f"{name} would have no majority, because these nodes are down, behind or full: {nodes}"
    return ""


def is_last_undamaged(cluster: Cluster, voters: Collection[int], node: int) -> bool:
    """Returns whether a group would be left to damaged replicas without a node's, which is not known to be damaged.

    The other nodes that are down do not count, because they cannot report damage.
    """
    up = {*voters} - {node} - cluster.down
    return node in voters and node not in cluster.damaged and bool(up) and up <= cluster.damaged


def lost_groups(groups: Iterable[int], kept: Collection[int], founding: Collection[int]) -> list[int]:
    """Returns the groups that a recovery would lose whole, if the survivors have copies of those in `kept`.

    A shard that is still being founded has no keys yet, so it needs no copy.
    """
    return [group for group in groups if group not in kept and group not in founding]
