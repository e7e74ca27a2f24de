"""Checkpoints of one replica. What they are made of, and why it is right: `makoredis.txn.replica.replica`.

Keys are captured, in slices of time, while transactions go on; each row says up to which timestamp it goes.
Until everything up to the highest of them is chosen and decided, something in a row could turn out to be void. Below,
that is called the watermark; a shard that is down delays it by seconds only (`makoredis.txn.replica.stragglers`). If a
leader takes something back, or a leadership begins or ends meanwhile, it begins anew. With `durability: interval`, the
watermark includes that a majority has synced those entries: a row cannot be taken back when its entry is overwritten.

* A *full* checkpoint writes all keys as a new state beside the one before. The last batch, which makes it valid, waits
  for the watermark. It is a shard's first one, the one after a full one that was given up, and when more keys have
  changed than are remembered. Without blocks it also follows FLUSHDB and SWAPDB, and a swap abandons any checkpoint.
  It is due in proportion to the data, and begins only when the state that the last one replaced is deleted.
* An *incremental* one writes the keys that have changed since the last one began, as rows or in new blocks. Every batch
  waits for the watermark, and the first one takes the record of the checkpoint before along, which says from then on
  how new a row may be, and why it is not void (`finish`). After a crash in the middle that checkpoint still counts:
  replay goes on where it says and skips what the newer rows have. The same holds when it is given up, so the next one
  only has to write its keys too.

A value that a checkpoint holds may be dropped from memory (`droppable`). Its marker leads to its row, and an undo may
hold that marker. So where values are dropped, a row is replaced only when no undo of what it shows is left.
"""

import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from zlib import crc32

from makoredis.base.errors import Retryable, StorageError
from makoredis.base.ids import Index
from makoredis.base.record import wire_encode
from makoredis.base.uptime import monotonic
from makoredis.cluster.checkpoints.capture import Capture, Increment, executed_ahead, is_held_back, without_undecided
from makoredis.cluster.checkpoints.cleaner import Cleaner
from makoredis.cluster.checkpoints.job_writes import JobQueue, JobWrites
from makoredis.cluster.checkpoints.log_retention import KeptLog, LogRetention
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.jobs import Slice
from makoredis.cluster.log.budget import LOG_SHARE, UNLIMITED, Budget, key_set_bytes
from makoredis.cluster.log.log_owner import Written, nothing
from makoredis.cluster.stored.cold_rows import ColdReads, ColdRows
from makoredis.cluster.stored.page_store import CACHE_BYTES_MAX, PageStore
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.consensus.types import SnapshotMetadata
from makoredis.data.disposal import Disposal
from makoredis.data.keyspace import Database, Keyspace
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.data.stored_ids import StoredIds
from makoredis.storage.blocks import ANY_SHARE, SHORT_WORN_SHARE, WORN_SHARE
from makoredis.storage.engine import ops_size
from makoredis.storage.errors import Damaged
from makoredis.storage.layout import log_key, shard_range
from makoredis.storage.state import STATE_TABLES, StateTable
from makoredis.storage.store import Store
from makoredis.txn.follower import replica_of
from makoredis.txn.replica.checkpoint import decode_checkpoint, finish, is_settled, keeps_stragglers
from makoredis.txn.replica.replica import Replica
from makoredis.txn.shard.participant import Participant

CAPTURED_BYTES_MAX = 64 << 20
"""Capturing pauses while rows of this size wait for their entries or for the disk."""
RESTATED_FACTOR = 4
"""An incremental checkpoint's record is restated with its rows, so these are collected to this multiple of its size."""
CHANGED_KEYS_MAX = 300_000
"""More changed keys begin a checkpoint, however short the log is. The tables of their names grow and are freed in one
step each, and a slot migration deletes millions of keys with little log."""
PURGE_SECONDS = 3600.0
"""A checkpoint keeps a deleted or overwritten value for about this long at most."""
DEAD_BYTES_MIN = 4 << 20
"""A start has the ranges of abandoned states compacted if they take more."""
COMMITTED_BYTES = 380
"""What a replica takes to remember that one transaction over several shards was committed."""


def _always() -> bool:
    return True


