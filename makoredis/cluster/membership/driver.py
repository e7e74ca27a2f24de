"""Membership of a running node: dials the members, and as leader drives changes on to their goal.

Every node dials who is in its configurations. The leader of a group, besides,

* makes learners voters when a goal says so and all of them have caught up (`members.step_to_goal`);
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
from makoredis.cluster.group.synced_index import SyncedIndex
from makoredis.cluster.membership.members import (
    Address,
    following,
    has_followed,
    notes_of,
    numbered,
    preferred_leader,
    step_to_goal,
    wanted_voters,
)
from makoredis.consensus.core import ChangeRefused, Status
from makoredis.consensus.raft import Raft
from makoredis.consensus.types import Configuration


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

    def tick(self, status: Status, leading: Status, avoided: Collection[NodeId] = ()) -> int | None:
        """Does what is due.

        Args:
            status: of this shard's group.
            leading: the status of the group to follow.
            avoided: nodes that do not get the leadership for being preferred.
        Returns: the number of the configuration that this shard has followed to its goal, on its leader.
        """
        core = self.group.core
        self.preferred = preferred_leader(status.configuration, self.shard, is_spread=self.is_spread)
        core.prefer(None if self.preferred in avoided else self.preferred)
        if not self.group.is_leader or leading.configuration_index > leading.commit_index:
            return None
        configuration = leading.configuration
        self.drive(status, lambda status: self._next(status, configuration))
        is_chosen = status.configuration_index <= status.commit_index
        if is_chosen and has_followed(status.configuration, configuration):
            return notes_of(configuration).number
        return None

    @staticmethod
    def _next(status: Status, leading: Configuration) -> Configuration | None:
        current = status.configuration
        return following(current, leading) or step_to_goal(current, _caught_up(status))


class Membership(GroupMembership):
    """Acts on the configuration that commands change, and dials the members of all groups."""

    def __init__(
        self,
        node: NodeId,
        group: Group,
        known: dict[NodeId, Address],
        dial: Callable[[dict[NodeId, Address]], None],
        report: Callable[[NodeId, ShardId, int], None],
        formats: Callable[[], Mapping[NodeId, int]],
    ) -> None:
        """
        Args:
            known: addresses from the configuration file: for who is not in the cluster's own book.
            dial: hangs up on everybody else.
            report: tells a node which configuration a shard has followed.
            formats: says which format of data each peer reads.
        """
        super().__init__(node, group)
        self.known = known
        self.dial = dial
        self.report = report
        self.formats = formats
        self.shards: dict[ShardId, ShardMembership] = {}
        """Those of the shards with keys."""
        self.statuses: dict[ShardId, Status] = {}
        """Of every group, as of the last tick; the group that commands change has number 0."""
        self.avoided: set[NodeId] = set()
        """The nodes at the ends of a cut link (`connectivity`)."""
        self._dialled: dict[NodeId, Address] = {}
        self._followed: dict[ShardId, int] = {}
        """By shard, the number of the last configuration that it has followed to its goal."""

    def tick(self) -> None:
        """Does what is due."""
        status = self.group.core.status()
        statuses = {shard: membership.group.core.status() for shard, membership in self.shards.items()}
        self.statuses = {ShardId(0): status, **statuses}
        self._dial_members(status, statuses.values())
        for shard, membership in self.shards.items():
            number = membership.tick(statuses[shard], status, self.avoided)
            if number and self.group.leader is not None and notes_of(status.configuration).goal:
                self.report(self.group.leader, shard, number)
        if self.group.is_leader:
            self.drive(status, self._next)
            if len(statuses) == 1:
                self._join_leader(*statuses.values())

    def _join_leader(self, shard: Status) -> None:
        """Transfers the leadership to the leader of the only shard, so that such a cluster has one leader."""
        status, leader = self.group.core.status(), shard.leader
        is_steady = status.transferring_to is None and status.configuration_index <= status.commit_index
        is_wanted = leader in wanted_voters(status.configuration) and leader not in self.avoided
        if leader is not None and is_steady and is_wanted and leader in self.successors(status):
            self._try(lambda: self.group.transfer_leadership(leader))

    def followed(self, shard: ShardId, number: int) -> None:
        """The leader of a shard says which configuration its shard has followed to its goal."""
        self._followed[shard] = max(number, self._followed.get(shard, 0))

    def forget(self, shard: ShardId) -> None:
        """A shard has no replica here any more."""
        del self.shards[shard]
        self.statuses.pop(shard, None)
        self._followed.pop(shard, None)

    def change(self, target: Configuration) -> Index:
        """Proposes another configuration.

        Raises: NotLeader, ChangeRefused, ClientError.
        """
        core = self.group.core
        index = core.propose_configuration(numbered(core.status().configuration, target))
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
        if not notes.goal:
            target = next_format(current, self.node, self.formats())
        elif notes.shard_set is not None and notes.shard_set.founding:
            return None  # a node that is removed and repaired must not find itself among the founders
        elif any(self._followed.get(shard, 0) < notes.number for shard in self.shards):
            return None
        else:
            target = step_to_goal(current, _caught_up(status))
        return None if target is None else numbered(current, target)


def _caught_up(status: Status) -> list[NodeId]:
    return [node for node, peer in status.peers.items() if peer.is_caught_up]
