"""What a node's groups have for its peers: what leaves at once, what waits for more, and a script's signs of life."""

from collections.abc import Callable, Hashable
from typing import Final

from makoredis.base.ids import Index, NodeId, ShardId, Term
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.log.log_owner import Written
from makoredis.cluster.net.batch_messages import BatchAnswered
from makoredis.cluster.net.chunked_stream import AHEAD_BYTES, PIECE_BYTES
from makoredis.cluster.net.messages import Consensus, PeerMessage, encode_long, encode_peer_message
from makoredis.cluster.net.transport import Transport
from makoredis.cluster.sending.held import Held
from makoredis.cluster.settings import NodeSettings
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.consensus.core import Outgoing
from makoredis.consensus.messages import AppendRequest, Heartbeat, Message, SnapshotChunk, encode_message
from makoredis.storage.disk import DiskThread

SPARE_SECONDS = 0.05
"""Entries for followers that are not needed for a majority are sent together as long as this, but no longer than until
the next heartbeat. Twice as often costs 3 % of the SETs where the nodes share two processors and a disk."""
SPARE_BYTES_MAX: Final = 16 * 1024
"""Larger messages do not wait: what each costs by itself does not matter beside what is in it, and the faster one of
two replicas is worth more."""
SLOW_SECONDS: Final = 0.004
"""They go at once when an entry is not committed by then, or nothing has happened for so long."""
_APPEND: Final = AppendRequest
WAKING_SIGN: Final = 3
"""With this sign of life in a row, the quiesced groups that the node leads wake up: it cannot vouch for them now."""
_SIGN_OF_NODE: Final = Consensus(-1, encode_message(Heartbeat(Term(0), Index(0), 0, Index(0), 0)))
"""This sign of life is for no group, so it also reaches peers that have waiting clients and share no group."""


def _name(shard: ShardId, node: NodeId) -> int:
    return node << 32 | shard


