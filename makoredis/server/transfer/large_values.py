"""Large values for SYNC, read from this node's replica in pieces: DUMP would block their leader meanwhile.

Everything here runs in the loop.
"""

from collections.abc import Iterator

from makoredis.cluster.shards import Shards
from makoredis.data.encoding import weight
from makoredis.data.rdb.steps import value_pieces
from makoredis.txn.shard.participant import Participant
from makoredis.txn.state.follower import Local

WEIGHT_MIN = 8192
"""Elements of a value that takes DUMP some milliseconds."""


class LargeValue:
    """A key as this node's replica has it now."""

    def __init__(self, shards: Shards, local: Local, number: int, key: bytes) -> None:
        database = local.space.databases[number]
        value = database.scan(key)
        assert value is not None
        self.deadline_ms = database.expires.get(key, 0)
        self.form, pieces = value_pieces(value, local.space)
        self.pieces: Iterator[bytes] = pieces
        self._shards = shards
        self._local = local
        self._written_ts = local.written.of(database.id, key)
        self._voided_count = _voided_count(local)

    def is_valid(self) -> bool:
        """Whether nothing has been rolled back since, and the replica is the same."""
        local = self._local
        is_same = self._shards.snapshot.local.get(local.shard) is local
        return is_same and _voided_count(local) == self._voided_count and not local.stragglers()

    def is_final(self) -> bool:
        """Whether it shows nothing that could still be rolled back."""
        return not isinstance(self._local, Participant) or self._local.ts >= self._written_ts


def holder(shards: Shards, number: int, key: bytes) -> Local | None:
    """The replica here that has the key, if its value is large."""
    shard = shards.slots.shard_of(key)
    local = shards.snapshot.local.get(shard)
    content = None if local is None else local.space.databases[number].stored(key)
    if local is None or weight(content) < WEIGHT_MIN:
        return None
    is_usable = shards.holds(shard) and local.is_whole and not local.stragglers()
    return local if is_usable and shards.slots.claims(shard, local.space, key) else None


def _voided_count(local: Local) -> int:
    return local.voided_count if isinstance(local, Participant) else 0
