"""Group 0 in formats 1 and 2: the records that directories and backups hold of it, and how its log is replayed.

With one shard, group 0 held everything. With several it held the function libraries and the catalog, and the data
shards were stored as they are now. It differs from a present group in three ways:

* Rows and effects name a database by an id. SWAPDB exchanged the ids behind two numbers (`SwapDatabases`).
* A row is as of a log index, not a timestamp. The checkpoint is fuzzy, so a row may be ahead of it.
* The checkpoint's blob is a `StateBlob`, which is as of an index of its own.

These records are frozen. Trailing fields that nothing reads any more are left out; the decoder skips them.
"""

from collections.abc import Callable

from makoredis.base.record import Wire, field, wire_decoder
from makoredis.data.effects import Effect
from makoredis.data.encoding import decode_value
from makoredis.data.keyspace import Keyspace
from makoredis.storage.state import TOMBSTONE, Row
from makoredis.txn.replica.rows import apply_unless_included


class StateBlob(Wire):
    """The state beside the keys, as of `index`."""

    index: int
    numbers: list[int]
    """The database id behind each number."""
    libraries: dict[bytes, bytes]
    last_ts: int = 0
    requests: list[tuple[int, int, dict[int, bytes]]] = field(default_factory=list)
    catalog: dict[bytes, bytes] = field(default_factory=dict)


class Transaction(Wire):
    ts: int
    effects: list[Effect]


class Payload(Wire):
    """Of a log entry."""

    epoch: int
    closed_ts: int
    transactions: list[Transaction]

    def effects(self) -> list[Effect]:
        return [effect for transaction in self.transactions for effect in transaction.effects]


class Notes(Wire):
    """Of a configuration."""

    addresses: dict[int, tuple[str, int]] = field(default_factory=dict)
    goal: list[int] = field(default_factory=list)
    drained: list[int] = field(default_factory=list)
    number: int = 0
    pinned: dict[int, int] = field(default_factory=dict)
    format: int = 1


decode_payload: Callable[[bytes], Payload] = wire_decoder(Payload)
decode_notes: Callable[[bytes], Notes] = wire_decoder(Notes)
_decode_blob: Callable[[bytes], StateBlob] = wire_decoder(StateBlob)


def decode_blob(encoded: bytes) -> StateBlob:
    """The blob is empty before the first checkpoint, and on a witness."""
    return _decode_blob(encoded) if encoded else StateBlob(0, [], {})


class Format2Loader:
    """Fills an empty keyspace from a checkpoint: `put` its rows, then `take` the entries behind it in order."""

    def __init__(self, space: Keyspace, checkpoint_index: int, blob: StateBlob) -> None:
        self.space = space
        self._checkpoint_index = checkpoint_index
        self._blob_index = blob.index
        self._ahead: dict[tuple[int, bytes], int] = {}
        """The indexes of rows that are ahead of the checkpoint, by database id and key."""
        space.databases[: len(blob.numbers)] = [space.by_id[id] for id in blob.numbers]
        space.libraries.update(blob.libraries)
        space.catalog.update(blob.catalog)

    def put(self, row: Row) -> None:
        db, _, key, index, deadline_ms, tag, value = row
        if index > self._checkpoint_index:
            self._ahead[db, key] = index
        if tag != TOMBSTONE:
            database = self.space.by_id[db]
            database.put(key, decode_value(bytes((tag,)) + value))
            if deadline_ms is not None:
                database.set_deadline(key, deadline_ms)

    def take(self, index: int, payload: bytes) -> None:
        for effect in decode_payload(payload).effects():
            self.apply(index, effect)

    def apply(self, index: int, effect: Effect) -> None:
        apply_unless_included(self.space, effect, index, self._ahead, self._blob_index)
