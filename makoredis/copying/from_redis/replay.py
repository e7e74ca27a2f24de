"""Replays a Redis's history on a server: an RDB file, then the writes that came after it.

The writes are those of a replication stream (`follow`) or of an append-only file (`first_start`); both have one form.
They are sent as ordinary commands. A transaction is sent only when its EXEC has been read.
"""

import re
import sys
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from makoredis.base.errors import printable
from makoredis.client.progress import write_quietly
from makoredis.client.wire import BATCH_BYTES, BATCH_KEYS, Address, Failed, error_text, shown
from makoredis.copying.from_redis.held_deadlines import HeldDeadlines, is_expiry, without_comparison
from makoredis.copying.from_redis.indexes import SourceIndexes
from makoredis.copying.from_redis.libraries import SourceLibraries
from makoredis.copying.from_redis.logged_forms import before_xsetid, changes_nothing, client_form, with_public_name
from makoredis.copying.from_redis.rdb_import import Contents, Import
from makoredis.copying.from_redis.scope import row_of
from makoredis.copying.from_redis.takeover import Claim
from makoredis.copying.loader.target import Target
from makoredis.data.rdb.file import Entry
from makoredis.data.rdb.payload import is_intact, restore
from makoredis.data.rdb_io.errors import BadFormat
from resp.parser import Request, RequestLimits, RequestParser
from resp.replies import Error, Reply

_OF_REPLICATION = (b"PING", b"REPLCONF")
"""Commands about the replication link itself."""
_OF_INDEXES = re.compile(rb"_?(FT\.(?!SUG).*)").fullmatch
"""Names of commands about indexes and dictionaries. Newer Redis put an underscore in front."""
_WITHOUT_DATA = (b"PUBLISH", b"SPUBLISH", b"SCRIPT")
"""These commands change no data, so they are left out if the target refuses them."""
_WITHOUT_WRITERS = (*_WITHOUT_DATA, b"SELECT", b"MULTI", b"EXEC")
_ON_DATABASES = (b"FLUSHALL", b"FLUSHDB", b"SWAPDB")
_CUCKOO_INSERTS = (b"CF.INSERT", b"CF.INSERTNX")
_NO_LIBRARY = Error(b"ERR Library not found")
_MISSING = "makoredis lacks that command"
UNLIMITED = 1 << 62


def history_parser() -> RequestParser:
    """For writes that a Redis has accepted already, however long they are."""
    return RequestParser(RequestLimits(bulk_bytes_max=UNLIMITED, query_buffer_bytes_max=UNLIMITED))


