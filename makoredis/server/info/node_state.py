"""The one reader of a node's consensus groups. INFO, MAKO STATUS and health format what it returns.

Reading wakes no group, so a monitor does not keep an idle cluster busy.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, NamedTuple

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.topology.members import wanted_group
from makoredis.consensus.core import Status
from makoredis.consensus.types import Configuration

if TYPE_CHECKING:
    from makoredis.server.server import Server


class GroupState:
    """One shard, or the metadata group, as this node knows it at one moment."""

    def __init__(self, server: "Server", shard: ShardId) -> None:
        shards = server.node.shards
        self.replica: ShardReplica | None = shards.groups.get(shard)
        self.status: Status | None = None if self.replica is None else self.replica.core.status()
        """The consensus state of the replica on this node; None without one."""
        self.leader, self.term = shards.leaders.of(shard)
        """A leader's announcement counts where this node has no replica, or one that lags. Leader 0 is unknown."""
        self.epoch, self.watermark_us = shards.knowledge.watermarks.get(shard, (0, 0))
        self._shard, self._shards = shard, shards

    def configuration(self) -> Configuration:
        """Without a replica on this node, the members are those that the placement wants."""
        return wanted_group(self._shards.cluster(), self._shard) if self.status is None else self.status.configuration

    def members(self) -> dict[NodeId, "MemberStatus"]:
        """Returns each member's role and progress. Only the leader knows the progress of other nodes."""
        status, configuration = self.status, self.configuration()
        return {
            node: _unknown(configuration, self.leader, node) if status is None else member_status(status, node)
            for node in sorted(configuration.members())
        }

    def is_changing(self) -> bool:
        """Returns whether a change of members is under way."""
        status = self.status
        return self.configuration().is_joint or (
            status is not None and status.configuration_index > status.commit_index
        )


def lag_us(server: "Server", watermark: int, shards: Iterable[ShardId]) -> int:
    """How old what is final is; 0 while all that this node knows of these shards is final."""
    known, replicas = server.node.shards.knowledge.watermarks, server.node.shards.replicas
    is_behind = any(
        known.get(shard, (0, 0))[1] > watermark or (shard in replicas and _has_open_work(replicas[shard]))
        for shard in shards
    )
    return max(0, server.clock.wall_us - watermark) if is_behind else 0


def _has_open_work(replica: ShardReplica) -> bool:
    log, participant = replica.core.state.log, replica.participant
    return log.last_index > log.commit_index or (participant is not None and bool(participant.prepared))


def watermark_lags_us(server: "Server") -> dict[ShardId, int]:
    """By shard with a replica here, how old what is final of it is, as this node has heard."""
    shards = server.node.shards
    known = {shard: shards.knowledge.watermarks.get(shard, (0, 0))[1] for shard in shards.replicas}
    return {shard: lag_us(server, ts, (shard,)) for shard, ts in known.items() if ts}


class MemberStatus(NamedTuple):
    """How far one member of a group is; None where this node does not know."""

    role: bytes
    state: bytes
    live: int | None
    match_index: int | None
    lag: int | None


def member_status(status: Status, node: NodeId) -> MemberStatus:
    """One member's, from the status of its group here."""
    if node == status.node:
        state, live, match = b"self", 1, int(status.persisted_index)
    elif (peer := status.peers.get(node)) is not None:
        state, live, match = peer.state.encode(), int(peer.is_live), int(peer.match_index)
    else:
        return _unknown(status.configuration, status.leader, node)
    role = _role(status.configuration, status.leader, node).encode()
    return MemberStatus(role, state, live, match, max(0, status.commit_index - match))


def _unknown(configuration: Configuration, leader: int | None, node: NodeId) -> MemberStatus:
    return MemberStatus(_role(configuration, leader, node).encode(), b"unknown", None, None, None)


def _role(configuration: Configuration, leader: int | None, node: NodeId) -> str:
    if node == leader:
        return "leader"
    if node in configuration.learners:
        return "learner"
    if node in configuration.witnesses:
        return "witness"
    return "voter" if node in configuration.voters else "leaving"
