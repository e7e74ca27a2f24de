"""Takes keys out of a stopped node's store, for salvage and for `--alone`."""

from collections.abc import Callable, Iterable
from pathlib import Path

from makoredis.base.ids import ShardId
from makoredis.base.record import changed, wire_encode
from makoredis.cluster.hosting.loader import stored_shards
from makoredis.consensus.types import EntryKind
from makoredis.data.effects import Effect
from makoredis.data.moves import Name
from makoredis.data.stored_ids import StoredIds
from makoredis.server.settings.local import stored_standby_mark
from makoredis.server.transfer.standby import Mark, decode_mark
from makoredis.server.transfer.standby_position import POSITION_KEY
from makoredis.storage.engine import Ops, Reader
from makoredis.storage.layout import checkpoint_key, seal
from makoredis.storage.log import encode_record, load_log
from makoredis.storage.salvage_blocks import removal_ops
from makoredis.storage.state import load_checkpoint
from makoredis.txn.encoding import encode_payload
from makoredis.txn.entries import TransactionRecord, decode_payload
from makoredis.txn.replica.checkpoint import decode_checkpoint

INCOMPLETE = "this standby is no complete copy any more; copy its source again with `makoredis follow --replace`"


def shard_ops(
    reader: Reader, shard: ShardId, names: Iterable[Name], kept: Callable[[list[Effect]], Iterable[Effect]]
) -> Ops:
    """Deletes the rows of some keys, and then filters the logged effects, from the oldest on. Raises: Damaged."""
    checkpoint = load_checkpoint(reader, shard)
    saved = decode_checkpoint(checkpoint.blob) if checkpoint.blob else None
    ids = StoredIds(saved.stored_ids if saved else None)
    ops = removal_ops(reader, shard, [(ids.of(db), key) for db, key in names], saved.ts if saved else 0)

    def cleared(record: TransactionRecord) -> TransactionRecord:
        return changed(record, effects=[*kept(record.effects)])

    if saved is not None:
        saved = changed(saved, undecided=[(index, cleared(record)) for index, record in saved.undecided])
        row = checkpoint_key(shard)
        ops.append((row, seal(row, wire_encode(changed(checkpoint, blob=wire_encode(saved))))))
    loaded = load_log(reader, shard, checkpoint.index)
    for entry in loaded.entries:
        if entry.kind is EntryKind.NORMAL:
            payload = decode_payload(entry.payload)
            if (transactions := [*map(cleared, payload.transactions)]) != payload.transactions:
                rewritten = changed(entry, payload=encode_payload(changed(payload, transactions=transactions)))
                ops.append(encode_record(shard, rewritten, loaded.log.terms.term_at(entry.index - 1)))
    return ops


def stored_mark(directory: Path) -> Mark | None:
    """Returns None unless the data directory is a standby's."""
    return decode_mark(encoded) if (encoded := stored_standby_mark(directory)) else None


def position_ops(reader: Reader, mark: Mark) -> Ops:
    """Deletes a standby's position, so that its copy counts as incomplete. Raises: Damaged."""

    def kept(effects: list[Effect]) -> list[Effect]:
        return [each for each in effects if each.key != POSITION_KEY]

    names = [(mark.database, POSITION_KEY)]
    return [op for shard in stored_shards(reader) for op in shard_ops(reader, shard, names, kept)]
