"""The planner's driver: at the metadata leader, turns the nodes' reports into changes of the placement.

All that it decides is in the metadata group's configuration, so a move outlives the leader that ordered it. Reports
only guide the planner; no safety property depends on them. Each group's own leader keeps a replica until its
replacement has caught up (`membership.driver`).
"""

from collections.abc import Callable
from contextlib import suppress

from makoredis.base.errors import ClientError, Retryable
from makoredis.base.ids import NodeId
from makoredis.base.record import changed
from makoredis.cluster.balancer.reporter import Reporter
from makoredis.cluster.checkpoints.keepers import Keepers
from makoredis.cluster.membership.connectivity import Connectivity
from makoredis.cluster.membership.driver import Membership
from makoredis.cluster.settings import NodeSettings
from makoredis.cluster.topology.members import leaving, notes_of, placement_of, wanted_members, with_placement
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.cluster.transactions.shards import Shards
from makoredis.consensus.types import Configuration
from makoredis.placement.model import Labels, Placement
from makoredis.placement.planner import plan
from makoredis.placement.reports import GroupReport, NodeReport, latest_groups
from makoredis.placement.silence import Silence
from makoredis.placement.spread import Preference
from makoredis.placement.steps import Cluster, Group, Step, applied

PLAN_SECONDS = 0.5
"""At least between two plans."""
DOUBT_SECONDS = 1.0
"""Nothing is planned while a node has been silent for less: it may be starting, or about to be dialled again."""


class Balancer:
    """Every node reports, every voter of the metadata group keeps track of silent nodes, and its leader plans."""

    def __init__(
        self,
        settings: NodeSettings,
        shards: Shards,
        keepers: Keepers,
        membership: Membership,
        connectivity: Connectivity,
        log: Callable[[str, str], None],
        damaged_nodes: Callable[[], set[NodeId]],
    ) -> None:
        self.settings = settings
        self.shards = shards
        self.membership = membership
        self.connectivity = connectivity
        self.reporter = Reporter(settings, shards, keepers)
        self.silence = Silence()
        self.is_stopping = False
        """Whether the node is about to stop. It reports like a full one, which gets no leadership and no replica."""
        self.is_damaged = False
        """Whether the node waits for its repair. It reports like a full one too."""
        self._damaged_nodes = damaged_nodes
        self._log = log
        self._at_rest: tuple[Cluster, Placement] | None = None
        """The last state for which the planner had no step, and the placement that was recorded then."""
        self._plan_due = 0.0
        self._overrides: dict[str, int | str] = {}
        """As they were last logged."""

    def tick(self, now: float, *, is_full: bool) -> None:
        """Reports and plans. The statuses of `membership` have to be current."""
        connectivity, status = self.connectivity, self.membership.statuses[METADATA]
        report = self.reporter.report(self.membership.statuses, is_full=is_full or self.is_stopping or self.is_damaged)
        connectivity.tick(self.membership, now, report)
        configuration = status.configuration
        self._log_overrides(placement_of(configuration).overrides)
        silent = connectivity.unlinked(configuration.members()) if status.node in configuration.voters else ()
        self.silence.observe(silent, now, has_majority=connectivity.reaches_majority(configuration.voters))
        if not self.membership.metadata.is_settled() or now < self._plan_due:
            return
        status = self.membership.metadata.core.status()
        is_steady = status.configuration_index <= status.commit_index and not status.configuration.is_joint
        if is_steady and all(seconds >= DOUBT_SECONDS for seconds in self.silence.seconds.values()):
            with suppress(Retryable, ClientError):  # the next tick tries again
                self._plan(status.configuration, now)

    def _log_overrides(self, overrides: dict[str, int | str]) -> None:
        if overrides != self._overrides:
            self._overrides = overrides
            values = ", ".join(f"{key} {value!r}" for key, value in overrides.items()) or "nothing"
            self._log("info", f"set by `makoctl set`, in place of the configuration's values: {values}")

    def _plan(self, current: Configuration, now: float) -> None:
        cluster = self.cluster(current)
        if (cluster, placement_of(current)) == self._at_rest:
            return
        self._plan_due = now + PLAN_SECONDS
        steps = plan(cluster)
        target = self.ordering(current, cluster, steps)
        for node in cluster.placement.leaving:
            if not steps and _is_empty(cluster, node):
                target = leaving(target, NodeId(node))
        if target == current:
            self._at_rest = (cluster, placement_of(current))
            return
        self.membership.change(target)
        for step in steps:
            self._log("info", f"planner: {step}")

    def ordering(self, current: Configuration, cluster: Cluster, steps: list[Step]) -> Configuration:
        """The metadata group's configuration that orders these steps, and records what the nodes have reported."""
        new = applied(cluster, steps)
        return current if new == placement_of(current) else with_placement(current, new)

    def knows_every_node(self) -> bool:
        """Whether every member has either reported or is down. A plan leaves out a node that is just arriving."""
        status = self.membership.metadata.core.status()
        up = self.connectivity.node_reports().keys() - self.silence.at_least(0.0)
        down = self.silence.at_least(DOUBT_SECONDS) - {node for node, peer in status.peers.items() if peer.is_live}
        return status.configuration.members() <= {*up, *down}

    def groups(self) -> dict[int, tuple[int, GroupReport]]:
        """By group, its leader and that leader's report. A node that is not the metadata leader knows only its own."""
        return latest_groups(self.connectivity.node_reports().values())

    def preference(self, placement: Placement) -> Preference:
        """Where the leaders should be."""
        region = placement.overrides.get("leader_region", self.settings.leader_region)
        node = placement.overrides.get("preferred_leader", self.settings.preferred_leader or 0)
        return Preference(str(region), int(node))

    def dead_after_seconds(self, placement: Placement) -> float:
        """How long a node is down before its replicas are rebuilt."""
        set_ms = placement.overrides.get("dead_after_ms")
        return self.settings.dead_after_seconds if set_ms is None else int(set_ms) / 1000

    def cluster(self, configuration: Configuration) -> Cluster:
        """What the planner is given."""
        notes, reports = notes_of(configuration), self.connectivity.node_reports()
        placement = _updated(configuration, reports)
        dead = self.silence.at_least(self.dead_after_seconds(placement))
        shards = [int(shard) for shard in self.shards.all_groups() if shard != METADATA]
        if notes.shard_set is not None:
            shards = [int(shard) for shard in notes.shard_set.replicated()]
        groups = {
            shard: _group(leader, each)
            for shard, (leader, each) in latest_groups(reports.values()).items()
            if shard == METADATA or shard in shards
        }
        return Cluster(
            placement,
            shards,
            groups,
            down=self.silence.at_least(0.0),
            dead=dead if placement.replication_factor else frozenset(),
            full=frozenset(node for node, report in reports.items() if report.is_full),
            drained=frozenset({*notes.drained, *self.connectivity.avoided()}),
            pinned=notes.pinned,
            preference=self.preference(placement),
            unlabelled=frozenset(configuration.members().difference(configuration.witnesses, placement.labels)),
            damaged=frozenset(self._damaged_nodes()),
            outgoing=frozenset(configuration.members() - wanted_members(configuration)),
        )


