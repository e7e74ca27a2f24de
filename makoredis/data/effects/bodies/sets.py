"""What the effects on sets do, and their inverses."""

from makoredis.data.config import DataConfig
from makoredis.data.effects.base import Forget, Undo, remove_key
from makoredis.data.effects.declaring import applies
from makoredis.data.effects.sets import SetAdd, SetRemove
from makoredis.data.keyspace import Keyspace
from makoredis.data.values import Set


@applies(SetAdd)
def set_add(effect: SetAdd, space: Keyspace) -> Undo:
    database = space.by_id[effect.db]
    value = database.edit(effect.key)
    if value is None:
        value = Set(effect.members)
        value.convert(effect.members, space.config)
        database.put(effect.key, value)
        return Forget(effect.db, effect.key)
    assert isinstance(value, Set)
    return _add(effect, value.select(effect.members, False), value, space.config)


def set_add_change(effect: SetAdd, value: Set, config: DataConfig) -> Undo:
    """Applies the effect to the key's value, for a caller that has found all its members to be new."""
    return _add(effect, effect.members, value, config)


def _add(effect: SetAdd, members: list[bytes], value: Set, config: DataConfig) -> Undo:
    value.extend(members)
    if value.may_convert:
        value.convert(members, config)
    return _TakeOut(effect.db, effect.key, members)


@applies(SetRemove)
def set_remove(effect: SetRemove, space: Keyspace) -> Undo:
    database = space.by_id[effect.db]
    value = database.edit(effect.key)
    assert isinstance(value, Set)
    if len(effect.members) == len(value):
        return remove_key(database, effect.key)
    if not value.form:
        value.convert([], space.config)  # it stays what it is with all of them
    return _PutBackMembers(effect.db, effect.key, effect.members, value.discard(effect.members))


class _TakeOut:
    """Inverse of SetAdd to a set that was there: the members are its last ones."""

    def __init__(self, db: int, key: bytes, members: list[bytes]) -> None:
        self.db = db
        self.key = key
        self.members = members

    def apply(self, space: Keyspace) -> None:
        value = space.by_id[self.db].edit(self.key)
        assert isinstance(value, Set)
        value.discard(self.members[::-1])


class _PutBackMembers:
    """Inverse of SetRemove: also the places are as before, because scans depend on them."""

    def __init__(self, db: int, key: bytes, members: list[bytes], places: list[int]) -> None:
        self.db = db
        self.key = key
        self.members = members
        self.places = places

    def apply(self, space: Keyspace) -> None:
        value = space.by_id[self.db].edit(self.key)
        assert isinstance(value, Set)
        for member, at in zip(reversed(self.members), reversed(self.places)):
            value.put_back(member, at)
