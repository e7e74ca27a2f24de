"""Keeps a node whose own clients are gone until its peers can do without it.

If all nodes stop together, a peer needs this node's vote to commit and answer its last requests. A peer that reports
such requests is waited for. One that has not noticed its own signal yet reports nothing, so the node also stays while
a peer is busy with a long command, and briefly while the logs are active.
"""

from math import inf

from makoredis.cluster.net.messages import StopState
from makoredis.server.request.router import Router

QUIET_ELECTIONS = 0.6
"""Within this share of an election timeout, a peer that works shows it by an entry, a report or a keepalive."""
ACTIVE_ELECTIONS = 2
"""Activity in the logs keeps the node for this long. Its leaders turn requests away in the second half."""


class Lingering:
    """Decides when a stopping node may exit."""

    def __init__(self, router: Router, election_seconds: float) -> None:
        self._router = router
        self._node = router.node
        self._election_seconds = election_seconds
        self._active_at = self._node.now()
        self._unneeded_since = inf
        self._last_indexes: list[int] = []

    def watch(self) -> None:
        """Notes activity, at each tick of the stop."""
        node = self._node
        statuses = [replica.core.status() for replica in node.shards.replicas.values()]
        before, self._last_indexes = self._last_indexes, [int(each.last_index) for each in statuses]
        is_logging = before != self._last_indexes or any(each.commit_index < each.last_index for each in statuses)
        holds_locks = len(node.shards.coordinator) > 0 or self._router.is_waiting()
        if is_logging or holds_locks or node.inbox.long_work.busy_peers(node.now(), 0):
            self._active_at = node.now()

    def is_over(self) -> bool:
        node, now = self._node, self._node.now()
        peers = [peer for peer in node.shards.peers() if node.is_connected(peer)]
        busy = node.inbox.long_work.busy_peers(now, 0)
        is_needed = any(peer in busy or node.connectivity.stop_of(peer) is StopState.FINISHING for peer in peers)
        self._unneeded_since = inf if is_needed else min(self._unneeded_since, now)
        elections = (now - self._unneeded_since) / self._election_seconds
        self._router.leader.is_stopping = elections >= ACTIVE_ELECTIONS / 2
        is_quiet = now >= self._active_at + QUIET_ELECTIONS * self._election_seconds
        return not peers or (not is_needed and (is_quiet or elections >= ACTIVE_ELECTIONS))
