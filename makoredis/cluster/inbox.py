"""What peers say to a node, and what their connections tell it. `outbox` is the other way."""

from collections.abc import Callable, Hashable, Sequence
from typing import TYPE_CHECKING, Any, Final, get_args

from makoredis.base import console
from makoredis.base.errors import Diverged
from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.net.batch_messages import BatchMessage
from makoredis.cluster.net.long_work import COMMAND, LongWork
from makoredis.cluster.net.messages import (
    Advance,
    Announced,
    Consensus,
    Followed,
    Links,
    OwnedSlots,
    PeerMessage,
    QuiescedGroup,
    Released,
    ReleaseRequest,
    Submitted,
    Summaries,
    ToCoordinator,
    ToShard,
    TurnedAway,
)
from makoredis.cluster.net.watcher import FIRST, LOCAL
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.cluster.transactions.recency import Recency
from makoredis.consensus.messages import Heartbeat, Message, Quiesce, TimeoutNow, decode_message
from makoredis.storage.disk import Durability
from makoredis.storage.errors import Damaged

if TYPE_CHECKING:
    from makoredis.cluster.node import Node

_OF_ONE_GROUP: Final = frozenset((
    Consensus, Announced, Advance, ToShard, ToCoordinator, Submitted, TurnedAway, *get_args(BatchMessage)
))  # fmt: skip
"""The messages of the request path. Their receivers announce the replicas that they concern."""
WORKING_TICKS: Final = 4
"""A sign of long work counts for this many ticks. The next one is due after one."""


class Inbox:
    """The receiver of a node's transport."""

    def __init__(self, node: "Node") -> None:
        self.node = node
        self.receivers: dict[type, Callable[[NodeId, Any], None]] = {}
        """The one table of what handles each type of message. The server adds its own."""
        self.heard_at = 0.0
        """When the leader was last heard of; monotonic seconds."""
        self.long_work = LongWork()
        self.recency = Recency()
        """Of what the metadata group has applied."""

    # -- messages

    def peer_message(self, sender: NodeId, message: PeerMessage, borrowed: Sequence[int] = ()) -> None:
        if not self.node.long_values.holds(sender, message, borrowed):
            self.take(sender, message)

    def add_receivers(self) -> None:
        """Registers the node's own parts, once it has them."""
        node = self.node
        self.receivers.update(node.shards.receivers())
        self.receivers.update(node.repairs.receivers())
        self.receivers.update(node.verifier.receivers())
        self.receivers.update({
            Consensus: self._step,
            Announced: lambda sender, message: node.shards.hear(sender, message, self._came_since()),
            Followed: lambda sender, message: node.membership.followed(message),
            ReleaseRequest: node.resizer.hosting.asked,
            Released: lambda sender, message: node.resizer.hosting.released(message),
            OwnedSlots: lambda sender, message: node.shards.slots.learn(message.runs),
            Summaries: lambda sender, message: node.summaries.hear(message),
            Links: lambda sender, message: node.connectivity.hear(sender, message, node.now()),
        })  # fmt: skip

    def take(self, sender: NodeId, message: PeerMessage) -> None:
        """Does what a message says."""
        kind = type(message)
        if kind not in _OF_ONE_GROUP:
            self.node.shards.stir()
        receiver = self.receivers.get(kind)
        if receiver is not None:  # a node without a console has none for its reports
            receiver(sender, message)

    def _step(self, sender: NodeId, encoded: Consensus) -> None:
        """One core of a group has a message for another."""
        shard, message = ShardId(encoded.shard), decode_message(encoded.encoded)
        node = self.node
        if type(message) is TimeoutNow and node.full_disk.refusal is not None:
            return  # it could not lead, and with all disks full nobody would
        if type(message) is Heartbeat:
            if message.round:  # the peer's loop has ticked
                self.long_work.end(sender, COMMAND)
            elif not message.commit:  # a sign of life
                self.note_working(sender, COMMAND, 0)
        if shard == METADATA and sender == node.metadata.leader:
            self._hear_leader(message)
        if shard in node.shards.groups:
            try:
                node.shards.groups[shard].step(sender, message)
            except Diverged as error:
                if node.durability is Durability.INTERVAL:  # it allows that loss, so no operator has to decide
                    raise Damaged(f"shard {shard}", error.what) from error
                raise

    def note_working(self, peer: NodeId, work: Hashable, ticks: int) -> None:
        """Notes that a peer is busy with long work, and may be silent for this many ticks."""
        self.long_work.note(peer, work, self.node.now(), (ticks + WORKING_TICKS) * self.node.settings.tick_seconds)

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
        node.shards.stir()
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
        transport = self.node.transport
        assert transport is not None
        self.node.keepalives.add(peer, transport.callers.socket_of(peer))
        self.node.wake()
        for core in self.node.cores().values():
            core.end_back_off()
        self.node.clients.peer_connected(peer)

    def peer_gone(self, peer: NodeId) -> None:
        self.node.wake()
        self.node.keepalives.remove(peer)
        self.node.long_values.peer_gone(peer)
        self.node.clients.peer_gone(peer)

    def peer_lost(self, peer: NodeId) -> None:
        self.node.outbox.peer_lost(peer)
        self.node.wake()
        for core in self.node.cores().values():
            core.unreachable(peer)

    def peer_working(self, peer: NodeId, keepalives: bytes) -> None:
        node = self.node
        if FIRST in keepalives:
            self.long_work.end(peer, COMMAND)
        self.note_working(peer, COMMAND, node.settings.election_ticks)
        node.note_alive(peer, is_working=True)
        node.note_progress(peer, renews=not keepalives.endswith(LOCAL))

    def log(self, level: str, text: str) -> None:
        console.log(level, text)
