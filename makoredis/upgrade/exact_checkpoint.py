"""Turns group 0's fuzzy checkpoint into an exact one, still in format 2: the first step of the migration.

The new checkpoint is at the highest index that a row or the blob is as of. That entry is committed, because rows and
blobs were written only after their entries were. Only the keys that the entries up to there change are loaded.

The writes are those of an ordinary incremental checkpoint, so after a crash the step starts again from a valid state.
"""

from collections.abc import Iterable, Iterator

from makoredis.base.errors import Fatal
from makoredis.base.ids import Index, ShardId, Slot, Term
from makoredis.base.record import changed, wire_encode
from makoredis.consensus.types import Configuration, Entry, EntryKind, SnapshotMetadata, decode_configuration
from makoredis.data.config import DataConfig
from makoredis.data.effects import FlushDatabase, SwapDatabases
from makoredis.data.encoding import encode_apart
from makoredis.data.keyspace import Keyspace
from makoredis.data.slots import slot_of
from makoredis.storage.engine import Engine, Ops, Reader
from makoredis.storage.log import ShardLog, hard_state_op, load_hard_states, load_log
from makoredis.storage.state import TOMBSTONE, CheckpointWriter, StateTable
from makoredis.upgrade.format2 import Format2Loader, StateBlob, decode_blob, decode_payload

GROUP_0 = ShardId(0)
ROWS_PER_PAUSE = 4096
"""While rows are only read, an empty batch after this many lets the caller report progress."""


class Incomplete(Fatal):
    """The replica installed a fuzzy snapshot, and was stopped before it had the entries that the snapshot includes."""


def exact_checkpoint_ops(reader: Engine, config: DataConfig) -> Iterator[Ops]:
    """Batches to be written in order. They leave no row ahead of the checkpoint and no entry at or below it.

    Raises: Incomplete before anything is written, Damaged.
    """
    table, loaded = StateTable(reader, GROUP_0), load_log(reader, GROUP_0)
    metadata, blob = table.checkpoint.metadata, decode_blob(table.checkpoint.blob)
    assert metadata is not None
    index = Index(max(metadata.index, blob.index))
    for count, row in enumerate(table.rows(reader)):
        index = max(index, row[3])
        if count % ROWS_PER_PAUSE == 0:
            yield []
    if index > loaded.log.last_index:
        raise Incomplete(
            f"{reader.place}: this replica was stopped while it caught up: it needs the log up to entry {index:,} and "
            f"has it up to {loaded.log.last_index:,}; use the data of another node"
        )
    yield from table.unfinished_ops(reader)
    if index > metadata.index:
        entries = [entry for entry in loaded.entries if metadata.index < entry.index <= index]
        yield from _advance_ops(reader, table, entries, config)
    yield from table.garbage_ops(reader)
    yield loaded.sweep_ops
    yield from loaded.log.truncate_prefix_ops(index)


def blank_replica_ops(reader: Reader) -> Ops:
    """Makes an `Incomplete` replica one without state, log or members, which waits for the leader to send them.

    Its whole log is below an entry that a majority committed without it, so no commit depends on that log. It keeps its
    term and vote.
    """
    log: ShardLog = load_log(reader, GROUP_0).log
    ops = log.reset_ops(Index(0), Term(0))
    ops.append(hard_state_op(GROUP_0, changed(load_hard_states(reader)[GROUP_0], commit=0)))
    nothing = SnapshotMetadata(Index(0), Term(0), Configuration())
    return ops + StateTable(reader, GROUP_0).replacement_writer().finish(nothing, b"")


def _advance_ops(reader: Reader, table: StateTable, entries: list[Entry], config: DataConfig) -> Iterator[Ops]:
    """Moves the checkpoint over the entries that follow it."""
    metadata, blob, last = table.checkpoint.metadata, decode_blob(table.checkpoint.blob), entries[-1]
    assert metadata is not None
    logged = [entry for entry in entries if entry.kind == EntryKind.NORMAL]
    names, flushed_at, databases = _changed_by(logged)
    space = Keyspace(max(len(blob.numbers), databases), config)
    replay = Format2Loader(space, metadata.index, blob)
    for count, row in enumerate(table.rows(reader)):
        if count % ROWS_PER_PAUSE == 0:
            yield []
        db, _, key, index, _, tag, _ = row
        if (db, key) in names or (tag != TOMBSTONE and index < flushed_at.get(db, 0)):
            names.add((db, key))
            replay.put(row)
    for entry in logged:
        replay.take(entry.index, entry.payload)
    writer = table.writer()
    yield from _row_ops(writer, space, names, last.index)
    changes = [decode_configuration(each.payload) for each in entries if each.kind == EntryKind.CONFIGURATION]
    state = StateBlob(last.index, [each.id for each in space.databases], space.libraries, catalog=space.catalog)
    metadata = SnapshotMetadata(last.index, last.term, [metadata.configuration, *changes][-1])
    yield writer.finish(metadata, wire_encode(state))


def _row_ops(
    writer: CheckpointWriter, space: Keyspace, names: Iterable[tuple[int, bytes]], index: Index
) -> Iterator[Ops]:
    for db, key in sorted(names):
        database, slot = space.by_id[db], Slot(slot_of(key))
        value = database.get(key)
        if value is None:
            writer.delete(db, slot, key, index)
        else:
            writer.put((db, slot, key, index, database.deadline(key) or None, *encode_apart(value)))
        yield from writer.take_batches()
    yield from writer.take_batches()


def _changed_by(entries: list[Entry]) -> tuple[set[tuple[int, bytes]], dict[int, int], int]:
    """The keys that entries change, the index of each database's last flush, and how many databases they need."""
    names: set[tuple[int, bytes]] = set()
    flushed_at: dict[int, int] = {}
    highest = 0
    for entry in entries:
        for effect in decode_payload(entry.payload).effects():
            highest = max(highest, effect.db)
            if effect.key is not None:
                names.add((effect.db, effect.key))
            elif isinstance(effect, FlushDatabase):
                flushed_at[effect.db] = entry.index
            elif isinstance(effect, SwapDatabases):
                highest = max(highest, effect.first, effect.second)
    return names, flushed_at, highest + 1
