"""Converts a data directory of format 1 or 2 to format 3, in place, before anything is loaded from it.

Group 0 is split: its libraries and catalog stay, and with one shard its keys go to the new shard 1. Both groups get the
old log with the same terms and indexes. An entry's conversion depends only on the log up to it, so replicas that
convert alone, from different positions, still hold equal entries wherever index and term are equal.

1. A `_Position` row is written, and the identity's format is raised. Earlier releases now refuse the directory.
2. The checkpoint is made exact (`exact_checkpoint`).
3. The log is converted. An entry's index becomes its timestamp, as a row's index already is.
4. The rows move to shard 1.
5. One batch writes both groups' checkpoints and deletes the `_Position` row.

Each batch is atomic and leaves a state from which the next start continues. Rows and effects name a database by its
number afterwards. Left out: answers to requests and messages for subscribers, since no client outlives the upgrade.
"""

from collections.abc import Callable, Iterable, Iterator

from makoredis.base.ids import Index, ShardId, Term
from makoredis.base.record import Wire, changed, wire_decoder, wire_encode
from makoredis.base.uptime import monotonic
from makoredis.consensus.types import Configuration, Entry, EntryKind, decode_configuration, encode_configuration
from makoredis.data.config import DataConfig
from makoredis.data.effects import Effect, ExchangeDatabases, FlushDatabase, SwapDatabases
from makoredis.storage.engine import OP_OVERHEAD_BYTES, Op, Ops, Reader, ops_size
from makoredis.storage.layout import FORMAT_VERSION, checkpoint_key, seal, shard_range, table_range, unseal
from makoredis.storage.log import ShardLog, encode_record, hard_state_op, load_hard_states, load_log
from makoredis.storage.state import Checkpoint, load_checkpoint
from makoredis.storage.store import Store
from makoredis.txn.encoding import encode_payload
from makoredis.txn.entries import EntryPayload, TransactionRecord
from makoredis.txn.replica.checkpoint import ShardCheckpoint
from makoredis.upgrade.exact_checkpoint import GROUP_0, Incomplete, blank_replica_ops, exact_checkpoint_ops
from makoredis.upgrade.format2 import decode_blob, decode_notes, decode_payload

FORMAT = 3
"""The format that the conversion produces. Format 4 only adds to it, so a directory is merely marked with that."""
SHARD_1 = ShardId(1)
POSITION_KEY = b"u" + bytes(4)
BATCH_BYTES = 1 << 20
COMPACT_AFTER_BYTES = 128 << 20
"""Moved rows take their space twice until the store is compacted. This bounds that space."""
PROGRESS_SECONDS = 1.0

_GENERATION_END = 9
"""In the key of a row or piece: the table, the shard and the generation come before this offset, the database after."""
_DATABASE_END = 11


class _Position(Wire):
    """How far the migration is. The row exists exactly while the migration is under way."""

    index: int | None = None
    """The last converted entry, at first the checkpoint's; None: the checkpoint is not exact yet."""
    ids: list[int] | None = None
    """The database id behind each number after that entry."""


_decode_position: Callable[[bytes], _Position] = wire_decoder(_Position)


def migrate(store: Store, config: DataConfig, progress: Callable[[str], None], *, has_peers: bool = True) -> None:
    """Converts a directory of an earlier release, or finishes doing so. Any other directory is left as it is.

    Args:
        has_peers: whether other replicas can replace a state that is of no use by itself.
    Raises: StorageError; Incomplete for such a state without peers.
    """
    engine = store.engine
    if store.identity.format_version >= FORMAT and engine.get(POSITION_KEY) is None:
        store.set_format(FORMAT_VERSION)
        return
    if load_checkpoint(engine, GROUP_0).metadata is None:  # its first start never got as far as writing anything
        store.set_format(FORMAT_VERSION)
        return
    progress(f"upgrading {store.directory.path} to format {FORMAT_VERSION}, which earlier releases do not read")
    if engine.get(POSITION_KEY) is None:
        store.write_ops([_position_op(_Position())], sync=True)
    store.set_format(FORMAT_VERSION)
    writer = _Writer(store, progress)
    if _position(engine).index is None:
        _make_checkpoint_exact(store, writer, config, has_peers=has_peers)
    has_keys = len(list(engine.scan(*table_range(b"m")))) == 1  # with several shards, each has a checkpoint row
    groups = [GROUP_0, SHARD_1] if has_keys else [GROUP_0]
    writer.write("converting the log", _log_ops(engine, groups))
    if has_keys:
        writer.write("moving the keys", _move_ops(engine))
    store.write_ops(_last_ops(engine, groups), sync=True)
    progress(f"upgraded {store.directory.path} to format {FORMAT_VERSION}")


