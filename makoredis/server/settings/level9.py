"""Confirms changes in a cluster that is still at feature level 9, whose leaders have no floors.

A change is answered when every connected node has it. The next release deletes this module.
"""

from makoredis.base.ids import NodeId
from makoredis.cluster.net.messages import AwaitMetadata, HasMetadata
from makoredis.cluster.node import Node

PATIENCE_SECONDS = 1.0
"""How long another node is waited for. After that it is not waited for again until it has responded."""
_NOTHING = HasMetadata(0, 0)


def _covers(has: HasMetadata, wanted: AwaitMetadata) -> bool:
    return has.ts >= wanted.ts and has.version >= wanted.version


class Confirmations:
    """Asks the peers whether they have a change, and answers their requests."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._wanted = AwaitMetadata(0, 0)
        self._confirmed: dict[NodeId, HasMetadata] = {}
        self._awaited_since: dict[NodeId, float] = {}
        """The nodes that owe a response."""
        self.requests: dict[NodeId, AwaitMetadata] = {}
        """The nodes that wait for this one."""

    def demand(self, ts: int, version: int) -> None:
        self._wanted = AwaitMetadata(max(self._wanted.ts, ts), max(self._wanted.version, version))
        for peer in filter(self._node.is_connected, self._node.shards.peers()):
            self._request(peer)

    def _request(self, peer: NodeId) -> None:
        self._awaited_since.setdefault(peer, self._node.now())
        self._node.outbox.send(peer, self._wanted)

    def is_everywhere(self, ts: int, version: int) -> bool:
        change, now = AwaitMetadata(ts, version), self._node.now()
        return all(
            _covers(self._confirmed.get(peer, _NOTHING), change) or now - since >= PATIENCE_SECONDS
            for peer, since in self._awaited_since.items()
        )

    def respond(self, here: HasMetadata) -> None:
        for peer in [peer for peer, wanted in self.requests.items() if _covers(here, wanted)]:
            del self.requests[peer]
            self._node.outbox.send(peer, here)

    def peer_message(self, peer: NodeId, message: AwaitMetadata | HasMetadata) -> None:
        if isinstance(message, AwaitMetadata):
            self.requests.setdefault(peer, message)  # the sender asks again for more
        elif self._awaited_since.pop(peer, None) is not None:
            self._confirmed[peer] = message
            if not _covers(message, self._wanted):
                self._request(peer)

    def peer_connected(self, peer: NodeId) -> None:
        if peer in self._awaited_since:
            self._request(peer)
