"""What the effects on hashes do, and their inverses."""

from typing import Final

from makoredis.data.config import DataConfig
from makoredis.data.effects.base import Forget, Undo, remove_key
from makoredis.data.effects.declaring import applies
from makoredis.data.effects.hashes import HashDelete, HashExpire, HashSet
from makoredis.data.keyspace import Keyspace
from makoredis.data.values import Hash

_ORDERED_MAX: Final = 128
"""Packed hashes, and others up to this size, get back their order of fields when a removal is undone.

A larger one is a hash table for Redis, without any order that lasts."""


def _hash_at(space: Keyspace, db: int, key: bytes) -> Hash:
    value = space.by_id[db].edit(key)
    assert isinstance(value, Hash)
    return value


@applies(HashSet)
def hash_set(effect: HashSet, space: Keyspace) -> Undo:
    database = space.by_id[effect.db]
    value = database.edit(effect.key)
    pairs = effect.pairs
    if value is None:
        value = Hash()
        value.fill(pairs)
        value.convert(pairs, space.config)
        database.put(effect.key, value)
        return Forget(effect.db, effect.key)
    assert isinstance(value, Hash)
    return hash_set_change(effect, value, space.config)


def hash_set_change(effect: HashSet, value: Hash, config: DataConfig) -> Undo:
    """`apply` to the key's value, for whoever has looked it up already."""
    pairs = effect.pairs
    before = value.overwrite(pairs) if value.deadlines is None else None
    if before is not None:
        if value.may_convert:
            value.convert(pairs, config)
        return _RestorePacked(effect.db, effect.key, before)
    replaced = value.put_all(pairs)
    undo = _RestoreFields(effect.db, effect.key, replaced)
    if value.may_convert:
        value.convert(pairs, config)
    if value.deadlines is None or effect.keep_deadlines:
        return undo
    deadlines = [(field, value.set_deadline(field, 0)) for field, _ in replaced]
    return _RestoreDeadlines(effect.db, effect.key, deadlines, undo)


@applies(HashDelete)
def hash_delete(effect: HashDelete, space: Keyspace) -> Undo:
    database = space.by_id[effect.db]
    value = database.edit(effect.key)
    assert isinstance(value, Hash)
    if len(effect.fields) == len(value):
        return remove_key(database, effect.key)
    order = value.names() if value.packed_bytes == 0 and len(value) <= _ORDERED_MAX else []
    return _PutBackFields(effect.db, effect.key, value.take(effect.fields), order)


@applies(HashExpire)
def hash_expire(effect: HashExpire, space: Keyspace) -> Undo:
    database = space.by_id[effect.db]
    value = database.edit(effect.key)
    assert isinstance(value, Hash)
    deadline = effect.deadline_ms
    old = [(field, value.set_deadline(field, deadline)) for field in effect.fields]
    if deadline:
        database.schedule_fields(effect.key, deadline)
    return _RestoreDeadlines(effect.db, effect.key, old, None)


class _RestoreFields:
    """Inverse of HashSet: what each field held before, None for nothing."""

    def __init__(self, db: int, key: bytes, fields: list[tuple[bytes, bytes | None]]) -> None:
        self.db = db
        self.key = key
        self.fields = fields

    def apply(self, space: Keyspace) -> None:
        value = _hash_at(space, self.db, self.key)
        for field, old in reversed(self.fields):
            if old is None:
                value.remove(field)
            else:
                value.put(field, old)


class _RestorePacked:
    """Undoes a HashSet that only overwrote fields of a packed hash."""

    def __init__(self, db: int, key: bytes, packed: bytes) -> None:
        self.db = db
        self.key = key
        self.packed = packed

    def apply(self, space: Keyspace) -> None:
        _hash_at(space, self.db, self.key).restore(self.packed)


class _RestoreDeadlines:
    """Inverse of a change of fields' deadlines (0 = none), and of what came with it."""

    def __init__(self, db: int, key: bytes, deadlines: list[tuple[bytes, int]], rest: Undo | None) -> None:
        self.db = db
        self.key = key
        self.deadlines = deadlines
        self.rest = rest

    def apply(self, space: Keyspace) -> None:
        database = space.by_id[self.db]
        value = _hash_at(space, self.db, self.key)
        for field, deadline in reversed(self.deadlines):
            value.set_deadline(field, deadline)
            if deadline:
                database.schedule_fields(self.key, deadline)
        if self.rest is not None:
            self.rest.apply(space)


class _PutBackFields:
    """Inverse of HashDelete: (field, value, deadline, rank), and the former order if it matters."""

    def __init__(self, db: int, key: bytes, removed: list[tuple[bytes, bytes, int, int]], order: list[bytes]) -> None:
        self.db = db
        self.key = key
        self.removed = removed
        self.order = order

    def apply(self, space: Keyspace) -> None:
        database = space.by_id[self.db]
        value = _hash_at(space, self.db, self.key)
        for field, old, deadline, rank in self.removed:
            value.put_back(field, old, deadline, rank)
            if deadline:
                database.schedule_fields(self.key, deadline)
        if self.order:
            fields = value.fields
            value.assign({field: fields[field] for field in self.order})
