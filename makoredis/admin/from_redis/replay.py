"""Replays a Redis's history on a server: an RDB file, then the writes that came after it.

The writes are those of a replication stream (`follow`) or of an append-only file (`first_start`); both have one form.
They are sent as ordinary commands. A transaction is sent only when its EXEC has been read.
"""

import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from makoredis.admin.common.wire import BATCH_BYTES, BATCH_KEYS, Address, Failed, Wire, error_text
from makoredis.admin.from_redis.held_deadlines import HeldDeadlines
from makoredis.admin.from_redis.logged_forms import client_form
from makoredis.admin.from_redis.rdb_import import Contents, import_contents
from makoredis.admin.loader.target import connect
from makoredis.base.errors import printable
from resp.parser import Request, RequestLimits, RequestParser
from resp.replies import Error, Reply

_OF_REPLICATION = (b"PING", b"REPLCONF")
"""Commands about the replication link itself."""
_OF_INDEXES = re.compile(rb"_?(FT\.(?!SUG).*)").fullmatch
"""Names of commands about indexes and dictionaries. Newer Redis put an underscore in front."""
UNLIMITED = 1 << 62


def history_parser() -> RequestParser:
    """For writes that a Redis has accepted already, however long they are."""
    return RequestParser(RequestLimits(bulk_bytes_max=UNLIMITED, query_buffer_bytes_max=UNLIMITED))


class Replay:
    """One history, one server. `load` and `apply` in the history's order, then `finish`."""

    def __init__(self, target: Address, source_name: str) -> None:
        self.held = HeldDeadlines()
        self.writes = 0
        """Commands that were applied."""
        self._target = target
        self._source_name = source_name
        self._wire: Wire | None = None
        self._db = 0
        self._transaction: list[Request] = []

    def load(self, path: Path, *, replaces: bool) -> Contents:
        """Imports an RDB file. Raises: Failed, Refused, OSError."""
        return import_contents(self._target, path, replaces=replaces, held=self.held)

    def select(self, db: int) -> None:
        """Sets the database of writes that come before the next SELECT. Raises: Refused."""
        self._connection().ask(b"SELECT", b"%d" % db)
        self._db = db

    def apply(self, requests: Iterable[Request]) -> None:
        """Raises: Failed if the server refuses one, Refused."""
        for batch in _batches(map(self._translate, self._complete(requests))):
            for request, reply in zip(batch, self._connection().ask_all(batch)):
                if (error := _error_in(reply)) is not None:
                    raise self._failure(request, error_text(error))
            self.writes += len(batch)

    def finish(self) -> None:
        """Lets keys expire from now on. Also to be called after a failure. Raises: Refused."""
        self._disconnect()  # after a failure it may be inside a transaction, or have unread replies
        try:
            if self.held:
                self.held.release(self._connection())
        finally:
            self._disconnect()

    def _connection(self) -> Wire:
        if self._wire is None:
            self._wire = connect(self._target)
        return self._wire

    def _disconnect(self) -> None:
        if self._wire is not None:
            self._wire.close()
            self._wire = None

    def _complete(self, requests: Iterable[Request]) -> Iterator[Request]:
        """Writes and whole transactions. Changes of indexes follow their transaction, as several shards require."""
        for request in requests:
            name = request[0].upper()
            request[0] = found[1] if (found := _OF_INDEXES(name)) else name
            if name in _OF_REPLICATION:
                continue
            if name != b"MULTI" and not self._transaction:
                yield request
                continue
            self._transaction.append(request)
            if name == b"EXEC":
                whole, self._transaction = self._transaction, []
                yield from sorted(whole, key=lambda each: _OF_INDEXES(each[0]) is not None)

    def _translate(self, request: Request) -> Request:
        try:
            if request[0] == b"SELECT":
                self._db = int(request[1])
            elif request[0] == b"XCLAIM" and request[-2:] == [b"LASTID", request[5]]:
                return [*request, b"COUNTREAD"]
            return self.held.hold_command(self._db, client_form(request))
        except (ValueError, IndexError):
            raise self._failure(request, "its arguments cannot be read") from None

    def _failure(self, request: Request, reason: str) -> Failed:
        return Failed(f"{printable(request[0])} succeeded on {self._source_name} but failed here: {reason}")


def _batches(requests: Iterator[Request]) -> Iterator[list[Request]]:
    """Commands for the server, as many as may go together by number and size."""
    batch: list[Request] = []
    size = 0
    for request in requests:
        batch.append(request)
        size += sum(map(len, request))
        if len(batch) >= BATCH_KEYS or size >= BATCH_BYTES:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


def _error_in(reply: Reply) -> Error | None:
    """An error, also one inside of what EXEC answers."""
    if isinstance(reply, list):
        return next(filter(None, map(_error_in, reply)), None)
    return reply if isinstance(reply, Error) else None
