"""One checkpoint under way: which keys it writes, and at which timestamps. `checkpointer` says when."""

from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from itertools import chain, repeat

from makoredis.base.ids import Index
from makoredis.base.record import changed, record
from makoredis.cluster.checkpoints.block_capture import BlockCapture
from makoredis.cluster.checkpoints.row_capture import RowCapture
from makoredis.cluster.jobs import Slice
from makoredis.cluster.stored.page_store import PageStore
from makoredis.consensus.types import SnapshotMetadata
from makoredis.data import blocks
from makoredis.data.effects import Effect, ExchangeDatabases, MoveValue
from makoredis.data.moves import Name
from makoredis.data.slot_table import SLOT_TABLE_DB, SLOT_TABLE_KEY, position_of
from makoredis.data.stored_ids import StoredIds
from makoredis.storage.engine import Engine, Ops, ops_size
from makoredis.storage.state import CheckpointWriter
from makoredis.txn.entries import TransactionRecord
from makoredis.txn.replica.checkpoint import ShardCheckpoint, keeps_stragglers
from makoredis.txn.replica.replica import Replica
from makoredis.txn.replica.stragglers import first_writes
from makoredis.txn.shard.participant import Participant

ROW_OVERHEAD_BYTES = 160
"""What the objects of a captured row take beyond what it counts for in a batch."""
_SLOT_TABLE = (SLOT_TABLE_DB, SLOT_TABLE_KEY)


@record
class Increment:
    """Describes what an incremental checkpoint is written over, and what has changed since. Ids are stored ids."""

    before: ShardCheckpoint
    engine: Engine
    keys: dict[int, dict[bytes, None]]
    emptied: set[int]
    worn_share: int


class _Timestamps:
    """Gives rows and blocks the timestamps that they go up to."""

    def __init__(self, local: Replica | Participant, highest: int) -> None:
        self.local = local
        self.highest = highest
        self.missing: dict[Name, int] = {}
        """By key, the first transaction that is left out of the keyspace while rows are captured."""

    def of_row(self, db: int, key: bytes) -> Index:
        """The timestamp that a key's row goes up to, which is its index here."""
        ts = self.local.row_ts(db, key)
        if self.missing:
            ts = min(ts, self.missing.get((db, key), ts + 1) - 1)
        self.highest = max(self.highest, ts)
        return Index(ts)

    def of_block(self, db: int, first: int, last: int) -> tuple[int, dict[bytes, None]]:
        """Returns the timestamp of a block that is captured now, and the keys of its run that are not as of then."""
        records = _records_ahead(self.local)
        ts = max(self.local.ts, blocks.last_keyless_ts(records))
        apart = blocks.written_after(records, ts, db, first, last)
        apart.update({key: None for at, key in self.missing if at == db and first <= position_of(key) <= last})
        self.highest = max(self.highest, ts)
        return ts, apart