class Outbox:
    """What leaves this node for its peers; nothing does before there is a `transport`, and after it is gone."""

    def __init__(
        self,
        settings: NodeSettings,
        now: Callable[[], float],
        disk: DiskThread[Written],
        groups: dict[ShardId, ShardReplica],
    ) -> None:
        self.transport: Transport | None = None
        self.groups = groups
        """The node's replicas."""
        self.interested: dict[NodeId, float] = {}
        """The nodes for which nothing waits, and until when (`cluster.transactions.freshness`)."""
        self._settings = settings
        self._now = now
        self._disk = disk
        self._spare_seconds = min(SPARE_SECONDS, settings.tick_seconds)
        self._answered = 0
        """The node that last got results of its clients. It has turns for this shard's writes in any case, so
        less is saved by making it a spare."""
        self._held: dict[int, Held] = {}
        """By `_name` of a shard and a follower."""
        self._last: Message | None = None
        self._last_encoded = b""
        """Within one call, the message that was encoded last."""
        self._said_alive_at = 0.0
        self._sign_count = 0
        """How often it has said so since the last tick."""

    # -- messages

    def send_group(self, shard: ShardId, messages: list[Outgoing]) -> None:
        """What a group's core says."""
        transport = self.transport
        if transport is None:
            return
        group = self.groups.get(shard)
        # Where syncs take long, a write gains more from the fastest majority than from the saved CPU time.
        may_spare = shard != METADATA and self._disk.is_fast
        spares = [] if group is None or not may_spare else group.core.spares(self._answered)
        for node, message in messages:
            if len(spares) > 0 and node not in self.interested and self._hold(shard, node, message, spares):
                continue
            held = self._held.pop(_name(shard, node), None) if len(self._held) > 0 else None
            if held is not None:
                has_commit = type(message) is AppendRequest or (type(message) is Heartbeat and message.round > 0)
                self._send_held(transport, held, has_notice=not has_commit)
            self._send_now(transport, shard, node, message)
        self._last, self._last_encoded = None, b""

    def _hold(self, shard: ShardId, node: NodeId, message: Message, spares: list[NodeId]) -> bool:
        """Holds back a spare's entries, and anybody's commit notice. Returns False for any other message."""
        if type(message) is AppendRequest:
            size = 0
            for entry in message.entries:
                size += len(entry.payload)
            held = self._held_for(shard, node, message.term) if node in spares and size <= SPARE_BYTES_MAX else None
            if held is not None:
                held.add_request(message, size)
        elif type(message) is Heartbeat and message.commit and not (message.round or message.supported):
            held = self._held_for(shard, node, message.term)
            if held is not None:
                held.add_notice(message)
        else:
            return False
        return held is not None

    def _held_for(self, shard: ShardId, node: NodeId, term: int) -> Held | None:
        """Returns where a message can wait. None: it must leave, behind those of an earlier term, or be dropped."""
        now, held = self._now(), self._held.get(_name(shard, node))
        if held is None and self.transport is not None and self.transport.is_up(node):
            held = self._held[_name(shard, node)] = Held(shard, node, term, now)
        if held is None or held.term != term:
            return None
        held.last_at = now
        return held

    def _send_held(self, transport: Transport, held: Held, *, has_notice: bool) -> None:
        for message in held.messages(has_notice=has_notice):
            self._send_now(transport, held.shard, held.node, message)

    def _send_now(self, transport: Transport, shard: ShardId, node: NodeId, message: Message) -> None:
        lane: Hashable = None
        if type(message) is AppendRequest:
            lane, entries = (_APPEND, shard), message.entries
            if entries and len(entries[-1].payload) > min(PIECE_BYTES, AHEAD_BYTES):
                head, payload = encode_long(shard, message)
                transport.send_encoded(node, payload, head=head, lane=lane)
                return
            if not entries and transport.is_under_way(node, lane):
                return  # it is repeated until it is answered, which on a slow way would be again and again
        elif type(message) is SnapshotChunk:
            lane = (SnapshotChunk, shard)
            if transport.is_under_way(node, lane):
                return  # likewise
        if message is not self._last:  # followers at the same place share one
            self._last, self._last_encoded = message, encode_peer_message(Consensus(shard, encode_message(message)))
        transport.send_encoded(node, self._last_encoded, lane=lane)

    def peer_lost(self, node: NodeId) -> None:
        """Drops what is held for a node. Its next connection may be to a replica that has lost its log."""
        self._held = {name: held for name, held in self._held.items() if held.node != node}

    def send(self, node: NodeId, message: PeerMessage) -> None:
        """With the next `flush`."""
        if type(message) is BatchAnswered:
            self._answered = node
        if self.transport is not None:
            self.transport.send(node, message)

    # -- leaving

    def end_turn(self) -> None:
        """Sends what this turn has for the peers, and what was held back if that is due."""
        if len(self._held) > 0:
            self._release_due()
        self.flush()

    def flush(self) -> None:
        """Sends what may not wait."""
        transport = self.transport
        if transport is not None:
            transport.flush()

    def _release_due(self) -> None:
        """Sends what has waited for long enough, or is needed because the other followers are not fast enough."""
        now, due = self._now(), list[Held]()
        for held in self._held.values():
            group = self.groups.get(held.shard)
            is_slow = now - held.last_at > SLOW_SECONDS and group is not None and group.is_unchosen()
            if is_slow or now - held.first_at > self._spare_seconds or group is None or not group.is_leader:
                due.append(held)
        if len(due) > 0:
            self._release(due)

    def _release(self, due: list[Held]) -> None:
        for held in due:  # a failed write ends a connection, and drops what is held for it
            if self._held.pop(_name(held.shard, held.node), None) is not None and self.transport is not None:
                self._send_held(self.transport, held, has_notice=True)
        self._last, self._last_encoded = None, b""

    def is_sparing(self) -> bool:
        """Whether something for the peers waits for more."""
        return len(self._held) > 0

    def hurry(self) -> None:
        """Nothing waits for more any longer."""
        self._release(list(self._held.values()))
        self.flush()

    # -- being busy

    def say_alive(self) -> None:
        """Sends signs of life for a running script. Unlike keepalives they have no limit, as a script has none."""
        now = self._now()
        if self.transport is None or now - self._said_alive_at < self._settings.tick_seconds:
            return
        self._said_alive_at = now
        self._sign_count += 1
        for group in self.groups.values() if self._sign_count == WAKING_SIGN else ():
            if group.is_leader and group.core.quiesced() is not None:
                group.announce()
                group.core.wake()
        for shard, group in self.groups.items():
            self.send_group(shard, group.core.signs_of_life())
        for peer in self.transport.connected() if self._sign_count >= WAKING_SIGN else []:
            self.transport.send(peer, _SIGN_OF_NODE)
        self.hurry()

    def say_now(self, message: PeerMessage) -> None:
        """Sends all peers a message from within a running script, where no turn ends."""
        if self.transport is not None:
            for peer in self.transport.connected():
                self.transport.send(peer, message)
            self.hurry()

    def tick(self) -> None:
        """The loop runs again."""
        self._sign_count = 0