class ShardCheckpointer:
    """Writes one shard's checkpoints, one at a time."""

    def __init__(
        self,
        replica: ShardReplica,
        store: Store,
        table: StateTable,
        retention: LogRetention | None = None,
        pages: PageStore | None = None,
        queue: JobQueue | None = None,
    ) -> None:
        self.replica = replica
        self.store = store
        self.table = table
        self.is_requested = False
        self.frees_space = False
        """Whether the disk is short of space, but has room to rewrite all blocks. The reclaimer sets it."""
        self._purges = self._was_purging = False
        """Whether the next checkpoint, and the last one that began, rewrites every block with an outdated value."""
        self._purge_due = monotonic() + PURGE_SECONDS
        self._dictionaries_seen: tuple[set[int], int, int] | None = None
        self._has_retired = False
        """The dictionaries in use, `count` and `saved_index` at the last look, and whether the disk had another one."""
        self.is_running = False
        self.count = 0
        """Checkpoints since start."""
        self.last_success_at = 0.0
        """Wall clock; 0: none since start."""
        self.last_duration_seconds = 0.0
        self._started = 0.0
        self._versions = (0, 0)
        """How many transactions the last checkpoint goes up to, and the one under way."""
        self._capture: Capture | None = None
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
        self._meets_blocks = False
        """Whether the checkpoint under way writes or replaces blocks with values. The table is ahead of the disk."""
        self._saving: dict[int, dict[bytes, None]] | None = {}
        """By stored id, the keys that the checkpoint under way writes; None: all."""
        self._sources: list[tuple[ColdRows, int]] = []
        """The databases' contents when the full checkpoint under way began, each with its stored id."""
        self.queue = JobQueue() if queue is None else queue
        self._writes = JobWrites(replica.disk, self.queue)
        self.budget = Budget()
        self.cleaner = Cleaner(replica.disk, store, table, self.queue)
        self.retention = LogRetention() if retention is None else retention
        self._kept: deque[tuple[int, int]] = deque()
        """Checkpoints whose log is not truncated yet: the index of each, and the bytes since the one before."""
        self.follower_index: int = UNLIMITED
        """The log behind this index stays on the disk for the followers that get a snapshot."""
        self.disposal = Disposal()

    def request(self) -> None:
        """Asks for a checkpoint as soon as possible."""
        self.is_requested = True

    def request_purge(self) -> None:
        """Requests a checkpoint that holds no value that has been deleted or overwritten by now."""
        self.is_requested = self._purges = True

    def _has_retired_dictionary(self) -> bool:
        """Returns whether the disk has a dictionary that is out of use, which may have parts of deleted values."""
        in_use, blob = self.state().space.dictionary_checksums(), self.table.checkpoint.blob
        if self._dictionaries_seen != (in_use, self.count, self.saved_index):
            self._dictionaries_seen = in_use, self.count, self.saved_index
            stored = {run.dictionary for runs in self.table.runs.values() for run in runs.runs}
            stored.update([crc32(each) for _, each in decode_checkpoint(blob).packed.values()] if blob else ())
            self._has_retired = not stored <= in_use
        return self._has_retired

    def _has_leftovers(self) -> bool:
        """Returns whether a checkpoint has something to remove from the disk, even if it gets no new entry."""
        is_worn = self._purges and self._has_outdated_values()
        return not self.replica.is_volatile and (is_worn or self._has_retired_dictionary())

    def _has_outdated_values(self) -> bool:
        return any(run.is_worn(0, ANY_SHARE) for each in self.table.runs.values() for run in each.runs)

    def _purge_if_due(self) -> None:
        """Limits how long a deleted value stays in a checkpoint of a shard with few writes."""
        if (now := monotonic()) >= self._purge_due:
            self._purge_due = now + PURGE_SECONDS
            if self.saved_index and not self.replica.is_volatile and (self.changes() or self._has_outdated_values()):
                self.request_purge()

    def request_rewrite(self) -> None:
        """Requests a full checkpoint in place of damaged rows, if every value is in memory."""
        if not (self.is_running or self.has_markers):
            self._forget_changes()
            self._request_with_entry()

    def _request_with_entry(self) -> None:
        self.request()
        with suppress(Retryable):  # a checkpoint needs a new entry
            self.replica.propose_empty()

    def is_capturing(self) -> bool:
        return self._capture is not None and not self._capture.is_done

    def is_writing_all(self) -> bool:
        return self._saving is None

    @property
    def written_bytes(self) -> int:
        """The size of the rows that checkpoints have handed to the disk since the start."""
        return self._writes.total_bytes

    @property
    def queued_bytes(self) -> int:
        """The part of `written_bytes` that still waits for the disk."""
        return self._writes.queued_bytes

    def abandon(self) -> None:
        """Ends the checkpoint under way, and requests another."""
        if self._capture is not None:
            self._stop(self._capture)
            self.is_requested = True

    def is_clean(self) -> bool:
        """Whether all that has been replaced is freed in memory, and its deletions are handed to the disk."""
        return self.cleaner.is_clean() and not self.disposal.has_work()

    def changes(self) -> int:
        """Transactions that no checkpoint holds yet."""
        return self.replica.snapshot.local[self.replica.shard].version - self._versions[0]

    def has_changes(self) -> bool:
        """Whether a key is not as its row says."""
        written = self.state().written
        changed = written.changed()
        return self.is_running or changed is None or any(changed.values()) or bool(written.emptied)

    def has_values_in_blocks(self) -> bool:
        """Returns whether some value may be without a row, so that none can be dropped."""
        return (self.is_running and self._meets_blocks) or any(runs.key_count for runs in self.table.runs.values())

    def droppable(self, database: Database, keys: list[bytes]) -> list[bytes]:
        """Those of some keys whose rows have their values, and of which no undo exists."""
        local = self.replica.snapshot.local[self.replica.shard]
        rows, changed, db = database.cold, local.written.changed(), database.id
        if changed is None or not isinstance(rows, ColdRows) or local.space.by_id[db] is not database:
            return []
        if self.has_values_in_blocks():
            return []
        self.has_markers = True
        if self._saving is None:
            keys = [key for key in keys if key in (rows.loaded or ())]
        # A transaction that no row shows has its keys among the changed ones.
        items = local.pending.items if isinstance(local, Participant) else []
        shown = (item for item in items if item.record.ts <= self._saved_rows_ts)
        busy = {*rows.reading, *(effect.key for item in shown for effect in item.record.effects)}
        busy.update(local.written.copied.by_db.get(db, ()))
        unsaved, saving = changed.get(db, ()), (self._saving or {}).get(local.space.stored_ids.of(db), ())
        return [key for key in keys if key not in unsaved and key not in saving and key not in busy]

    def used_pages(self) -> PageStore | None:
        """None if values are not paged out here."""
        is_data = self.replica.shard != METADATA and not self.replica.is_volatile
        return self.pages if is_data and self.state().space.config.cold_values else None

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
            size += key_set_bytes((self._saving or {}).values()) + capture.memory_bytes()
        return size

    def state(self) -> Replica:
        """The shard's state with its history, whether or not it is led here."""
        return replica_of(self.replica.snapshot.local[self.replica.shard])

    def tick(self, log_bytes_max: int, may_write: Callable[[], bool] = _always) -> bool:
        """Goes on with the checkpoint under way, or begins one if it is due. Returns whether it can go on at once.

        Args:
            may_write: reserves the disk space of the first or the next step, or returns False.
        """
        local = self.replica.snapshot.local[self.replica.shard]
        self.has_markers |= local.space.config.cold_values
        if self._capture is not None and (self._capture.is_void(local) or self._is_reopened(self._capture)):
            self.abandon()
            self._purges |= self._was_purging
        if not self.is_running:
            self._purge_if_due()
            self.pages.collect()
            if local.space.config.cold_values and not self.is_requested and self.has_values_in_blocks():
                self._request_with_entry()
        if self.saved_index and self.replica.log_size.bytes > log_bytes_max:  # a follower can get it from the disk
            self.replica.core.checkpointed(Index(self.state().index))
        goes_on = False
        if self.replica.is_volatile:
            self._save_unlogged(local.waiting_count())
        elif not self.is_running and (self.is_requested or self.backlog(log_bytes_max) > 1 or self._has_leftovers()):
            if self.cleaner.has_garbage and local.written.changed() is None:
                goes_on = self.clean() or not self.cleaner.has_garbage
            else:
                self._begin(local, may_write)
        if self._capture is not None:
            goes_on = self._proceed(self._capture, _always if self.replica.is_volatile else may_write)
        self.has_more = goes_on or self._writes.count > 0 or self.cleaner.is_writing() or self.disposal.has_work()
        return goes_on

    def _is_reopened(self, capture: Capture) -> bool:
        """Returns whether a capture's search for rows has ended with the store, after a full disk."""
        return capture.increment is not None and capture.increment.engine is not self.store.engine

    def backlog(self, log_bytes_max: int) -> float:
        """Returns what waits for a checkpoint, in the log or as changed keys. Above 1, one is due."""
        state, budget = self.state(), self.budget
        if budget.has_long_logs and self.saved_index and (self._saving is None or state.written.changed() is None):
            # A packed key is ten times quicker to write in its page than to replay, so only its packed size counts.
            data_bytes = sum(state.space.counts()) - max(0, state.space.saved_bytes())
            log_bytes_max = max(log_bytes_max, min(budget.group_bytes, data_bytes // LOG_SHARE))
        changed_count = sum(map(len, state.written.changed_keys()))
        return max(self.replica.log_size.bytes / max(1, log_bytes_max), changed_count / CHANGED_KEYS_MAX)

    def clean(self) -> bool:
        """Goes on deleting what checkpoints have replaced. Returns whether it can go on at once."""
        # One checkpoint may follow the other without a pause, so the log is truncated meanwhile too.
        return self.cleaner.clean_up(self.slice, self.budget.buffer_bytes, is_log_only=self.is_running)

    def take_dead_ranges(self) -> list[tuple[bytes, bytes]]:
        """Returns the ranges that a full checkpoint has emptied. Nothing else would make LevelDB compact them."""
        if not self.cleaner.has_deleted_state:
            return []
        self.cleaner.has_deleted_state, shard = False, self.replica.shard
        return [*self._other_generations(), (log_key(shard, 0), log_key(shard, self.replica.log.base_index))]

    def _other_generations(self) -> list[tuple[bytes, bytes]]:
        """Returns the ranges of replaced and abandoned states, without the one that is being written."""
        ranges = []
        for table in STATE_TABLES:
            (first, last), (start, stop) = shard_range(table, self.replica.shard), self.table.span(table)
            ranges += [(first, start)] if self.is_writing_all() else [(first, start), (stop, last)]
        return ranges

    def note_dead_ranges(self) -> None:
        """Looks at a start whether deleted states still take space."""
        size = sum(self.store.engine.approximate_size(*span) for span in self._other_generations())
        self.cleaner.has_deleted_state = size > DEAD_BYTES_MIN

    def free(self) -> bool:
        """Takes one step in freeing large values and tables. Returns whether there was one."""
        space = self.state().space
        self.state().written.disposal = self.disposal
        databases = space.by_id if space.by_id[0].disposal is not self.disposal else []
        for database in databases if space.staged is None else [*databases, space.staged]:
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
        self._begin(participant, _always)  # it is the only way to keep the keys, so it is tried in any case
        if self._capture is not None:
            self._capture.capture(Slice(), UNLIMITED)

    def _forget_changes(self) -> None:
        """The next checkpoint will be a full one, which needs no record of what has changed."""
        state = self.state()
        state.written.lose_changed()
        state.written.journals.clear()
        state.space.moves.partners.clear()

    def _has_blocks(self) -> bool:
        return self.replica.shard != METADATA

    def _begin(self, local: Replica | Participant, may_write: Callable[[], bool]) -> None:
        """Starts one, unless nothing new is chosen or what there is can't be begun with: then the next tick tries."""
        replica = self.replica
        index = replica_of(local).index
        has_blocks = self._has_blocks()
        has_flush = is_held_back(local) if has_blocks else any(each.key is None for each in executed_ahead(local))
        if index < self.table.checkpoint.index or (index == self.table.checkpoint.index and not self._has_leftovers()):
            if self.is_requested:  # the last one has all that is committed, and clients poll LASTSAVE
                self.is_requested, self._purges, self.last_success_at = False, False, time.time()
                self.count += 1
                self._versions = (local.version, local.version)  # it may hold what was applied only later
            return
        if has_flush or not (local.is_whole or replica.is_witness()):
            return
        if self._writes.count:  # of an abandoned checkpoint; this one looks for rows on the disk
            return
        if not may_write():
            return
        had_blocks = self.has_values_in_blocks()
        self.is_requested, self.is_running = False, True
        self._started, self._versions = monotonic(), (self._versions[0], local.version)
        # The core may not know the entry any more. Then it gives later members, who are chosen as well.
        term = replica.log.terms.term_at(index)
        metadata = SnapshotMetadata(Index(index), term, replica.core.configuration_at(Index(index)))
        with without_undecided(local):
            capture = self._capture = self._new_capture(local, metadata, has_blocks=has_blocks)
        self._purges, self._was_purging = False, self._purges
        self._meets_blocks = had_blocks or (capture.blocks is not None and capture.blocks.holds_values)

    def _new_capture(self, local: Replica | Participant, metadata: SnapshotMetadata, *, has_blocks: bool) -> Capture:
        written, space, blob = local.written, local.space, self.table.checkpoint.blob
        keys, emptied = written.changed(), written.emptied
        is_known = keys is not None and (has_blocks or not (emptied or written.has_exchanged))
        written.take_changed()
        before = decode_checkpoint(blob) if is_known and blob else None
        if keys is None or before is None or not keeps_stragglers(before, local.stragglers()):
            written.journals.clear()
            if not has_blocks:
                space.stored_ids = StoredIds()
            self._begin_full(space)
            writer = self.table.replacement_writer()
            return Capture(local, metadata, writer, None, self.used_pages(), has_blocks=has_blocks)
        for db in emptied:
            self._cold_rows(space, space.by_id[db])
        self._saving = {space.stored_ids.of(db): some for db, some in keys.items() if db <= SLOT_TABLE_DB}
        share = ANY_SHARE if self._purges else SHORT_WORN_SHARE if self.frees_space else WORN_SHARE
        increment = Increment(before, self.store.engine, self._saving, set(map(space.stored_ids.of, emptied)), share)
        writer = self.table.writer(purges=False)
        return Capture(local, metadata, writer, increment, self.used_pages(), has_blocks=has_blocks)

    def _begin_full(self, space: Keyspace) -> None:
        self._saving, self._sources = None, []
        for database in space.distinct():
            rows = self._cold_rows(space, database)
            rows.loaded = set()
            self._sources.append((rows, space.stored_ids.of(database.id)))

    def _cold_rows(self, space: Keyspace, database: Database) -> ColdRows:
        """Returns the source of a database's cold values. One that was emptied gets a new one."""
        if not isinstance(database.cold, ColdRows):
            place = self.table.checkpoint.generation, space.stored_ids.of(database.id)
            database.cold = ColdRows(self.store, self.replica.shard, self.cold_reads, *place, space.config)
        return database.cold

    def _end_saving(self) -> None:
        for rows, _ in self._sources:
            rows.places, rows.loaded = rows.places[-1:], None
        self._saving, self._sources = {}, []
        self.pages.note_rows_changed()

    def _proceed(self, capture: Capture, may_write: Callable[[], bool]) -> bool:
        """Returns whether there are keys that can be captured at once."""
        is_writable = self._hand_over(capture, may_write)  # before more rows make it wait for the watermark again
        if is_writable and capture.batches and capture.before is not None:
            return False
        if not capture.is_done and not self._is_held(capture) and self.store.is_open:
            try:
                capture.capture(self.slice, self._captured_bytes_max())
            except StorageError as error:
                return self._give_up_search(capture, error)
            self._hand_over(capture, may_write)
        if not capture.is_done:
            return self.store.is_open and not self._is_held(capture)
        if not capture.batches and self._is_final(capture):
            self._finish(capture)
        return False

    def _give_up_search(self, capture: Capture, error: StorageError) -> bool:
        """Abandons a checkpoint that cannot read the rows under a block. A full one needs none of them."""
        if capture.increment is None:
            raise error
        self._stop(capture)
        self.is_requested = True
        if isinstance(error, Damaged):
            self.store.note_damage(error)
        if self.store.is_open and not self._is_reopened(capture):
            self._forget_changes()
        return False

    def _finish(self, capture: Capture) -> None:
        saved = finish(capture.saved, capture.rows_ts, self.replica.snapshot.knowledge)
        ops = capture.writer.finish(capture.metadata, wire_encode(saved))
        self._capture, self._saved_rows_ts = None, capture.rows_ts
        for rows, db in self._sources:
            rows.places = [*rows.places, (capture.writer.generation, db)]
        index, is_full = capture.metadata.index, capture.before is None
        if self.replica.is_volatile:  # the log lacks these writes, so its readers have to meet a gap
            ops += [op for piece in self.replica.log.truncate_prefix_ops(index) for op in piece]
        self.replica.disk.submit(ops, Written(lambda: self._done(index, is_full=is_full)))

    def _captured_bytes_max(self) -> int:
        return min(CAPTURED_BYTES_MAX, self.budget.buffer_bytes)

    def _is_held(self, capture: Capture) -> bool:
        return capture.is_held(self._captured_bytes_max())

    def _is_final(self, capture: Capture) -> bool:
        """Whether nothing in its rows can turn out to be void, or be lost by a majority in a power cut."""
        local = capture.local
        if self.has_markers and local.ts < capture.rows_ts:
            return False
        if not is_settled(capture.rows_ts, local.ts, local.complete_to, self.replica.snapshot.knowledge):
            return False
        if capture.shown[0] != capture.rows_ts:
            capture.shown = capture.rows_ts, replica_of(local).index
        return self.replica.core.is_durable(capture.shown[1])

    def _hand_over(self, capture: Capture, may_write: Callable[[], bool]) -> bool:
        """Hands batches to the disk, as many as it may take now. Returns False if they have to wait for more than that.

        Rows of an incremental checkpoint are written only when they cannot be void any more.
        """
        before = capture.before
        if before is not None and capture.batches:
            is_few = capture.batch_bytes < RESTATED_FACTOR * len(self.table.checkpoint.blob)
            is_early = is_few and capture.said_ts < capture.rows_ts and not (capture.is_done or self._is_held(capture))
            if is_early or not self._is_final(capture):
                return False
        while capture.batches and self._writes.has_room(self.slice) and may_write():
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

    def _stop(self, capture: Capture) -> None:
        """What was captured and not written is of no use. The next checkpoint has to write all keys of this one."""
        capture.close()
        self._capture = None
        self.is_running = False
        self._end_saving()
        if capture.increment is None:
            self._forget_changes()
            self.cleaner.discard_replacement()
            return
        self.replica.disk.submit(capture.writer.abandon(capture.handed_count), Written(nothing))
        capture.rows.abandon()
        written, ids = self.state().written, self.state().space.stored_ids
        written.put_back_changed({ids.holder(stored): keys for stored, keys in capture.increment.keys.items()})
        written.emptied.update(map(ids.holder, capture.increment.emptied))

    def _done(self, index: Index, *, is_full: bool) -> None:
        """The checkpoint counts: the log before it may go."""
        self.is_running, self.saved_index = False, index
        self._end_saving()
        self.count += 1
        self.last_success_at, self.last_duration_seconds = time.time(), monotonic() - self._started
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
        """Deletes the entries that a checkpoint holds and that no archiver or follower needs."""
        index, fetched = 0, min(self.follower_index, self.retention.fetched_index(self.replica.shard))
        while self._kept and self._kept[0][0] <= fetched:
            index = self._kept.popleft()[0]
        if index:
            self.cleaner.cut(self.replica.log.truncate_prefix_ops(Index(index)))

    def kept_bytes(self) -> int:
        """Of the entries that only archivers need."""
        return self.bytes_behind(self.retention.fetched_index(self.replica.shard))

    def bytes_behind(self, after: int) -> int:
        """Returns about the size of the entries behind an index that a checkpoint holds."""
        return sum(size for index, size in self._kept if index > max(after, self.replica.log.base_index))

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
        self.abandon()
        self.is_requested = self._purges = False

    def restart_after_snapshot(self) -> None:
        """The state is another one now; or what was received was no good."""
        self.cleaner.restart()
        self.pages.note_rows_changed()
        version = self.replica.snapshot.local[self.replica.shard].version
        self._versions, self.saved_index = (version, version), self.table.checkpoint.index
