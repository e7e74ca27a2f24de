"""What peers say to a node, and what their connections tell it. `outbox` is the other way."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, get_args

from makoredis.base import console
from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.directory.shard_set import METADATA
from makoredis.cluster.net.messages import (
    Consensus,
    Followed,
    Links,
    OwnedSlots,
    PeerMessage,
    QuiescedGroup,
    Released,
    ReleaseRequest,
    ShardPeerMessage,
    Summaries,
)
from makoredis.cluster.watermark.recency import Recency
from makoredis.consensus.messages import Heartbeat, Message, Quiesce, TimeoutNow, decode_message

if TYPE_CHECKING:
    from makoredis.cluster.node import Node

_SHARD_MESSAGES = frozenset(get_args(ShardPeerMessage))


class Inbox:
    """The receiver of a node's transport."""

    def __init__(self, node: "Node") -> None:
        self.node = node
        self.heard_at = 0.0
        """When the leader was last heard of; monotonic seconds."""
        self.recency = Recency()
        """Of what the metadata group has applied."""

    # -- messages

    def peer_message(self, sender: NodeId, message: PeerMessage, borrowed: Sequence[int] = ()) -> None:
        if not self.node.long_values.holds(sender, message, borrowed):
            self.take(sender, message)

    def take(self, sender: NodeId, message: PeerMessage) -> None:
        """Does what a message says."""
        node = self.node
        if type(message) is Consensus:
            self._step(sender, ShardId(message.shard), decode_message(message.encoded))
        elif type(message) in _SHARD_MESSAGES:
            node.shards.peer_message(sender, message, self._came_since())  # type: ignore[arg-type]
        elif type(message) is Followed:
            node.membership.followed(message)
        elif type(message) is ReleaseRequest:
            node.resizer.hosting.asked(sender, message)
        elif type(message) is Released:
            node.resizer.hosting.released(message)
        elif type(message) is OwnedSlots:
            node.shards.slots.learn(message.runs)
        elif type(message) is Summaries:
            node.summaries.hear(message)
        elif type(message) is Links:
            node.connectivity.hear(sender, message, node.now())
        else:
            node.clients.peer_message(sender, message)

    def _step(self, sender: NodeId, shard: ShardId, message: Message) -> None:
        """One core of a group has a message for another."""
        node = self.node
        if type(message) is TimeoutNow and node.full_disk.refusal is not None:
            return  # it could not lead, and with all disks full nobody would
        if shard == METADATA and sender == node.metadata.leader:
            self._hear_leader(message)
        if shard in node.shards.groups:
            node.shards.groups[shard].step(sender, message)

    def _hear_leader(self, message: Message) -> None:
        """Takes note of it, and of how much there is, where it says that."""
        self.heard_at = self.node.now()
        if type(message) is Quiesce:
            last_index = message.last_index
        elif type(message) is Heartbeat and message.round:
            last_index = message.last_index or message.commit
        else:
            return
        self.recency.hear(last_index, self._came_since(), self.node.metadata.applied_index)

    def peer_stated(self, peer: NodeId, quiesced: list[QuiescedGroup]) -> None:
        node = self.node
        led_at = node.quiescence.hear(peer, quiesced, node.cores(), node.now(), self._came_since())
        for shard, at in led_at.items():
            if shard == METADATA:
                self.heard_at = max(self.heard_at, at)
                # It has everything, or would not have fallen silent.
                self.recency.hear(node.metadata.applied_index, at, node.metadata.applied_index)
            node.shards.leaders.note_quiesced(shard, at)
        for group in quiesced:
            if group.leader == peer:
                node.shards.leaders.hear_quiesced(peer, group, self._came_since())

    def _came_since(self) -> float:
        assert self.node.transport is not None
        return self.node.transport.callers.came_since

    # -- connections

    def peer_connected(self, peer: NodeId) -> None:
        self.node.summaries.peer_connected(peer)
        self.node.wake()
        self.node.slot_gossip.peer_connected(peer)
        self.node.clients.peer_connected(peer)

    def peer_called(self, peer: NodeId) -> None:
        self.node.wake()
        self.node.clients.peer_connected(peer)

    def peer_gone(self, peer: NodeId) -> None:
        self.node.wake()
        self.node.long_values.peer_gone(peer)
        self.node.clients.peer_gone(peer)

    def peer_lost(self, peer: NodeId) -> None:
        for core in self.node.cores().values():
            core.wake()
            core.unreachable(peer)

    def begin_long_value(self, size: int) -> None:
        self.node.outbox.begin_long_value(size)

    def log(self, level: str, text: str) -> None:
        console.log(level, text)
