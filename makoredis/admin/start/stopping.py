"""A stop on a signal, in such an order that the other nodes' clients wait neither for an election nor for a lock.

The node reports that it cannot lead, so that no leadership returns to it, and transfers those that it has. Meanwhile it
finishes its own clients' requests (`server.request.drain`), whose cross-shard transactions hold locks on other nodes.
"""

from collections.abc import Callable

from makoredis.base import console
from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.membership.driver import successors, try_transfer
from makoredis.server.server import Server

TRANSFER_ELECTIONS = 2
"""The time for the transfers, in election timeouts. A transfer that fails takes one."""


class Stopping:
    """Runs on the node's ticks."""

    def __init__(self, server: Server, stop: Callable[[], None]) -> None:
        self._server = server
        self._node = node = server.node
        self._stop = stop
        self._election_seconds = node.settings.election_ticks * node.settings.tick_seconds
        self._transfers_until = node.now() + TRANSFER_ELECTIONS * self._election_seconds
        self._tried: dict[ShardId, list[NodeId]] = {}
        """Each successor is tried once: the other nodes may be stopping too."""

    def begin(self) -> None:
        """May be called between turns."""
        self._server.drain.begin()
        if not self._node.shards.peers() and self._server.drain.is_over() and self._server.reactor.close_clients():
            self._stop()
            return
        self._node.balancer.is_stopping = True
        self._server.clients.defer(self._node.wake)
        self._server.polls.add(self._advance)

    def _advance(self) -> bool:
        """Returns whether the node has stopped."""
        server, now = self._server, self._node.now()
        groups = self._node.shards.groups
        is_transferring = now < self._transfers_until and [shard for shard in groups if self._transfer(shard)]
        if not server.drain.has_answered_clients() or is_transferring:
            return False
        are_closed = server.reactor.close_clients()  # they need not wait for the rest
        if not (server.drain.is_over() and are_closed):
            return False
        if transferred := [shard for shard in self._tried if shard in groups and not groups[shard].is_leader]:
            console.log("info", f"leaderships transferred: {len(transferred)}")
        self._stop()
        return True

    def _transfer(self, shard: ShardId) -> bool:
        """Begins a group's transfer if that is due. Returns whether one is in progress."""
        node, group = self._node, self._node.shards.groups[shard]
        status, tried = group.core.status(), self._tried.get(shard, [])
        if not group.is_leader:  # the successor may need this node's vote
            return bool(tried) and status.leader is None and node.is_connected(tried[-1])
        if status.transferring_to is not None:
            self._tried.setdefault(shard, [status.transferring_to])
            return node.is_connected(status.transferring_to)
        able = [peer for peer in successors(group) if node.is_connected(peer) and peer not in tried]
        if able:
            self._tried[shard] = [*tried, able[0]]
            try_transfer(group, able[0])
        return bool(able)
