"""Effects on a key of any type."""

from makoredis.base.record import Wire, record
from makoredis.data.effects.base import Forget, PutBack, Undo, remove_key
from makoredis.data.encoding import decode_value
from makoredis.data.keyspace import Keyspace
from makoredis.data.values.module import BYTES_PER_ELEMENT


class Delete(Wire, tag=1):
    """Removes a key, whatever it holds."""

    db: int
    key: bytes

    def apply(self, space: Keyspace) -> Undo:
        return remove_key(space.by_id[self.db], self.key)


class SetDeadline(Wire, tag=2):
    """Sets when a key expires, in milliseconds since the Unix epoch; 0 clears it."""

    db: int
    key: bytes
    deadline_ms: int

    def apply(self, space: Keyspace) -> Undo:
        old = space.by_id[self.db].set_deadline(self.key, self.deadline_ms)
        return SetDeadline(self.db, self.key, old)


class PutValue(Wire, tag=3):
    """Replaces a key's value by a whole new one (RESTORE, COPY, RENAME, …STORE). Deadline 0 = none."""

    db: int
    key: bytes
    encoded: bytes
    """As `encode_value` or `encode_moved` of `makoredis.data.encoding` gives it."""
    deadline_ms: int = 0

    def apply(self, space: Keyspace) -> Undo:
        database = space.by_id[self.db]
        deadline = database.expires.get(self.key, 0)
        space.begins_long(len(self.encoded) // BYTES_PER_ELEMENT)
        old = database.put(self.key, decode_value(self.encoded))
        database.set_deadline(self.key, self.deadline_ms)
        if old is None:
            return Forget(self.db, self.key)
        return PutBack(self.db, self.key, old, deadline)


class MoveValue(Wire, tag=4):
    """Gives a key the value and the deadline of another key of the same shard, without a copy (RENAME, MOVE).

    The next effect is the source's `Delete`. See `makoredis.data.moves` for what checkpoints have to do.
    """

    db: int
    key: bytes
    source_db: int
    source: bytes

    def apply(self, space: Keyspace) -> Undo:
        origin, database = space.by_id[self.source_db], space.by_id[self.db]
        value = origin.get(self.source)
        assert value is not None
        self.note(space)
        old = database.put(self.key, value)
        deadline = database.set_deadline(self.key, origin.expires.get(self.source, 0))
        if old is None:
            return _MoveBack(self, Forget(self.db, self.key))
        return _MoveBack(self, PutBack(self.db, self.key, old, deadline))

    def note(self, space: Keyspace) -> None:
        """Ties the rows of both keys together."""
        space.moves.note((self.source_db, self.source), (self.db, self.key))


@record
class _MoveBack:
    """Inverse of MoveValue."""

    move: MoveValue
    restore: Undo

    def apply(self, space: Keyspace) -> None:
        self.move.note(space)
        self.restore.apply(space)
