"""Effects on JSON documents. Each names the places that it changes, and carries no more of the document than is new.

A *place* is the way from the root to a value: names of members and indexes of elements; `()` is the root. All places
of an effect exist when its turn comes, but for those where JsonSet adds a member.
"""

from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Final

from makoredis.base.record import Wire, record
from makoredis.data.effects.base import Forget, Undo
from makoredis.data.json_text import Json, decode, encode, member_bytes, shared_name
from makoredis.data.keyspace import Keyspace
from makoredis.data.tables import is_due, shrink
from makoredis.data.values import Document
from makoredis.data.values.document import measure

Place = tuple[str | int, ...]

_ORDERED_MAX: Final = 128
"""In an object with more members, the last one does not take the place of a removed one."""

_Steps = list[Callable[[], object]]
"""What takes changes back, one by one and the last one first."""


def value_at(root: Json, place: Place) -> Json:
    """The value at a place. Raises: LookupError if there is none."""
    for step in place:
        if type(root) is not (dict if type(step) is str else list):
            raise LookupError(place)
        root = root[step]  # type: ignore[index]
    return root


def _document(space: Keyspace, db: int, key: bytes) -> Document:
    document = space.by_id[db].edit(key)
    assert isinstance(document, Document)
    return document


@record
class _Restore:
    """Inverse of a change within a document, on the very objects that were changed."""

    db: int
    document: Document
    sizes: tuple[int, int]
    steps: _Steps

    def apply(self, space: Keyspace) -> None:
        space.by_id[self.db].will_change(self.document)
        for step in reversed(self.steps):
            step()
        self.document.forget_orders()
        self.document.text_bytes, self.document.tree_bytes = self.sizes


class _Change:
    """Changes a document, and notes how each step is taken back."""

    __slots__ = ("document", "sizes", "steps")

    def __init__(self, document: Document) -> None:
        self.document = document
        self.sizes = document.text_bytes, document.tree_bytes
        self.steps: _Steps = []

    def undo(self, db: int) -> Undo:
        return _Restore(db, self.document, self.sizes, self.steps)

    def _count(self, value: Json, sign: int) -> None:
        """Adds a value to the document's sizes, or with a sign of -1 takes it off."""
        text_bytes, tree_bytes = measure(value)
        self.document.text_bytes += sign * text_bytes
        self.document.tree_bytes += sign * tree_bytes
        if sign < 0:
            self.document.forget_orders_in(value)

    def put(self, place: Place, value: Json) -> None:
        """Replaces what is at a place, or adds a member there."""
        document = self.document
        if place:
            self.put_in(value_at(document.root, place[:-1]), place[-1], value)
        else:
            self.steps.append(partial(setattr, document, "root", document.root))
            document.root = value
            document.forget_orders()
            document.text_bytes, document.tree_bytes = measure(value)

    def put_in(self, parent: Json, last: str | int, value: Json) -> None:
        """The same, within an object or array."""
        self.document.will_change(parent)
        if type(parent) is dict and last not in parent:
            last = shared_name(str(last))
            self.steps.append(partial(parent.pop, last))
            self.document.note_added(parent, last)
            self.document.text_bytes += _name_bytes(last, parent)
            self.document.tree_bytes += member_bytes(last, parent)
        else:
            old = parent[last]
            self.steps.append(partial(parent.__setitem__, last, old))
            self._count(old, -1)
        parent[last] = value
        self._count(value, 1)

    def splice(self, array: list[Json], start: int, removed: int, elements: list[Json]) -> None:
        """Replaces elements of an array by others."""
        self.document.will_change(array)
        old = array[start : start + removed]
        self.steps.append(partial(array.__setitem__, slice(start, start + len(elements)), old))
        commas = max(len(array), 1)
        array[start : start + removed] = elements
        self._count(elements, 1)
        self._count(old, -1)
        self.document.text_bytes += max(len(array), 1) - commas + max(len(old), 1) - max(len(elements), 1)

    def remove_elements(self, array: list[Json], indexes: list[int]) -> None:
        """Removes elements, however many, in one go over the array."""
        first, end, gone = min(indexes), max(indexes) + 1, set(indexes)
        kept = [element for at, element in enumerate(array[first:end], first) if at not in gone]
        self.splice(array, first, end - first, kept)

    def save_order(self, members: dict[str, Json]) -> None:
        """Notes the order of an object before members are removed.

        A rollback has to restore that order, because the replicas never see the removal.
        """
        names = self.document.order_of(members) if len(members) > _ORDERED_MAX else list(members)
        self.steps.append(partial(self.document.restore_order, members, names, len(names)))

    def remove_member(self, members: dict[str, Json], name: str) -> None:
        """Removes a member, after `save_order`. The last one takes its place, as in RedisJSON."""
        self.document.will_change(members)
        old = members[name]
        self.steps.append(partial(members.__setitem__, name, old))
        if len(members) > _ORDERED_MAX:
            del members[name]
            if is_due(len(members)):
                shrink(members)
        else:
            *others, last = members.items()
            members.clear()
            members.update([last if each[0] == name else each for each in others])
        self.document.note_removed(members, is_reordered=len(members) < _ORDERED_MAX)
        self._count(old, -1)
        self.document.text_bytes -= _name_bytes(name, members)
        self.document.tree_bytes -= member_bytes(name, members)

    def merge(self, members: dict[str, Json], patch: dict[str, Json]) -> None:
        """Merges a patch into an object, as in RFC 7396: null removes a member."""
        if any(value is None and name in members for name, value in patch.items()):
            self.save_order(members)
        for name, value in patch.items():
            old = members.get(name)
            if type(value) is dict and type(old) is dict:
                self.merge(old, value)
            elif value is not None:
                self.put_in(members, name, _without_nulls(value))
            elif name in members:
                self.remove_member(members, name)


