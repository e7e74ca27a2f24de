"""SYNC: one copy of all keys as an RDB file, for tools that fetch it as a replica would (`redis-cli --rdb`).

A thread reads the keys through a session of its own at this server, as MIGRATE does, so that it works on any node of
any cluster: SCAN, and DUMP and PEXPIRETIME of each key. It writes them to an unnamed file in the data directory, since
the answer begins with its length, and hands that out piece by piece as the client takes it. Then the connection is
closed. Large values come from this node's replica, if it has one (`large_values`).

Each key is whole, but two keys may be from different moments. Left out: the stream of changes that follows in Redis, so
nothing can be a replica of this server; whoever says that it wants to be one (REPLCONF listening-port) is refused.
"""

import time
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future, wait
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from tempfile import TemporaryFile
from typing import IO, TypeVar

from makoredis.base.ids import ShardId
from makoredis.cluster.shards import Shards
from makoredis.commands.arguments import DATABASE_OUT_OF_RANGE
from makoredis.data.config import DataConfig
from makoredis.data.rdb.file import FileWriter
from makoredis.search.rdb.encode import sections
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.session import Session
from makoredis.server.transfer.client_thread import ClientThread, Connection, Ends, checked
from makoredis.server.transfer.large_values import LargeValue, holder
from makoredis.txn.shard.participant import Participant
from resp.replies import Error, Reply

COPIES_MAX = 2
"""At a time; each has a thread, and a file as large as the keyspace."""
PIECE_BYTES = 1 << 20
UNSENT_BYTES_MAX = 4 << 20
"""What may wait for the client to take it."""
SCAN_COUNT = 256
DUMPS_BYTES = 1 << 20
REPLICA_SECONDS = 3.0
"""How long this node's replica is waited for, before the leader is asked for a large value."""
_LOOK_SECONDS = 0.01
"""How often the thread looks whether the client has taken something."""
_NO_SPACE = "ERR the copy cannot be written in the data directory: {}"

T = TypeVar("T")
Ask = Callable[[list[tuple[bytes, ...]]], list[Reply]]
"""Sends requests, and returns the replies. Others may be served between any two."""


class _NeedsNewerFormat(Exception):
    """A hash with deadlines of fields: only a file that Redis 7.4 reads can hold it."""


class _RolledBack(Exception):
    """A rollback or a change of leader has met a large value that is written in part."""


class FullCopies:
    """What clients have said about the copies that they will ask for."""

    def __init__(self) -> None:
        self.under_way: set[ClientThread] = set()
        self.functions_only: set[int] = set()
        """Sessions that want the function libraries, and no keys."""
        self.replicas: set[int] = set()
        """Sessions of servers that want to be replicas."""

    def forget(self, session: Session) -> None:
        """Its connection is gone."""
        self.functions_only.discard(session.id)
        self.replicas.discard(session.id)


