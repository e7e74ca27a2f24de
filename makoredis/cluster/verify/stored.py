"""What a restart would load of one shard: a replica that is made of the checkpoint and the log on the disk.

It uses the code of a start, but reads a key's row only when the log or a sample needs it. So its memory is that of the
values which the log has changed.
"""

from collections.abc import Generator, Iterator

from makoredis.base.ids import Index, Slot
from makoredis.base.record import changed
from makoredis.cluster.checkpoints.checkpointer import ShardCheckpointer
from makoredis.cluster.net.verify_messages import Cursor, Name
from makoredis.cluster.stored.cold_rows import ColdReads
from makoredis.cluster.stored.loading import ShardLoader
from makoredis.cluster.stored.page_store import PageStore
from makoredis.cluster.verify.listing import NAMES_PER_STEP
from makoredis.cluster.verify.stored_runs import StoredRuns
from makoredis.consensus.types import EntryKind
from makoredis.data import blocks
from makoredis.data.effects import Effect, MoveValue
from makoredis.data.keyspace import Database, Keyspace
from makoredis.data.run_digest import NoTerm, block_total
from makoredis.data.slot_table import SLOT_TABLE_DB, SLOT_TABLE_KEY, position_of
from makoredis.data.slots import slot_of
from makoredis.storage.blocks import BlockRow, block_at, head_of
from makoredis.storage.log import read_entries
from makoredis.storage.state import StateTable
from makoredis.storage.without_ranges import WithoutRanges
from makoredis.txn.entries import TransactionRecord, decode_payload
from makoredis.txn.replica.samples import RunSample, Sample, Sampler

READ_BYTES = 16 << 10
"""One step reads about this much of the log."""
LOG_BYTES_MAX = 128 << 20
"""After this much log, the replica is given up for one of a newer checkpoint. That bounds its memory."""


class Outdated(Exception):
    """The replica cannot go on, and a new one has to be made of a later checkpoint."""


