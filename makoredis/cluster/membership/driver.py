"""Membership of a running node: dials the members, and as leader drives changes on to their goal.

Every node dials who is in its configurations. The leader of a group, besides,

* makes learners voters when a goal or the placement says so and all of them have caught up (`members.step_to_goal`);
* hands over when it is drained, or not to be a member any more, and another node can lead.

Commands change the configuration of the metadata group, and the leader of each shard takes it over. It says when its
shard has got there, again and again, to whoever leads the other group; that one goes on when all have.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress

from makoredis.base.errors import ClientError, Retryable
from makoredis.base.ids import Index, NodeId, ShardId
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.membership.addresses import AddressBook
from makoredis.cluster.net.messages import Followed
from makoredis.cluster.settings import NodeSettings
from makoredis.cluster.topology.members import (
    Address,
    awaited_voters,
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
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.cluster.transactions.shards import Shards
from makoredis.consensus.core import Status
from makoredis.consensus.types import Configuration


class Membership:
    """Acts on the configurations of a node's groups, and dials their members."""

    def __init__(
        self, settings: NodeSettings, shards: Shards, book: AddressBook, dial: Callable[[dict[NodeId, Address]], None]
    ) -> None:
        """
        Args:
            settings: has the addresses and labels of nodes that are not in the cluster's own book.
            dial: hangs up on everybody else.
        """
        self.node = settings.id
        self.settings = settings
        self.shards = shards
        self.metadata = shards.groups[METADATA]
        self.dial = dial
        self.book = book
        self.statuses: dict[ShardId, Status] = {}
        """Of every group, as of the last tick."""
        self.avoided: set[NodeId] = set()
        """The nodes at the ends of a cut link, and the slow ones (`connectivity`)."""
        self.outvoted: set[int] = set()
        """The nodes whose copy of a key is to be repaired, which takes a leader with the right one (`verify`)."""
        self._dialled: dict[NodeId, Address] = {}
        self._followed: dict[ShardId, int] = {}
        """By shard, the number of the last configuration that it has followed to its goal."""
        self.set_versions: dict[ShardId, int] = {}
        """By shard, the version of the shard set that its leader has reported to be in its log."""
        self.awaiting = self._awaiting_shards()
        """The shards here that have never had their replicas, each with the number that it awaits."""

    def _awaiting_shards(self) -> dict[ShardId, int]:
        replicas = self.shards.replicas.items()
        return {shard: count for shard, each in replicas if (count := awaited_voters(each.core.state.configuration))}

    def tick(self) -> None:
        """Does what is due."""
        statuses = self.statuses = {shard: group.core.status() for shard, group in self.shards.groups.items()}
        self._dial_members(statuses)
        status, replicas = statuses[METADATA], self.shards.replicas
        leading = self.metadata.core.configuration_at(status.commit_index)
        notes = notes_of(leading)
        known = notes.shard_set
        is_awaited = bool(notes.goal) or (known is not None and bool(known.founding))
        for shard, replica in replicas.items():
            preferred = preferred_leader(statuses[shard].configuration, shard, is_spread=self.settings.spreads_leaders)
            self._drive(replica, preferred, leading)
            if is_awaited and replica.is_leader:
                self._report(shard, leading)
        has_one_shard = len(replicas) == 1 and (known is None or len(known.replicated()) == 1)
        preferred = None if has_one_shard else preferred_leader(leading, METADATA, is_spread=False)
        self._drive(self.metadata, preferred, leading)
        if has_one_shard and self.metadata.is_leader:
            self._join_leader(statuses[next(iter(replicas))].leader)
        self.awaiting = self._awaiting_shards()

    def _drive(self, group: ShardReplica, preferred: NodeId | None, leading: Configuration) -> None:
        """As the group's leader, takes the next step if there is one and the last one is done.

        Args:
            preferred: who shall lead whenever it can.
            leading: the committed configuration of the metadata group.
        """
        group.core.prefer(None if preferred in self.avoided or preferred in self.outvoted else preferred)
        status = self.statuses[group.shard]
        if not (group.is_leader and group.is_settled() and _is_steady(status)):
            return
        current = status.configuration
        if group is self.metadata:
            target = self._next(status)
        else:
            target = following(current, leading, group.shard) or step_to_goal(current, _caught_up(status))
        if target is not None:
            with suppress(Retryable, ClientError):  # the next tick tries again
                group.core.propose_configuration(target)
            status = group.core.status()
        self._leave(group, status)

    def _leave(self, group: ShardReplica, status: Status) -> None:
        """Hands over what is not to be led here: the node is drained, or to be removed."""
        configuration = status.configuration
        drained, wanted = notes_of(configuration).drained, wanted_voters(configuration)
        able = successors(group) if self.node in drained or self.node not in wanted else []
        if self.node in drained:  # a slow or wrong node would hand it back
            able = [node for node in able if node not in self.avoided | self.outvoted]
        if able and (self.node in drained or able[0] in wanted):
            try_transfer(group, able[0])

    def _join_leader(self, leader: NodeId | None) -> None:
        """Transfers the leadership to the leader of the only shard, so that such a cluster has one leader."""
        status = self.metadata.core.status()
        is_wanted = leader in wanted_voters(status.configuration) and leader not in self.avoided | self.outvoted
        if leader is not None and _is_steady(status) and is_wanted and leader in successors(self.metadata):
            try_transfer(self.metadata, leader)

    def _report(self, shard: ShardId, leading: Configuration) -> None:
        """Tells the metadata leader how far a shard that is led here has followed."""
        status, leader = self.statuses[shard], self.metadata.leader
        if leader is None or status.configuration_index > status.commit_index:
            return
        number = goal_number(leading) if has_followed(status.configuration, leading, shard) else 0
        report = Followed(shard, number, set_version_of(status.configuration))
        if leader == self.node:
            self.followed(report)
        else:
            self.shards.send(leader, report)

    def followed(self, report: Followed) -> None:
        """The leader of a shard says how far its shard has followed."""
        shard = ShardId(report.shard)
        self._followed[shard] = max(report.number, self._followed.get(shard, 0))
        self.set_versions[shard] = max(report.set_version, self.set_versions.get(shard, 0))

    def change(self, target: Configuration) -> Index:
        """Proposes another configuration.

        Raises: NotLeader, ChangeRefused, ClientError.
        """
        core, is_connected = self.metadata.core, self.shards.leaders.is_connected
        status = core.status()
        # A leader that was just elected takes every peer for live, also one that has long been dead.
        down = [node for node, peer in status.peers.items() if not (peer.is_live and is_connected(node))]
        target = completed(status.configuration, target, self.settings.labels, down)
        index = core.propose_configuration(numbered(status.configuration, target))
        self._dial_members({shard: group.core.status() for shard, group in self.shards.groups.items()})
        return index

    def addresses(self, configuration: Configuration) -> dict[NodeId, Address]:
        """Where the members listen for their peers, as far as it is known."""
        noted = {NodeId(node): at for node, at in notes_of(configuration).addresses.items()}
        members = configuration.members()
        return {node: at for node, at in {**self.settings.addresses, **noted}.items() if node in members}

    def _dial_members(self, statuses: Mapping[ShardId, Status]) -> None:
        status = statuses[METADATA]
        wanted: dict[NodeId, Address] = {}
        for each in [*(statuses[shard] for shard in self.shards.replicas), status]:
            wanted.update(self.addresses(each.configuration))
            for node in each.peers:
                if node not in wanted and node in self._dialled:
                    wanted[node] = self._dialled[node]  # is leaving, and has to hear of it
        if self.metadata.is_leader:
            # Only this node can add a repaired one again, which has lost its log and may not know this address.
            for number, repair in placement_of(status.configuration).repairs.items():
                if repair.address[1] and repair.address not in wanted.values():
                    wanted.setdefault(NodeId(number), repair.address)
        if self.node not in status.configuration.members() or self.metadata.leader is None:
            # It waits to be added, or was removed, perhaps without having heard of it: others know who leads.
            wanted = {**self.settings.addresses, **wanted}
        wanted.pop(self.node, None)
        wanted = self.book.choose(wanted, notes_of(self.metadata.core.state.configuration))
        if wanted != self._dialled:
            self._dialled = wanted
            self.dial(wanted)

    def _next(self, status: Status) -> Configuration | None:
        """The next step to the goal; the last one not before all shards are there."""
        current = status.configuration
        notes = notes_of(current)
        known, number = notes.shard_set, goal_number(current)
        shards = known.replicated() if known else list(self.shards.replicas)
        # A node that is removed and repaired must not find itself among the founders of a shard.
        is_last = not notes.goal or (
            not (known is not None and known.founding) and all(self._followed.get(each, 0) >= number for each in shards)
        )
        if not is_last and METADATA not in placement_of(current).replicas:
            return None
        target = step_to_goal(current, _caught_up(status), is_last=is_last)
        return None if target is None else numbered(current, target)


def successors(group: ShardReplica, *, is_urgent: bool = False) -> list[NodeId]:
    """Returns the nodes that could lead at once, best first. Drained ones are included, last, only if it is urgent."""
    status, state = group.core.status(), group.core.state
    configuration = status.configuration
    drained, wanted = notes_of(configuration).drained, wanted_voters(configuration)
    able = [
        (node in wanted, node not in drained, node not in state.slow, node == state.preferred, peer.match_index, node)
        for node, peer in status.peers.items()
        if peer.is_live and peer.is_caught_up and configuration.may_lead(node) and node != status.node
    ]
    return [node for *_, node in sorted(able, reverse=True) if is_urgent or node not in drained]


def try_transfer(group: ShardReplica, node: NodeId) -> None:
    """Hands the leadership over, unless that cannot be done now."""
    with suppress(Retryable, ClientError):
        group.transfer_leadership(node)


def _is_steady(status: Status) -> bool:
    return status.configuration_index <= status.commit_index and status.transferring_to is None


def _caught_up(status: Status) -> list[NodeId]:
    """They also have the current configuration: a voter that failed and was demoted counts as caught up for a while."""
    index = status.configuration_index
    return [node for node, peer in status.peers.items() if peer.is_caught_up and peer.match_index >= index]
