"""Sends commands to a node over redis-py's connections, and turns failures into the library's errors.

A command is sent again only if that is safe: it only reads, it certainly has not run, or it is a write under MAKO ONCE
(`once`). Where a server refuses MAKO ONCE, the write goes by itself, and is not repeated if its reply is lost.
"""

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from threading import Lock, local
from typing import Any, Final

import redis
from redis import exceptions

from makoredis.base.uptime import monotonic
from makoredis.library.errors import DatabaseError, Unavailable, UnknownOutcome
from makoredis.library.once import OnceWrite, Refused, Word
from makoredis.library.views import Other, Row, Span, Stored

Options = Mapping[str, Any]
"""The arguments of a redis-py connection pool."""
Exchange = Callable[[Any], Any]
"""Sends something on a connection, and returns the reply."""

PAGE_ROWS_FIRST: Final = 32
PAGE_ROWS_MAX: Final = 1024
PAGE_BYTES: Final = 1024 * 1024
"""The pages of a scan grow until they have about this size, or `PAGE_ROWS_MAX` rows."""
REDIRECTIONS_MAX: Final = 8
RETRY_PAUSE_SECONDS: Final = 0.05
RECORD_SECONDS_MIN: Final = 3600
"""The lifetime of a write's record. Retries end after half of it."""
PLAIN_SECONDS: Final = 10.0
"""After a server has refused MAKO ONCE and taken the write without it, it is not tried for this long."""
_CONNECTIONS_MAX: Final = 1 << 30
"""In place of redis-py's limit: each thread needs at most one."""
_OF_UNIX_SOCKETS: Final = ("path", "connection_class", "engine")


class _NotRun(Exception):
    """A node has failed in a way that allows sending the command to another."""


class _ThreadWrites(local):
    """Counts the calls of the present thread, to any database, that may have changed something."""

    count = 0


THREAD_WRITES: Final = _ThreadWrites()


