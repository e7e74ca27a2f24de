"""The leases on what this node holds for the clients of other nodes (docs/adr/0086).

Any message from a peer renews its leases. An open connection does not, because the peer may hang or have lost power.
"""

from math import inf
from typing import Final

from makoredis.base.ids import NodeId
from makoredis.cluster.node import Node

PRESENT_SECONDS_MIN: Final = 3.0
"""An idle member is silent for up to 1.7 s between its reports (`cluster.membership.connectivity`)."""


class PeerLeases:
    """Judges each peer by the time since its last message. This node's own leases never end."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.now = node.now
        election_seconds = node.settings.election_ticks * node.settings.tick_seconds
        self._fresh_seconds = election_seconds / 2
        self._present_seconds = max(PRESENT_SECONDS_MIN, 2 * election_seconds)
        self._ticked_at = self._read_at = node.now()

    def tick(self) -> None:
        """Notes that the sockets have been read since the previous tick."""
        self._read_at, self._ticked_at = self._ticked_at, self.now()

    def is_fresh(self, peer: NodeId) -> bool:
        """Returns whether an element may be popped for a peer's client without asking that peer."""
        return self._silent_seconds(peer) < self._fresh_seconds and self._node.shards.leaders.is_there(peer)

    def is_present(self, peer: NodeId) -> bool:
        """Returns whether a peer's clients still count. A stall of this node is not taken for the peer's silence."""
        return self._silent_seconds(peer) - (self.now() - self._read_at) < self._present_seconds

    def _silent_seconds(self, peer: NodeId) -> float:
        transport = self._node.transport
        if peer == self._node.settings.id:
            return 0.0
        return inf if transport is None else transport.callers.silent_seconds(peer)
