"""Effects on JSON documents. Each names the places that it changes, and carries no more of the document than is new.

A *place* is the way from the root to a value: names of members and indexes of elements; `()` is the root. All places
of an effect exist when its turn comes, but for those where JsonSet adds a member.
"""

from collections import Counter
from collections.abc import Callable
from operator import setitem
from typing import Any, Final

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

_Steps = list[tuple[Place | None, Callable[..., object], tuple[Any, ...]]]
"""Each step undoes one change. It is a function, which takes the array or object at a place and some arguments.
Without a place, it takes the document."""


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
    """Inverse of a change within a document."""

    db: int
    key: bytes
    sizes: tuple[int, int]
    steps: _Steps

    def apply(self, space: Keyspace) -> None:
        document = _document(space, self.db, self.key)
        for place, function, arguments in reversed(self.steps):
            function(document if place is None else value_at(document.unordered_root, place), *arguments)
        document.forget_orders()
        document.text_bytes, document.tree_bytes = self.sizes


def _restore_order(document: Document, place: Place, names: list[str], count: int) -> None:
    document.restore_order(value_at(document.unordered_root, place), names, count)


class _Change:
    """Changes a document, and notes how each step is taken back."""

    __slots__ = ("document", "sizes", "steps")

    def __init__(self, document: Document) -> None:
        self.document = document
        self.sizes = document.text_bytes, document.tree_bytes
        self.steps: _Steps = []

    def undo(self, db: int, key: bytes) -> Undo:
        return _Restore(db, key, self.sizes, self.steps)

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
            self.put_in(place[:-1], value_at(document.root, place[:-1]), place[-1], value)
        else:
            self.steps.append((None, setattr, ("root", document.root)))
            document.root = value
            document.forget_orders()
            document.text_bytes, document.tree_bytes = measure(value)

    def put_in(self, place: Place, parent: Json, last: str | int, value: Json) -> None:
        """Does the same within `parent`, the object or array at a place."""
        self.document.will_change(parent)
        if type(parent) is dict and last not in parent:
            last = shared_name(str(last))
            self.steps.append((place, dict.pop, (last,)))
            self.document.note_added(parent, last)
            self.document.text_bytes += _name_bytes(last, parent)
            self.document.tree_bytes += member_bytes(last, parent)
        else:
            old = parent[last]
            self.steps.append((place, setitem, (last, old)))
            self._count(old, -1)
        parent[last] = value
        self._count(value, 1)

    def splice(self, place: Place, array: list[Json], start: int, removed: int, elements: list[Json]) -> None:
        """Replaces elements of an array by others."""
        self.document.will_change(array)
        old = array[start : start + removed]
        self.steps.append((place, setitem, (slice(start, start + len(elements)), old)))
        commas = max(len(array), 1)
        array[start : start + removed] = elements
        self._count(elements, 1)
        self._count(old, -1)
        self.document.text_bytes += max(len(array), 1) - commas + max(len(old), 1) - max(len(elements), 1)

    def remove_elements(self, place: Place, array: list[Json], indexes: list[int]) -> None:
        """Removes elements, however many, in one go over the array."""
        first, end, gone = min(indexes), max(indexes) + 1, set(indexes)
        kept = [element for at, element in enumerate(array[first:end], first) if at not in gone]
        self.splice(place, array, first, end - first, kept)

    def save_order(self, place: Place, members: dict[str, Json]) -> None:
        """Notes the order of an object before members are removed.

        A rollback has to restore that order, because the replicas never see the removal.
        """
        names = self.document.order_of(members) if len(members) > _ORDERED_MAX else list(members)
        self.steps.append((None, _restore_order, (place, names, len(names))))

    def remove_member(self, place: Place, members: dict[str, Json], name: str) -> None:
        """Removes a member, after `save_order`. The last one takes its place, as in RedisJSON."""
        self.document.will_change(members)
        old = members[name]
        self.steps.append((place, setitem, (name, old)))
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

    def merge(self, place: Place, members: dict[str, Json], patch: dict[str, Json]) -> None:
        """Merges a patch into an object, as in RFC 7396: null removes a member."""
        if any(value is None and name in members for name, value in patch.items()):
            self.save_order(place, members)
        for name, value in patch.items():
            old = members.get(name)
            if type(value) is dict and type(old) is dict:
                self.merge((*place, name), old, value)
            elif value is not None:
                self.put_in(place, members, name, _without_nulls(value))
            elif name in members:
                self.remove_member(place, members, name)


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
        return change.undo(self.db, self.key)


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
        for place in sorted(by_parent, key=len, reverse=True):  # a removal shifts only the places below its parent
            parent, steps = value_at(change.document.root, place), by_parent[place]
            if type(parent) is list:
                change.remove_elements(place, parent, steps)  # type: ignore[arg-type]
                continue
            change.save_order(place, parent)
            for name in steps:
                change.remove_member(place, parent, name)  # type: ignore[arg-type]
        return change.undo(self.db, self.key)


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
            change.splice(place, value_at(change.document.root, place), start, removed, decode(self.text))
        return change.undo(self.db, self.key)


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
        return change.undo(self.db, self.key)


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
            change.merge(self.place, old, patch)
        else:
            change.put(self.place, _without_nulls(patch))
        return change.undo(self.db, self.key)
