"""`open` and `connect`, and the database that they return."""

import inspect
import os
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from itertools import count
from random import Random
from types import EllipsisType, GeneratorType
from typing import TYPE_CHECKING, Any, Final, Literal, Self, TypeVar

from redis import Redis
from redis.connection import parse_url

from makoredis.library.errors import Conflict, DatabaseError, Unavailable, UnknownOutcome
from makoredis.library.snapshot import Snapshot
from makoredis.library.transaction import Changes, Transaction, WriteBatch
from makoredis.library.transport import THREAD_WRITES, CommandTransport
from makoredis.library.views import (
    TABLES,
    TABLES_END,
    Data,
    ReadView,
    Row,
    Span,
    Stored,
    WriteView,
    as_bytes,
    table_prefix,
)

if TYPE_CHECKING:
    from makoredis.library.changes import ChangeFeed

T = TypeVar("T")

DEFAULT_PORT: Final = 6380
CONNECT_SECONDS: Final = 5.0
TIMEOUT_SECONDS: Final = 60.0
BACKOFF_SECONDS_FIRST: Final = 0.001
BACKOFF_SECONDS_MAX: Final = 0.1
"""After a conflict `run` pauses for a random time, whose bound doubles from the first value to this one."""
_NEEDED_UNPATCHED: Final = ("select", "socket", "thread", "threading")
_JITTER: Final = Random()
"""The program's own random sequence is left alone."""


class Table(ReadView, WriteView):
    """An ordered table of a database. Each call is a transaction, and so is each page of a scan. Thread-safe."""

    def __init__(self, transport: CommandTransport, prefix: bytes = b"") -> None:
        super().__init__(prefix)
        self._transport = transport

    @property
    def name(self) -> str:
        """Empty for the default table."""
        return self._prefix[len(TABLES) : -1].decode()

    def insert(self, key: Data, value: Data) -> bool:
        """Sets a key's value unless the key exists. Returns whether it did."""
        return bool(self._transport.call("SETNX", self._stored(key), as_bytes(value, "value"), is_write=True))

    def transaction(self) -> Transaction:
        """Begins a transaction. Its `table` method leads to other tables."""
        self._transport.check_open()
        return Transaction(self._transport, self._prefix)

    def run(self, function: Callable[[Transaction], T], *, attempts: int | None = None) -> T:
        """Calls a function with a transaction and commits it, until there is no conflict. Returns the last result.

        If the function raises after reading something that has changed since, it is retried too: it may have seen a
        state that never existed. A conflict of another transaction is retried only if the call has written nothing.

        Args:
            attempts: after so many, `Conflict` is raised; None: no limit.
        Raises: TypeError for an `async` function or a generator, whose body would not run.
        """
        if inspect.isgeneratorfunction(function):
            raise TypeError("run() needs an ordinary function, not a generator")
        if attempts is not None and attempts < 1:
            raise ValueError("attempts must be at least 1")
        pause_max = BACKOFF_SECONDS_FIRST
        for attempt in count(1):
            self._transport.check_open()
            changes, writes = Changes(self._transport), THREAD_WRITES.count
            try:
                with Transaction(self._transport, self._prefix, changes) as txn:
                    return _finished(_attempt(function, txn, changes), changes)
            except Conflict:
                if attempt == attempts or (THREAD_WRITES.count != writes and not changes.has_conflicted):
                    raise
            time.sleep(_JITTER.uniform(0, pause_max))
            pause_max = min(2 * pause_max, BACKOFF_SECONDS_MAX)
        raise AssertionError("count() has no end")

    def write_batch(self) -> WriteBatch:
        """An empty batch of writes."""
        self._transport.check_open()
        return WriteBatch(self._transport, self._prefix)

    def snapshot(self, start: Data | None = None, end: Data | None = None) -> Snapshot:
        """Copies a range into this process's memory, as of one moment. Without bounds a database copies all tables."""
        return Snapshot(self._transport, self._prefix, self._hull(start, end))

    def _read(self, key: bytes) -> Stored:
        return self._transport.get(key)

    def _rows(self, span: Span, *, reverse: bool, limit: int | None = None) -> Iterator[Row]:
        return self._transport.scan(span, reverse=reverse, limit=limit)

    def _write(self, key: bytes, value: bytes | None, ttl_ms: int = 0) -> None:
        if value is None:
            self._transport.call("DEL", key, is_write=True)
        else:
            self._transport.call("SET", key, value, *(("PX", ttl_ms) if ttl_ms else ()), is_write=True)

    def _clear(self, spans: list[Span]) -> None:
        changes = Changes(self._transport)
        changes.clear(spans)
        changes.commit()


def _attempt(function: Callable[[Transaction], T], txn: Transaction, changes: Changes) -> T:
    try:
        return function(txn)
    except Exception as error:
        is_own = not isinstance(error, Conflict | Unavailable | UnknownOutcome)
        if is_own and txn.is_open and not changes.is_single_read() and txn.has_conflict():
            changes.has_conflicted = True
            raise Conflict("something that the transaction read has changed") from error
        raise


def _finished(result: T, changes: Changes) -> T:
    """Raises: TypeError if the function has only made a coroutine or a generator."""
    if inspect.isgenerator(result) and _is_put_off(result, changes):
        raise TypeError("the function has returned a generator, which would run after the commit; return a list")
    if inspect.iscoroutine(result):
        result.close()
    elif not inspect.isasyncgen(result):
        return result
    raise TypeError("run() cannot await; pass an ordinary function, as in `await asyncio.to_thread(db.run, function)`")


