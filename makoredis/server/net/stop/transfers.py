"""Moves a stopping node's leaderships away, so that no client waits for an election."""

from makoredis.base import console
from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.membership.driver import successors, try_transfer
from makoredis.cluster.node import Node

TRANSFER_ELECTIONS = 2
"""The stop waits for transfers for this many election timeouts. A transfer that fails takes one."""


class Transfers:
    """Tries each successor of each group once, because a group takes no writes during a transfer."""

    def __init__(self, node: Node, election_seconds: float) -> None:
        self._node = node
        self._waits_until = node.now() + TRANSFER_ELECTIONS * election_seconds
        self._tried: dict[ShardId, list[NodeId]] = {}

    def advance(self) -> bool:
        """Begins the transfers that are possible. Returns whether the stop should wait for one."""
        in_progress = [shard for shard in self._node.shards.groups if self._transfer(shard)]
        return bool(in_progress) and self._node.now() < self._waits_until

    def log(self) -> None:
        groups = self._node.shards.groups
        if transferred := [shard for shard in self._tried if shard in groups and not groups[shard].is_leader]:
            console.log("info", f"leaderships transferred: {len(transferred)}")

    def _transfer(self, shard: ShardId) -> bool:
        """Begins a group's transfer if that is due. Returns whether one is in progress."""
        node, group = self._node, self._node.shards.groups[shard]
        status, tried = group.core.status(), self._tried.get(shard, [])
        if not group.is_leader:  # the successor may need this node's vote
            return bool(tried) and status.leader is None and node.is_connected(tried[-1])
        if status.transferring_to is not None:
            self._tried.setdefault(shard, [status.transferring_to])
            return node.is_connected(status.transferring_to)
        for peer in successors(group):
            if node.is_connected(peer) and node.connectivity.can_lead(peer) and peer not in tried:
                self._tried[shard] = [*tried, peer]
                try_transfer(group, peer)
                return True
        return False