@dataclass(eq=False)
class FullCopy(ClientThread):
    """One copy being made. Its `reply` is an error instead of the file, or None."""

    directory: str
    redis_version: bytes
    functions_only: bool
    shards: Shards
    clients: ClientTable
    calls: deque[Callable[[], None]] = field(default_factory=deque)
    """To be made by the loop."""
    pieces: deque[bytes] = field(default_factory=deque)
    """To be sent, by the loop."""

    def work(self, here: Connection) -> Reply:
        try:
            with TemporaryFile(dir=self.directory) as file:
                self._write(file, here)
                self._hand_out(file)
        except OSError as error:
            return Error(_NO_SPACE.format(error.strerror))
        return None

    # -- reading

    def _write(self, file: IO[bytes], here: Connection) -> None:
        has_field_deadlines, reads_replica = False, True
        while True:
            try:
                self._write_all(file, here, has_field_deadlines=has_field_deadlines, reads_replica=reads_replica)
                return
            except _NeedsNewerFormat:
                assert not has_field_deadlines
                has_field_deadlines = True
            except _RolledBack:
                reads_replica = False
            file.seek(0)
            file.truncate()

    def _write_all(self, file: IO[bytes], here: Connection, *, has_field_deadlines: bool, reads_replica: bool) -> None:
        writer = FileWriter(file, DataConfig(), has_field_deadlines)
        writer.aux(b"redis-ver", self.redis_version)
        for section in () if self.functions_only else sections(_catalog(here)):
            writer.section(section.name, section.version, section.write)
        for source in _libraries(here):
            writer.library(source)
        try:
            databases = () if self.functions_only else database_sizes(here.ask)
            if databases and reads_replica:
                self._catch_up(here)
            for db in databases:
                for keys in self._keys(here, db):
                    large = self._in_loop(partial(self._large_keys, db, keys)) if reads_replica else []
                    done = {key for key in large if self._put_large(writer, here, db, key)}
                    rest = [key for key in keys if key not in done]
                    for key, payload, deadline in dumps(lambda requests: checked(here.ask(requests)), rest):
                        if isinstance(payload, bytes) and isinstance(deadline, int):  # else it is deleted by now
                            writer.put_payload(db, key, payload, max(0, deadline))
        except ValueError:
            raise _NeedsNewerFormat from None
        writer.finish()

    def _keys(self, here: Connection, db: int) -> Iterator[list[bytes]]:
        """All keys of a database, some at a time. This server's SCAN returns none twice (`commands.scan`)."""
        checked(here.ask([(b"CLIENT", b"NO-TOUCH", b"ON"), (b"SELECT", b"%d" % db)]))
        cursor: Reply = b"0"
        while True:
            self._check_client()
            assert isinstance(cursor, bytes)
            (reply,) = checked(here.ask([(b"SCAN", cursor, b"COUNT", b"%d" % SCAN_COUNT)]))
            assert isinstance(reply, list)
            cursor, found = reply
            assert isinstance(found, list)
            yield [key for key in found if isinstance(key, bytes)]
            if cursor == b"0":
                return

    def _catch_up(self, here: Connection) -> None:
        """The replicas here tell which values are large, so they must have what was written before the copy."""
        (own_id,) = checked(here.ask([(b"CLIENT", b"ID")]))
        assert isinstance(own_id, int)

        def is_current() -> bool:
            own, shards = self.clients.by_id.get(own_id), self.shards
            held = [local for local in shards.snapshot.local.values() if shards.holds(ShardId(local.shard))]
            return own is None or all(isinstance(local, Participant) or local.ts >= own.seen_ts for local in held)

        self._wait_for(is_current)

    def _large_keys(self, db: int, keys: list[bytes]) -> list[bytes]:
        return [key for key in keys if holder(self.shards, db, key) is not None]

    def _put_large(self, writer: FileWriter, here: Connection, db: int, key: bytes) -> bool:
        """Writes a key from this node's replica, once that has what the leader has now. False: DUMP has to do it."""
        own_id, _ = checked(here.ask([(b"CLIENT", b"ID"), (b"OBJECT", b"REFCOUNT", key)]))
        assert isinstance(own_id, int)

        def is_current() -> bool:
            local, own = holder(self.shards, db, key), self.clients.by_id.get(own_id)
            return local is not None and own is not None and local.ts >= own.seen_ts

        def freeze() -> LargeValue | None:
            local = holder(self.shards, db, key)
            return LargeValue(self.shards, local, db, key) if local is not None and is_current() else None

        value = self._in_loop(freeze) if self._wait_for(is_current) else None
        if value is None or not self._wait_for(value.is_final):
            return False
        pieces = iter(partial(self._in_loop, partial(_next_piece, value)), b"")
        writer.put_pieces(db, key, value.form, pieces, value.deadline_ms)
        return True

    def _wait_for(self, is_so: Callable[[], bool]) -> bool:
        until = time.monotonic() + REPLICA_SECONDS
        while not (result := self._in_loop(is_so)) and time.monotonic() < until:
            time.sleep(_LOOK_SECONDS)
        return result

    def _in_loop(self, call: Callable[[], T]) -> T:
        """Has the loop make a call, and waits for its result."""
        result: Future[T] = Future()

        def run() -> None:
            try:
                result.set_result(call())
            except Exception as error:  # noqa: BLE001 - the thread raises it
                result.set_exception(error)

        self.calls.append(run)
        self.wake_loop()
        while not wait([result], _LOOK_SECONDS).done:
            self._check_client()
        return result.result()

    # -- sending

    def _hand_out(self, file: IO[bytes]) -> None:
        length = file.tell()
        file.seek(0)
        self._send(b"$%d\r\n" % length)
        while piece := file.read(PIECE_BYTES):
            while len(self.pieces) * PIECE_BYTES + self.session.output_bytes() > UNSENT_BYTES_MAX:
                self._check_client()
                time.sleep(_LOOK_SECONDS)
            self._send(piece)

    def _send(self, piece: bytes) -> None:
        self.pieces.append(piece)
        self.wake_loop()

    def _check_client(self) -> None:
        """Raises: Ends when it is gone."""
        if self.session.closed_reason is not None:
            raise Ends(None)

    # -- on the loop

    def pass_on(self, *, is_done: bool) -> None:
        """Sends what has come.

        At the end the connection is closed, since what would follow in Redis does not.
        """
        session = self.session
        for _ in range(len(self.calls)):
            self.calls.popleft()()
        if session.closed_reason is not None:
            return
        while self.pieces:
            session.out.append(self.pieces.popleft())
        if is_done:
            session.close_after_reply = True
            if self.reply is not None:
                session.send_reply(self.reply)
        session.want_flush()


