"""What the effects on sorted sets do, and their inverses."""

from collections.abc import Sequence

from makoredis.data.config import DataConfig
from makoredis.data.effects.base import Forget, Undo, remove_key
from makoredis.data.effects.declaring import applies
from makoredis.data.effects.sorted_sets import SortedSetPut, SortedSetRemove, SortedSetRemoveRange
from makoredis.data.keyspace import Keyspace
from makoredis.data.values import SortedSet


@applies(SortedSetPut)
def sorted_set_put(effect: SortedSetPut, space: Keyspace) -> Undo:
    database = space.by_id[effect.db]
    value = database.edit(effect.key)
    if value is None:
        value = SortedSet(dict(effect.members))
        value.settle_encoding(space.config)
        database.put(effect.key, value)
        return Forget(effect.db, effect.key)
    assert isinstance(value, SortedSet)
    return sorted_set_put_change(effect, value, space.config)


def sorted_set_put_change(effect: SortedSetPut, value: SortedSet, config: DataConfig) -> Undo:
    """`apply` to the key's value, for whoever has looked it up already."""
    members = effect.members
    was_listpack = not (value.is_skiplist or value.settle_encoding(config))
    undo = _RestoreScores(effect.db, effect.key, value.change(members), was_listpack)
    if was_listpack:
        value.is_skiplist = not value.fits_listpack(config, [member for member, _ in members])
    return undo


@applies(SortedSetRemove)
def sorted_set_remove(effect: SortedSetRemove, space: Keyspace) -> Undo:
    database = space.by_id[effect.db]
    value = database.edit(effect.key)
    assert isinstance(value, SortedSet)
    if len(effect.members) == len(value):
        return remove_key(database, effect.key)
    was_listpack = not value.settle_encoding(space.config)
    removed = value.change([(member, None) for member in effect.members])
    return _RestoreScores(effect.db, effect.key, removed, was_listpack)


@applies(SortedSetRemoveRange)
def sorted_set_remove_range(effect: SortedSetRemoveRange, space: Keyspace) -> Undo:
    database = space.by_id[effect.db]
    value = database.edit(effect.key)
    assert isinstance(value, SortedSet)
    if effect.stop - effect.start == len(value):
        return remove_key(database, effect.key)
    was_listpack = not value.settle_encoding(space.config)
    return _RestoreScores(effect.db, effect.key, value.remove_range(effect.start, effect.stop), was_listpack)


class _RestoreScores:
    """Inverse of a change of scores: what each member had before, None for not being there."""

    def __init__(self, db: int, key: bytes, scores: Sequence[tuple[bytes, float | None]], was_listpack: bool) -> None:
        self.db = db
        self.key = key
        self.scores = scores
        self.was_listpack = was_listpack

    def apply(self, space: Keyspace) -> None:
        value = space.by_id[self.db].edit(self.key)
        assert isinstance(value, SortedSet)
        for member, score in reversed(self.scores):
            if score is None:
                value.remove(member)
            else:
                value.put(member, score)
        if self.was_listpack:
            value.is_skiplist = False