def _group(leader: int, report: GroupReport) -> Group:
    voters, witnesses = frozenset(report.voters), frozenset(report.witnesses)
    return Group(voters, leader, report.size_bytes, report.is_joint, witnesses, frozenset(report.caught_up))


def _updated(configuration: Configuration, reports: dict[NodeId, NodeReport]) -> Placement:
    """The recorded placement, with the labels that nodes report, and the factor that was set or that all report.

    A cluster gets no first factor while nodes are outgoing: its groups would be listed on them, and so lose voters.
    """
    placement, members = placement_of(configuration), configuration.members()
    outgoing = members - wanted_members(configuration)
    factors = {reports[node].replication_factor if node in reports else -1 for node in members}
    factor = min(factors) if len(factors) == 1 and -1 not in factors else placement.replication_factor
    factor = int(placement.overrides.get("replication_factor", factor))
    if outgoing and not placement.replication_factor:
        factor = 0
    labels: dict[int, Labels] = {}
    listed = {node for nodes in placement.replicas.values() for node in nodes}
    for node in sorted(members.difference(configuration.witnesses)):
        recorded, report = placement.labels.get(node), reports.get(node)
        if report is not None:  # a promotion goes before the node's file
            labels[node] = changed(report.labels, is_observer=(recorded or report.labels).is_observer)
        elif recorded is not None or node in configuration.voters or node in listed:  # another may be an observer
            labels[node] = recorded or Labels()
    gone = outgoing if factor else set()
    return changed(placement, replication_factor=factor, labels=labels, leaving=sorted({*gone, *placement.leaving}))


def _is_empty(cluster: Cluster, node: int) -> bool:
    """Whether no group has a replica on a node, or is to have one."""
    return not any(
        node in cluster.wanted(shard) or shard not in cluster.groups or node in cluster.groups[shard].voters
        for shard in (METADATA, *cluster.shards)
    )