def _name_bytes(name: str | int, others: dict[str, Json]) -> int:
    """What a member has beside its value: the name, a colon, and a comma if it is not alone."""
    return len(encode(name)) + 1 + bool(others)


def _without_nulls(patch: Json) -> Json:
    """What a patch makes where there is nothing to merge it with."""
    if type(patch) is not dict:
        return patch
    return {name: _without_nulls(value) for name, value in patch.items() if value is not None}


class JsonSet(Wire, tag=90):
    """Puts values at places, of which none is within another one. At the root it creates the key."""

    db: int
    key: bytes
    places: list[Place]
    text: bytes
    """An array of the values: one for each place, or a single one for all."""

    def apply(self, space: Keyspace) -> Undo:
        return self.put(space, decode(self.text))

    def put(self, space: Keyspace, values: list[Json]) -> Undo:
        """`apply` for whoever has decoded the text already."""
        database = space.by_id[self.db]
        document = database.edit(self.key)
        if document is None:
            assert self.places == [()]
            database.put(self.key, Document(values[0]))
            return Forget(self.db, self.key)
        assert isinstance(document, Document)
        change = _Change(document)
        while len(values) < len(self.places):
            values += decode(self.text)  # each place has its own
        for place, value in zip(self.places, values):
            change.put(place, value)
        return change.undo(self.db)


class JsonRemove(Wire, tag=91):
    """Removes members and elements, of which none is within another one."""

    db: int
    key: bytes
    places: list[Place]

    def apply(self, space: Keyspace) -> Undo:
        change = _Change(_document(space, self.db, self.key))
        by_parent: dict[Place, list[str | int]] = {}
        for place in self.places:
            by_parent.setdefault(place[:-1], []).append(place[-1])
        parents = [value_at(change.document.root, place) for place in by_parent]
        for parent, steps in zip(parents, by_parent.values()):
            if type(parent) is list:
                change.remove_elements(parent, steps)  # type: ignore[arg-type]
                continue
            change.save_order(parent)
            for name in steps:
                change.remove_member(parent, name)  # type: ignore[arg-type]
        return change.undo(self.db)


class JsonSplice(Wire, tag=92):
    """Replaces elements of arrays by others, the same everywhere. Each array is named with where the elements start and
    how many go."""

    db: int
    key: bytes
    arrays: list[tuple[Place, int, int]]
    text: bytes
    """An array of the new elements."""

    def apply(self, space: Keyspace) -> Undo:
        change = _Change(_document(space, self.db, self.key))
        for place, start, removed in self.arrays:
            change.splice(value_at(change.document.root, place), start, removed, decode(self.text))
        return change.undo(self.db)


class JsonAppend(Wire, tag=93):
    """Appends to strings."""

    db: int
    key: bytes
    places: list[Place]
    text: str

    def apply(self, space: Keyspace) -> Undo:
        change = _Change(_document(space, self.db, self.key))
        for place, count in Counter(self.places).items():  # each change keeps the whole old string
            change.put(place, value_at(change.document.root, place) + self.text * count)
        return change.undo(self.db)


class JsonMerge(Wire, tag=94):
    """Merges a patch into the value at a place."""

    db: int
    key: bytes
    place: Place
    text: bytes

    def apply(self, space: Keyspace) -> Undo:
        change = _Change(_document(space, self.db, self.key))
        old, patch = value_at(change.document.root, self.place), decode(self.text)
        if type(old) is dict and type(patch) is dict:
            change.merge(old, patch)
        else:
            change.put(self.place, _without_nulls(patch))
        return change.undo(self.db)
