"""Sends snapshots to followers.

The last checkpoint is read from a frozen view of the store, so that the sender neither stops the shard nor sees later
checkpoints. The log behind the snapshot stays on the disk until the follower has it, as far as the disk has room.
A follower that has all of the checkpoint gets only the part of that log which it has not committed.
"""

from collections import Counter

from makoredis.base import console
from makoredis.base.ids import Index, NodeId
from makoredis.cluster.checkpoints.checkpointer import ShardCheckpointer
from makoredis.cluster.checkpoints.log_retention import KeptLog
from makoredis.cluster.checkpoints.snapshot_stream import StreamWriter
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.log.budget import UNLIMITED
from makoredis.cluster.topology.reports import group_name
from makoredis.consensus.core import ChunkRequest
from makoredis.consensus.progress import ProgressState
from makoredis.consensus.types import SnapshotMetadata
from makoredis.storage.engine import Engine, Snapshot
from makoredis.storage.errors import Damaged
from makoredis.storage.log import read_entries
from makoredis.storage.state import StateTable
from makoredis.storage.store import Store

TRANSFERS_MAX = 2
"""Snapshots being sent at a time; others wait for their turn."""
DAMAGED_RETRY_SECONDS = 10.0
"""The pause after a snapshot that could not be read. Another replica takes over meanwhile, if one can."""

_REPLICATE = ProgressState.REPLICATE


class _Outgoing:
    """One snapshot on its way. Keeps the last chunk, because that one may be asked for again."""

    def __init__(self, engine: Engine, snapshot: Snapshot, stream: StreamWriter, metadata: SnapshotMetadata) -> None:
        self.engine = engine
        self.snapshot = snapshot
        self.metadata = metadata
        self.offset = 0
        self.data = b""
        self.is_last = False
        self.to = 0
        self.keeps_log = True
        """False once the disk has run short."""
        self.needed_after: int = metadata.index
        """The follower needs the log behind this index."""
        self.stream = stream

    def read(self, offset: int, bytes_max: int) -> bool:
        """Makes `data` the chunk at an offset; False if it is not the last one again nor the one behind it."""
        if offset == self.offset and self.data:
            return True
        if offset != self.offset + len(self.data) or self.is_last:
            return False
        self.offset = offset
        self.data, self.is_last = self.stream.chunks.read(bytes_max)
        return True


