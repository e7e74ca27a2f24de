"""Gives a witness the definitions. Its log of the metadata group has no payloads, so it polls that group's leader.

The copy is whole each time, and in memory only. After a restart the commands that need it wait (`recovery`).
"""

from makoredis.base.ids import NodeId
from makoredis.cluster.directory.shard_set import METADATA
from makoredis.cluster.net.feed_messages import Definitions, FetchDefinitions
from makoredis.cluster.node import Node


class DefinitionCopy:
    """Both sides: a witness's request, and the requests that are parked at the leader."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._shards = node.shards
        self._is_witness = node.settings.is_witness
        self._asked = (0, 0)
        """The leader and term that have this node's request."""
        self._parked: dict[NodeId, int] = {}
        """The timestamp of each witness's copy."""

    def peer_message(self, sender: NodeId, message: FetchDefinitions | Definitions) -> None:
        if isinstance(message, FetchDefinitions):
            self._parked[sender] = message.ts
        elif self._is_witness and message.ts > self._shards.definitions.ts:
            self._node.adopt_definitions(message)
            self._asked = (0, 0)

    def peer_connected(self, node: NodeId) -> None:
        """Messages on the old connection may have been lost."""
        if node == self._asked[0]:
            self._asked = (0, 0)

    def end_turn(self) -> None:
        shards = self._shards
        if self._is_witness:
            leadership = shards.leaders.of(METADATA)
            if leadership[0] and leadership != self._asked:
                self._asked = leadership
                shards.send(NodeId(leadership[0]), FetchDefinitions(shards.definitions.ts))
        elif self._parked and self._node.metadata.is_settled():
            for node in [node for node, ts in self._parked.items() if ts < shards.definitions.ts]:
                del self._parked[node]
                space = self._node.definitions()
                shards.send(node, Definitions(shards.definitions.ts, space.libraries, space.catalog))
