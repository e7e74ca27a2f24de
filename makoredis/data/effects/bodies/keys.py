"""What the effects on a key of any type do, and their inverses."""

from typing import Final

from makoredis.data.effects.base import Forget, PutBack, Undo, remove_key, remove_moved
from makoredis.data.effects.declaring import applies
from makoredis.data.effects.keys import Delete, MoveValue, PutValue, SetDeadline
from makoredis.data.encoding import decode_value, encode_value
from makoredis.data.keyspace import Database, Keyspace
from makoredis.data.markers import NO_VALUE, Marked
from makoredis.data.values import List, Stream, Value

_DEADLINE_MS_MAX: Final = 2**63 - 1
"""Releases up to 0.5.0 have logged a later deadline for RESTORE, and no row can hold it."""


@applies(Delete)
def delete(effect: Delete, space: Keyspace) -> Undo:
    database = space.by_id[effect.db]
    if space.config.counts_uses:
        database.uses.reset_count(effect.key)
    if len(space.moves.unfinished) > 0 and (undo := remove_moved(space, database, effect.key)) is not None:
        return undo
    return remove_key(database, effect.key)


@applies(SetDeadline)
def set_deadline(effect: SetDeadline, space: Keyspace) -> Undo:
    database = space.by_id[effect.db]
    assert effect.deadline_ms == 0 or database.head(effect.key) is not None, "the key is missing"
    return change_deadline(database, effect.key, effect.deadline_ms)


def change_deadline(database: Database, key: bytes, deadline_ms: int) -> Undo:
    return _RestoreDeadline(database.id, key, database.set_deadline(key, deadline_ms))


class _RestoreDeadline:
    """Inverse of SetDeadline."""

    def __init__(self, db: int, key: bytes, deadline_ms: int) -> None:
        self.db = db
        self.key = key
        self.deadline_ms = deadline_ms

    def apply(self, space: Keyspace) -> None:
        space.by_id[self.db].set_deadline(self.key, self.deadline_ms)


@applies(PutValue)
def put_value(effect: PutValue, space: Keyspace) -> Undo:
    database, key, encoded, use = space.by_id[effect.db], effect.key, effect.encoded, effect.use
    deadline = database.deadline(key)
    if len(encoded) > 0 and encoded[0] == NO_VALUE:
        old = database.put_cold(key, Marked("it was damaged where it came from", NO_VALUE, encoded[1:]))
    else:
        known, space.decoded = space.decoded, None
        if known is not None and known[0] is encoded:
            value = known[1]  # the command may still hold it
        else:
            value = decode_value(encoded)
            if use is None and database.create_resting(key, value, effect.deadline_ms):
                return Forget(effect.db, key)
        old = database.put(key, value)
    database.set_deadline(key, min(effect.deadline_ms, _DEADLINE_MS_MAX))
    if use is not None:
        database.note_use_now(key, use[0])  # this bounds the table of uses on a follower too
        database.note_use(key, use[0], 0, use[1])
    if old is None:
        return Forget(effect.db, key)
    return PutBack(effect.db, key, old, deadline)


@applies(MoveValue)
def move_value(effect: MoveValue, space: Keyspace) -> Undo:
    origin, database = space.database(effect.source_db), space.by_id[effect.db]
    value = origin.get(effect.source)
    assert value is not None
    if effect.is_copy:
        value = _shared_copy(value)
    else:
        space.moves.unfinished[effect.source_db, effect.source] = effect.db, effect.key
    move_value_note(effect, space)
    old = database.put(effect.key, value)
    deadline = database.set_deadline(effect.key, origin.deadline(effect.source))
    if old is None:
        return _MoveBack(effect, Forget(effect.db, effect.key))
    return _MoveBack(effect, PutBack(effect.db, effect.key, old, deadline))


def _shared_copy(value: Value) -> Value:
    if isinstance(value, List):
        return value.copy()
    assert isinstance(value, Stream)
    stream = decode_value(encode_value(value.without_entries()))
    assert isinstance(stream, Stream)
    stream.take_entries(value)
    return stream


def move_value_note(effect: MoveValue, space: Keyspace, is_undone: bool = False) -> None:
    """Ties the rows of both keys together."""
    ids = space.stored_ids
    source, destination = (ids.of(effect.source_db), effect.source), (ids.of(effect.db), effect.key)
    space.moves.note(source, destination)
    if is_undone:
        space.moves.note(destination, source)


class _MoveBack:
    """Inverse of MoveValue."""

    def __init__(self, move: MoveValue, restore: Undo) -> None:
        self.move = move
        self.restore = restore

    def apply(self, space: Keyspace) -> None:
        move_value_note(self.move, space, True)
        space.moves.unfinished.pop((self.move.source_db, self.move.source), None)
        self.restore.apply(space)
