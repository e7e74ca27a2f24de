"""What a node above `maxmemory` tells the others, which hold other shards and may have room.

* While it may evict, it asks the leaders of the shards that it follows to free their share.
* While it may not, it names its shards to all peers, and every node refuses commands that add data to those.
* With several shards, it tells all peers how hot the keys of the shards that it leads are.
"""

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.net.messages import EvictRequest, FullShards
from makoredis.cluster.node import Node
from makoredis.server.state.conditions import Conditions

ASK_SECONDS = 0.02
"""Between two requests to a leader. Mostly it is as full as this node, and has evicted by then."""


class Pressure:
    """That of this node, and the full shards of its peers."""

    def __init__(self, node: Node, conditions: Conditions) -> None:
        self._node = node
        self._conditions = conditions
        self.ranks: dict[int, int] = {}
        """By shard, the rank of the keys that its leader would evict next."""
        self._asked_at: dict[ShardId, float] = {}
        self._own: list[int] = []
        self._of_peers: dict[NodeId, list[int]] = {}

    def ask(self, request: EvictRequest) -> None:
        """Has a followed shard's leader evict, unless it was asked a moment ago."""
        shards, shard = self._node.shards, ShardId(request.shard)
        leader, _ = shards.leaders.of(shard)
        if leader in (0, shards.node):
            return
        if shards.turn_began >= self._asked_at.get(shard, 0.0) + ASK_SECONDS:
            self._asked_at[shard] = shards.turn_began
            shards.send(NodeId(leader), request)

    def set_ranks(self, ranks: list[tuple[int, int]]) -> None:
        """Takes the `typical_rank` of each shard that is led here."""
        self.ranks.update(ranks)
        for peer in self._node.shards.peers() if ranks else ():
            self._node.shards.send(peer, FullShards(self._own, ranks))

    def forget_ranks(self) -> None:
        self.ranks.clear()

    def set_full(self, is_full: bool) -> None:
        """Whether this node is above its limit and has nothing to evict, so that it refuses writes that add data."""
        if self._conditions.is_out_of_memory is not is_full:
            self._conditions.is_out_of_memory = is_full
            self._look()
            self._refresh()

    def full_nodes(self) -> list[int]:
        """Those that refuse writes for lack of memory, as far as this node knows."""
        own = [self._node.settings.id] if self._conditions.is_out_of_memory else []
        return sorted([*own, *(peer for peer, shards in self._of_peers.items() if shards)])

    def tick(self) -> None:
        """Replicas come and go, and a node that is down takes no writes anyway."""
        gone = [peer for peer in self._of_peers if not self._node.is_connected(peer)]
        for peer in gone:
            del self._of_peers[peer]
        if (self._conditions.is_out_of_memory and self._look()) or gone:
            self._refresh()

    def _look(self) -> bool:
        """Tells the peers if the full shards here have changed, and returns whether they have."""
        shards = self._node.shards
        own = sorted(shards.snapshot.local.keys() - shards.snapshot.absent) if self._conditions.is_out_of_memory else []
        if own == self._own:
            return False
        self._own = own
        for peer in shards.peers():
            self.peer_connected(peer)
        return True

    def _refresh(self) -> None:
        self._conditions.full_shards = set(self._own).union(*self._of_peers.values())
        self._conditions.refresh()

    def peer_connected(self, peer: NodeId) -> None:
        self._node.shards.send(peer, FullShards(self._own))

    def peer_message(self, sender: NodeId, message: FullShards) -> None:
        self.ranks.update(message.ranks)
        if self._of_peers.get(sender, []) != message.shards:
            self._of_peers[sender] = message.shards
            self._refresh()
