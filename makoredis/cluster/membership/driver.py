"""Membership of a running node: dials the members, and as leader drives changes on to their goal.

Every node dials who is in its configurations. The leader of a group, besides,

* makes learners voters when a goal or the placement says so and all of them have caught up (`members.step_to_goal`);
* hands over when it is drained, or not to be a member any more, and another node can lead.

Commands change the configuration of the metadata group (`Membership`), and
the leader of each shard takes it over (`ShardMembership`). It says when its shard has got there, again and again, to
whoever leads the other group; that one goes on when all have.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from typing import Protocol

from makoredis.base.errors import Busy, ClientError, NotLeader
from makoredis.base.ids import Index, NodeId, ShardId
from makoredis.cluster.data_format import next_format
from makoredis.cluster.directory.shard_set import METADATA
from makoredis.cluster.group.synced_index import SyncedIndex
from makoredis.cluster.membership.members import (
    Address,
    completed,
    following,
    goal_number,
    has_followed,
    notes_of,
    numbered,
    placement_of,
    preferred_leader,
    set_version_of,
    step_to_goal,
    wanted_voters,
)
from makoredis.cluster.net.messages import Followed
from makoredis.consensus.core import ChangeRefused, Status
from makoredis.consensus.raft import Raft
from makoredis.consensus.types import Configuration
from makoredis.placement.model import Labels


class Group(Protocol):
    """One group's replica on this node."""

    core: Raft
    is_leader: bool
    leader: NodeId | None
    applied_index: Index
    is_overfull: bool
    synced: SyncedIndex

    def is_settled(self) -> bool: ...

    def transfer_leadership(self, node: NodeId) -> None: ...


class GroupMembership:
    """Acts on the configuration of one group."""

    def __init__(self, node: NodeId, group: Group) -> None:
        self.node = node
        self.group = group
        self.preferred: NodeId | None = None
        """Who shall lead whenever it can."""

    def prefer(self, node: NodeId | None, avoided: Collection[NodeId]) -> None:
        self.preferred = node
        self.group.core.prefer(None if node in avoided else node)

    def successors(self, status: Status) -> list[NodeId]:
        """Who could take the leadership at once, the best one first."""
        configuration = status.configuration
        excluded = {*notes_of(configuration).drained, self.node}
        wanted = wanted_voters(configuration)
        able = [
            (node in wanted, node == self.preferred, peer.match_index, node)
            for node, peer in status.peers.items()
            if peer.is_live and peer.is_caught_up and configuration.may_lead(node) and node not in excluded
        ]
        return [node for *_, node in sorted(able, reverse=True)]

    def drive(self, status: Status, next_one: Callable[[Status], Configuration | None]) -> None:
        """Leader: takes the next step, if there is one and the last one is done."""
        is_settled = status.configuration_index <= status.commit_index and self.group.is_settled()
        if is_settled and status.transferring_to is None:
            target = next_one(status)
            if target is not None:
                self._try(lambda: self.group.core.propose_configuration(target))
                status = self.group.core.status()
            self._leave(status)

    def _leave(self, status: Status) -> None:
        """Hands over what is not to be led here: the node is drained, or to be removed."""
        configuration = status.configuration
        drained, wanted = notes_of(configuration).drained, wanted_voters(configuration)
        successors = self.successors(status) if self.node in drained or self.node not in wanted else []
        if successors and (self.node in drained or successors[0] in wanted):
            self._try(lambda: self.group.transfer_leadership(successors[0]))

    def _try(self, action: Callable[[], object]) -> None:
        """What cannot be done now is tried again at the next tick."""
        with suppress(ChangeRefused, NotLeader, Busy, ClientError):
            action()


class ShardMembership(GroupMembership):
    """Has one of several shards follow the group that commands change."""

    def __init__(self, node: NodeId, shard: ShardId, group: Group, *, is_spread: bool) -> None:
        """
        Args:
            is_spread: whether each shard is to be led by another node, as far as that is possible.
        """
        super().__init__(node, group)
        self.shard = shard
        self.is_spread = is_spread
        self._compared = (Configuration(), Configuration())
        """This group's configuration and the metadata group's, when there was nothing to take over last."""

    def tick(self, status: Status, leading: Configuration, avoided: Collection[NodeId] = ()) -> None:
        """Does what is due.

        Args:
            status: of this shard's group.
            leading: the committed configuration of the metadata group.
            avoided: nodes that do not get the leadership for being preferred.
        """
        self.prefer(preferred_leader(status.configuration, self.shard, is_spread=self.is_spread), avoided)
        if self.group.is_leader:
            self.drive(status, lambda status: self._next(status, leading))

    def _next(self, status: Status, leading: Configuration) -> Configuration | None:
        current = status.configuration
        if (current, leading) != self._compared:
            target = following(current, leading, self.shard)
            if target is not None:
                return target
            self._compared = (current, leading)
        return step_to_goal(current, _caught_up(status))

    def report(self, status: Status, leading: Configuration) -> Followed | None:
        """How far this shard has followed, if it is led here."""
        if not self.group.is_leader or status.configuration_index > status.commit_index:
            return None
        number = goal_number(leading) if has_followed(status.configuration, leading, self.shard) else 0
        return Followed(self.shard, number, set_version_of(status.configuration))


