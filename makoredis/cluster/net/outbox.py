"""What a node's groups have for its peers: what leaves at once, what waits for more, and a script's signs of life."""

from collections.abc import Callable
from typing import Final

from makoredis.base.ids import Index, NodeId, ShardId, Term
from makoredis.cluster.directory.shard_set import METADATA
from makoredis.cluster.group.log_owner import Written
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.net.batch_messages import BatchAnswered
from makoredis.cluster.net.chunked_stream import AHEAD_BYTES
from makoredis.cluster.net.messages import Consensus, PeerMessage, encode_long, encode_peer_message
from makoredis.cluster.net.transport import Transport
from makoredis.cluster.settings import NodeSettings
from makoredis.consensus.core import Outgoing
from makoredis.consensus.messages import AppendRequest, Heartbeat, HeartbeatResponse, SnapshotChunk, encode_message
from makoredis.storage.disk import DiskThread

SPARE_SECONDS = 0.05
"""Entries for followers that are not needed for a majority are sent together as long as this, but no longer than until
the next heartbeat. So are answers to such a node's own heartbeats: its lease counts from when it asked. Twice as often
costs 3 % of the SETs where the nodes share two processors and a disk."""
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
        """The nodes for which nothing waits, and until when (`cluster.watermark.freshness`)."""
        self._settings = settings
        self._now = now
        self._disk = disk
        self._spare_seconds = min(SPARE_SECONDS, settings.tick_seconds)
        self._answered = 0
        """The node that last got results of its clients. Its entries would leave with the next ones in any case, so
        nothing is saved by making it a spare."""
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
        last, encoded = None, b""
        for node, message in messages:
            lane, may_wait = None, False
            if type(message) is AppendRequest:
                lane, entries = (_APPEND, shard), message.entries
                if entries and len(entries[-1].payload) > AHEAD_BYTES:
                    head, payload = encode_long(shard, message)
                    transport.send_encoded(node, payload, head=head, lane=lane)
                    continue
                if not entries and transport.is_under_way(node, lane):
                    continue  # it is repeated until it is answered, which on a slow way would be again and again
                may_wait = node in spares and node not in self.interested
            elif type(message) is Heartbeat:  # one that has only the commit index goes with the next entry
                may_wait = len(spares) > 0 and not (message.round or message.supported)
                may_wait = may_wait and node not in self.interested
            elif type(message) is HeartbeatResponse and message.round:
                may_wait = self._settings.lease_reads and (transport.holds(node) or self._is_gathering())
            elif type(message) is SnapshotChunk and transport.is_under_way(node, (SnapshotChunk, shard)):
                continue  # likewise
            if message is not last:  # followers at the same place share one
                last, encoded = message, encode_peer_message(Consensus(shard, encode_message(message)))
            own_lane = (SnapshotChunk, shard) if lane is None and type(message) is SnapshotChunk else lane
            transport.send_encoded(node, encoded, may_wait=may_wait and len(encoded) <= SPARE_BYTES_MAX, lane=own_lane)

    def _is_gathering(self) -> bool:
        return any(group.is_gathering() for group in self.groups.values())

    def send(self, node: NodeId, message: PeerMessage) -> None:
        """With the next `flush`."""
        if type(message) is BatchAnswered:
            self._answered = node
        if self.transport is not None:
            self.transport.send(node, message)

    # -- leaving

    def end_turn(self) -> None:
        """Sends what this turn has for the peers, and what was held back if that is due."""
        transport = self.transport
        if transport is not None and transport.held_at:
            self._release_if_due(transport)
        self.flush()

    def flush(self) -> None:
        """Sends what may not wait."""
        transport = self.transport
        if transport is not None:
            transport.flush()

    def _release_if_due(self, transport: Transport) -> None:
        """What spare followers need not have at once has waited for long enough, or the others are not fast enough."""
        now = self._now()
        is_late = now - transport.held_last_at > SLOW_SECONDS
        is_slow = is_late and any(group.is_unchosen() for group in self.groups.values())
        is_old = now - transport.held_at > self._spare_seconds
        if is_slow or is_old or not any(group.is_leader for group in self.groups.values()):
            transport.release()

    def is_sparing(self) -> bool:
        """Whether something for the peers waits for more."""
        return self.transport is not None and self.transport.held_at > 0

    def hurry(self) -> None:
        """Nothing waits for more any longer."""
        if self.transport is not None:
            self.transport.release()
            self.transport.flush()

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

    def tick(self) -> None:
        """The loop runs again."""
        self._sign_count = 0
