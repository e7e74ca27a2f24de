"""Replaces a damaged node's replicas (docs/adr/0155).

    the node reports ─▶ the metadata leader records a `Repair`, and removes the node from every group
                     ─▶ the node moves its store aside, and restarts with a new directory id (`boot.damage`)
                     ─▶ it rejoins like a node that has lost its disk (`identity`) ─▶ the leader deletes the record

* The node changes nothing on its disk before the removal is committed.
* Each step follows from the metadata group's configuration and the reports, so a restart of any node resumes it.
* Until its removal the node votes and serves, but leads only groups that no other node can lead.
* A node that was outvoted withdraws its report if a comparison finds it equal before the repair has begun.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from makoredis.base import console
from makoredis.base.errors import ClientError, Retryable, StorageError
from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import changed
from makoredis.cluster.balancer.damage import NO_MEMBER, Damage
from makoredis.cluster.balancer.driver import Balancer
from makoredis.cluster.group.full_disk import Successors
from makoredis.cluster.membership.driver import successors, try_transfer
from makoredis.cluster.net.messages import DamageReport, RepairVerdict
from makoredis.cluster.sending.outbox import Outbox
from makoredis.cluster.topology.joining import repairing
from makoredis.cluster.topology.members import notes_of, placement_of, wanted_group, wanted_members, without_repair
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.consensus.types import Configuration
from makoredis.placement.model import Repair
from makoredis.placement.repairs import is_rebuilt, repair_obstacle
from makoredis.placement.steps import group_name
from makoredis.storage.errors import REPAIR_ADVICE, SALVAGE_ADVICE
from makoredis.storage.store import Store

REPORT_LIFE_SECONDS = 5.0
"""A report that is not repeated counts for this long."""
SETTLE_SECONDS = 1.0
"""The leader decides nothing for this long after a first report, so that the groups' leaders can report too."""
OUTVOTED = "differs from a majority of its replicas"
"""The end of the reason of a node that a comparison has outvoted. The identity file keeps it."""


