"""Effects on whole databases, on the function libraries and on what search is told to do. Their `key` is None, which
tells them from all others."""

from typing import ClassVar

from makoredis.base.record import Wire, record
from makoredis.data.effects.base import NOTHING, Undo
from makoredis.data.keyspace import Database, Keyspace

EVERY_DATABASE = -1


class FlushDatabase(Wire, tag=70):
    """Empties the database with this id."""

    key: ClassVar[None] = None
    db: int

    def apply(self, space: Keyspace) -> Undo:
        return _PutBackDatabase(take_content(space.by_id[self.db]))


def take_content(database: Database) -> Database:
    """Empties a database, and returns another one with its keys."""
    old = Database(database.id)
    database.exchange(old)
    if database.disposal is not None:
        database.disposal.add(old)
    return old


@record
class _PutBackDatabase:
    """Inverse of FlushDatabase: the database as it was."""

    database: Database

    def apply(self, space: Keyspace) -> None:
        space.by_id[self.database.id].exchange(self.database)


class SwapDatabases(Wire, tag=71):
    """Exchanges which databases two numbers stand for."""

    key: ClassVar[None] = None
    db: ClassVar[int] = EVERY_DATABASE
    first: int
    second: int

    def apply(self, space: Keyspace) -> Undo:
        numbered = space.databases
        numbered[self.first], numbered[self.second] = numbered[self.second], numbered[self.first]
        return self


class ExchangeDatabases(Wire, tag=74):
    """Exchanges the content of two databases, where there are several shards. There a database's number is its id, so
    that shards and those who have their keys locked mean the same by it at any moment."""

    key: ClassVar[None] = None
    db: ClassVar[int] = EVERY_DATABASE
    first: int
    second: int

    def apply(self, space: Keyspace) -> Undo:
        space.by_id[self.first].exchange(space.by_id[self.second])
        space.stored_ids.exchange(self.first, self.second)
        space.exchanged_count += 1
        if space.changes is not None and space.changes.db in (self.first, self.second):
            space.changes.has_gap = True
        return self


class PutLibrary(Wire, tag=72):
    """Stores the source of a function library under its name."""

    key: ClassVar[None] = None
    db: ClassVar[int] = EVERY_DATABASE
    name: bytes
    source: bytes

    def apply(self, space: Keyspace) -> Undo:
        old = space.libraries.get(self.name)
        space.libraries[self.name] = self.source
        return DeleteLibrary(self.name) if old is None else PutLibrary(self.name, old)


class DeleteLibrary(Wire, tag=73):
    """Removes a function library. Only a repair logs this for one that is missing."""

    key: ClassVar[None] = None
    db: ClassVar[int] = EVERY_DATABASE
    name: bytes

    def apply(self, space: Keyspace) -> Undo:
        old = space.libraries.pop(self.name, None)
        return NOTHING if old is None else PutLibrary(self.name, old)


class PutDefinition(Wire, tag=75):
    """Stores an entry of the catalog (`Keyspace.catalog`) under its name."""

    key: ClassVar[None] = None
    db: ClassVar[int] = EVERY_DATABASE
    name: bytes
    content: bytes

    def apply(self, space: Keyspace) -> Undo:
        old = space.catalog.get(self.name)
        space.catalog[self.name] = self.content
        return DeleteDefinition(self.name) if old is None else PutDefinition(self.name, old)


class DeleteDefinition(Wire, tag=76):
    """Removes an entry of the catalog. Only a repair logs this for one that is missing."""

    key: ClassVar[None] = None
    db: ClassVar[int] = EVERY_DATABASE
    name: bytes

    def apply(self, space: Keyspace) -> Undo:
        old = space.catalog.pop(self.name, None)
        return NOTHING if old is None else PutDefinition(self.name, old)
