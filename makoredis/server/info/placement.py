"""The placement in MAKO STATUS and MAKO PLAN. Only the metadata leader knows every size and every move."""

from collections import Counter
from typing import TYPE_CHECKING

from makoredis.cluster.topology.members import placement_of, wanted_members
from makoredis.consensus.types import Configuration
from makoredis.placement.model import Labels
from makoredis.placement.reports import GroupReport
from makoredis.placement.spread import METADATA
from makoredis.placement.steps import Cluster, Move, Step, Transfer
from resp.replies import Map, Reply

if TYPE_CHECKING:
    from makoredis.server.server import Server

Pairs = list[tuple[Reply, Reply]]


def leavers(configuration: Configuration) -> frozenset[int]:
    """The members that are being removed, by the metadata group's configuration."""
    return frozenset({*(configuration.members() - wanted_members(configuration)), *placement_of(configuration).leaving})


class PlacementView:
    """Of one node, at one moment."""

    def __init__(self, server: "Server") -> None:
        node = server.node
        configuration = node.metadata.core.status().configuration
        self.cluster: Cluster = node.balancer.cluster(configuration)
        self._damaged = node.repairs.damaged_nodes()
        self._leavers = leavers(configuration)
        self._dead_after_ms = round(1000 * node.balancer.dead_after_seconds(self.cluster.placement))
        self._silent_seconds = node.balancer.silence.seconds
        self._is_leader = node.metadata.is_leader
        self._reports: dict[int, GroupReport] = {shard: each for shard, (_, each) in node.balancer.groups().items()}
        self._held = Counter(each for shard in self.cluster.shards for each in self.cluster.wanted(shard))

    def node(self, node: int) -> Pairs:
        """A node's further keys in MAKO STATUS."""
        cluster = self.cluster
        labels = cluster.placement.labels.get(node, Labels())
        health = b"dead" if node in cluster.dead else b"down" if node in cluster.down else b"up"
        return [
            (b"region", labels.region.encode() or None),
            (b"machine", labels.machine.encode() or None),
            (b"health", health if self._is_leader else None),
            (b"leaving", int(node in self._leavers)),
            (b"replicas", len(cluster.shards) if labels.is_observer else self._held[node]),
        ]

    def standing_role(self, node: int) -> bytes | None:
        """The role of a learner of the metadata group that is not about to become a voter."""
        placement = self.cluster.placement
        if placement.labels.get(node, Labels()).is_observer:
            return b"observer"
        return b"member" if placement.replication_factor else None

    def status(self) -> Map:
        cluster, placement = self.cluster, self.cluster.placement
        shards: list[Reply] = [
            Map(
                [
                    (b"id", shard),
                    (b"nodes", [*cluster.wanted(shard)]),
                    (b"leader", cluster.pinned.get(shard) or placement.leaders.get(shard)),
                    (b"bytes", self._size(shard)),
                ]
            )
            for shard in cluster.shards
        ]
        return Map(
            [
                (b"replication_factor", placement.replication_factor or None),
                (b"balancer", int(placement.is_balancing)),
                (b"leader_region", cluster.preference.region.encode() or None),
                (b"preferred_leader", cluster.preference.node or None),
                (b"dead_after_ms", self._dead_after_ms),
                (b"overridden", [key.encode() for key in placement.overrides]),
                (b"shards", shards),
                (b"moves", self._moves()),
                (b"repairs", [*placement.repairs]),
                (b"damaged", sorted(self._damaged)),
            ]
        )

    def plan(self, steps: list[Step], later: list[Step], *, is_at_rest: bool) -> Map:
        """MAKO PLAN.

        Args:
            later: the steps that follow once the nodes that are down count as dead.
            is_at_rest: whether the planner orders nothing now; with the balancer off it may still have steps.
        """
        cluster, placement = self.cluster, self.cluster.placement
        is_settled = (
            is_at_rest
            and not placement.leaving
            and all(cluster.is_settled(shard) for shard in (METADATA, *cluster.shards))
            and all(cluster.groups[shard].leader == node for shard, node in placement.leaders.items())
        )
        return Map(
            [
                (b"balancer", int(placement.is_balancing)),
                (b"is_settled", int(is_settled)),
                (b"moves", self._moves()),
                (b"leaderless", [shard for shard in cluster.shards if shard not in cluster.groups]),
                (b"steps", [_step(step) for step in steps]),
                (b"down", [self._down(node) for node in sorted(cluster.down)]),
                (b"later_steps", [_step(step) for step in later]),
            ]
        )

    def _down(self, node: int) -> Map:
        """`dead_in_ms` is null without a replication factor, because nothing is ever rebuilt then."""
        down_ms = round(1000 * self._silent_seconds[node])
        dead_in_ms = max(0, self._dead_after_ms - down_ms) if self.cluster.placement.replication_factor else None
        shards = [shard for shard in (METADATA, *self.cluster.shards) if node in self.cluster.wanted(shard)]
        return Map([(b"node", node), (b"down_ms", down_ms), (b"dead_in_ms", dead_in_ms), (b"shards", [*shards])])

    def _size(self, shard: int) -> int | None:
        report = self._reports.get(shard)
        return report.size_bytes if report is not None and self.cluster.placement.replication_factor else None

    def _moves(self) -> list[Reply]:
        """Those in progress."""
        moves: list[Reply] = []
        for shard in (METADATA, *self.cluster.shards):
            report, wanted = self._reports.get(shard), {*self.cluster.wanted(shard)}
            if report is not None and wanted != {*report.voters}:
                targets = sorted(wanted.difference(report.voters))
                pairs: Pairs = [
                    (b"shard", shard),
                    (b"to", [*targets]),
                    (b"from", [*sorted({*report.voters} - wanted)]),
                    (b"bytes", self._size(shard)),
                    (b"percent", min((report.percent_copied.get(node, 0) for node in targets), default=100)),
                ]
                moves.append(Map(pairs))
        return moves


def _step(step: Step) -> Map:
    pairs: Pairs
    if isinstance(step, Move):
        pairs = [(b"kind", b"move"), (b"shard", step.shard), (b"to", [*step.added]), (b"from", [*step.removed])]
    elif isinstance(step, Transfer):
        pairs = [(b"kind", b"transfer"), (b"shard", step.shard), (b"node", step.node or None)]
    else:
        pairs = [(b"kind", b"promote"), (b"node", step.node)]
    return Map([*pairs, (b"text", str(step).encode())])
