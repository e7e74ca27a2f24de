"""What all effects share: the shape of an inverse, and the inverses that hold on to a whole value."""

from typing import Final, Protocol

from makoredis.data.keyspace import Cold, Content, Database, Keyspace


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
    """Inverse of removing or replacing a key: the very object that was there, and its deadline (0 = none)."""

    def __init__(self, db: int, key: bytes, value: Content, deadline_ms: int) -> None:
        self.db = db
        self.key = key
        self.value = value
        self.deadline_ms = deadline_ms

    def apply(self, space: Keyspace) -> None:
        database = space.by_id[self.db]
        value = self.value
        if isinstance(value, Cold):
            database.put_cold(self.key, value)
        else:
            database.put(self.key, value)
        database.set_deadline(self.key, self.deadline_ms)


def remove_key(database: Database, key: bytes) -> Undo:
    """Removes a key with its deadline, and returns what puts both back."""
    removed = database.remove(key)
    if removed is None:
        return NOTHING
    return PutBack(database.id, key, removed[0], removed[1])
