"""Snapshots between nodes: the driver's half of what `consensus/snapshot.py` asks for.

The *sender* reads the last checkpoint from a frozen view of the store, so that it neither stops the shard nor sees
later checkpoints. The log behind the snapshot stays on the disk until the follower has it, as far as the disk has room.
A follower that has all of the checkpoint gets only that log.

The *receiver* keeps chunks aside in a file. When all have arrived and their checksum holds, it frees the old keys, and
other replicas serve the shard's reads. It then builds the new state in short steps: on the disk as another generation
of rows, and in memory as another keyspace. One last batch switches the disk over, log included. Until then the old
state and log count on the disk, and a restart finds nothing else.

Reading and building are jobs (`makoredis.cluster.jobs`), so requests are served in between.

Left out: resuming a transfer after a restart of either side. It begins anew.
"""

import errno
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from itertools import chain
from os import SEEK_END
from pathlib import Path
from typing import BinaryIO

from makoredis.base import console
from makoredis.base.errors import StorageError
from makoredis.base.files import UNSYNCED_BYTES_MAX, open_large
from makoredis.base.ids import Index, NodeId
from makoredis.cluster.directory.shard_set import METADATA
from makoredis.cluster.group.log_owner import Written
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.jobs import WAIT, Steps
from makoredis.cluster.reports import group_name
from makoredis.cluster.state.budget import UNLIMITED
from makoredis.cluster.state.checkpointer import ShardCheckpointer
from makoredis.cluster.state.cold_rows import attach
from makoredis.cluster.state.job_writes import JobWrites
from makoredis.cluster.state.loading import ShardLoader
from makoredis.cluster.state.log_files import LogPart
from makoredis.cluster.state.log_retention import KeptLog
from makoredis.cluster.state.room import CheckpointRoom, work_bytes
from makoredis.cluster.state.snapshot_stream import StreamWriter, read_stream
from makoredis.consensus.core import ChunkRequest, ChunkWrite
from makoredis.consensus.progress import ProgressState
from makoredis.consensus.ready import Ready
from makoredis.consensus.types import SnapshotMetadata
from makoredis.data.cold import summary_of
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.storage.blocks import BLOCK
from makoredis.storage.engine import Engine, Snapshot
from makoredis.storage.errors import Damaged
from makoredis.storage.log import read_entries
from makoredis.storage.state import APART_BYTES_MIN, NEXT_PART, CheckpointWriter, Row, StateTable
from makoredis.storage.store import Store

TRANSFERS_MAX = 2
"""Snapshots being sent at a time; others wait for their turn."""
DAMAGED_RETRY_SECONDS = 10.0
"""The pause after a snapshot that could not be read. Another replica takes over meanwhile, if one can."""
REPORT_SECONDS = 2.0
"""Between two lines in the log on how far a snapshot is."""

_REPLICATE = ProgressState.REPLICATE

RECEIVING_FILE = "snapshot.receiving"
"""A shard's number follows; the metadata group has none."""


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
        """Of the snapshot that is on its way to a node."""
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
        # A store that was opened anew, because the disk was full, has lost its frozen views.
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


