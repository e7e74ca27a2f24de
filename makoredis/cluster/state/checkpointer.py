"""Checkpoints of one replica. What they are made of, and why it is right: `makoredis.txn.state.replica`.

Keys are captured, in slices of time, while transactions go on; each row says up to which timestamp it goes.
Until everything up to the highest of them is chosen and decided, something in a row could turn out to be void. Below,
that is called the watermark; a shard that is down delays it by seconds only (`makoredis.txn.state.stragglers`). If a
leader takes something back, a leadership begins or ends, or databases are swapped meanwhile, it begins anew.

* A *full* checkpoint writes all keys as a new state beside the one before. The last batch, which makes it valid, waits
  for the watermark. It is a shard's first one, the one after a database was emptied, after a full one that was given
  up, and when more keys have changed than are remembered.
* An *incremental* one writes the keys that have changed since the last one began, over their rows. So every batch
  waits for the watermark, and the first one takes the record of the checkpoint before along, which says from then on
  how new a row may be, and why it is not void (`finish`). After a crash in the middle that checkpoint still counts:
  replay goes on where it says and skips what the newer rows have. The same holds when it is given up, so the next one
  only has to write its keys too.

A value that a checkpoint holds may be dropped from memory (`droppable`). Its marker leads to its row, and an undo may
hold that marker. So where values are dropped, a row is replaced only when no undo of what it shows is left.
"""

import time
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from itertools import chain, repeat

from makoredis.base.errors import Retryable
from makoredis.base.ids import Index
from makoredis.base.record import wire_encode
from makoredis.cluster.directory.shard_set import METADATA
from makoredis.cluster.group.log_owner import Written, nothing
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.jobs import Slice
from makoredis.cluster.state.budget import UNLIMITED, Budget, key_set_bytes
from makoredis.cluster.state.cleaner import Cleaner
from makoredis.cluster.state.cold_rows import ColdReads, ColdRows
from makoredis.cluster.state.job_writes import JobWrites
from makoredis.cluster.state.log_retention import KeptLog, LogRetention
from makoredis.cluster.state.page_store import CACHE_BYTES_MAX, PageStore
from makoredis.cluster.state.row_capture import RowCapture
from makoredis.consensus.types import SnapshotMetadata
from makoredis.data.disposal import Disposal
from makoredis.data.effects import Effect, MoveValue
from makoredis.data.keyspace import Database, Keyspace
from makoredis.data.moves import Name
from makoredis.data.slot_table import SLOT_TABLE_DB, SLOT_TABLE_KEY
from makoredis.storage.engine import Ops, ops_size
from makoredis.storage.layout import log_key
from makoredis.storage.state import CheckpointWriter, StateTable
from makoredis.storage.store import Store
from makoredis.txn.shard.participant import Participant
from makoredis.txn.state.checkpoint import ShardCheckpoint, decode_checkpoint, finish, is_settled, keeps_stragglers
from makoredis.txn.state.follower import replica_of
from makoredis.txn.state.replica import Replica
from makoredis.txn.state.stragglers import first_writes

CAPTURED_BYTES_MAX = 64 << 20
"""Capturing pauses while rows of this size wait for their entries or for the disk."""
RESTATED_FACTOR = 4
"""An incremental checkpoint's record is restated with its rows, so these are collected to this multiple of its size."""
CHANGED_KEYS_MAX = 300_000
"""More changed keys begin a checkpoint, however short the log is. The tables of their names grow and are freed in one
step each, and a slot migration deletes millions of keys with little log."""
ROW_OVERHEAD_BYTES = 160
"""What the objects of a captured row take beyond what it counts for in a batch."""
COMMITTED_BYTES = 380
"""What a replica takes to remember that one transaction over several shards was committed."""
_SLOT_TABLE = (SLOT_TABLE_DB, SLOT_TABLE_KEY)