def _is_put_off(generator: "GeneratorType[Any, Any, Any]", changes: Changes) -> bool:
    """Returns whether a generator holds the transaction's work, and not only results that were read before."""
    if inspect.getgeneratorstate(generator) != inspect.GEN_CREATED:
        return False
    if changes.is_unused() and generator.gi_code.co_name != "<genexpr>":
        return True
    return any(isinstance(each, Transaction) for each in inspect.getgeneratorlocals(generator).values())


class Database(Table):
    """A database, in this process or on a server. It is also its own default table. Thread-safe."""

    @property
    def url(self) -> str | None:
        """Where other processes can `connect` to a database of this process; None if it has no port or is remote."""
        return self._transport.url

    def table(self, name: str) -> Table:
        """A named table. It needs no creation, and exists for as long as it has keys."""
        return Table(self._transport, table_prefix(name))

    def tables(self) -> list[str]:
        """The names of the tables that have keys."""
        names, start = [], TABLES
        while rows := self._transport.range(Span(start, TABLES_END), "LIMIT", 1):
            name, colon, _ = rows[0][0][len(TABLES) :].partition(b":")
            start = TABLES + name + (b";" if colon else b"\0")
            if name and colon:
                names.append(name.decode(errors="replace"))
        return sorted(names)

    def redis(self, **options: Any) -> Redis:
        """A redis-py client for the same data, with options for its connections, such as `decode_responses`."""
        return self._transport.client(options)

    def changes(
        self,
        *,
        after: str | bytes | None = None,
        match: Data | None = None,
        consumer: str | None = None,
        snapshot: bool = False,
        node_log_max: int = 1 << 30,
    ) -> "ChangeFeed":
        """An endless iterator over the transactions of all shards, as Redis commands (docs/change-feed.md).

        Args:
            after: the `position` of the last change that was processed. Default: the present.
            match: a glob pattern for keys.
            consumer: a name under which the nodes keep the log while the program is down.
            snapshot: without `after`, deliver the existing keys first.
            node_log_max: the bytes of log that each node keeps for this consumer.

        Raises: PositionLost, Unavailable, DatabaseError, also while iterating; ValueError for a bad argument.
        """
        from makoredis.library.changes import ChangeFeed, subscription  # it loads much of the server

        pattern = None if match is None else as_bytes(match, "match")
        position = after.decode("latin-1") if isinstance(after, bytes) else after
        return ChangeFeed(self._transport, subscription(consumer, pattern, node_log_max), position, snapshot=snapshot)

    def close(self) -> None:
        """Closes the connections. A database of this process writes what is left and releases its directory."""
        self._transport.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()


def connect(*urls: str, timeout: float | None = TIMEOUT_SECONDS, **options: Any) -> Database:
    """Connects to a server, or to any node of a cluster.

    Args:
        urls: `redis://`, `rediss://` or `unix://`, as in redis-py. The others are used when the first node fails.
        timeout: seconds to wait for a reply, and then to repeat a write whose reply was lost.
        options: for redis-py's connections, such as `password` or `ssl_ca_certs`.

    Raises: Unavailable, DatabaseError (a wrong password, for example), ValueError for a bad URL.
    """
    nodes = []
    for url in urls or ("redis://127.0.0.1",):
        node = {"socket_timeout": timeout, "socket_connect_timeout": CONNECT_SECONDS, **options}
        node |= parse_url(url)  # type: ignore[no-untyped-call]
        nodes.append(node if "path" in node else {"port": DEFAULT_PORT, **node})
    transport = CommandTransport(nodes, timeout or TIMEOUT_SECONDS)
    try:
        transport.call("HELLO", 2, is_write=False)  # unlike PING, every user may send it
    except DatabaseError:
        transport.close()
        raise
    return Database(transport)


def open(
    path: str | os.PathLike[str] | EllipsisType | None = ...,
    *,
    config: str | os.PathLike[str] | None = None,
    node: str | None = None,
    port: int | None = None,
    durability: Literal["sync", "interval", "memory"] | None = None,
    parameters: Mapping[str, str | int] | None = None,
) -> Database:
    """Runs a node in a thread of this process, and returns when it has loaded its data.

    Args:
        path: the data directory, created if necessary. Default: the one that `config` names. Without either, the
            database is temporary. None is refused then, so that an unset variable does not discard a program's data.
        config: a YAML configuration file of the server. A node that it lists listens on its ports.
        node: which node of the file to run, if it has several.
        port: also serve Redis clients there; 0: on any free port (`Database.url`).
        durability: in place of the file's; `sync` by default, and `memory` for a temporary database.
        parameters: Redis parameters, as for CONFIG SET.

    Raises: DatabaseError if the directory is in use or damaged, or the configuration is invalid.
    """
    _refuse_green_threads()
    from makoredis.library.engine import Engine, configured, temporary_engine  # `connect` need not load the server

    if path is ... and config is None:
        return Database(temporary_engine(node, port, durability, parameters or {}))
    directory = None if path is ... else path
    options = node, port, durability, dict(parameters or {})
    first, settings = configured(directory, config, *options)
    file = None if config is None else os.path.abspath(config)
    return Database(Engine(first, settings, lambda: configured(first.directory, file, *options)))


def _refuse_green_threads() -> None:
    """Raises: DatabaseError."""
    for name, is_patched in (("gevent.monkey", "is_module_patched"), ("eventlet.patcher", "is_monkey_patched")):
        if name in sys.modules and any(map(getattr(sys.modules[name], is_patched), _NEEDED_UNPATCHED)):
            raise DatabaseError(
                f"open() needs real threads and epoll, which {name.partition('.')[0]}'s monkey patching has replaced; "
                "run makoredis as a server and use connect()"
            )
