"""Gives the definitions to a node whose log lacks them, a witness or a removed node. It polls the metadata leader.

The copy is whole each time, and in memory only. After a restart the commands that need it wait (`recovery`).
"""

from makoredis.base.ids import NodeId
from makoredis.cluster.directory.shard_set import METADATA
from makoredis.cluster.net.feed_messages import Definitions, FetchDefinitions
from makoredis.cluster.node import Node


class DefinitionCopy:
    """Both sides: this node's request, and the requests that are parked at the leader."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._shards = node.shards
        self._polls = node.settings.is_witness
        self._asked = (0, 0)
        """The leader and term that have this node's request."""
        self._parked: dict[NodeId, int] = {}
        """The timestamp of each node's copy."""

    def peer_message(self, sender: NodeId, message: FetchDefinitions | Definitions) -> None:
        if isinstance(message, FetchDefinitions):
            self._parked[sender] = message.ts
        elif message.ts > self._node.definitions_ts():
            self._node.adopt_definitions(message)
            self._asked = (0, 0)

    def tick(self) -> None:
        polls = self._node.settings.is_witness or not self._node.is_member()
        if polls != self._polls:
            self._polls, self._asked = polls, (0, 0)

    def peer_connected(self, node: NodeId) -> None:
        """Messages on the old connection may have been lost."""
        if node == self._asked[0]:
            self._asked = (0, 0)

    def is_waiting(self) -> bool:
        """Whether a change of the definitions would have to be sent at once."""
        return bool(self._parked) and self._node.metadata.is_leader

    def end_turn(self) -> None:
        shards = self._shards
        if self._polls:
            leadership = shards.leaders.of(METADATA)
            if leadership[0] and leadership != self._asked:
                self._asked = leadership
                shards.send(NodeId(leadership[0]), FetchDefinitions(self._node.definitions_ts()))
        elif self._parked and self._node.metadata.is_settled():
            for node in [node for node, ts in self._parked.items() if ts < shards.definitions.ts]:
                del self._parked[node]
                space = self._node.definitions()
                shards.send(node, Definitions(shards.definitions.ts, space.libraries, space.catalog))