class _Capture:
    """One checkpoint under way."""

    def __init__(
        self,
        local: Replica | Participant,
        metadata: SnapshotMetadata,
        writer: CheckpointWriter,
        names: Iterator[tuple[int, bytes]],
        before: ShardCheckpoint | None,
        changed: dict[int, dict[bytes, None]],
        pages: PageStore | None,
    ) -> None:
        """
        Args:
            names: databases and keys to be written.
            before: the checkpoint whose rows these are written over; None: they are all.
            changed: by database, the keys that had changed since that one.
        """
        self.local = local
        self.voided_count = _voided_count(local)
        self.exchanged_count = local.space.exchanged_count
        self.saved: ShardCheckpoint = local.checkpoint()
        self.rows_ts = self.saved.rows_ts if before is None else max(self.saved.rows_ts, before.rows_ts)
        self.metadata = metadata
        self.writer = writer
        self.before = before
        self.changed = changed
        self.said_ts = 0 if before is None else before.rows_ts
        """How new rows may be, as the checkpoint on the disk says."""
        self.batches: deque[Ops] = deque()
        """Not handed to the disk yet."""
        self.batch_bytes = 0
        self.handed_count = 0
        self.is_done = False
        """Whether all keys are captured."""
        self.rows = RowCapture(local.space, local.written.journals, writer, pages)
        self.pages = pages
        purge = () if before is None else writer.purge_tombstones(before.ts)
        self._steps: Iterator[None] = chain(purge, self.rows.steps(names, self._row_index))
        self._had_stragglers = bool(local.stragglers())
        self._missing: dict[Name, int] = {}
        """By key, the first transaction that is left out of the keyspace while rows are captured."""

    def is_void(self, local: object) -> bool:
        """Whether what was written may not be so any more."""
        if local is not self.local or _voided_count(self.local) != self.voided_count:
            return True
        stragglers = self.local.stragglers()
        if bool(stragglers) != self._had_stragglers or not keeps_stragglers(self.saved, stragglers):
            return True
        return self.local.space.exchanged_count != self.exchanged_count

    def capture(self, time_slice: Slice, bytes_max: int) -> None:
        """Captures keys until the time is over, batches of this size wait, or all are done."""
        with without_undecided(self.local) as self._missing:
            for _ in self._steps:
                self._take_batches()
                if time_slice.is_over() or self.is_held(bytes_max):
                    return
        self.is_done = True
        self.close()
        self._take_batches()

    def _take_batches(self) -> None:
        for ops in self.writer.take_batches():
            self.batches.append(ops)
            self.batch_bytes += ops_size(ops)

    def is_held(self, bytes_max: int) -> bool:
        """Whether too much waits for its entries or for the disk."""
        return self.batch_bytes >= bytes_max or (self.pages is not None and self.pages.is_held())

    def memory_bytes(self) -> int:
        """About how much memory the rows take that are not handed to the disk yet."""
        rows = self.writer.open_batch()
        full = self.batch_bytes + ROW_OVERHEAD_BYTES * sum(map(len, self.batches))
        return full + ops_size(rows) + ROW_OVERHEAD_BYTES * len(rows) + self.writer.own_tombstone_bytes()

    def close(self) -> None:
        """Releases the views of the keyspace."""
        self._steps = iter(())
        for database in self.local.space.by_id:
            database.listing = None

    def _row_index(self, db: int, key: bytes) -> Index:
        """The timestamp that a key's row goes up to, which is its index here."""
        ts = self.local.row_ts(db, key)
        if self._missing:
            ts = min(ts, self._missing.get((db, key), ts + 1) - 1)
        self.rows_ts = max(self.rows_ts, ts)
        return Index(ts)


