"""From rows and record of a shard's checkpoint to a replica (`txn.replica.replica`)."""

from collections.abc import Callable, Iterator
from typing import Final, cast

from makoredis.base.errors import Fatal
from makoredis.base.uptime import monotonic
from makoredis.cluster.stored.page_store import PageStore
from makoredis.data import blocks, parts, sizes
from makoredis.data.cold import marker_for, marker_of_row, marker_of_summary
from makoredis.data.damage import decode_or_mark, marker_of, put_content
from makoredis.data.effects import ExchangeDatabases
from makoredis.data.keyspace import Database, Keyspace
from makoredis.data.page_gaps import close_gaps
from makoredis.data.sizes import VALUE_BYTES_MIN
from makoredis.data.slot_table import SLOT_TABLE_DB, SLOT_TABLE_KEY, SlotTable
from makoredis.storage.blocks import BLOCK, head_of
from makoredis.storage.engine import Engine, Ops, Reader
from makoredis.storage.pages import REFERENCE
from makoredis.storage.state import FIRST_PART, NEXT_PART, SUMMARY, TOMBSTONE, Row, StateTable
from makoredis.txn.replica.checkpoint import ShardCheckpoint, decode_checkpoint, tell_known
from makoredis.txn.replica.journal import Journals
from makoredis.txn.replica.replica import Replica
from makoredis.txn.replica.rows import BlockTimes
from makoredis.txn.watermark.tracker import Knowledge

PROGRESS_SECONDS: Final = 1.0
"""Between lines on how far a start is."""
KEYS_BETWEEN_LOOKS = 4096

PACKED_EVERY_KEYS = 1024

Progress = Callable[[str], None]