def _next_piece(value: LargeValue) -> bytes:
    """Empty at the end. Raises: _RolledBack."""
    if not value.is_valid():
        raise _RolledBack
    return next(value.pieces, b"")


def dumps(ask: Ask, keys: list[bytes]) -> Iterator[tuple[bytes, Reply, Reply]]:
    """What DUMP and PEXPIRETIME answer for each key, as of one moment: no value may get another one's deadline.

    Sizes are not known in advance, so batches double while the values of the last one would fit into `DUMPS_BYTES`.
    """
    done, count = 0, 1
    while done < len(keys):
        batch, largest = keys[done : done + count], 1
        for found in _dumps(ask, batch):
            largest = max(largest, len(found[1]) if isinstance(found[1], bytes) else 0)
            yield found
        done, count = done + count, max(1, min(2 * count, DUMPS_BYTES // largest))


def _dumps(ask: Ask, keys: list[bytes]) -> Iterator[tuple[bytes, Reply, Reply]]:
    words = (b"PEXPIRETIME", b"DUMP", b"PEXPIRETIME")
    replies = ask([(word, key) for key in keys for word in words])
    for key, before, payload, deadline in zip(keys, replies[::3], replies[1::3], replies[2::3]):
        if before != deadline:
            both = ask([(b"MULTI",), (b"DUMP", key), (b"PEXPIRETIME", key), (b"EXEC",)])[-1]
            payload, deadline = both if isinstance(both, list) else (both, 0)
        yield key, payload, deadline


def _libraries(here: Connection) -> Iterator[bytes]:
    (rows,) = checked(here.ask([(b"FUNCTION", b"LIST", b"WITHCODE")]))
    assert isinstance(rows, list)
    for row in rows:
        assert isinstance(row, list)
        source = dict(zip(row[::2], row[1::2]))[b"library_code"]
        assert isinstance(source, bytes)
        yield source


def _catalog(here: Connection) -> dict[bytes, bytes]:
    """As `Keyspace.catalog`: indexes and dictionaries of search."""
    (words,) = checked(here.ask([(b"MAKO", b"DEFINITIONS")]))
    assert isinstance(words, list)
    return dict(zip(words[::2], words[1::2]))


def database_sizes(ask: Ask) -> dict[int, int]:
    """Keys by database number, of the databases that have any. Database 0 is selected afterwards.

    The leaders count them. INFO would tell of one node's replicas, which may lag, or be log witnesses.

    Raises: Ends with an error reply.
    """
    sizes: dict[int, int] = {}
    for number in count():
        replies = ask([(b"SELECT", b"%d" % number), (b"DBSIZE",), (b"SELECT", b"0")])
        if replies[0] == Error(DATABASE_OUT_OF_RANGE.text):
            break
        size = checked(replies)[1]
        assert isinstance(size, int)
        if size:
            sizes[number] = size
    return sizes
