"""What the planner is given, and the steps that it returns."""

from collections.abc import Iterable
from dataclasses import field, replace

from makoredis.base.record import changed, record
from makoredis.placement.model import Placement
from makoredis.placement.spread import METADATA, Preference


@record
class Group:
    """A consensus group, as its leader has reported it."""

    voters: frozenset[int]
    """Those that store data."""
    leader: int = 0
    size_bytes: int = 0
    is_joint: bool = False
    witnesses: frozenset[int] = frozenset()
    caught_up: frozenset[int] = frozenset()
    """See `GroupReport.caught_up`."""


@record
class Cluster:
    """Everything that a plan depends on."""

    placement: Placement
    """Its labels name every node that may store data."""
    shards: list[int]
    """Without the metadata group."""
    groups: dict[int, Group]
    """With the metadata group. The replicas of a group that is missing stay where they are."""
    down: frozenset[int] = frozenset()
    """Silent nodes. They get no replica and no leadership, and count toward no quorum."""
    dead: frozenset[int] = frozenset()
    """Those of them whose replicas are rebuilt elsewhere."""
    full: frozenset[int] = frozenset()
    """Nodes without disk space. They get no replica and no leadership."""
    drained: frozenset[int] = frozenset()
    """Nodes that get no leadership."""
    pinned: dict[int, int] = field(default_factory=dict)
    """By shard, the leader that an operator has named."""
    preference: Preference = field(default_factory=Preference)
    unlabelled: frozenset[int] = frozenset()
    """New members that have yet to report. They get no replica, but each counts as a machine that stays."""
    damaged: frozenset[int] = frozenset()
    """Nodes that report damage. They are among the `full` ones too."""
    outgoing: frozenset[int] = frozenset()
    """Nodes that the cluster's goal leaves out, as in a replacement. A group drops them even if they are listed."""

    def wanted(self, shard: int) -> list[int]:
        """The nodes that are to be a group's voters."""
        listed = self.placement.replicas.get(shard)
        return listed or [node for node, labels in self.placement.labels.items() if not labels.is_observer]

    def is_settled(self, shard: int) -> bool:
        """Whether a group is known to have the voters that it is to have."""
        group = self.groups.get(shard)
        return group is not None and not group.is_joint and group.voters == {*self.wanted(shard)}


@record
class Move:
    """Other voters for a group. Its leader removes a replica only when the added one has caught up."""

    shard: int
    added: tuple[int, ...]
    removed: tuple[int, ...]
    reason: str

    def __str__(self) -> str:
        actions = [f"add a replica on node {node}" for node in self.added]
        actions += [f"remove the replica on node {node}" for node in self.removed]
        return f"{_name(self.shard)}: {', then '.join(actions)} ({self.reason})"


@record
class Transfer:
    """Another leader for a group; node 0: whichever it elects."""

    shard: int
    node: int

    def __str__(self) -> str:
        action = f"transfer leadership to node {self.node}" if self.node else "prefer no leader"
        return f"{_name(self.shard)}: {action}"


@record
class Promote:
    """An observer becomes an ordinary node."""

    node: int

    def __str__(self) -> str:
        return f"promote observer {self.node}"


Step = Move | Transfer | Promote


def group_name(shard: int) -> str:
    """Returns a group's name as it stands within a sentence."""
    return "the metadata group" if shard == METADATA else f"shard {shard}"


def _name(shard: int) -> str:
    return "metadata group" if shard == METADATA else f"shard {shard}"


def applied(cluster: Cluster, steps: Iterable[Step]) -> Placement:
    """The placement that orders these steps. With a factor it lists every group, so that no new node gets them all."""
    placement = cluster.placement
    labels, leaders, groups = dict(placement.labels), dict(placement.leaders), [METADATA, *cluster.shards]
    replicas = {shard: cluster.wanted(shard) for shard in groups if placement.replication_factor}
    for step in steps:
        if isinstance(step, Move):
            replicas[step.shard] = sorted({*replicas[step.shard], *step.added} - {*step.removed})
        elif isinstance(step, Transfer):
            leaders[step.shard] = step.node
        else:
            labels[step.node] = changed(labels[step.node], is_observer=False)
    leaders = {shard: leaders[shard] for shard in groups if leaders.get(shard)}
    return changed(placement, labels=labels, replicas=replicas, leaders=leaders)


def completed(cluster: Cluster, steps: Iterable[Step]) -> Cluster:
    """The cluster when these steps, and the moves in progress, are done."""
    after = replace(cluster, placement=applied(cluster, steps))
    groups = {
        shard: replace(group, voters=frozenset(after.wanted(shard)), is_joint=False)
        for shard, group in cluster.groups.items()
    }
    return replace(after, groups=groups)
