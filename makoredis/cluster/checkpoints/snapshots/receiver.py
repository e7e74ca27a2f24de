"""Receives a snapshot from the leader, and installs it.

Chunks are kept aside in a `Spool`. When all have arrived and their checksum holds, the old keys are freed, and other
replicas serve the shard's reads. The new state is then built in short steps: on the disk as another generation of rows,
and in memory as another keyspace. One last batch switches the disk over, log included. Until then the old state and log
count on the disk, and a restart finds nothing else.

The spool shrinks as the new state grows, so the disk needs room for the old state and the new one. Without room for its
next step, the transfer or the installation waits.
"""

import errno
from collections.abc import Iterable
from itertools import chain
from typing import BinaryIO, cast

from makoredis.base import console
from makoredis.base.errors import StorageError
from makoredis.cluster.checkpoints.checkpointer import ShardCheckpointer
from makoredis.cluster.checkpoints.job_writes import JobWrites
from makoredis.cluster.checkpoints.log_files import LogPart
from makoredis.cluster.checkpoints.room import STEP_BYTES, Loan, is_compacting, megabytes, work_bytes
from makoredis.cluster.checkpoints.snapshot_stream import read_stream
from makoredis.cluster.checkpoints.snapshots.spool import Spool
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.jobs import WAIT, Steps
from makoredis.cluster.log.log_owner import Written
from makoredis.cluster.stored.cold_rows import attach
from makoredis.cluster.stored.loading import ShardLoader
from makoredis.cluster.topology.reports import group_name
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.consensus.core import ChunkWrite
from makoredis.consensus.types import SnapshotMetadata
from makoredis.data.cold import summary_of
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.storage.blocks import BLOCK
from makoredis.storage.errors import Damaged
from makoredis.storage.state import APART_BYTES_MIN, NEXT_PART, CheckpointWriter, Row, StateTable
from makoredis.storage.store import Store