class SnapshotReceiver:
    """Keeps aside what arrives, and puts it in the state's place when the core says so."""

    def __init__(self, host: ShardReplica, store: Store, table: StateTable, checkpoints: ShardCheckpointer) -> None:
        self.host = host
        self.store = store
        self.table = table
        self.checkpoints = checkpoints
        self.installed_count = 0
        """Since start."""
        self.received_bytes = 0
        suffix = f".{host.shard}" if host.shard else ""
        self._path: Path = store.directory.path / (RECEIVING_FILE + suffix)
        self._path.unlink(missing_ok=True)
        self._file: BinaryIO | None = None
        self._installation: Steps | None = None
        """The remaining steps. It has none left while the disk writes the last batch."""
        self._writes = JobWrites(host.disk)
        self._report_due = 0.0
        self._end_bytes = 0
        self.problem = ""
        """Why an installation waits."""

    @property
    def is_installing(self) -> bool:
        """Whether the state is being replaced; the disk has the old one until that is done."""
        return self._installation is not None

    def write(self, chunk: ChunkWrite) -> None:
        """Keeps a chunk, or says that it does not fit on the disk: then it comes again."""
        try:
            if chunk.offset == 0:
                self.close()
                self._file = open_large(self._path)
                self._report_due = self.host.now() + REPORT_SECONDS
            assert self._file is not None, "the first chunk has offset 0"
            space = self.store.space
            if chunk.offset and space.available_bytes() < len(chunk.data) + space.margin_bytes:
                raise OSError(errno.ENOSPC, "the rest is for the log")
            self._file.seek(chunk.offset)
            self._file.write(chunk.data)
            self._file.flush()
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                raise StorageError(f"{self._path}: {error.strerror}; check the disk") from error
            kept_bytes = 0
        else:
            kept_bytes = len(chunk.data)
        self.received_bytes += kept_bytes
        self._report(f"receiving a snapshot from the leader: {(chunk.offset + kept_bytes) / 1e6:,.0f} MB")
        self.host.core.chunk_stored(chunk.receipt, chunk.offset + kept_bytes)

    def _report(self, progress: str) -> None:
        if self.host.now() >= self._report_due:
            self._report_due = self.host.now() + REPORT_SECONDS
            console.log("info", f"{group_name(self.host.shard)}: {progress}")

    def install(self, metadata: SnapshotMetadata) -> None:
        """All has arrived: the new state is built, as soon as the store can be read."""
        assert self._file is not None and self._installation is None
        self._installation = self._steps(self._file, metadata)

    def tick(self) -> bool:
        """Goes on with an installation. Returns whether it can go on at once."""
        checkpoints = self.checkpoints
        if self._installation is None or not self._writes.has_room(checkpoints.slice, checkpoints.budget.buffer_bytes):
            return False
        return next(self._installation, WAIT) is not WAIT

    def _steps(self, file: BinaryIO, metadata: SnapshotMetadata) -> Steps:
        """Builds the new state, with a pause whenever the time is over, and has the disk switch to it."""
        host = self.host
        self.checkpoints.stop_for_snapshot()
        while self.checkpoints.cleaner.has_garbage:
            yield None if self.checkpoints.clean() else WAIT
        while not (self.store.is_open and self._reserve(file.tell())):  # a full disk closes the store
            yield WAIT
        is_witness = host.core.status().node in metadata.configuration.witnesses  # those get only the metadata
        is_freed = False
        try:
            size = max(1, file.seek(0, SEEK_END))
            if not is_witness and host.shard != METADATA and not self.checkpoints.state().space.is_empty():
                yield from self._check(file)
                is_freed = True
                yield from self._free_old_keys()
            file.seek(0)
            blob, rows = (b"", iter(())) if is_witness else read_stream(file)
            loader, writer = host.new_loader(metadata, blob), self.table.replacement_writer()
            pages = None
            if host.shard != METADATA and not is_witness:
                pages = loader.pages = self.checkpoints.used_pages()
                attach(loader.space, self.store, host.shard, self.checkpoints.cold_reads, writer.generation)
            for row in rows if pages is None else pages.paged(rows):
                if isinstance(row, LogPart):
                    self.checkpoints.retention.keep_part(host.shard, row)
                    yield None
                    continue
                for _ in chain(() if row is None else _put(row, loader, writer), [None]):
                    is_held = pages is not None and pages.is_held()
                    if is_held or self.checkpoints.slice.is_over():
                        self._hand_over(writer)
                        key_count = loader.space.key_count()
                        self._report(f"installing the snapshot: {100 * file.tell() // size} %, {key_count:,} keys")
                        yield WAIT if is_held else None
        except (Damaged, OSError) as error:
            if is_freed:  # a start loads the old state again
                raise StorageError(f"{self._path} has become unreadable ({error}); check the disk") from error
            self.close()
            self.checkpoints.cleaner.discard_replacement()
            self._end()
            host.announce()
            host.core.snapshot_rejected(metadata)
            return
        self._hand_over(writer)
        for left in range(size - UNSYNCED_BYTES_MAX, 0, -UNSYNCED_BYTES_MAX):  # a gigabyte takes 0.6 s to delete
            with suppress(OSError):
                file.truncate(left)
            yield None
        self.close()
        ops = writer.finish(metadata, blob) + host.log.reset_ops(metadata.index, metadata.term)
        host.disk.submit(ops, Written(lambda: self._switch_memory(loader, metadata)))

    def _reserve(self, size: int) -> bool:
        """Reserves the disk space of the new state, or returns False."""
        space, self._end_bytes = self.store.space, self._writes.total_bytes + size
        needed = size + work_bytes(self.store, size, size)
        if space.make_room(needed, self):
            space.reserve(self, size)
            if space.available_bytes(self) >= needed:  # another worker may have reserved the same bytes
                self.problem = ""
                return True
        space.reserve(self, 0)
        if not self.problem and space.free_bytes() < needed:
            self.problem = (
                f"node {self.store.identity.node_id} needs about {-(-needed // 10**6):,} MB of free disk space to "
                f"install a snapshot of {group_name(self.host.shard)}; free disk space"
            )
            console.log("warning", self.problem)
        return False

    def _check(self, file: BinaryIO) -> Steps:
        """Reads the snapshot to its checksum. Raises: Damaged, OSError."""
        file.seek(0)
        for _ in read_stream(file)[1]:
            if self.checkpoints.slice.is_over():
                yield None

    def _free_old_keys(self) -> Steps:
        """The new keys then take the memory of the old ones."""
        disposal = self.checkpoints.disposal
        disposal.add(self.host.give_up_state())
        while disposal.step():
            if self.checkpoints.slice.is_over():
                yield None

    def _hand_over(self, writer: CheckpointWriter) -> None:
        for ops in writer.take_batches():
            self._writes.submit(ops)
        self.store.space.reserve(self, max(0, self._end_bytes - self._writes.total_bytes))

    def _switch_memory(self, loader: ShardLoader, metadata: SnapshotMetadata) -> None:
        """The disk has the new state: so has the memory from now on."""
        if self.host.is_silent:  # the replica was destroyed during the write
            loader.space.release()
            return
        self.host.take_state(loader, metadata)
        self.installed_count += 1
        self._end()
        self.host.core.snapshot_installed(metadata)

    def _end(self) -> None:
        self._installation = None
        self.checkpoints.restart_after_snapshot()

    def close(self) -> None:
        """Deletes what was received."""
        self.store.space.reserve(self, 0)
        if self._file is not None:
            with suppress(OSError):  # a chunk that did not fit on the disk is written once more
                self._file.close()
            self._file = None
        self._path.unlink(missing_ok=True)