class CommandTransport:
    """Connections to one node, or to several nodes of a cluster. Thread-safe."""

    def __init__(self, nodes: Sequence[Options], retry_seconds: float = 0.0) -> None:
        """
        Args:
            retry_seconds: for how long a write is repeated after its reply was lost; 0: never.
        """
        self.url: str | None = None
        self._nodes = nodes
        self._current = 0
        """The node that is tried first."""
        self._retry_seconds = retry_seconds
        self._plain_until = 0.0
        self._takes_once = False
        """Whether the last write under MAKO ONCE was accepted."""
        self._pools: dict[object, redis.ConnectionPool] = {}
        self._lock = Lock()
        self._is_closed = False

    def get(self, key: bytes) -> Stored:
        try:
            value: bytes | None = self.call("GET", key, is_write=False)
        except DatabaseError as error:
            if _code(error) == "WRONGTYPE":
                return Other.TYPE
            raise
        return value

    def range(self, span: Span, *options: Word) -> list[Row]:
        """The rows of a span, as of one moment."""
        words = self.call("MAKO", "RANGE", span.start, span.end or b"", "LITERAL", *options, is_write=False)
        return list(zip(words[::2], words[1::2])) if "WITHVALUES" in options else [(key, None) for key in words]

    def scan(self, span: Span, *, reverse: bool, limit: int | None = None) -> Iterator[Row]:
        """The rows of a span, page by page. A caller that will stop after few rows gets them in the first page."""
        count = limit if limit and limit <= 4 * PAGE_ROWS_FIRST else PAGE_ROWS_FIRST
        while not span.is_empty():
            rows = self.range(span, "WITHVALUES", "LIMIT", count, *["REV"] * reverse)
            yield from rows
            if len(rows) < count:
                return
            span = span.beyond(rows[-1][0], reverse=reverse)
            size = sum(len(key) + len(value or b"") for key, value in rows)
            count = max(1, min(4 * count, PAGE_ROWS_MAX, count * PAGE_BYTES // (size + 1)))

    def call(self, *words: Word, is_write: bool) -> Any:
        """A command's reply. Raises: DatabaseError, Unavailable, UnknownOutcome."""
        if not is_write:
            return self._call_any(partial(_ask, words), is_write=False)
        try:
            reply = self._write(words)
        except UnknownOutcome:
            THREAD_WRITES.count += 1
            raise
        THREAD_WRITES.count += reply != 0  # DEL, SETNX and a commit return 0 if they have changed nothing
        return reply

    def _write(self, words: Sequence[Word]) -> Any:
        if not self._retry_seconds or monotonic() < self._plain_until:
            return self._call_any(partial(_ask, words), is_write=True)
        try:
            return self._write_once(words)
        except Refused:
            self._takes_once = False
        reply = self._call_any(partial(_ask, words), is_write=True)
        self._plain_until = monotonic() + PLAIN_SECONDS
        return reply

    def _write_once(self, words: Sequence[Word]) -> Any:
        """Raises: Refused if nothing has run, and what `call` raises."""
        write = OnceWrite(words, max(RECORD_SECONDS_MIN, int(20 * self._retry_seconds)))
        last_retry_at = monotonic() + write.seconds / 2
        try:
            reply = self._call_any(partial(write.ask, is_pipelined=self._takes_once), is_write=True)
        except UnknownOutcome as lost:
            reply = self._repeat(write, lost, min(monotonic() + self._retry_seconds, last_retry_at))
        else:  # no other copy can arrive, so the record has no use
            self._takes_once = True
            with suppress(DatabaseError):
                self._call_any(partial(_ask, ("DEL", write.key)), is_write=True)
        if isinstance(reply, Exception):
            raise _translated(reply) from reply
        return reply

    def _repeat(self, write: OnceWrite, lost: UnknownOutcome, deadline: float) -> Any:
        """Raises: `lost`. No error of a later attempt says what became of the first."""
        while monotonic() < deadline:
            try:
                return self._call_any(partial(write.ask, is_pipelined=False), is_write=True)
            except Unavailable, UnknownOutcome:
                time.sleep(RETRY_PAUSE_SECONDS)
            except Refused, DatabaseError:
                break
        raise lost

    def _call_any(self, exchange: Exchange, *, is_write: bool) -> Any:
        """Tries the nodes in turn, for as long as nothing can have run."""
        first = self._current
        order = [(first + step) % len(self._nodes) for step in range(len(self._nodes))]
        for attempt, node in enumerate(order):
            try:
                reply = self._call_node(node, exchange, is_write=is_write)
            except _NotRun as error:
                failure = error
                if attempt == 0 and not isinstance(error.__cause__, exceptions.ClusterDownError):
                    order.append(first)  # it may have restarted
            except UnknownOutcome:
                self._current = (node + 1) % len(self._nodes)  # it may hang, or be cut off
                raise
            else:
                self._current = node
                return reply
        raise Unavailable(str(failure)) from failure.__cause__

    def _call_node(self, node: int, exchange: Exchange, *, is_write: bool) -> Any:
        address: dict[str, Any] = {}
        for _ in range(REDIRECTIONS_MAX):
            pool = self._pool("library", node, {"protocol": 2, "decode_responses": False, **address})
            try:
                return _exchange(pool, exchange, is_write=is_write)
            except exceptions.MovedError as moved:
                address = {"host": moved.host, "port": moved.port}
            except exceptions.ClusterDownError as error:
                raise _NotRun(str(error)) from error
            except (exceptions.AuthenticationError, exceptions.ResponseError) as error:
                raise _translated(error) from error
        raise _NotRun("the nodes do not agree on the key's leader")

    def _pool(self, user: str, node: int, options: Options) -> redis.ConnectionPool:
        name = (user, node, repr(options))
        with self._lock:
            self.check_open()
            if name not in self._pools:
                arguments = {"max_connections": _CONNECTIONS_MAX, **self._nodes[node], **options}
                if "host" in options and "path" in arguments:  # a redirection leads from a Unix socket to a port
                    arguments = {key: value for key, value in arguments.items() if key not in _OF_UNIX_SOCKETS}
                self._pools[name] = redis.ConnectionPool(**arguments)
            return self._pools[name]

    def client(self, options: Options) -> redis.Redis:
        """A client with other connections than the library's own, so that its SELECT or MULTI affects nothing here."""
        return redis.Redis(connection_pool=self._pool("program", self._current, options))

    def reachable_node(self) -> Options:
        """How to connect to a node that has just responded. Raises: DatabaseError."""
        self.call("HELLO", 2, is_write=False)
        return self._nodes[self._current]

    def check_open(self) -> None:
        """Raises: DatabaseError."""
        if self._is_closed:
            raise DatabaseError("the database is closed")

    def close(self) -> None:
        with self._lock:
            self._is_closed = True
            pools, self._pools = self._pools, {}
        for pool in pools.values():
            pool.disconnect(inuse_connections=False)


def _ask(words: Sequence[Word], connection: Any) -> Any:
    connection.send_command(*words)
    return connection.read_response()


def _exchange(pool: redis.ConnectionPool, exchange: Exchange, *, is_write: bool) -> Any:
    """Raises: _NotRun, UnknownOutcome, and redis-py's errors for error replies."""
    connection: Any = None
    try:
        connection = pool.get_connection()  # it replaces a connection that the server has closed
        return exchange(connection)
    except exceptions.AuthenticationError:
        raise
    except (exceptions.ConnectionError, exceptions.TimeoutError, exceptions.InvalidResponse, OSError) as error:
        if is_write and connection is not None and not isinstance(error, exceptions.BusyLoadingError):
            raise UnknownOutcome(f"the write may or may not have taken effect: {error}") from error
        raise _NotRun(str(error)) from error
    except BaseException as error:
        if connection is not None and not isinstance(error, exceptions.ResponseError | Refused):
            connection.disconnect()  # after Ctrl-C the next command would get this one's reply
        raise
    finally:
        if connection is not None:
            pool.release(connection)


def _code(error: Exception) -> str:
    """Returns an error's first word. redis-py leaves the code there if it has no class for it."""
    return str(error).partition(" ")[0]


def _translated(error: Exception) -> DatabaseError:
    text = str(error)
    if _code(error) == "UNKNOWN":
        return UnknownOutcome(text.removeprefix("UNKNOWN "))
    is_retryable = isinstance(error, exceptions.TryAgainError) or _code(error) in ("BUSY", "NOREPLICAS")
    return Unavailable(text) if is_retryable else DatabaseError(text)
