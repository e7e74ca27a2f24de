"""What the effects on lists do, and their inverses."""

from makoredis.data.config import DataConfig
from makoredis.data.effects.base import Forget, Undo, remove_key
from makoredis.data.effects.declaring import applies
from makoredis.data.effects.lists import ListInsert, ListPop, ListPush, ListRemove, ListSet
from makoredis.data.keyspace import Keyspace
from makoredis.data.values import List
from makoredis.data.values.list_blocks import Block


def _list_at(space: Keyspace, db: int, key: bytes) -> List:
    value = space.by_id[db].edit(key)
    assert isinstance(value, List)
    return value


@applies(ListPush)
def list_push(effect: ListPush, space: Keyspace) -> Undo:
    database = space.by_id[effect.db]
    value = database.edit(effect.key)
    if value is None:
        value = List()
        value.push(effect.left, effect.elements, space.config)
        database.put(effect.key, value)
        return Forget(effect.db, effect.key)
    assert isinstance(value, List)
    return list_push_change(effect, value, space.config)


def list_push_change(effect: ListPush, value: List, config: DataConfig) -> Undo:
    """`apply` to the key's value, for whoever has looked it up already."""
    elements = effect.elements
    value.push(effect.left, elements, config)
    return ListPop(effect.db, effect.key, effect.left, len(elements))


@applies(ListPop)
def list_pop(effect: ListPop, space: Keyspace) -> Undo:
    database = space.by_id[effect.db]
    value = database.edit(effect.key)
    assert isinstance(value, List)
    if effect.count == value.length:
        return remove_key(database, effect.key)
    return list_pop_change(effect, value, space.config)


def list_pop_change(effect: ListPop, value: List, config: DataConfig) -> Undo:
    """`apply` to the key's value, for whoever has looked it up already. More must be left in it."""
    left, count = effect.left, effect.count
    if count == 1:
        return ListPush(effect.db, effect.key, left, [value.pop(left, config)])
    if value.packed_bytes < 0:
        packed_bytes = value.packed_bytes
        return _Attach(effect.db, effect.key, left, value.cut(left, count, config), packed_bytes)
    removed = value.pop_many(left, count, config)
    removed.reverse()
    return ListPush(effect.db, effect.key, left, removed)


class _Attach:
    """Inverse of ListPop that keeps the removed blocks as they are, so pages stay on disk."""

    def __init__(self, db: int, key: bytes, left: bool, blocks: list[Block], packed_bytes: int) -> None:
        self.db = db
        self.key = key
        self.left = left
        self.blocks = blocks
        self.packed_bytes = packed_bytes

    def apply(self, space: Keyspace) -> None:
        _list_at(space, self.db, self.key).attach(self.left, self.blocks, self.packed_bytes)


@applies(ListSet)
def list_set(effect: ListSet, space: Keyspace) -> Undo:
    old = _list_at(space, effect.db, effect.key).set(effect.at, effect.element, space.config)
    return ListSet(effect.db, effect.key, effect.at, old)


@applies(ListInsert)
def list_insert(effect: ListInsert, space: Keyspace) -> Undo:
    _list_at(space, effect.db, effect.key).insert(effect.at, effect.element, space.config)
    return ListRemove(effect.db, effect.key, [effect.at])


@applies(ListRemove)
def list_remove(effect: ListRemove, space: Keyspace) -> Undo:
    value = _list_at(space, effect.db, effect.key)
    if len(effect.indexes) == len(value):
        return remove_key(space.by_id[effect.db], effect.key)
    removed = value.remove(effect.indexes, space.config)
    return _Reinsert(effect.db, effect.key, list(zip(effect.indexes, removed)))


class _Reinsert:
    """Inverse of ListRemove: `(index, element)` ascending."""

    def __init__(self, db: int, key: bytes, elements: list[tuple[int, bytes]]) -> None:
        self.db = db
        self.key = key
        self.elements = elements

    def apply(self, space: Keyspace) -> None:
        _list_at(space, self.db, self.key).reinsert(self.elements, space.config)