class _Writer:
    """Writes the batches of a step, reports progress, and gives the space of replaced rows back."""

    def __init__(self, store: Store, progress: Callable[[str], None]) -> None:
        self._store = store
        self._progress = progress
        self._uncompacted_bytes = 0

    def write(self, step: str, batches: Iterable[Ops]) -> None:
        """A step that reads for long yields empty batches meanwhile."""
        written_bytes, report_at = 0, monotonic() + PROGRESS_SECONDS
        for ops in batches:
            if ops:
                self._store.write_ops(ops, sync=False)
            size = ops_size(ops)
            written_bytes += size
            self._uncompacted_bytes += size
            if self._uncompacted_bytes > COMPACT_AFTER_BYTES:
                self._store.engine.compact()
                self._uncompacted_bytes = 0
            if monotonic() >= report_at:
                report_at = monotonic() + PROGRESS_SECONDS
                self._progress(f"upgrading: {step}, {written_bytes >> 20:,} MiB written")


def _make_checkpoint_exact(store: Store, writer: _Writer, config: DataConfig, *, has_peers: bool) -> None:
    engine = store.engine
    try:
        writer.write("completing the checkpoint", exact_checkpoint_ops(engine, config))
    except Incomplete:
        if not has_peers:
            raise
        store.write_ops(blank_replica_ops(engine), sync=True)
        writer.write("deleting an incomplete snapshot", exact_checkpoint_ops(engine, config))
    checkpoint = load_checkpoint(engine, GROUP_0)
    store.write_ops([_position_op(_Position(checkpoint.index, decode_blob(checkpoint.blob).numbers))], sync=True)


def _position(reader: Reader) -> _Position:
    row = reader.get(POSITION_KEY)
    assert row is not None
    return _decode_position(unseal(POSITION_KEY, row, reader.place))


def _position_op(position: _Position) -> Op:
    return POSITION_KEY, seal(POSITION_KEY, wire_encode(position))


class _Numbering:
    """Which number each database id has, at one position of the log."""

    def __init__(self, ids: list[int]) -> None:
        self.ids = list(ids)
        self._numbers = {id: number for number, id in enumerate(ids)}

    def number_of(self, id: int) -> int:
        return self._numbers.get(id, id)

    def convert(self, effect: Effect) -> Effect:
        """The next effect on keys or databases, by numbers."""
        if isinstance(effect, SwapDatabases):
            ids, first, second = self.ids, effect.first, effect.second
            ids.extend(range(len(ids), max(first, second) + 1))
            ids[first], ids[second] = ids[second], ids[first]
            self._numbers.update({ids[first]: first, ids[second]: second})
            return ExchangeDatabases(first, second)
        number = self.number_of(effect.db)
        return effect if number == effect.db else changed(effect, db=number)


def _log_ops(reader: Reader, groups: list[ShardId]) -> Iterator[Ops]:
    position, loaded = _position(reader), load_log(reader, GROUP_0)
    assert position.index is not None and position.ids is not None
    numbering = _Numbering(position.ids)
    ops: Ops = []
    size = 0
    for entry in loaded.entries[position.index - loaded.log.base_index :]:
        previous_term = loaded.log.terms.term_at(entry.index - 1)
        for group, payload in zip(groups, _payloads(entry, numbering)):
            ops.append(encode_record(group, changed(entry, payload=payload), previous_term))
            size += OP_OVERHEAD_BYTES + len(payload)
        if size > BATCH_BYTES or entry.index == loaded.log.last_index:
            yield [*ops, _position_op(_Position(entry.index, numbering.ids))]
            ops, size = [], 0


