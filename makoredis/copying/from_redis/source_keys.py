"""Tracks which keys a source has, so that its writes reach no key of another source with the same target.

A verification cannot do that alone, because the other source's tool may have ended before the write.
"""

from collections import defaultdict
from collections.abc import Iterator

from makoredis.commands.table import DENY_OOM
from makoredis.copying.from_redis.scope import Name, digest, keys_of, row_of
from makoredis.copying.loader.target import Target
from resp.parser import Request

DOUBTFUL_MAX = 10_000
"""When a database has so many doubtful keys, the target is asked which of them still exist."""


class _Database:
    """This is a set of keys that takes about 7 bytes for each: a digest's first two bytes select its bucket."""

    def __init__(self) -> None:
        self.doubtful: set[bytes] = set()
        """A write may have deleted these members, for example by taking their last element."""
        self._buckets: defaultdict[bytes, bytearray] = defaultdict(bytearray)

    def __contains__(self, key: bytes) -> bool:
        bucket, rest = self._place(key)
        return rest in bucket

    def put(self, key: bytes, *, exists: bool) -> None:
        bucket, rest = self._place(key)
        if exists and rest not in bucket:
            bucket += rest
        elif not exists:
            bucket[:] = bucket.replace(rest, b"", 1)

    def _place(self, key: bytes) -> tuple[bytearray, bytes]:
        hashed = digest((0, key))
        return self._buckets[hashed[:2]], hashed[2:]


class SourceKeys:
    """These are the keys that the source has after the writes that the target has applied. Methods raise Refused."""

    def __init__(self, target: Target) -> None:
        self._target = target
        self._databases: defaultdict[int, _Database] = defaultdict(_Database)

    def add(self, db: int, key: bytes) -> None:
        self._databases[db].put(key, exists=True)

    def flush(self, db: int | None) -> None:
        """Forgets the keys of one database, or of all."""
        for number in list(self._databases) if db is None else [db]:
            self._databases.pop(number, None)

    def first_foreign(self, db: int, batch: list[Request]) -> Name | None:
        """Returns a key that an unsent batch uses, and that the target has although the source has not."""
        self._resolve(1)
        used = dict.fromkeys(name for at, write in _with_databases(db, batch) for name in keys_of(at, write))
        new = [(at, key) for at, key in used if key not in self._databases[at]]
        replies = self._target.ask_all([(at, (b"EXISTS", key)) for at, key in new])
        return next((name for name, count in zip(new, replies) if count), None)

    def note(self, db: int, batch: list[Request]) -> None:
        """Takes note of a batch that the target has applied."""
        databases = self._databases
        for at, write in _with_databases(db, batch):
            command, names = write[0], keys_of(at, write)
            if command in (b"FLUSHALL", b"FLUSHDB"):
                self.flush(at if command == b"FLUSHDB" else None)
            elif command == b"SWAPDB":
                first, second = int(write[1]), int(write[2])
                databases[first], databases[second] = databases[second], databases[first]
            is_deletion = command in (b"DEL", b"UNLINK")
            is_certain = is_deletion or (len(names) == 1 and _keeps_its_key(write))
            for number, key in names:
                databases[number].put(key, exists=not is_deletion)
                if not is_certain:
                    databases[number].doubtful.add(key)
        self._resolve(DOUBTFUL_MAX)

    def _resolve(self, count_min: int) -> None:
        """Asks the target for the doubtful keys of each database that has at least so many."""
        for db, database in self._databases.items():
            if len(database.doubtful) >= count_min:
                keys, database.doubtful = list(database.doubtful), set()
                for key, count in zip(keys, self._target.ask_all([(db, (b"EXISTS", key)) for key in keys])):
                    if not count:
                        database.put(key, exists=False)


def _keeps_its_key(write: Request) -> bool:
    """Returns whether a write to one key leaves that key in existence. A held deadline has never passed."""
    return write[0] == b"PEXPIREAT" or ((row := row_of(write)) is not None and DENY_OOM in row.flags)


def _with_databases(db: int, batch: list[Request]) -> Iterator[tuple[int, Request]]:
    for write in batch:
        if write[0] == b"SELECT":
            db = int(write[1])
        else:
            yield db, write
