"""What the effects on strings do, and their inverses."""

from typing import Final

from makoredis.data.effects.base import Forget, PutBack, Undo, put_back_record
from makoredis.data.effects.declaring import applies
from makoredis.data.effects.strings import SetRange, SetString, SpliceString
from makoredis.data.keyspace import Database, Keyspace

KEEP_DEADLINE: Final = -1


def put_string(database: Database, key: bytes, value: bytes, deadline_ms: int) -> Undo:
    """What `SetString` does."""
    if database.resting is not None:
        rested = database.overwrite_resting(key, value, deadline_ms)
        if rested is not None:
            return put_back_record(database.id, key, rested)
        if database.create_resting(key, value, max(deadline_ms, 0)):
            return Forget(database.id, key)
    old = database.put(key, value)
    deadline = 0 if old is None else database.deadline(key)
    if deadline_ms != deadline and deadline_ms != KEEP_DEADLINE:
        database.set_deadline(key, deadline_ms)
    return Forget(database.id, key) if old is None else PutBack(database.id, key, old, deadline)


@applies(SetString)
def set_string(effect: SetString, space: Keyspace) -> Undo:
    return put_string(space.by_id[effect.db], effect.key, effect.value, effect.deadline_ms)


@applies(SetRange)
def set_range(effect: SetRange, space: Keyspace) -> Undo:
    database = space.by_id[effect.db]
    old = database.edit(effect.key)
    end = effect.offset + len(effect.data)
    if old is None:
        created = bytearray(end)
        created[effect.offset :] = effect.data
        database.put(effect.key, created)
        return Forget(effect.db, effect.key)
    assert isinstance(old, bytes | bytearray)
    if isinstance(old, bytes):
        changed = bytearray(old)
        database.put(effect.key, changed)
        database.will_change(changed)
        undo: Undo = PutBack(effect.db, effect.key, old, database.deadline(effect.key))
    else:
        changed = old
        replaced = bytes(old[effect.offset : effect.offset + len(effect.data)])
        if space.has_frozen:
            space.note_overwritten(old, [(effect.offset, replaced)])
        undo = _RestoreRange(effect.db, effect.key, effect.offset, replaced, len(old))
    if effect.offset > len(changed):
        changed.extend(bytes(effect.offset - len(changed)))
    changed[effect.offset : effect.offset + len(effect.data)] = effect.data
    return undo


class _RestoreRange:
    """Inverse of SetRange in place: the bytes that were overwritten, and the length before."""

    def __init__(self, db: int, key: bytes, offset: int, data: bytes, length: int) -> None:
        self.db = db
        self.key = key
        self.offset = offset
        self.data = data
        self.length = length

    def apply(self, space: Keyspace) -> None:
        value = space.by_id[self.db].edit(self.key)
        assert isinstance(value, bytearray)
        value[self.offset : self.offset + len(self.data)] = self.data
        del value[self.length :]


@applies(SpliceString)
def splice_string(effect: SpliceString, space: Keyspace) -> Undo:
    database = space.by_id[effect.db]
    old = database.edit(effect.key)
    assert isinstance(old, bytes | bytearray)
    end = effect.offset + effect.removed
    if isinstance(old, bytes):
        database.put(effect.key, bytearray(old[: effect.offset] + effect.data + old[end:]))
        return PutBack(effect.db, effect.key, old, database.deadline(effect.key))
    undo = SpliceString(effect.db, effect.key, effect.offset, len(effect.data), bytes(old[effect.offset : end]))
    if space.has_frozen:
        space.note_overwritten(old, [(effect.offset, bytes(old[effect.offset :]))])
    old[effect.offset : end] = effect.data
    return undo