def _payloads(entry: Entry, numbering: _Numbering) -> list[bytes]:
    """What an entry carries in group 0 and in shard 1."""
    if entry.kind == EntryKind.CONFIGURATION:
        return [encode_configuration(_in_format(decode_configuration(entry.payload)))] * 2
    if entry.kind != EntryKind.NORMAL:
        return [entry.payload] * 2
    old = decode_payload(entry.payload)
    definitions: list[Effect] = []
    data: list[Effect] = []
    for effect in old.effects():
        if effect.key is not None or isinstance(effect, FlushDatabase | SwapDatabases):
            data.append(numbering.convert(effect))
        else:
            definitions.append(effect)
    records = [[TransactionRecord(entry.index, effects)] if effects else [] for effects in (definitions, data)]
    return [encode_payload(EntryPayload(old.epoch, entry.index, each)) for each in records]


def _in_format(configuration: Configuration) -> Configuration:
    """Every member migrates before it takes part again, so the cluster need not agree on the new format."""
    if not configuration.notes:
        return configuration
    return changed(configuration, notes=wire_encode(changed(decode_notes(configuration.notes), format=FORMAT)))


def _move_ops(reader: Reader) -> Iterator[Ops]:
    """Moves group 0's rows and pieces. Each batch has a scan of its own, because a scan keeps files from deletion."""
    numbering = _Numbering(decode_blob(load_checkpoint(reader, GROUP_0).blob).numbers)
    for table in (b"s", b"p"):
        (start, stop), prefix = shard_range(table, GROUP_0), shard_range(table, SHARD_1)[0] + bytes(4)
        while ops := _next_moves(reader, start, stop, prefix, numbering):
            start = ops[-1][0]
            yield ops


def _next_moves(reader: Reader, start: bytes, stop: bytes, prefix: bytes, numbering: _Numbering) -> Ops:
    """The last operation deletes the last row that is moved."""
    ops: Ops = []
    size = 0
    for key, value in reader.scan(start, stop):
        number = numbering.number_of(int.from_bytes(key[_GENERATION_END:_DATABASE_END], "big"))
        moved = prefix + number.to_bytes(2, "big") + key[_DATABASE_END:]
        ops += [(moved, seal(moved, unseal(key, value, reader.place))), (key, None)]
        size += 2 * (OP_OVERHEAD_BYTES + len(key)) + len(value)
        if size > BATCH_BYTES:
            break
    return ops


def _last_ops(reader: Reader, groups: list[ShardId]) -> Ops:
    old = load_checkpoint(reader, GROUP_0)
    assert old.metadata is not None
    index, state = old.index, decode_blob(old.blob)
    metadata = changed(old.metadata, configuration=_in_format(old.metadata.configuration))
    of_keys = ShardCheckpoint(index, index, index, index, index, [], [], [], [], [], databases=len(state.numbers))
    of_definitions = changed(of_keys, libraries=state.libraries, catalog=state.catalog)
    ops: Ops = [(POSITION_KEY, None)]
    for group, saved in zip(groups, (of_definitions, of_keys)):
        key, blob = checkpoint_key(group), wire_encode(saved) if old.blob else b""
        ops.append((key, seal(key, wire_encode(Checkpoint(metadata, blob)))))
    if SHARD_1 in groups:
        ops += ShardLog(SHARD_1, Index(0), Term(0)).reset_ops(index, metadata.term)
        hard_state = load_hard_states(reader).get(GROUP_0)
        ops += [] if hard_state is None else [hard_state_op(SHARD_1, hard_state)]
    return ops