class Repairs:
    """Reports this node's damage, keeps the other nodes' reports, and as metadata leader decides on them.

    Attributes:
        damage: this node's own, if it has any.
    """

    def __init__(self, store: Store, balancer: Balancer, outbox: Outbox, now: Callable[[], float]) -> None:
        self._store = store
        self._balancer = balancer
        self._membership = balancer.membership
        self._node = balancer.settings.id
        self._outbox = outbox
        self._now = now
        self.damage: Damage | None = None
        self._withdrawn: tuple[Damage, float] | None = None
        """The damage whose withdrawal the metadata leader has yet to confirm, and since when."""
        self._may_withdraw = True
        self._reports: dict[NodeId, tuple[DamageReport, str, float]] = {}
        """By node: its last report, the id of its directory, and when the report arrived."""
        self._decides_at = 0.0
        self._successors: dict[ShardId, Successors] = {}

    def report(self, reason: str) -> None:
        """Declares this node's data damaged, also across restarts. All its replicas are replaced when that is safe.

        Args:
            reason: for the log and the health check, such as "shard 2 differs from the other replicas".
        """
        self._may_withdraw &= reason.endswith(OUTVOTED)
        if self.damage is not None:
            return
        self._set_damage(Damage(reason, self._store.directory.path, self._balancer.settings, self._now()))
        advice = "this node asks the cluster for a repair" if self._may_report() else REPAIR_ADVICE
        console.log("warning" if self._may_report() else "error", f"{reason}; {advice}")

    def withdraw(self) -> None:
        """Declares the data right again, if a comparison was the only reason for the report."""
        damage = self.damage
        if damage is not None and self._may_withdraw and not damage.verdict.is_removed:
            self._set_damage(None)
            self._withdrawn = damage, self._now()
            console.log("info", "this node's data is equal to the other replicas again; it needs no repair")

    def _set_damage(self, damage: Damage | None) -> None:
        self.damage, self._withdrawn = damage, None
        self._balancer.is_damaged = damage is not None
        for group in self._membership.shards.groups.values():
            group.core.state.is_reluctant = damage is not None

    def damaged_nodes(self) -> set[NodeId]:
        """Returns the nodes that report damage."""
        return {node for node, (report, _, _) in self._reports.items() if not report.is_withdrawn}

    @property
    def is_removed(self) -> bool:
        """Whether the cluster has removed this node for its repair, so that it has to restart with an empty store."""
        return self.damage is not None and self.damage.verdict.is_removed

    def problems(self) -> list[str]:
        """Returns a sentence for the health check on each node that is damaged or being repaired."""
        found = {}
        if self.damage is not None:
            found[self._node] = f"node {self._node} is damaged ({self.damage.reason})"
        for node in self.damaged_nodes():
            report = self._reports[node][0]
            waits = f"; its repair waits: {report.obstacle}" if report.obstacle else ""
            found[node] = f"node {node} is damaged ({report.reason}){waits}"
        for number in placement_of(self._membership.metadata.core.state.configuration).repairs:
            node = NodeId(number)
            is_up = node == self._node or self._membership.shards.leaders.is_connected(node)
            advice = "" if is_up else ", and is down; it restarts by itself, unless its process has ended"
            found[node] = f"node {node} is being repaired{advice}"
        return [text for _, text in sorted(found.items())]

    def receivers(self) -> dict[type, Callable[[NodeId, Any], None]]:
        return {DamageReport: self._hear_report, RepairVerdict: self._hear_verdict}

    def tick(self) -> None:
        """Does what is due. The statuses of the membership have to be current."""
        now = self._now()
        for reason in filter(None, ("" if self._withdrawn else self._store.identity.damage, self._store.damage())):
            self.report(reason)
        if self._outbox.transport is None:
            return
        if self.damage is not None:
            self._hand_over(now)
            self._send_report(self.damage, now)
        elif self._withdrawn is not None:
            self._send_report(self._withdrawn[0], now)
        self._reports = {
            node: (report, directory, at)
            for node, (report, directory, at) in self._reports.items()
            if now - at < REPORT_LIFE_SECONDS and directory == self._directory_of(node)
        }
        self._balancer.reporter.lists_caught_up = bool(self._reports)
        metadata = self._membership.metadata
        current = metadata.core.state.configuration
        if not (self._reports or placement_of(current).repairs):
            return
        if metadata.is_settled() and not metadata.core.is_changing() and not current.is_joint:
            with suppress(Retryable, ClientError):  # the next tick tries again
                self._lead(current, now)

    # -- the damaged node

    def _may_report(self) -> bool:
        settings = self._balancer.settings
        return settings.is_replicated and not settings.is_witness

    def _hand_over(self, now: float) -> None:
        for shard, group in self._membership.shards.groups.items():
            group.core.state.is_reluctant = True
            if group.is_leader and not group.core.is_transferring():
                is_connected = self._membership.shards.leaders.is_connected
                able = [node for node in successors(group) if is_connected(node)]
                fit = [node for node in able if node not in self._membership.avoided | self.damaged_nodes()]
                if (node := self._successors.setdefault(shard, Successors()).next(fit, now)) is not None:
                    try_transfer(group, node)

    def _send_report(self, damage: Damage, now: float) -> None:
        report = damage.due_report(now) if self._may_report() else None
        if report is None:
            return
        report = changed(report, is_withdrawn=damage is not self.damage)
        if not self._store.identity.damage:
            with suppress(StorageError):  # the disk is full; the next report tries again
                self._store.keep_damage(damage.reason)
        for peer in self._membership.shards.peers():
            self._outbox.send(peer, report)
        self._hear_report(self._node, report)

    def _hear_verdict(self, sender: NodeId, verdict: RepairVerdict) -> None:
        if self._withdrawn is not None:
            self._hear_on_withdrawal(verdict, *self._withdrawn)
        if self.damage is None or verdict.is_withdrawn:
            return
        if verdict.is_final and not self.damage.verdict.is_final:
            advice = f"try `makoredis export --pause` while it still runs; if that fails, stop it, and {SALVAGE_ADVICE}"
            console.log("error", f"this node cannot be repaired: {verdict.obstacle}; {advice}")
        self.damage.hear(verdict, self._now())

    def _hear_on_withdrawal(self, verdict: RepairVerdict, damage: Damage, since: float) -> None:
        if verdict.is_removed:  # the withdrawal came too late
            self._may_withdraw = False
            self._set_damage(damage)
        elif verdict.is_withdrawn and self._now() > since + REPORT_LIFE_SECONDS:  # no later leader has the report
            with suppress(StorageError):
                self._store.keep_damage("")
                self._withdrawn = None

    # -- every node

    def _directory_of(self, node: NodeId) -> str:
        """Returns the id of the directory with which a node is running; empty if it is not connected."""
        if node == self._node:
            return self._store.identity.directory_id
        assert self._outbox.transport is not None
        callers = self._outbox.transport.callers
        return callers.hellos[node].credentials.directory if callers.has(node) else ""

    def _hear_report(self, sender: NodeId, report: DamageReport) -> None:
        if sender not in self._reports:
            self._decides_at = self._now() + SETTLE_SECONDS
        self._reports[sender] = (report, self._directory_of(sender), self._now())
        # Any node can respond to the only replica of a group. If that is the metadata group, it has no leader.
        obstacle = self._only_copy(self._membership.metadata.core.state.configuration, sender)
        if obstacle and not report.is_withdrawn:
            self._respond(sender, RepairVerdict(obstacle, is_final=True))

    def _only_copy(self, current: Configuration, node: NodeId) -> str:
        known = notes_of(current).shard_set
        for shard in (*(known.replicated() if known else ()), METADATA):
            group = wanted_group(current, shard)
            if {*group.voters} - {*group.witnesses} == {node}:
                return f"{group_name(shard)} has no other replica"
        return ""

    def _respond(self, node: NodeId, verdict: RepairVerdict) -> None:
        if node == self._node:
            self._hear_verdict(node, verdict)
        else:
            self._outbox.send(node, verdict)

    # -- the metadata leader

    def _lead(self, current: Configuration, now: float) -> None:
        """Takes one step from a committed configuration. Raises: Retryable, ClientError."""
        repairs = placement_of(current).repairs
        for number, repair in repairs.items():
            if outcome := self._outcome(current, NodeId(number), repair):
                self._membership.change(without_repair(current, NodeId(number)))
                console.log("info", f"planner: the repair of node {number} is {outcome}")
                return
        for node, (report, directory, _) in sorted(self._reports.items()):
            if node in repairs and repairs[node].directory == directory:
                self._respond(node, RepairVerdict(is_removed=node not in current.members()))
            elif report.is_withdrawn:
                self._respond(node, RepairVerdict(is_withdrawn=True))
            elif now < self._decides_at or self._only_copy(current, node):
                continue
            elif obstacle := self._obstacle(current, node, report, directory):
                self._respond(node, RepairVerdict(obstacle))
            else:
                address = self._membership.addresses(current).get(node, ("", 0))
                self._membership.change(repairing(current, node, Repair(directory, address)))
                console.log("warning", f"planner: replace the replicas of node {node} ({report.reason})")
                return

    def _obstacle(self, current: Configuration, node: NodeId, report: DamageReport, directory: str) -> str:
        known = notes_of(current).directories.get(node)
        if node not in wanted_members(current) or known is None or known.id != directory:
            return NO_MEMBER
        if not report.has_room:
            return "its disk has no room for a new copy beside the damaged one"
        if leavers := sorted(current.members() - wanted_members(current)):
            return f"node {leavers[0]} is being removed"
        return repair_obstacle(self._balancer.cluster(current), node, self.damaged_nodes())

    def _outcome(self, current: Configuration, node: NodeId, repair: Repair) -> str:
        """Returns how a repair has ended; empty while it goes on."""
        notes = notes_of(current)
        staying = wanted_members(current).difference(placement_of(current).leaving)
        # A node that is restarted with `--join` after its removal returns under a new id.
        heirs = [each for each in staying if each == node or notes.addresses.get(each) == repair.address]
        known = notes.directories.get(heirs[0]) if heirs else None
        if known is not None and known.id == repair.directory:
            return "cancelled"  # an operator has added the node again
        is_back = known is not None and not notes.goal
        return "finished" if is_back and is_rebuilt(self._balancer.cluster(current), heirs[0]) else ""
