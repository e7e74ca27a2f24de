"""What all effects share: the shape of an inverse, and the inverses that hold on to a whole value.

An undo holds only objects that its effect has taken out of the keyspace, and finds everything else by name. Between an
effect and its undo, a key's value may become another object without any effect: the key rests in a page and wakes, its
value goes cold and is read back, or parts of a list or stream are paged out. `tests/swarm/rollbacks.py` checks for
every effect that no undo shares a changeable object with a key.
"""

from typing import Final, Protocol

from makoredis.data.keyspace import Cold, Content, Database, Keyspace
from makoredis.data.resting.page import deadline_at
from makoredis.data.resting.records import Rested


class Undo(Protocol):
    """Takes one effect back. Exact only when every later effect has been taken back before."""

    def apply(self, space: Keyspace) -> object: ...


class NothingToUndo:
    """The inverse of an effect that changed nothing."""

    __slots__ = ()

    def apply(self, space: Keyspace) -> None:
        return None


NOTHING: Final = NothingToUndo()


class Forget:
    """Inverse of creating a key."""

    def __init__(self, db: int, key: bytes) -> None:
        self.db = db
        self.key = key

    def apply(self, space: Keyspace) -> None:
        space.by_id[self.db].remove(self.key)


class PutBack:
    """Inverse of removing or replacing a key: the very object or record that was there, and its deadline (0 = none)."""

    def __init__(self, db: int, key: bytes, value: Content, deadline_ms: int) -> None:
        self.db = db
        self.key = key
        self.value = value
        self.deadline_ms = deadline_ms

    def apply(self, space: Keyspace) -> None:
        database = space.by_id[self.db]
        value = self.value
        if isinstance(value, Rested):
            database.put(self.key, value.value())
        elif isinstance(value, Cold):
            database.put_cold(self.key, value)
        else:
            database.put(self.key, value)
        database.set_deadline(self.key, self.deadline_ms)


def put_back_record(db: int, key: bytes, rested: Rested) -> Undo:
    return PutBack(db, key, rested, int(deadline_at(rested.record, 0)))


def remove_key(database: Database, key: bytes) -> Undo:
    """Removes a key with its deadline, and returns what puts both back."""
    removed = database.remove(key)
    if removed is None:
        return NOTHING
    return PutBack(database.id, key, removed[0], removed[1])


def remove_moved(space: Keyspace, database: Database, key: bytes) -> Undo | None:
    """Removes the source of a `MoveValue`, whose value is the destination's now. Returns None for any other key."""
    destination = space.moves.unfinished.pop((database.id, key), None)
    if destination is None or space.by_id[destination[0]].stored(destination[1]) is not database.stored(key):
        return None
    removed = database.remove(key)
    return NOTHING if removed is None else _ShareAgain(database.id, key, removed[1], destination)


class _ShareAgain:
    """Inverse of `remove_moved`: the source gets the value that the destination has by then."""

    def __init__(self, db: int, key: bytes, deadline_ms: int, destination: tuple[int, bytes]) -> None:
        self.db = db
        self.key = key
        self.deadline_ms = deadline_ms
        self.destination = destination

    def apply(self, space: Keyspace) -> None:
        origin, holder, name = space.database(self.db), space.by_id[self.destination[0]], self.destination[1]
        value: Content | None = holder.marked.get(name) or holder.get(name)
        assert value is not None
        if isinstance(value, Cold):
            origin.put_cold(self.key, value)
        else:
            origin.put(self.key, value)
        origin.set_deadline(self.key, self.deadline_ms)