def _put(row: Row, loader: ShardLoader, writer: CheckpointWriter) -> Iterable[None]:
    """Returns the writer's steps."""
    loader.put(row)
    db, slot, key, *_, tag, value = row
    is_long = tag == NEXT_PART or (len(value) >= APART_BYTES_MIN and tag != BLOCK)
    if loader.pages is not None and db != SLOT_TABLE_DB and is_long:
        space = loader.space
        writer.summaries[db, slot, key] = summary_of(space.by_id[space.stored_ids.holder(db)].stored(key))
    return writer.put_in_steps(row)


class Snapshots:
    """Both directions, for one shard."""

    def __init__(self, checkpointer: ShardCheckpointer) -> None:
        replica = checkpointer.replica
        self.checkpointer = checkpointer
        self.room = CheckpointRoom(checkpointer)
        self.sender = SnapshotSender(replica, checkpointer.store, checkpointer)
        self.receiver = SnapshotReceiver(replica, checkpointer.store, checkpointer.table, checkpointer)

    def perform(self, ready: Ready) -> None:
        """What a `Ready` wants of snapshots."""
        for number in ready.closed_transfers:
            self.sender.close(number)
        for request in ready.chunk_requests:
            self.sender.request(request)
        for chunk in ready.chunk_writes:
            self.receiver.write(chunk)
        if ready.install is not None:
            self.receiver.install(ready.install)

    def close(self) -> None:
        self.room.release()
        self.sender.close_all()
        self.receiver.close()