class ShardLoader:
    """Fills an empty keyspace with one shard's checkpoint. A row's index is the timestamp that it goes up to."""

    def __init__(self, shard: int, space: Keyspace, blob: bytes, index: int = 0) -> None:
        """
        Args:
            blob: empty where there are no data, on a log witness.
            index: what the checkpoint goes up to then.
        Raises: Fatal if the data has more databases than the configuration.
        """
        self.shard = shard
        self.space = space
        self.saved = decode_checkpoint(blob) if blob else ShardCheckpoint(index, 0, 0, 0, 0, [], [], [], [], [])
        if self.saved.databases > len(space.by_id):
            raise Fatal(
                f"the data has {self.saved.databases} databases, the configuration only {len(space.by_id)}; set the "
                "parameter databases to at least that"
            )
        for db, stored in self.saved.stored_ids.items():  # the empty databases take their cold rows along
            if (holder := space.stored_ids.holder(stored)) != db:
                ExchangeDatabases(db, holder).apply(space)
        space.expect(self.saved.packed)
        self.pages: PageStore | None = None
        """Has to be set if rows list pages."""
        self._newer: dict[tuple[int, bytes], int] = {}
        self.block_times = BlockTimes()
        self._with_blocks: set[int] = set()
        """The stored ids whose blocks have brought keys."""
        self._journals = Journals()
        self._unpacked_count = 0
        self._decoded: tuple[Database, bytes] | None = None
        """The last key, if its value may be dropped once it has all its parts."""

    def put(self, row: Row) -> None:
        """Takes one row over. Blocks come in order, and before the rows over them."""
        stored, _, key, ts, deadline, tag, value = row
        db = self.space.stored_ids.holder(stored)
        if self._decoded is not None and tag != NEXT_PART:
            self._drop_decoded()
        if tag != NEXT_PART:
            self._note_loaded(1)
        if tag == BLOCK:
            if ts > self.saved.ts:
                self.block_times.add(stored, *head_of(key)[:2], ts)
            if head_of(key).key_count:
                self._with_blocks.add(stored)
            self._note_loaded(blocks.load_stored(self.space.by_id[db], value, self.space.config))
            return
        if ts > self.saved.ts or self.block_times.of(stored, key):
            self._newer[stored, key] = ts
        if stored in self._with_blocks and tag != NEXT_PART:
            self.space.by_id[db].remove(key)  # a key's own row overrides its block
        if db == SLOT_TABLE_DB and key == SLOT_TABLE_KEY:
            self.space.slot_table = SlotTable.decode(value)
        elif tag == SUMMARY:
            database = self.space.by_id[db]
            database.put_cold(key, marker_of_summary(value))
            if deadline is not None:
                database.set_deadline(key, deadline)
        elif tag in (FIRST_PART, NEXT_PART):
            self._put_part_or_mark(db, row)
        elif tag != TOMBSTONE:
            database = self.space.database(db)
            is_cold = self.space.config.cold_values and database.cold is not None and len(value) >= VALUE_BYTES_MIN
            marker = marker_of_row(tag, value) if is_cold else None
            if marker is not None:
                database.put_cold(key, marker)
            else:
                put_content(database, key, decode_or_mark(tag, value))
                self._decoded = (database, key) if is_cold else None
            if deadline is not None:
                database.set_deadline(key, deadline)

    def put_keys(self, stored: int, block: blocks.Block) -> None:
        """Takes over a block's keys. The caller notes its timestamp in `block_times`."""
        if block.keys:
            self._with_blocks.add(stored)
            blocks.load(self.space.by_id[self.space.stored_ids.holder(stored)], block, self.space.config)
            self._note_loaded(len(block.keys))

    def _note_loaded(self, count: int) -> None:
        self._unpacked_count += count
        if self._unpacked_count >= PACKED_EVERY_KEYS:
            self._unpacked_count = 0
            self.space.pack_loaded()

    def forget(self, db: int, key: bytes) -> None:
        """Removes a key that was loaded only to be looked at."""
        self._newer.pop((self.space.stored_ids.of(db), key), None)
        self._journals.drop(db, key)
        if db != SLOT_TABLE_DB:
            self.space.by_id[db].remove(key)

    def _drop_decoded(self) -> None:
        if self._decoded is not None:
            (database, key), self._decoded = self._decoded, None
            value = None if key in database.marked else database.get(key)
            marker = None if value is None else marker_for(value)
            if marker is not None:
                database.put_cold(key, marker)

    def _put_part_or_mark(self, db: int, row: Row) -> None:
        _, _, key, _, deadline, tag, _ = row
        database = self.space.database(db)
        try:
            if tag == FIRST_PART or key not in database.marked:
                self._put_part(db, row)
                return
        except Exception as error:  # noqa: BLE001 - it costs this key, or is raised again
            database.put_cold(key, marker_of(error))
            self._journals.drop(db, key)
        database.set_deadline(key, deadline or 0)

    def _put_part(self, db: int, row: Row) -> None:
        _, _, key, ts, deadline, tag, part = row
        database, effect_count = self.space.database(db), 0
        if tag == FIRST_PART:
            database.put(key, parts.load_first(part))
            if db != SLOT_TABLE_DB:
                self._journals.start(db, key, ts)
            self._decoded = (database, key) if self.space.config.cold_values and database.cold is not None else None
        elif part.startswith(REFERENCE):
            assert self.pages is not None
            database.will_page(key)
            self.pages.attach(database.get(key), part)
            self._journals.drop(db, key)
        else:
            effect_count = parts.load_next(self.space, db, key, part)
        journal, value = self._journals.get(db, key), database.get(key)
        if value is not None and database.deadline(key) != (deadline or 0):  # effects may empty it and fill it again
            database.set_deadline(key, deadline or 0)
        if journal is None:
            return
        if effect_count:
            journal.note_loaded(effect_count, len(part))
        else:
            assert value is not None
            journal.base_length = sizes.length_of(value)
            journal.base_bytes += len(part)

    def replica(self, knowledge: Knowledge) -> Replica:
        """What was loaded. The next checkpoint writes only what changes from here on."""
        self._drop_decoded()
        self.space.pack_loaded()
        for stored in self.saved.packed:
            database = self.space.by_id[self.space.stored_ids.holder(stored)]
            if database.size == 0:  # its dictionary must not outlast its keys
                database.end_packing()
        tell_known(self.saved, knowledge)
        replica = Replica.load(self.shard, self.space, self.saved, self._newer)
        replica.blocks = self.block_times
        replica.written.take_changed()
        replica.written.journals = self._journals
        return replica


def load_replica(
    reader: Reader,
    table: StateTable,
    space: Keyspace,
    knowledge: Knowledge,
    progress: Progress,
    pages: PageStore | None = None,
) -> Replica:
    """The replica of the checkpoint on the disk; an empty one if there is none yet. Says now and then how far it is.

    Args:
        pages: given if values may stay on disk.
    Raises: StorageError for damage.
    """
    checkpoint = table.checkpoint
    loader = ShardLoader(table.shard, space, checkpoint.blob, checkpoint.index)
    put, next_report = loader.put, monotonic() + PROGRESS_SECONDS
    loader.pages = pages
    rows = cast(Iterator[Row], table.streamed_rows(reader, is_joined=True, is_cold=pages is not None))
    for count, row in enumerate(rows):
        put(row)
        if (count % KEYS_BETWEEN_LOOKS == 0 or row[5] == BLOCK) and monotonic() > next_report:
            next_report = monotonic() + PROGRESS_SECONDS
            progress(f"loading the checkpoint: {space.key_count():,} keys")
    replica = loader.replica(knowledge)
    while space.pack_loaded():
        continue
    for database in space.packing():
        if database.resting is not None:
            close_gaps(database.resting.table)
    return replica


def leftovers(engine: Engine, table: StateTable) -> Iterator[Ops]:
    """Deletes what interrupted checkpoints have left on the disk. To be written before anything else is."""
    yield from table.unfinished_ops(engine)
    yield from table.garbage_ops(engine)
