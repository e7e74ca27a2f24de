"""Effects on the collections that a slot migration is bringing to a shard (`makoredis.data.staging`).

Their keys are in the slot table's database, which no client can name. A `MoveValue` makes such a value a key's.
"""

from typing import Any

from makoredis.base.record import Wire, changed, record
from makoredis.data.effects.base import Undo, remove_moved
from makoredis.data.encoding import decode_value
from makoredis.data.encoding_stream import decode_items
from makoredis.data.keyspace import Keyspace
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.data.values import List, Stream, Value

AT_END = -1
"""In place of an index."""
EFFECTS = b"+"
"""The letter of a part that has effects instead of elements."""


class StageValue(Wire, tag=82):
    """Replaces a staged value. An empty `encoded` removes it. A staged collection may be empty."""

    key: bytes
    encoded: bytes
    db: int = SLOT_TABLE_DB

    def apply(self, space: Keyspace) -> Undo:
        if self.encoded:
            return _PutStaged(self.key, decode_value(self.encoded)).apply(space)
        return remove_moved(space, space.database(SLOT_TABLE_DB), self.key) or _PutStaged(self.key, None).apply(space)


@record
class _PutStaged:
    key: bytes
    value: Value | None

    def apply(self, space: Keyspace) -> Undo:
        staged = space.database(SLOT_TABLE_DB)
        undo = _PutStaged(self.key, staged.get(self.key))
        if self.value is None:
            staged.remove(self.key)
        else:
            staged.put(self.key, self.value)
        return undo


class StageElements(Wire, tag=83):
    """Replaces `count` elements from an index on. Of a stream, both ends are between nodes."""

    key: bytes
    at: int
    count: int
    part: bytes
    """The new elements, as a page has them; empty for none. From level 5 on it may have effects on one key instead,
    which are applied to the staged value."""
    db: int = SLOT_TABLE_DB

    def apply(self, space: Keyspace) -> Undo:
        if self.part.startswith(EFFECTS):
            from makoredis.data.effects import decode_effects  # that module imports this one

            effects: list[Any] = [changed(effect, db=0) for effect in decode_effects(self.part[1:])]
            return _AsKey(self.key, effects[0].key if effects else b"", effects).apply(space)
        value = space.database(SLOT_TABLE_DB).get(self.key)
        assert isinstance(value, List | Stream)
        is_stream, at = isinstance(value, Stream), len(value) if self.at == AT_END else self.at
        items = decode_items(self.part, is_stream=is_stream) if self.part else []
        return _Splice(self.key, at, self.count, items if is_stream or not items else [items]).apply(space)


@record
class _AsKey:
    """Applies effects or their inverses to a staged value, which a keyspace of its own has under their key."""

    name: bytes
    key: bytes
    effects: list[Any]

    def apply(self, space: Keyspace) -> Undo:
        own, value = Keyspace(1, space.config), space.database(SLOT_TABLE_DB).edit(self.name)
        if value is not None:
            own.by_id[0].put(self.key, value)
        undos = [effect.apply(own) for effect in self.effects]
        if own.by_id[0].get(self.key) is not value:
            _PutStaged(self.name, own.by_id[0].get(self.key)).apply(space)
        return _AsKey(self.name, self.key, undos[::-1])


@record
class _Splice:
    key: bytes
    at: int
    count: int
    runs: list[Any]

    def apply(self, space: Keyspace) -> Undo:
        value = space.database(SLOT_TABLE_DB).edit(self.key)
        assert isinstance(value, List | Stream)
        kept = len(value) - self.count
        removed = value.splice(self.at, self.count, self.runs)
        return _Splice(self.key, self.at, len(value) - kept, removed)


class StageGroups(Wire, tag=84):
    """Gives a staged stream the ids, counters and groups of an encoded one that has no entries."""

    key: bytes
    encoded: bytes
    db: int = SLOT_TABLE_DB

    def apply(self, space: Keyspace) -> Undo:
        other = decode_value(self.encoded)
        assert isinstance(other, Stream)
        return _TakeGroups(self.key, other).apply(space)


@record
class _TakeGroups:
    key: bytes
    other: Stream

    def apply(self, space: Keyspace) -> Undo:
        stream = space.database(SLOT_TABLE_DB).edit(self.key)
        assert isinstance(stream, Stream)
        undo = _TakeGroups(self.key, stream.without_entries())
        stream.take_groups(self.other)
        return undo