class HistoryWriter:
    """One history, one server. `load` and `apply` in the history's order, then `finish`."""

    def __init__(self, target: Address, source_name: str) -> None:
        self.held = HeldDeadlines()
        self.libraries = SourceLibraries([])
        self.indexes = SourceIndexes({})
        self.writes = 0
        """Commands that were applied."""
        self.has_dropped_items = False
        """A cuckoo filter had no room for an item. It may have had none on the source either."""
        self.has_writers = False
        """While `watch_writers` is in force, this is set by each write that is not due to an expiry."""
        self._source_ms: Callable[[], int] | None = None
        self.target = Target(target)
        self.claim: Claim | None = None
        """A private server needs none."""
        self._source_name = source_name
        self._db = self._batch_db = 0
        """These are the databases behind the last command of the batch, and before its first."""
        self._batch: list[Request] = []
        self._batch_bytes = 0
        self._transaction: list[Request] = []
        self._databases = {0}
        self._permitted: dict[bytes, bool] = {}

    def load(self, path: Path, *, before_keys: Callable[[], None] = lambda: None, replaces: bool) -> Contents:
        """Imports an RDB file. Raises: Failed, Refused, OSError."""
        checked = Import(self.target, path, 0, replaces=replaces, is_whole=False)
        if self.claim is not None:
            self.claim.begin(path, checked.first_present)
            self.libraries = SourceLibraries(checked.library_codes)
            self.indexes = SourceIndexes(checked.contents.catalog)
        before_keys()
        checked.write(self._prepared)
        if self.claim is not None:
            self.claim.show_keys()
        return checked.contents

    def _prepared(self, entry: Entry) -> Entry:
        if self.claim is not None:
            self.claim.check()
            self.claim.keys.add(entry.db, entry.key)
        return self.held.hold_entry(entry)

    def select(self, db: int) -> None:
        """Sets the database of writes that come before the next SELECT."""
        self._db = self._batch_db = db

    def watch_writers(self, source_ms: Callable[[], int]) -> None:
        """Has `has_writers` tell of the writes from now on. `source_ms` returns the time by the source's clock."""
        self.has_writers, self._source_ms = False, source_ms

    def apply(self, requests: Iterable[Request]) -> None:
        """Raises: Failed if the server refuses one, Refused."""
        self.target.obey_maxmemory()
        for step in self._steps(requests):
            for request in step:
                try:
                    for each in self._tracked(request):
                        self._add(each, is_in_transaction=len(step) > 1)
                except ValueError, IndexError:
                    raise self._failure(request, "its arguments cannot be read") from None
            if len(self._batch) >= BATCH_KEYS or self._batch_bytes >= BATCH_BYTES:
                self._send()
        self._send()
        if self.claim is not None:
            self.claim.admit_others()

    def finish(self) -> None:
        """Lets keys expire from now on. Also to be called after a failure. Raises: Failed, Refused."""
        self.target.close()  # after an interrupt it may be inside a transaction, or have unread replies
        try:
            if self.claim is not None:
                self.claim.check_record()
            self.held.release(self.target)
        finally:
            self.target.close()

    def _steps(self, requests: Iterable[Request]) -> Iterator[list[Request]]:
        """Yields writes and whole transactions. Definitions follow their transaction, as several shards require."""
        for logged in requests:
            name = logged[0].upper()
            logged[0] = found[1] if (found := _OF_INDEXES(name)) else name
            request = with_public_name(logged)
            if name in _OF_REPLICATION or (name in _WITHOUT_DATA and not self._permits(request)):
                continue
            if changes_nothing(request):
                continue
            if name != b"MULTI" and not self._transaction:
                yield [request]
                continue
            self._transaction.append(request)
            if name == b"EXEC":
                whole, self._transaction = self._transaction, []
                yield [each for each in whole if not _is_definition(each)]
                yield from ([each] for each in whole if _is_definition(each))

    def _tracked(self, request: Request) -> list[Request]:
        """Notes what a write does to definitions, and returns the writes for it. Raises: ValueError, IndexError."""
        name = request[0]
        if self.claim is None:
            return [request]
        if name == b"FUNCTION":
            earlier = self.libraries.codes()
            writes = self.libraries.one_by_one(request)
            self.claim.check_redefinition("function library", earlier, self.libraries.codes())
            if self.claim.may_share_keys:
                self._send()
                self.libraries.check_new(self.target, set(earlier))
            return writes
        if _OF_INDEXES(name):
            earlier, terms = self.indexes.entries(), self.indexes.terms()
            self.indexes.apply(request)
            self.claim.check_redefinition("index", earlier, self.indexes.entries())
            self.claim.check_redefinition("dictionary", terms, self.indexes.terms())
        elif name == b"FLUSHALL" or (name == b"FLUSHDB" and self._db == 0):
            self.indexes = SourceIndexes({})
        return [request]

    def _permits(self, request: Request) -> bool:
        """A refused command would abort the transaction around it, so the first of each name is tried beforehand."""
        name = b" ".join(request[:2]).upper() if request[0] == b"SCRIPT" else request[0]
        if name not in self._permitted:
            try:
                self.target.rehearse([tuple(request)])
                self._permitted[name] = True
            except Failed as error:
                self._permitted[name] = False
                write_quietly(sys.stderr, f"makoredis: warning: {printable(name)} is not repeated: {error}\n")
        return self._permitted[name]

    def _add(self, request: Request, *, is_in_transaction: bool) -> None:
        """Appends a write to the batch, in the form that the server takes. Raises: ValueError, IndexError."""
        name, claim = request[0], self.claim
        if self._source_ms is not None and not self.has_writers and name not in _WITHOUT_WRITERS:
            self._send_so_far(is_in_transaction=is_in_transaction)
            self.has_writers = not is_expiry(self.target, self._db, request, self._source_ms())
        if name == b"SELECT":
            self._db = int(request[1])
            if self._db not in self._databases:
                self.target.check_database(self._db)
                self._databases.add(self._db)
        elif name == b"XCLAIM" and request[-2:] == [b"LASTID", request[5]]:
            request = [*request, b"COUNTREAD"]
        elif claim is not None and name.startswith(b"RESTORE"):
            claim.check_restore(request)
        elif claim is not None and name in _ON_DATABASES and not claim.may_repeat(self._db, request):
            self._send_so_far(is_in_transaction=is_in_transaction)
            claim.flush(self._db if name == b"FLUSHDB" else None)
            return
        if claim is not None and claim.kept and name not in _WITHOUT_DATA:
            claim.make_way(self._db, request)
        if name == b"XSETID" and b"MAXDELETEDID" not in map(bytes.upper, request[3:]):
            self._send_so_far(is_in_transaction=is_in_transaction)
            self._batch += before_xsetid(self.target, self._db, request[1], request[2])
        request = self.held.hold_command(self._db, client_form(request))
        if request[0] == b"HPEXPIREAT" and request[3].upper() in (b"GT", b"LT") and not self.held.are_fields_in_order:
            self._send_so_far(is_in_transaction=is_in_transaction)
            self._batch += without_comparison(self.target, self._db, request)
        else:
            self._batch.append(request)
        self._batch_bytes += sum(map(len, request))

    def _send_so_far(self, *, is_in_transaction: bool) -> None:
        """Applies all earlier writes, because the next one has to read the target. A transaction is divided."""
        self._batch += [[b"EXEC"]] * is_in_transaction
        self._send()
        self._batch += [[b"MULTI"]] * is_in_transaction

    def _send(self) -> None:
        batch, db = self._batch, self._batch_db
        if self.claim is not None:
            self.claim.check_batch(db, batch)
        self._batch, self._batch_bytes, self._batch_db = [], 0, self._db
        replies = self.target.send_in_order(db, batch) if batch else []
        for request, reply in zip(batch, replies):
            # Each master of a Redis Cluster deletes the same library.
            if (error := _error_in(reply)) is not None and (request[0], error) != (b"FUNCTION", _NO_LIBRARY):
                is_missing = row_of(request) is None and error.text.startswith(b"ERR unknown command")
                raise self._failure(request, _MISSING if is_missing else self.target.explained(error_text(error)))
        if self.claim is not None:
            self.claim.keys.note(db, batch)
        self.has_dropped_items |= _has_dropped_items(batch, replies)
        self.writes += len(batch)

    def _failure(self, request: Request, reason: str) -> Failed:
        name = printable(request[0])
        return Failed(f"{name} succeeded on {self._source_name} but failed here: {reason}{_details(request)}")


