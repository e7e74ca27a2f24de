"""The leader's side of the change feed: serves other nodes from the committed entries of its log (docs/adr/0072).

The position is the subscriber's, so any later leader can go on from it. This node only parks requests until there is
something to send, and keeps its log in memory for the nodes that are reading it.
"""

from collections.abc import Callable
from math import inf

from makoredis.base.ids import Index, NodeId, ShardId
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.net.feed_messages import (
    FROM_NOW,
    KEYS,
    NOTICES,
    BarrierRequest,
    BarrierResponse,
    Change,
    Changes,
    FeedMessage,
    FetchChanges,
)
from makoredis.cluster.node import Node
from makoredis.consensus.types import EntryKind
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.txn.entries import TransactionRecord, decode_payload
from makoredis.txn.shard.participant import Participant

LOG_BYTES_MAX = 1024 * 1024
"""Read for one response, unless a single entry is larger."""
READER_SECONDS = 3.0
"""The log is kept this long for a node that got a response and has not sent its next request."""

Send = Callable[[NodeId, FeedMessage], None]
"""To any node, this one included."""


def changes_of(records: list[TransactionRecord], wants: int) -> list[Change]:
    """Leaves out what is not wanted, and the transactions of which nothing remains."""
    changes: list[Change] = []
    for record in records:
        effects = record.effects if wants & KEYS else []
        keys = [each.key for each in effects if each.key is None or each.db != SLOT_TABLE_DB]
        notices = record.notices if wants & NOTICES else []
        if keys or notices:
            request, cross = record.request, record.cross
            client = None if request is None else (request.incarnation, request.session)
            id, dependencies = (None, []) if cross is None else (cross.id, cross.dependencies)
            changes.append(Change(record.ts, keys, notices, client, id, dependencies))
    return changes


class _Readers:
    """The nodes that read one shard's log."""

    def __init__(self) -> None:
        self.parked: dict[NodeId, FetchChanges] = {}
        self.positions: dict[NodeId, tuple[int, float]] = {}
        """The last index that each has or was sent, and until when the log behind it is kept; monotonic seconds."""
        self.served_index = FROM_NOW
        """No parked request can be answered from the log up to here."""


class ChangeSource:
    """Answers the requests for changes and for barriers that reach this node."""

    def __init__(self, node: Node, send: Send) -> None:
        self._node = node
        self._shards = node.shards
        self._send = send
        self._readers: dict[ShardId, _Readers] = {}
        self._barriers: dict[tuple[NodeId, ShardId], tuple[int, Participant | None, int]] = {}
        """Each request's number, and the leadership and timestamp whose commit confirms it."""

    def fetch(self, sender: NodeId, request: FetchChanges) -> None:
        """Parks a request until `serve` has something for it."""
        readers = self._readers.setdefault(ShardId(request.shard), _Readers())
        readers.parked[sender], readers.served_index = request, FROM_NOW
        readers.positions[sender] = (request.after_index, inf)

    def is_used(self) -> bool:
        """Whether other nodes read from here, or wait for a barrier."""
        return len(self._readers) > 0 or len(self._barriers) > 0

    def serve(self) -> None:
        """Answers the requests for which entries have been committed."""
        for shard, readers in self._readers.items():
            replica = self._shards.replicas.get(shard)
            if replica is None or replica.applied_index == readers.served_index:
                continue
            readers.served_index = replica.applied_index
            responses: dict[tuple[int, int], Changes] = {}
            for node, request in list(readers.parked.items()):
                if request.after_index < replica.applied_index:
                    name = (request.after_index, request.wants)
                    response = responses[name] = responses.get(name) or self._read(replica, request)
                    del readers.parked[node]
                    readers.positions[node] = (response.last_index, self._node.now() + READER_SECONDS)
                    self._send(node, response)
            _retain(replica, readers)

    def _read(self, replica: ShardReplica, request: FetchChanges) -> Changes:
        shard, after, wants, log = replica.shard, request.after_index, request.wants, replica.core.state.log
        if after < log.base_index:
            closed_ts = self._shards.snapshot.local[shard].complete_to
            return Changes(shard, after, wants, replica.applied_index, closed_ts, [], has_gap=after != FROM_NOW)
        entries = log.slice(Index(after + 1), replica.applied_index, LOG_BYTES_MAX)
        changes: list[Change] = []
        closed_ts = 0
        for entry in entries:
            if entry.kind == EntryKind.NORMAL:
                payload = decode_payload(entry.payload)
                changes += changes_of(payload.transactions, wants)
                closed_ts = max(closed_ts, payload.closed_ts)
        return Changes(shard, after, wants, entries[-1].index, closed_ts, changes)

    def tick(self, now: float) -> None:
        """Forgets the nodes that have stopped reading, and the shards that have left."""
        for shard, readers in list(self._readers.items()):
            readers.positions = {node: each for node, each in readers.positions.items() if each[1] > now}
            replica = self._shards.replicas.get(shard)
            if replica is not None:
                _retain(replica, readers)
            if replica is None or not readers.positions:
                del self._readers[shard]

    # -- barriers

    def barrier(self, sender: NodeId, request: BarrierRequest) -> None:
        """Parks a request until `confirm` can answer it."""
        self._barriers[sender, ShardId(request.shard)] = (request.number, None, 0)

    def confirm(self) -> None:
        """Answers a barrier once this node is known to have led after the request came: by its lease, or else by an
        entry that it commits for the purpose."""
        if not self._barriers:
            return
        for (node, shard), (number, writer, ts) in list(self._barriers.items()):
            replica = self._shards.replicas.get(shard)
            if replica is None or not replica.is_leader:
                del self._barriers[node, shard]  # the sender asks the next leader
                continue
            participant = replica.participant
            if participant is None or not participant.is_serving:
                continue
            replica.announce()
            if replica.has_lease() or (writer is participant and participant.complete_to >= ts):
                del self._barriers[node, shard]
                version = self._shards.knowledge.heard_version
                self._send(node, BarrierResponse(shard, number, participant.clock.last, version))
            elif writer is not participant:
                ts = participant.clock.last + 1
                participant.want(ts)
                self._barriers[node, shard] = (number, participant, ts)


def _retain(replica: ShardReplica, readers: _Readers) -> None:
    indexes = [index for index, _ in readers.positions.values() if index != FROM_NOW]
    replica.core.retain(Index(min(indexes)) if indexes else None)