class Capture:
    """One checkpoint under way."""

    def __init__(
        self,
        local: Replica | Participant,
        metadata: SnapshotMetadata,
        writer: CheckpointWriter,
        increment: Increment | None,
        pages: PageStore | None,
        *,
        has_blocks: bool,
    ) -> None:
        """
        Args:
            increment: None for a full checkpoint.
            has_blocks: False in the metadata group, where every key gets a row.
        """
        self.local = local
        before = None if increment is None else increment.before
        self.voided_count = _voided_count(local)
        self.exchanged_count = local.space.exchanged_count
        self.saved: ShardCheckpoint = changed(
            local.checkpoint(), stored_ids=_ids_behind(local).by_db, packed=local.space.packed()
        )
        times = self._times = _Timestamps(local, max(self.saved.rows_ts, 0 if before is None else before.rows_ts))
        self.metadata = metadata
        self.writer = writer
        self.before = before
        self.increment = increment
        self.said_ts = 0 if before is None else before.rows_ts
        """How new rows may be, as the checkpoint on the disk says."""
        self.shown = (-1, 0)
        """A `rows_ts` that was found settled, and an index up to which the log has all that such rows show."""
        self.batches: deque[Ops] = deque()
        """Not handed to the disk yet."""
        self.batch_bytes = 0
        self.handed_count = 0
        self.is_done = False
        """Whether all keys are captured."""
        self.rows = RowCapture(local.space, local.written.journals, writer, pages, times.of_row)
        engine = None if increment is None else increment.engine
        self.blocks = BlockCapture(local.space, self.rows, writer, engine, times.of_block) if has_blocks else None
        self.pages = pages
        self._steps = self._all_steps() if increment is None else self._changed_steps(increment)
        self._had_stragglers = bool(local.stragglers())

    @property
    def rows_ts(self) -> int:
        """The highest timestamp that shows in what was captured."""
        return self._times.highest

    def _all_steps(self) -> Iterator[None]:
        local, space = self.local, self.local.space
        _forget_past_moves(local)
        if self.blocks is None:
            return self.rows.steps(_all_keys(local))
        # Replay must also find a block where keys were before a pending transaction took them away.
        used = {db for effect in executed_ahead(local) for db in _databases_of(effect)}
        used.update(database.id for database in space.used())
        stored = set(map(space.stored_ids.of, used))
        names = [name for name in _keys_beside_listing(local) if name[0] == SLOT_TABLE_DB]
        return chain(self.rows.steps(names), self.blocks.steps(stored, {}, stored, 0))

    def _changed_steps(self, increment: Increment) -> Iterator[None]:
        space, keys = self.local.space, increment.keys
        by_rows = keys if self.blocks is None else {SLOT_TABLE_DB: keys.get(SLOT_TABLE_DB, {})}
        names = (name for db, some in by_rows.items() for name in zip(repeat(db), some) if name != _SLOT_TABLE)
        purge = self.writer.purge_tombstones(increment.before.ts)
        steps = chain(purge, self.rows.steps(chain(list(space.moves.partners), names)))
        if self.blocks is None:
            return steps
        runs, may_keep = self.writer.runs, self.blocks.may_have_keys
        stored = {*keys, *increment.emptied}
        stored |= {space.stored_ids.of(database.id) for database in space.used()} - runs.keys()
        stored |= {db for db, each in runs.items() if not each.is_complete() or (each.key_count and not may_keep(db))}
        dictionaries = space.dictionary_checksums()
        stored |= {db for db, each in runs.items() if each.has_outdated(increment.worn_share, dictionaries)}
        return chain(steps, self.blocks.steps(stored, keys, increment.emptied, increment.worn_share))

    def is_void(self, local: object) -> bool:
        """Whether what was written may not be so any more."""
        if local is not self.local or _voided_count(self.local) != self.voided_count:
            return True
        stragglers = self.local.stragglers()
        if bool(stragglers) != self._had_stragglers or not keeps_stragglers(self.saved, stragglers):
            return True
        if self.blocks is not None:
            return is_held_back(self.local)
        return self.local.space.exchanged_count != self.exchanged_count

    def capture(self, time_slice: Slice, bytes_max: int) -> None:
        """Captures keys until the time is over, batches of this size wait, or all are done."""
        with without_undecided(self.local) as self._times.missing:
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
        for database in self.local.space.distinct() if self.blocks is None else ():
            database.listing = None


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


def _records_ahead(local: Replica | Participant) -> list[TransactionRecord]:
    return [item.record for item in local.pending.items] if isinstance(local, Participant) else []


def executed_ahead(local: Replica | Participant) -> Iterable[Effect]:
    """What is in the keyspace and above the timestamp that a checkpoint would begin from."""
    return chain.from_iterable(each.effects for each in _records_ahead(local))


def is_held_back(local: Replica | Participant) -> bool:
    """Returns whether a change of whole databases is pending behind stragglers. Rows could not leave it out."""
    return bool(local.stragglers()) and any(effect.key is None for effect in executed_ahead(local))


def _databases_of(effect: Effect) -> tuple[int, ...]:
    if isinstance(effect, ExchangeDatabases):
        return effect.first, effect.second
    return (effect.db,) if effect.db >= 0 else ()


def _ids_behind(local: Replica | Participant) -> StoredIds:
    """Returns the stored ids at the timestamp that a checkpoint would begin from."""
    ids = StoredIds(local.space.stored_ids.by_db)
    for effect in reversed([each for each in executed_ahead(local) if isinstance(each, ExchangeDatabases)]):
        ids.exchange(effect.first, effect.second)
    return ids


def _all_keys(local: Replica | Participant) -> Iterator[tuple[int, bytes]]:
    """Those that are there now, and those that were deleted ahead of the timestamp that a checkpoint begins from: or
    replay would apply to nothing what was meant for the value of before."""
    listed = [zip(repeat(each.id), each.keys_as_of_now()) for each in local.space.by_id[:SLOT_TABLE_DB] if each.size]
    return chain(_keys_beside_listing(local), *listed)


def _keys_beside_listing(local: Replica | Participant) -> list[Name]:
    """Returns the keys that pending transactions have deleted, and the staged ones."""
    ahead = {(effect.db, effect.key): None for effect in executed_ahead(local) if effect.key is not None}
    gone = [(db, key) for db, key in ahead if (db, key) != _SLOT_TABLE and local.space.database(db).stored(key) is None]
    staged = [] if local.space.staged is None else list(zip(repeat(SLOT_TABLE_DB), local.space.staged.keys()))
    return gone + staged


def _forget_past_moves(local: Replica | Participant) -> None:
    """For a full checkpoint only those count that its replay will meet."""
    local.space.moves.partners.clear()
    ids = _ids_behind(local)
    for effect in executed_ahead(local):
        if isinstance(effect, MoveValue):
            local.space.moves.note((ids.of(effect.source_db), effect.source), (ids.of(effect.db), effect.key))
        elif isinstance(effect, ExchangeDatabases):
            ids.exchange(effect.first, effect.second)