class ShardCheckpointer:
    """Writes one shard's checkpoints, one at a time."""

    def __init__(
        self,
        replica: ShardReplica,
        store: Store,
        table: StateTable,
        retention: LogRetention | None = None,
        pages: PageStore | None = None,
    ) -> None:
        self.replica = replica
        self.store = store
        self.table = table
        self.is_requested = False
        self.is_running = False
        self.count = 0
        """Checkpoints since start."""
        self.last_success_at = 0.0
        """Wall clock; 0: none since start."""
        self.last_duration_seconds = 0.0
        self._started = 0.0
        self._versions = (0, 0)
        """How many transactions the last checkpoint goes up to, and the one under way."""
        self._capture: _Capture | None = None
        self.has_more = False
        """Whether the last tick has left work that waits for nothing but time or the disk."""
        self.slice = Slice()
        """The time that one call of `tick` or `clean` may take."""
        self.cold_reads = ColdReads()
        self.pages = PageStore(store, replica.disk, table, self.cold_reads) if pages is None else pages
        self.has_markers = False
        """Whether values may have been dropped since the start."""
        self.saved_index: int = table.checkpoint.index
        """Of the last checkpoint that is on the disk."""
        self._saved_rows_ts = 0
        self._saving: dict[int, dict[bytes, None]] | None = {}
        """The keys that the checkpoint under way writes; None: all."""
        self._sources: list[tuple[ColdRows, int]] = []
        """The databases' contents when the full checkpoint under way began, each with its id then."""
        self._writes = JobWrites(replica.disk)
        self.budget = Budget()
        self.cleaner = Cleaner(replica.disk, store, table)
        self.retention = LogRetention() if retention is None else retention
        self._kept: deque[tuple[int, int]] = deque()
        """Checkpoints whose log is not truncated yet: the index of each, and the bytes since the one before."""
        self.disposal = Disposal()

    def request(self) -> None:
        """Asks for a checkpoint as soon as possible."""
        self.is_requested = True

    def request_rewrite(self) -> None:
        """Requests a full checkpoint in place of damaged rows, if every value is in memory."""
        if not (self.is_running or self.has_markers):
            self._forget_changes()
            self.request()
            with suppress(Retryable):  # a checkpoint needs a new entry
                self.replica.propose_empty()

    def is_capturing(self) -> bool:
        return self._capture is not None and not self._capture.is_done

    def is_clean(self) -> bool:
        """Whether all that has been replaced is freed in memory, and its deletions are handed to the disk."""
        return self.cleaner.is_clean() and not self.disposal.has_work()

    def changes(self) -> int:
        """Transactions that no checkpoint holds yet."""
        return self.replica.snapshot.local[self.replica.shard].version - self._versions[0]

    def has_changes(self) -> bool:
        """Whether a key is not as its row says."""
        changed = self.state().written.changed()
        return self.is_running or changed is None or any(changed.values())

    def droppable(self, database: Database, keys: list[bytes]) -> list[bytes]:
        """Those of some keys whose rows have their values, and of which no undo exists."""
        local = self.replica.snapshot.local[self.replica.shard]
        rows, changed, db = database.cold, local.written.changed(), database.id
        if changed is None or not isinstance(rows, ColdRows) or local.space.by_id[db] is not database:
            return []
        self.has_markers = True
        if self._saving is None:
            keys = [key for key in keys if key in (rows.loaded or ())]
        # A transaction that no row shows has its keys among the changed ones.
        items = local.pending.items if isinstance(local, Participant) else []
        shown = (item for item in items if item.record.ts <= self._saved_rows_ts)
        busy = rows.reading.union(effect.key for item in shown for effect in item.record.effects)
        busy.update(local.written.copied.by_db.get(db, ()))
        unsaved, saving = changed.get(db, ()), (self._saving or {}).get(db, ())
        return [key for key in keys if key not in unsaved and key not in saving and key not in busy]

    def used_pages(self) -> PageStore | None:
        """None if values are not paged out here."""
        is_data = self.replica.shard != METADATA and not self.replica.is_volatile
        return self.pages if is_data and self.pages.is_used(self.state().space.config) else None

    def set_budget(self, budget: Budget) -> None:
        """Takes over the limits. Too many changed keys are forgotten, so the next checkpoint is a full one."""
        self.budget = budget
        self.pages.cache_bytes_max = min(CACHE_BYTES_MAX, budget.group_bytes // 2)
        written = self.state().written
        written.bytes_max = budget.group_bytes
        if key_set_bytes(written.changed_keys()) > budget.changed_bytes:
            written.lose_changed()
        if written.journals.memory_bytes() > min(budget.changed_bytes, budget.group_bytes):
            written.journals.clear()

    def history_bytes(self) -> int:
        """About how much memory the records of past writes and the captured rows take."""
        state, capture = self.state(), self._capture
        size = state.written.memory_bytes() + COMMITTED_BYTES * len(state.committed)
        size += key_set_bytes(state.written.changed_keys()) + self.table.tombstone_bytes()
        size += state.written.journals.memory_bytes() + state.written.watched_bytes()
        size += self.pages.memory_bytes() + len(self.table.checkpoint.blob)
        if capture is not None:
            size += key_set_bytes(capture.changed.values()) + capture.memory_bytes()
        return size

    def state(self) -> Replica:
        """The shard's state with its history, whether or not it is led here."""
        return replica_of(self.replica.snapshot.local[self.replica.shard])

    def tick(self, log_bytes_max: int) -> bool:
        """Goes on with the checkpoint under way, or begins one if it is due. Returns whether it can go on at once."""
        local = self.replica.snapshot.local[self.replica.shard]
        self.has_markers |= local.space.config.cold_values
        if self._capture is not None and self._capture.is_void(local):
            self._stop(self._capture)
            self.is_requested = True
        if not self.is_running:
            self.pages.collect()
        if self.replica.is_volatile:
            self._save_unlogged(local.waiting_count())
        elif not self.is_running and (self.is_requested or self.backlog(log_bytes_max) > 1):
            self._begin(local)
        goes_on = self._capture is not None and self._proceed(self._capture)
        self.has_more = goes_on or self._writes.count > 0 or self.cleaner.is_writing() or self.disposal.has_work()
        return goes_on

    def backlog(self, log_bytes_max: int) -> float:
        """Returns what waits for a checkpoint, in the log or as changed keys. Above 1, one is due."""
        changed_count = sum(map(len, self.state().written.changed_keys()))
        return max(self.replica.log_size.bytes / max(1, log_bytes_max), changed_count / CHANGED_KEYS_MAX)

    def clean(self) -> bool:
        """Goes on deleting what checkpoints have replaced. Returns whether it can go on at once."""
        # One checkpoint may follow the other without a pause, so the log is truncated meanwhile too.
        return self.cleaner.clean_up(self.slice, self.budget.buffer_bytes, is_log_only=self.is_running)

    def free(self) -> bool:
        """Takes one step in freeing large values. Returns whether there was one."""
        space = self.state().space
        for database in space.by_id if space.staged is None else [*space.by_id, space.staged]:
            database.disposal = self.disposal
        return self.disposal.step()

    def _save_unlogged(self, waiting_count: int) -> None:
        """Durability `memory`: no log makes rows of different moments fit, so all keys are captured at once. An empty
        entry gives the checkpoint an index of its own."""
        participant = self.replica.participant
        self._forget_changes()
        if self.is_running or not self.is_requested or participant is None or waiting_count:
            return
        if participant.replica.index <= self.table.checkpoint.index:
            self.replica.propose_empty()
            return
        self._begin(participant)
        if self._capture is not None:
            self._capture.capture(Slice(), UNLIMITED)

    def _forget_changes(self) -> None:
        """The next checkpoint will be a full one, which needs no record of what has changed."""
        state = self.state()
        state.written.lose_changed()
        state.written.journals.clear()
        state.space.moves.partners.clear()

    def _begin(self, local: Replica | Participant) -> None:
        """Starts one, unless nothing new is chosen or what there is can't be begun with: then the next tick tries."""
        replica = self.replica
        index = replica_of(local).index
        has_flush = any(effect.key is None for effect in _executed_ahead(local))
        if index <= self.table.checkpoint.index:
            if self.is_requested:  # the last one has all that is committed, and clients poll LASTSAVE
                self.is_requested, self.last_success_at = False, time.time()
                self.count += 1
                self._versions = (local.version, local.version)  # it may hold what was applied only later
            return
        if has_flush or not (local.is_whole or replica.is_witness()):
            return
        self.is_requested, self.is_running = False, True
        self._started, self._versions = time.monotonic(), (self._versions[0], local.version)
        # The core may not know the entry any more. Then it gives later members, who are chosen as well.
        term = replica.log.terms.term_at(index)
        metadata = SnapshotMetadata(Index(index), term, replica.core.configuration_at(Index(index)))
        with without_undecided(local):
            self._capture = self._new_capture(local, metadata)

    def _new_capture(self, local: Replica | Participant, metadata: SnapshotMetadata) -> _Capture:
        taken = local.written.changed() or {}
        changed, blob = local.written.take_changed(), self.table.checkpoint.blob
        before = decode_checkpoint(blob) if changed is not None and blob else None
        if changed is None or before is None or not keeps_stragglers(before, local.stragglers()):
            local.written.journals.clear()
            _forget_past_moves(local)
            self._begin_full(local.space)
            writer = self.table.replacement_writer()
            return _Capture(local, metadata, writer, _all_keys(local), None, {}, self.used_pages())
        self._saving = taken
        names = chain(list(local.space.moves.partners), (name for name in changed if name != _SLOT_TABLE))
        return _Capture(local, metadata, self.table.writer(purges=False), names, before, taken, self.used_pages())

    def _begin_full(self, space: Keyspace) -> None:
        self._saving, self._sources = None, []
        for database in space.by_id:
            rows = database.cold
            if not isinstance(rows, ColdRows):  # it was emptied
                rows = ColdRows(self.store, self.replica.shard, self.cold_reads, 0, database.id, space.config)
            database.cold, rows.loaded = rows, set()
            self._sources.append((rows, database.id))

    def _end_saving(self) -> None:
        for rows, _ in self._sources:
            rows.places, rows.loaded = rows.places[-1:], None
        self._saving, self._sources = {}, []
        self.pages.note_rows_changed()

    def _proceed(self, capture: _Capture) -> bool:
        """Returns whether there are keys that can be captured at once."""
        is_writable = self._hand_over(capture)  # before more rows make it wait for the watermark again
        if is_writable and capture.batches and capture.before is not None:
            return False
        if not capture.is_done and not self._is_held(capture) and self.store.is_open:
            capture.capture(self.slice, self._captured_bytes_max())
            self._hand_over(capture)
        if not capture.is_done:
            return self.store.is_open and not self._is_held(capture)
        if not capture.batches and self._is_final(capture):
            self._finish(capture)
        return False

    def _finish(self, capture: _Capture) -> None:
        saved = finish(capture.saved, capture.rows_ts, self.replica.snapshot.knowledge)
        ops = capture.writer.finish(capture.metadata, wire_encode(saved))
        self._capture, self._saved_rows_ts = None, capture.rows_ts
        for rows, db in self._sources:
            rows.places = [*rows.places, (capture.writer.generation, db)]
        index, is_full = capture.metadata.index, capture.before is None
        self.replica.disk.submit(ops, Written(lambda: self._done(index, is_full=is_full)))

    def _captured_bytes_max(self) -> int:
        return min(CAPTURED_BYTES_MAX, self.budget.buffer_bytes)

    def _is_held(self, capture: _Capture) -> bool:
        return capture.is_held(self._captured_bytes_max())

    def _is_final(self, capture: _Capture) -> bool:
        """Whether nothing in its rows can turn out to be void."""
        local = capture.local
        if self.has_markers and local.ts < capture.rows_ts:
            return False
        return is_settled(capture.rows_ts, local.ts, local.complete_to, self.replica.snapshot.knowledge)

    def _hand_over(self, capture: _Capture) -> bool:
        """Hands batches to the disk, as many as it may take now. Returns False if they have to wait for more than that.

        Rows of an incremental checkpoint are written only when they cannot be void any more.
        """
        before = capture.before
        if before is not None and capture.batches:
            is_few = capture.batch_bytes < RESTATED_FACTOR * len(self.table.checkpoint.blob)
            is_early = is_few and capture.said_ts < capture.rows_ts and not (capture.is_done or self._is_held(capture))
            if is_early or not self._is_final(capture):
                return False
        while capture.batches and self._writes.has_room(self.slice):
            ops = capture.batches.popleft()
            capture.handed_count += 1
            capture.writer.settle(capture.handed_count)
            capture.batch_bytes -= ops_size(ops)
            if before is not None and capture.said_ts < capture.rows_ts:
                said = finish(before, capture.rows_ts, self.replica.snapshot.knowledge)
                ops = self.table.restate(wire_encode(said)) + ops
                capture.said_ts = capture.rows_ts
            self._writes.submit(ops)
        return True

    def _stop(self, capture: _Capture) -> None:
        """What was captured and not written is of no use. The next checkpoint has to write all keys of this one."""
        capture.close()
        self._capture = None
        self.is_running = False
        self._end_saving()
        if capture.before is None:
            self._forget_changes()
            self.cleaner.restart()
            return
        self.replica.disk.submit(capture.writer.abandon(capture.handed_count), Written(nothing))
        capture.rows.abandon()
        self.state().written.put_back_changed(capture.changed)

    def _done(self, index: Index, *, is_full: bool) -> None:
        """The checkpoint counts: the log before it may go."""
        self.is_running, self.saved_index = False, index
        self._end_saving()
        self.count += 1
        self.last_success_at, self.last_duration_seconds = time.time(), time.monotonic() - self._started
        self._versions = (self._versions[1], self._versions[1])
        log_bytes = self.replica.log_size.bytes
        self.replica.log_size.cut(index)
        self.replica.core.checkpointed(index)
        self._kept.append((index, log_bytes - self.replica.log_size.bytes))
        self.truncate_log()
        if is_full:
            self.cleaner.restart()

    # -- the log on the disk

    def note_kept_log(self) -> None:
        """At a start: the log may begin before the checkpoint, because an archiver had not fetched it."""
        shard, base, index = self.replica.shard, self.replica.log.base_index, self.table.checkpoint.index
        if base < index:
            self._kept.append((index, self.store.engine.approximate_size(log_key(shard, base), log_key(shard, index))))

    def truncate_log(self) -> None:
        """Deletes the entries that a checkpoint holds and that no archiver needs."""
        index, fetched = 0, self.retention.fetched_index(self.replica.shard)
        while self._kept and self._kept[0][0] <= fetched:
            index = self._kept.popleft()[0]
        if index:
            self.cleaner.cut(self.replica.log.truncate_prefix_ops(Index(index)))

    def kept_bytes(self) -> int:
        """Of the entries that only archivers need."""
        return sum(size for index, size in self._kept if index > self.replica.log.base_index)

    def committed_log(self) -> KeptLog | None:
        """The entries that an archiver can read here; None on a witness, which has no payloads."""
        replica = self.replica
        if replica.is_witness():
            return None
        last_index = min(replica.core.status().persisted_index, replica.applied_index)
        return KeptLog(replica.log.base_index, last_index, self.kept_bytes() + replica.log_size.bytes)

    # -- when a snapshot of the leader takes the state's place

    def stop_for_snapshot(self) -> None:
        """What was written of the old state is of no use."""
        if self._capture is not None:
            self._stop(self._capture)
        self.is_requested = False
        for ops in self.table.garbage_ops(self.store.engine):
            self.replica.disk.submit(ops, Written(nothing))

    def restart_after_snapshot(self) -> None:
        """The state is another one now; or what was received was no good."""
        self.cleaner.restart()
        self.pages.note_rows_changed()
        version = self.replica.snapshot.local[self.replica.shard].version
        self._versions, self.saved_index = (version, version), self.table.checkpoint.index


@contextmanager
def without_undecided(local: Replica | Participant) -> Iterator[dict[Name, int]]:
    """While a shard has stragglers, shows its keyspace with nothing but final transactions.

    Yields: by key, the timestamp of the first committed or executed transaction that is left out.
    """
    stragglers = local.stragglers()
    if not stragglers or isinstance(local, Replica):
        yield first_writes(stragglers)
        return
    items = local.pending.set_aside()
    for item in items:
        local.written.drop_journals(item.record.effects)
    try:
        yield first_writes([item.record for item in items])
    finally:
        local.pending.put_back(items)
        for item in items:  # the next checkpoint has to write these keys
            local.written.note(item.record.effects, item.record.ts)
            local.written.drop_journals(item.record.effects)


def _voided_count(local: object) -> int:
    return local.voided_count if isinstance(local, Participant) else 0


def _executed_ahead(local: Replica | Participant) -> Iterable[Effect]:
    """What is in the keyspace and above the timestamp that a checkpoint would begin from."""
    if isinstance(local, Participant):
        for item in local.pending.items:
            yield from item.record.effects


def _all_keys(local: Replica | Participant) -> Iterator[tuple[int, bytes]]:
    """Those that are there now, and those that were deleted ahead of the timestamp that a checkpoint begins from: or
    replay would apply to nothing what was meant for the value of before."""
    listed = [zip(repeat(database.id), database.keys_as_of_now()) for database in local.space.by_id]
    ahead = {(effect.db, effect.key): None for effect in _executed_ahead(local) if effect.key is not None}
    gone = [(db, key) for db, key in ahead if (db, key) != _SLOT_TABLE and local.space.database(db).stored(key) is None]
    staged = [] if local.space.staged is None else list(zip(repeat(SLOT_TABLE_DB), local.space.staged.keys()))
    return chain(gone, staged, *listed)


def _forget_past_moves(local: Replica | Participant) -> None:
    """For a full checkpoint only those count that its replay will meet."""
    local.space.moves.partners.clear()
    for effect in _executed_ahead(local):
        if isinstance(effect, MoveValue):
            local.space.moves.note((effect.source_db, effect.source), (effect.db, effect.key))
