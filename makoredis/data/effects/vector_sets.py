"""Effects on vector sets."""

from makoredis.base.record import Wire
from makoredis.data.effects.base import Forget, Undo, remove_key
from makoredis.data.keyspace import Keyspace
from makoredis.data.values.vector_set import Vector, VectorForm, VectorSet


class VectorSetPut(Wire, tag=115):
    """Gives an element a vector, which has the form of the vector set's; creates both."""

    db: int
    key: bytes
    form: VectorForm
    element: bytes
    vector: Vector

    def apply(self, space: Keyspace) -> Undo:
        database = space.by_id[self.db]
        value = database.edit(self.key)
        if value is None:
            value = VectorSet(self.form)
            value.put(self.element, self.vector)
            database.put(self.key, value)
            return Forget(self.db, self.key)
        assert isinstance(value, VectorSet)
        old = value.put(self.element, self.vector)
        if old is None:
            return VectorSetRemove(self.db, self.key, self.element)
        return VectorSetPut(self.db, self.key, self.form, self.element, old)


class VectorSetRemove(Wire, tag=116):
    """Removes an element that is there."""

    db: int
    key: bytes
    element: bytes

    def apply(self, space: Keyspace) -> Undo:
        database = space.by_id[self.db]
        value = database.edit(self.key)
        assert isinstance(value, VectorSet)
        if len(value) == 1:
            return remove_key(database, self.key)
        return _RestoreElement(self.db, self.key, self.element, *value.remove(self.element))


class VectorSetDescribe(Wire, tag=117):
    """Sets the attributes of an element that is there; b"" for none."""

    db: int
    key: bytes
    element: bytes
    attributes: bytes

    def apply(self, space: Keyspace) -> Undo:
        value = space.by_id[self.db].edit(self.key)
        assert isinstance(value, VectorSet)
        return VectorSetDescribe(self.db, self.key, self.element, value.describe(self.element, self.attributes))


class _RestoreElement(Wire):
    """Inverse of removing one of several elements. Never encoded."""

    db: int
    key: bytes
    element: bytes
    row: int
    vector: Vector
    attributes: bytes

    def apply(self, space: Keyspace) -> None:
        value = space.by_id[self.db].edit(self.key)
        assert isinstance(value, VectorSet)
        value.restore(self.element, self.row, self.vector, self.attributes)