REPORT_SECONDS = 2.0
"""Between two lines in the log on how far a snapshot is."""
RECEIVING_FILE = "snapshot.receiving"
"""A shard's number follows; the metadata group has none."""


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
        self._spool = Spool(store.directory.path / (RECEIVING_FILE + suffix))
        self._chunk: ChunkWrite | None = None
        """It waits for the disk, and the leader waits for it."""
        self._installation: Steps | None = None
        """The remaining steps. It has none left while the disk writes the last batch."""
        self._writes = JobWrites(host.disk, checkpoints.queue)
        self._loan = Loan(checkpoints)
        self._report_due = 0.0
        self._granted_to = 0
        """The installation has disk space up to this position in the spool."""
        self.problem = ""
        """Why a transfer or an installation waits."""

    @property
    def is_installing(self) -> bool:
        """Whether the state is being replaced; the disk has the old one until that is done."""
        return self._installation is not None

    def write(self, chunk: ChunkWrite) -> None:
        """Keeps a chunk, now or when the disk can take it."""
        if chunk.offset == 0:
            self._discard()
            self._report_due = self.host.now() + REPORT_SECONDS
        self._chunk = chunk
        self._keep(chunk)

    def _keep(self, chunk: ChunkWrite) -> None:
        spool = self._spool
        if chunk.offset == spool.size:  # otherwise the leader is told where to go on
            if not (spool.can_append() and self._take_space(len(chunk.data), spool.size, may_use_ballast=False)):
                return
            try:
                spool.append(chunk.data)
            except OSError as error:
                if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                    raise StorageError(f"{spool.name}: {error.strerror}; check the disk") from error
                return
            finally:
                self.store.space.reserve(self, 0)
            self.received_bytes += len(chunk.data)
            self._loan.grow_to(spool.size - spool.size % STEP_BYTES)
        self._chunk = None
        self._report(f"receiving a snapshot from the leader: {spool.size / 1e6:,.0f} MB")
        self.host.announce()
        self.host.core.chunk_stored(chunk.receipt, spool.size)

    def _take_space(self, size: int, written: int, *, may_use_ballast: bool) -> bool:
        """Reserves the next step, or returns False.

        A job that waits returns nothing soon, so its loan ends. The node then sees the shortage, and reclaims space.
        """
        space = self.store.space
        work = min(work_bytes(self.store, size, written + size), written + size)
        if space.grant(self, size, work, may_use_ballast=may_use_ballast):
            if self.problem:
                self._loan.grow_to(self._spool.size)
            self.problem = ""
            return True
        if not self.problem and space.free_bytes() < size + work and not is_compacting(self.store):
            self.problem = (
                f"node {self.store.identity.node_id} needs more free disk space to install a snapshot of "
                f"{group_name(self.host.shard)}, of which it has received {megabytes(self._spool.size)}; free disk "
                "space"
            )
            console.log("warning", self.problem)
            self._loan.end()
            self.checkpoints.cleaner.has_deleted_state = True  # has the truncated log compacted
        return False

    def _report(self, progress: str) -> None:
        if self.host.now() >= self._report_due:
            self._report_due = self.host.now() + REPORT_SECONDS
            console.log("info", f"{group_name(self.host.shard)}: {progress}")

    def install(self, metadata: SnapshotMetadata) -> None:
        """All has arrived: the new state is built, as soon as the store can be read."""
        assert self._installation is None
        self._installation = self._steps(metadata)

    def tick(self) -> bool:
        """Goes on with a transfer or an installation. Returns whether it can go on at once."""
        checkpoints = self.checkpoints
        if self._installation is not None:
            has_room = self._writes.has_room(checkpoints.slice, checkpoints.budget.buffer_bytes)
            return has_room and next(self._installation, WAIT) is not WAIT
        if self._spool.size == 0 and self._chunk is None:
            self._loan.settle()
        elif not self.host.core.wants_snapshot():
            self._discard()
        if self._spool.delete_next():
            return True
        if self._chunk is not None:
            self._keep(self._chunk)
        return False

    def _steps(self, metadata: SnapshotMetadata) -> Steps:
        """Builds the new state, with a pause whenever the time is over, and has the disk switch to it."""
        host, spool = self.host, self._spool
        self.checkpoints.stop_for_snapshot()
        while self.checkpoints.cleaner.has_garbage:
            yield None if self.checkpoints.clean() else WAIT
        self._granted_to = 0
        while not (self.store.is_open and self._has_space()):  # a full disk closes the store
            yield WAIT
        is_witness = host.core.status().node in metadata.configuration.witnesses  # those get only the metadata
        is_freed = False
        try:
            if not is_witness and host.shard != METADATA and not self.checkpoints.state().space.is_empty():
                yield from self._check()
                is_freed = True
                yield from self._free_old_keys()
            spool.rewind(consumes=True)
            blob, rows = (b"", iter(())) if is_witness else read_stream(cast(BinaryIO, spool))
            loader, writer = host.new_loader(metadata, blob), self.table.replacement_writer()
            if host.shard != METADATA and not is_witness:
                loader.pages = self.checkpoints.used_pages()
                attach(loader.space, self.store, host.shard, self.checkpoints.cold_reads, writer.generation)
            yield from self._build(rows, loader, writer)
        except (Damaged, OSError) as error:
            if is_freed:  # a start loads the old state again
                raise StorageError(f"{spool.name} has become unreadable ({error}); check the disk") from error
            self._discard()
            self.checkpoints.cleaner.discard_replacement()
            self._end()
            host.announce()
            host.core.snapshot_rejected(metadata)
            return
        self._hand_over(writer)
        self._discard()
        log_ops, old_entries = host.log.restart_ops(metadata.index, metadata.term)
        ops = writer.finish(metadata, blob) + log_ops
        host.disk.submit(ops, Written(lambda: self._switch_memory(loader, metadata)))
        self.checkpoints.cleaner.cut(old_entries)

    def _build(self, rows: Iterable[Row | LogPart], loader: ShardLoader, writer: CheckpointWriter) -> Steps:
        pages, spool = loader.pages, self._spool
        for row in rows if pages is None else pages.paged(rows):
            if isinstance(row, LogPart):
                yield from self.checkpoints.retention.keep_part(self.host.shard, row)
                continue
            while not self._has_space():
                yield WAIT
            for _ in chain(() if row is None else _put(row, loader, writer), [None]):
                is_held = pages is not None and pages.is_held()
                if is_held or self.checkpoints.slice.is_over():
                    self._hand_over(writer)
                    percent = 100 * spool.position // max(1, spool.size)
                    self._report(f"installing the snapshot: {percent} %, {loader.space.key_count():,} keys")
                    yield WAIT if is_held else None

    def _has_space(self) -> bool:
        """Returns whether the rows that have been read may be written."""
        position, size = self._spool.position, self._spool.size
        if 0 < self._granted_to >= position:
            return True
        end = min(size, position + STEP_BYTES)
        if not self._take_space(end - self._granted_to + self._writes.queued_bytes, position, may_use_ballast=True):
            return False
        self._granted_to = end
        return True

    def _check(self) -> Steps:
        """Reads the snapshot to its checksum. Raises: Damaged, OSError."""
        self._spool.rewind(consumes=False)
        for _ in read_stream(cast(BinaryIO, self._spool))[1]:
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

    def _discard(self) -> None:
        self._chunk, self.problem = None, ""
        self._spool.discard()
        self.store.space.reserve(self, 0)

    def close(self) -> None:
        """Deletes what was received."""
        self._discard()
        self._spool.close()
        self._loan.end()


def _put(row: Row, loader: ShardLoader, writer: CheckpointWriter) -> Iterable[None]:
    """Returns the writer's steps."""
    loader.put(row)
    db, slot, key, *_, tag, value = row
    is_long = tag == NEXT_PART or (len(value) >= APART_BYTES_MIN and tag != BLOCK)
    if loader.pages is not None and db != SLOT_TABLE_DB and is_long:
        space = loader.space
        writer.summaries[db, slot, key] = summary_of(space.by_id[space.stored_ids.holder(db)].stored(key))
    return writer.put_in_steps(row)