class Membership(GroupMembership):
    """Acts on the configuration that commands change, and dials the members of all groups."""

    def __init__(
        self,
        node: NodeId,
        group: Group,
        known: dict[NodeId, Address],
        dial: Callable[[dict[NodeId, Address]], None],
        report: Callable[[NodeId, Followed], None],
        formats: Callable[[], Mapping[NodeId, int]],
        labels: Mapping[NodeId, Labels],
    ) -> None:
        """
        Args:
            known: addresses from the configuration file: for who is not in the cluster's own book.
            dial: hangs up on everybody else.
            report: tells a node which configuration a shard has followed.
            formats: says which format of data each peer reads.
            labels: from the configuration file.
        """
        super().__init__(node, group)
        self.known = known
        self.dial = dial
        self.report = report
        self.formats = formats
        self.labels = labels
        self.shards: dict[ShardId, ShardMembership] = {}
        """Those of the shards with a replica on this node."""
        self.statuses: dict[ShardId, Status] = {}
        """Of every group, as of the last tick; the group that commands change has number 0."""
        self.is_connected: Callable[[NodeId], bool] = lambda node: True
        """A leader that was just elected takes every peer for live, also one that has long been dead."""
        self.avoided: set[NodeId] = set()
        """The nodes at the ends of a cut link (`connectivity`)."""
        self._dialled: dict[NodeId, Address] = {}
        self._followed: dict[ShardId, int] = {}
        """By shard, the number of the last configuration that it has followed to its goal."""
        self.set_versions: dict[ShardId, int] = {}
        """By shard, the version of the shard set that its leader has reported to be in its log."""

    def tick(self) -> None:
        """Does what is due."""
        status = self.group.core.status()
        statuses = {shard: membership.group.core.status() for shard, membership in self.shards.items()}
        self.statuses = {ShardId(0): status, **statuses}
        self._dial_members(status, statuses.values())
        leading, leader = self.group.core.configuration_at(status.commit_index), self.group.leader
        notes = notes_of(leading)
        known = notes.shard_set
        is_awaited = bool(notes.goal) or (known is not None and bool(known.founding))
        for shard, membership in self.shards.items():
            membership.tick(statuses[shard], leading, self.avoided)
            report = membership.report(statuses[shard], leading) if is_awaited else None
            if report is not None and leader is not None:
                self.report(leader, report)
        has_one_shard = len(statuses) == 1 and (known is None or len(known.replicated()) == 1)
        self.prefer(None if has_one_shard else preferred_leader(leading, METADATA, is_spread=False), self.avoided)
        if self.group.is_leader:
            self.drive(status, self._next)
            if has_one_shard:
                self._join_leader(*statuses.values())

    def _join_leader(self, shard: Status) -> None:
        """Transfers the leadership to the leader of the only shard, so that such a cluster has one leader."""
        status, leader = self.group.core.status(), shard.leader
        is_steady = status.transferring_to is None and status.configuration_index <= status.commit_index
        is_wanted = leader in wanted_voters(status.configuration) and leader not in self.avoided
        if leader is not None and is_steady and is_wanted and leader in self.successors(status):
            self._try(lambda: self.group.transfer_leadership(leader))

    def followed(self, report: Followed) -> None:
        """The leader of a shard says how far its shard has followed."""
        shard = ShardId(report.shard)
        self._followed[shard] = max(report.number, self._followed.get(shard, 0))
        self.set_versions[shard] = max(report.set_version, self.set_versions.get(shard, 0))

    def forget(self, shard: ShardId) -> None:
        """A shard has no replica here any more."""
        del self.shards[shard]
        self.statuses.pop(shard, None)

    def change(self, target: Configuration) -> Index:
        """Proposes another configuration.

        Raises: NotLeader, ChangeRefused, ClientError.
        """
        core = self.group.core
        status = core.status()
        down = [node for node, peer in status.peers.items() if not (peer.is_live and self.is_connected(node))]
        target = completed(status.configuration, target, self.labels, down)
        index = core.propose_configuration(numbered(status.configuration, target))
        self._dial_members(core.status(), [shard.group.core.status() for shard in self.shards.values()])
        return index

    def addresses(self, configuration: Configuration) -> dict[NodeId, Address]:
        """Where the members listen for their peers, as far as it is known."""
        book = {**self.known, **{NodeId(node): at for node, at in notes_of(configuration).addresses.items()}}
        members = configuration.members()
        return {node: at for node, at in book.items() if node in members}

    def _dial_members(self, status: Status, shards: Iterable[Status]) -> None:
        wanted: dict[NodeId, Address] = {}
        for each in [*shards, status]:
            wanted.update(self.addresses(each.configuration))
            for node in each.peers:
                if node not in wanted and node in self._dialled:
                    wanted[node] = self._dialled[node]  # is leaving, and has to hear of it
        if self.node not in status.configuration.members() or self.group.leader is None:
            # It waits to be added, or was removed, perhaps without having heard of it: others know who leads.
            wanted = {**self.known, **wanted}
        wanted.pop(self.node, None)
        if wanted != self._dialled:
            self._dialled = wanted
            self.dial(wanted)

    def _next(self, status: Status) -> Configuration | None:
        """The next step to the goal; the last one not before all shards are there."""
        current = status.configuration
        notes = notes_of(current)
        known, number = notes.shard_set, goal_number(current)
        target = None if notes.goal else next_format(current, self.node, self.formats())
        # A node that is removed and repaired must not find itself among the founders of a shard.
        is_last = not notes.goal or (
            not (known is not None and known.founding)
            and all(self._followed.get(each, 0) >= number for each in (known.replicated() if known else self.shards))
        )
        if target is None and (is_last or METADATA in placement_of(current).replicas):
            target = step_to_goal(current, _caught_up(status), is_last=is_last)
        return None if target is None else numbered(current, target)


def _caught_up(status: Status) -> list[NodeId]:
    return [node for node, peer in status.peers.items() if peer.is_caught_up]