class StoredReplica(Sampler):
    """Holds a frozen view of the store until it is closed. Its methods raise Damaged and Outdated."""

    def __init__(self, checkpointer: ShardCheckpointer) -> None:
        self._checkpointer = checkpointer
        self._group = group = checkpointer.replica
        self.engine = checkpointer.store.engine
        self._view = self.engine.snapshot()
        self._table = StateTable(self._view, group.shard)
        checkpoint, space = self._table.checkpoint, Keyspace(len(checkpointer.state().space.by_id))
        for database in space.distinct():
            database.disposal = checkpointer.disposal
        self._loader = ShardLoader(group.shard, space, checkpoint.blob, checkpoint.index)
        unlisted = WithoutRanges(self._view)
        self._reads = ColdReads()
        pages = self._loader.pages = PageStore(checkpointer.store, group.disk, self._table, self._reads, unlisted)
        pages.reader, pages.is_disk_full, pages.cache_bytes_max = self._view, True, 0  # it only reads
        super().__init__(self._loader.replica(group.snapshot.knowledge))
        self.attach()
        self._rows: dict[Name, int] = {}
        self._changed: set[Name] = set()
        self._block: tuple[BlockRow, int, blocks.Block] | None = None
        """The block that was read last, and a position from which on it counts."""
        self._runs = StoredRuns(self._view, self._table)
        self._log_bytes = 0
        self.is_closed = False

    def close(self) -> None:
        if not self.is_closed:
            self.is_closed = True
            self.replica.before_apply = None
            for database in self.replica.space.used():
                if database.size:
                    database.exchange(content := Database(database.id))
                    self._checkpointer.disposal.add(content)
            self.replica.space.release()
            self._reads.loaded.clear()
            self._view.close()

    def replay(self, ts: int) -> Generator[None, None, bool]:
        """Replays a little towards a timestamp. Returns False if the log or the watermarks have to grow first."""
        replica, group, knowledge = self.replica, self._group, self._group.snapshot.knowledge
        before = replica.ts, replica.index, replica.waiting_count()
        last = min(group.core.status().persisted_index, group.applied_index)
        if replica.ts >= replica.closed_ts and replica.index < last:
            is_superseded = self._checkpointer.saved_index > self._table.checkpoint.index
            if replica.index < group.log.base_index or (is_superseded and self._log_bytes > LOG_BYTES_MAX):
                raise Outdated
            for entry in read_entries(self.engine, group.shard, Index(replica.index + 1), Index(last), READ_BYTES):
                self._log_bytes += len(entry.payload)
                if entry.kind == EntryKind.NORMAL:
                    payload = decode_payload(entry.payload)
                    for effect in [effect for each in payload.transactions for effect in each.effects]:
                        yield from self._change(effect)
                    replica.take(entry.index, payload, knowledge)
                replica.index = entry.index
        replica.pass_to(replica.step_to(ts), knowledge)
        return before != (replica.ts, replica.index, replica.waiting_count())

    def before_apply(self, record: TransactionRecord) -> None:
        """Loads the rows of the keys that a transaction changes."""
        for effect in record.effects:
            if effect.key is None:  # it would take all rows
                self._checkpointer.request()
                raise Outdated
            for _ in self._change(effect):  # `replay` has loaded all but those of the checkpoint's own transactions
                continue
        super().before_apply(record)

    def _change(self, effect: Effect) -> Iterator[None]:
        """Loads the rows that an effect needs, in steps."""
        names = [] if effect.key is None else [(effect.db, effect.key)]
        for name in [*names, (effect.source_db, effect.source)] if isinstance(effect, MoveValue) else names:
            if name not in self._changed:
                ts = yield from self._load(name)
                self._changed.add(name)
                if ts > self._loader.saved.ts:
                    self._rows[self.replica.space.stored_ids.of(name[0]), name[1]] = ts
                    self.replica.rows = self._rows

    def _load(self, name: Name) -> Generator[None, None, int]:
        """Loads a key with a step for each part. Returns the timestamp of its row, or 0 if it has none."""
        db, key = name
        slot, ts = Slot(0 if name == (SLOT_TABLE_DB, SLOT_TABLE_KEY) else slot_of(key)), 0
        stored, has_row = self.replica.space.stored_ids.of(db), False
        for row in self._table.rows_of(self._view, (stored, slot, key)):
            self._loader.put(row)
            ts, has_row = row[3], True
            yield
        return ts if has_row else self._load_from_block(stored, key)

    def _load_from_block(self, stored: int, key: bytes) -> int:
        """Returns the timestamp of a key's block, or 0 if it has none."""
        position, found = position_of(key), self._block
        if found is None or found[0][0] != stored or not found[1] <= position <= head_of(found[0][2]).last:
            row = block_at(self._view, self._group.shard, self._table.checkpoint.generation, stored, position)
            if row is None:
                return 0
            found = self._block = row, position, blocks.decode(row[6])
        row, _, block = found
        if key in block.keys:
            self._loader.put_keys(stored, block.select([block.keys.index(key)]))
        return row[3]

    def take_in_steps(self, sample: Sample) -> Iterator[None]:
        """Takes a sample of a key that may not be loaded."""
        is_loaded = sample.name[0] < 0 or sample.name in self._changed  # the checkpoint's record has the definitions
        is_loaded = is_loaded or sample not in self.waiting.get(sample.name, ())
        if not is_loaded:
            yield from self._load(sample.name)
        self.take(sample)
        if not is_loaded:
            self._loader.forget(*sample.name)

    def run_steps(self, run: RunSample) -> Iterator[None]:
        """Adds the keys that the log has not changed from the checkpoint, and then the others."""
        stored, database = self.replica.space.stored_ids.of(run.db), self.replica.space.by_id[run.db]
        rows = yield from self._runs.row_keys(stored, run.first, run.last)
        for key in rows:
            if run.is_known and key not in run.taken and (run.db, key) not in self._changed:
                yield from self._load((run.db, key))
                run.take(database, key)
                self._loader.forget(run.db, key)
        for block in self._runs.blocks(stored, run.first, run.last) if run.is_known else ():
            taken, changed_keys = run.taken, self._changed
            places = [at for at, key in enumerate(block.keys) if key not in taken and (run.db, key) not in changed_keys]
            try:
                run.total += block_total(block if len(places) == len(block.keys) else block.select(places))
            except NoTerm:
                run.is_known = False
            yield
        yield from super().run_steps(run)

    def run_keys(self, db: int, first: int, last: int) -> Generator[None, None, list[bytes]]:
        """Returns the keys of a run that the checkpoint or the log may have."""
        stored = self.replica.space.stored_ids.of(db)
        keys = yield from self._runs.row_keys(stored, first, last)
        for block in self._runs.blocks(stored, first, last):
            keys += block.keys
            yield
        while first <= last:
            found = blocks.cut(self.replica.space.by_id[db], first, last, holds_values=False)
            keys, first = keys + found.others, found.last + 1
            yield
        return keys

    def row_names(self, cursor: Cursor) -> Generator[None, None, tuple[list[Name], Cursor | None]]:
        """Returns the keys of some rows, and the cursor behind them; None if there are no more."""
        found, after = yield from self._table.keys_after(self._view, cursor.row, NAMES_PER_STEP)
        holder = self.replica.space.stored_ids.holder
        names = [(holder(db), key) for db, key in found if db != SLOT_TABLE_DB]
        return names, changed(cursor, row=after) if after else None
