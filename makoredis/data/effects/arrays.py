"""Effects on arrays."""

from makoredis.base.record import Wire, record
from makoredis.data.effects.base import Forget, Undo, remove_key
from makoredis.data.keyspace import Keyspace
from makoredis.data.values.array import INDEX_MAX, Array, Removed, array_of


def _array_at(space: Keyspace, db: int, key: bytes) -> Array:
    value = space.by_id[db].edit(key)
    assert isinstance(value, Array)
    return value


class ArrayPut(Wire, tag=125):
    """Sets elements in the given order, and the cursor unless that is None. It creates the array."""

    db: int
    key: bytes
    indexes: list[int]
    elements: list[bytes]
    cursor: int | None

    def apply(self, space: Keyspace) -> Undo:
        database = space.by_id[self.db]
        value = database.edit(self.key)
        if value is None:
            database.put(self.key, array_of(self.indexes, self.elements, self.cursor or 0))
            return Forget(self.db, self.key)
        assert isinstance(value, Array)
        undo = _Unput(self.db, self.key, self.indexes, value.put_all(self.indexes, self.elements), value.cursor)
        if self.cursor is not None:
            value.cursor = self.cursor
        return undo


@record
class _Unput:
    """The inverse of `ArrayPut`, with None for each index that had no element."""

    db: int
    key: bytes
    indexes: list[int]
    old: list[bytes | None]
    cursor: int

    def apply(self, space: Keyspace) -> None:
        value = _array_at(space, self.db, self.key)
        for index, element in zip(reversed(self.indexes), reversed(self.old)):
            if element is None:
                value.remove(index, index)
            else:
                value.put(index, element)
        value.cursor = self.cursor


class ArrayRemove(Wire, tag=126):
    """Removes the elements in ranges, each given by its first and last index. An empty array is deleted."""

    db: int
    key: bytes
    ranges: list[tuple[int, int]]

    def apply(self, space: Keyspace) -> Undo:
        value = _array_at(space, self.db, self.key)
        removed = [cut for first, last in self.ranges for cut in value.remove(first, last)]
        put_key = None if len(value) else remove_key(space.by_id[self.db], self.key)
        return _PutBack(self.db, self.key, removed[::-1], put_key)


@record
class _PutBack:
    """The inverse of `ArrayRemove`."""

    db: int
    key: bytes
    removed: Removed
    put_key: Undo | None

    def apply(self, space: Keyspace) -> None:
        if self.put_key is not None:
            self.put_key.apply(space)
        _array_at(space, self.db, self.key).put_back(self.removed)


class ArrayRepack(Wire, tag=127):
    """Keeps only `Array.tail(last, count_max)`, and moves it to the indexes from 0 on, with the cursor behind it.

    The array may be empty then, so an `ArrayPut` follows in the same transaction.
    """

    db: int
    key: bytes
    last: int
    count_max: int

    def apply(self, space: Keyspace) -> Undo:
        value = _array_at(space, self.db, self.key)
        kept = value.tail(self.last, self.count_max)
        undo = _Unpack(self.db, self.key, value.remove(0, INDEX_MAX), value.cursor)
        value.extend(list(range(len(kept))), kept)
        value.cursor = len(kept)
        return undo


@record
class _Unpack:
    """The inverse of `ArrayRepack`."""

    db: int
    key: bytes
    removed: Removed
    cursor: int

    def apply(self, space: Keyspace) -> None:
        value = _array_at(space, self.db, self.key)
        value.remove(0, INDEX_MAX)
        value.put_back(self.removed)
        value.cursor = self.cursor