def _details(request: Request) -> str:
    """Names the key of a write that has failed, and for RESTORE what is wrong with the value."""
    row = row_of(request)
    if row is not None and row.accepts(len(request)):
        keys = list(row.keys(request))
    else:  # most commands that makoredis lacks begin with their key
        keys = request[2:3] if request[0] == b"BLESS" else request[1:2]
    if request[0] == b"RESTORE" and len(request) > 3 and is_intact(request[3]):
        try:
            restore(request[3])
        except BadFormat as error:
            return f"; the key {shown(request[1])}: {error.text}"
    return f"; the key is {shown(keys[0])}" if keys else ""


def _is_definition(request: Request) -> bool:
    return request[0] == b"FUNCTION" or _OF_INDEXES(request[0]) is not None


def _has_dropped_items(batch: list[Request], replies: list[Reply]) -> bool:
    """Returns whether a cuckoo filter has replied -1 for an item, also inside a transaction."""
    for at, reply in enumerate(replies):
        if isinstance(reply, list):
            if batch[at][0] in _CUCKOO_INSERTS and -1 in reply:
                return True
            if batch[at][0] == b"EXEC" and _has_dropped_items(batch[at - len(reply) : at], reply):
                return True
    return False


def _error_in(reply: Reply) -> Error | None:
    """An error, also one inside of what EXEC answers."""
    if isinstance(reply, list):
        return next(filter(None, map(_error_in, reply)), None)
    return reply if isinstance(reply, Error) else None