class SnapshotSender:
    """Answers the core's requests for bytes of a snapshot."""

    def __init__(self, host: ShardReplica, store: Store, checkpoints: ShardCheckpointer) -> None:
        self.host = host
        self.store = store
        self.checkpoints = checkpoints
        self.sent_count = 0
        """Snapshots sent to their last byte, since start."""
        self.sent_bytes = 0
        self._outgoing: dict[int, _Outgoing] = {}
        self._waiting: dict[int, ChunkRequest] = {}
        """By transfer, the request that is not served yet."""
        self._attempts: Counter[int] = Counter()
        """By learner, the snapshots that were begun."""
        self._opens_at = 0.0
        """No transfer begins before this time."""
        self._outrun: set[NodeId] = set()
        """The followers whose log was given up for lack of disk space, until they have caught up."""

    @property
    def active_count(self) -> int:
        """Transfers under way or waiting."""
        return len({*self._outgoing, *self._waiting})

    def keys_sent(self, node: int) -> int:
        """Returns how many keys of the snapshot in transit have been sent to a node."""
        return sum(transfer.stream.key_count for transfer in self._outgoing.values() if transfer.to == node)

    def debt(self) -> float:
        """A quorum may need a voter, but none waits for a learner, unless the log has outrun its earlier snapshots."""
        return max((self._attempts.get(each.to, 2) - 1 for each in self._outgoing.values()), default=0)

    def request(self, request: ChunkRequest) -> None:
        """The core wants the next bytes of a transfer, which `tick` reads."""
        self._waiting[request.transfer] = request

    def close(self, number: int) -> None:
        """A transfer needs no more bytes."""
        self._waiting.pop(number, None)
        transfer = self._outgoing.pop(number, None)
        if transfer is not None:
            transfer.snapshot.close()
            self.sent_count += transfer.is_last
            self._keep_log()

    def _keep_log(self) -> None:
        """Tells the checkpointer what the transfers need of the log. Deleting it takes as much room once more."""
        for transfer in self._outgoing.values():
            kept_bytes = self.checkpoints.bytes_behind(transfer.needed_after) if transfer.keeps_log else 0
            if kept_bytes and self.store.space.spare_bytes() < kept_bytes:
                transfer.keeps_log = False
                if transfer.to not in self._outrun:
                    console.log("warning", self._problem(transfer.to))
                self._outrun.add(NodeId(transfer.to))
        index = min((each.needed_after for each in self._outgoing.values() if each.keeps_log), default=UNLIMITED)
        if index != self.checkpoints.follower_index:
            self.checkpoints.follower_index = index
            self.checkpoints.truncate_log()

    def problems(self) -> list[str]:
        """Returns a sentence for each follower that the log may outrun."""
        return [self._problem(node) for node in sorted(self._outrun)]

    def _problem(self, node: int) -> str:
        leader = self.host.core.state.node
        return (
            f"node {leader} has no disk space to keep the log of {group_name(self.host.shard)} while node {node} gets "
            f"a snapshot, which may have to begin again; free disk space on node {leader}, or write less meanwhile"
        )

    def close_all(self) -> None:
        """This node stops."""
        for number in list(self._outgoing):
            self.close(number)

    def tick(self) -> bool:
        """Reads the chunks that are wanted. Returns whether it can go on at once."""
        if self._attempts:
            learners = self.host.core.state.configuration.learners
            self._attempts = Counter({node: count for node, count in self._attempts.items() if node in learners})
        if self._outrun:
            peers = self.host.core.state.peers if self.host.is_leader else {}
            self._outrun = {node for node in self._outrun if node in peers and peers[node].state is not _REPLICATE}
        if self._outgoing:
            self._keep_log()
        waiting, self._waiting = self._waiting, {}
        return sum(map(self._serve, waiting.values())) > 0

    def _serve(self, request: ChunkRequest) -> bool:
        """A request may have to wait for a checkpoint or for other transfers. Returns whether it only needs time."""
        self.host.announce()
        try:
            return self._read(request)
        except Damaged as error:  # the node goes on: it may have the only copy
            self.store.note_damage(error)
            self.checkpoints.request_rewrite()
            self._opens_at = self.host.now() + DAMAGED_RETRY_SECONDS
            self.host.core.chunks_unavailable(request.transfer)
            return False

    def _read(self, request: ChunkRequest) -> bool:
        transfer = self._outgoing.get(request.transfer)
        if transfer is None and request.metadata is None:
            transfer = self._open(request)
            if transfer is None:
                self.request(request)
                return False
        # A store that was reopened, because the disk was full, has lost its frozen views.
        is_usable = self.store.is_open and not self._is_disputed()
        if transfer is None or not is_usable or transfer.engine is not self.store.engine:
            self.host.core.chunks_unavailable(request.transfer)
        elif request.log_after is not None:
            self._supply_log(request, transfer, request.log_after)
        elif transfer.stream.chunks.fill(request.bytes_max, self.checkpoints.slice.is_over):
            self._supply(request, transfer)
        else:
            self.request(request)
            return True
        return False

    def _is_disputed(self) -> bool:
        """A copy that is or may be wrong must not reach a second replica, where it would be a majority."""
        return self.host.shard in self.host.snapshot.disputed

    def _open(self, request: ChunkRequest) -> _Outgoing | None:
        is_open = len(self._outgoing) < TRANSFERS_MAX and self.host.now() >= self._opens_at and not self._is_disputed()
        transfer = self._freeze() if is_open else None
        if transfer is not None:
            self._outgoing[request.transfer] = transfer
            transfer.to = request.to
            self._keep_log()
            if request.to in self.host.core.state.configuration.learners:
                self._attempts[request.to] += 1
        return transfer

    def _freeze(self) -> _Outgoing | None:
        """Returns a frozen view of the last checkpoint; None until there is one, or if nothing can be read now."""
        if not self.store.is_open:
            return None
        engine = self.store.engine
        snapshot = engine.snapshot()
        table = StateTable(snapshot, self.host.shard)
        metadata = table.checkpoint.metadata
        if metadata is not None and metadata.index:
            kept = KeptLog(self.host.log.base_index, metadata.index)
            log = self.checkpoints.retention.unfetched(snapshot, self.host.shard, kept)
            stream = StreamWriter(table.checkpoint.blob, table.rows_in_steps(snapshot), log)
            return _Outgoing(engine, snapshot, stream, metadata)
        snapshot.close()
        if not self.checkpoints.is_running:
            self.checkpoints.request()
        return None

    def _supply(self, request: ChunkRequest, transfer: _Outgoing) -> None:
        if not transfer.read(request.offset, request.bytes_max):
            self.host.core.chunks_unavailable(request.transfer)
            return
        self.sent_bytes += len(transfer.data)
        self.host.core.supply_chunk(
            request.transfer, transfer.metadata, transfer.offset, transfer.data, transfer.is_last, transfer.keeps_log
        )

    def _supply_log(self, request: ChunkRequest, transfer: _Outgoing, after: Index) -> None:
        """The follower has the snapshot, and gets the entries that have left memory since."""
        host, transfer.needed_after = self.host, after
        transfer.snapshot.close()
        state = host.core.state
        last = min(state.log.base_index, state.log.persisted_index, after + state.limits.append_entries_max)
        if after < host.log.base_index:
            host.core.chunks_unavailable(request.transfer)
        elif after >= last:
            self.request(request)  # the disk has yet to write them
        else:
            entries = read_entries(self.store.engine, host.shard, Index(after + 1), Index(last), request.bytes_max)
            host.core.supply_entries(request.transfer, host.log.terms.term_at(after), entries)
