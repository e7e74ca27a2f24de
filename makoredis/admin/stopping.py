"""Before a node stops on a signal, it transfers its leaderships. The other nodes' clients then wait for no election."""

import trio

from makoredis.admin.web.bridge import Bridge
from makoredis.base import console
from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.membership.driver import successors, try_transfer
from makoredis.cluster.node import Node
from makoredis.server.server import Server

POLL_SECONDS = 0.01
ELECTIONS_MAX = 3
"""After so many election timeouts the node stops anyway. A transfer that fails takes one."""


async def transfer_leaderships(server: Server) -> None:
    """Returns when another node leads each group that can be transferred, or when the time is over."""
    node = server.node
    if node.transport is None:
        return
    transfers, bridge = _Transfers(node), Bridge(server.reactor)
    try:
        with trio.move_on_after(ELECTIONS_MAX * node.settings.election_ticks * node.settings.tick_seconds):
            while await bridge.call(transfers.advance):  # inside a turn, so that the messages leave
                await trio.sleep(POLL_SECONDS)
    finally:
        bridge.close()
    if transfers.done:
        console.log("info", f"leaderships transferred: {len(transfers.done)}")


class _Transfers:
    """Each group is transferred once, and each successor tried once: the other nodes may be stopping too."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._tried: dict[ShardId, list[NodeId]] = {}
        self.done: set[ShardId] = set()

    def advance(self) -> bool:
        """Begins the transfers that are due. Returns whether any is in progress."""
        groups = self._node.shards.groups
        return bool([shard for shard in groups if shard not in self.done and self._advance(shard)])

    def _advance(self, shard: ShardId) -> bool:
        node, group = self._node, self._node.shards.groups[shard]
        status = group.core.status()
        if not group.is_leader:
            if shard in self._tried and status.leader is not None:
                self.done.add(shard)
            # The successor may need this node's vote.
            return shard in self._tried and status.leader is None and node.is_connected(self._tried[shard][-1])
        if status.transferring_to is not None:
            self._tried.setdefault(shard, [status.transferring_to])
            return node.is_connected(status.transferring_to)
        tried = self._tried.get(shard, [])
        able = [peer for peer in successors(group) if node.is_connected(peer) and peer not in tried]
        if able:
            self._tried[shard] = [*tried, able[0]]
            try_transfer(group, able[0])
        return bool(able)
