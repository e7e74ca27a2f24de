"""Sends commands to a node over redis-py's connections, and turns failures into the library's errors.

A command is sent again only if that is safe: it only reads, or it certainly has not run. A write whose reply is lost is
never repeated, because the next connection would be a new session that the server cannot deduplicate.
"""

from collections.abc import Iterator, Mapping, Sequence
from threading import Lock
from typing import Any, Final

import redis
from redis import exceptions

from makoredis.library.errors import DatabaseError, Unavailable, UnknownOutcome
from makoredis.library.views import Other, Row, Span, Stored

Word = bytes | str | int
Options = Mapping[str, Any]
"""The arguments of a redis-py connection pool."""

PAGE_ROWS_FIRST: Final = 32
PAGE_ROWS_MAX: Final = 1024
PAGE_BYTES: Final = 1024 * 1024
"""The pages of a scan grow until they have about this size, or `PAGE_ROWS_MAX` rows."""
REDIRECTIONS_MAX: Final = 8
_CONNECTIONS_MAX: Final = 1 << 30
"""In place of redis-py's limit: each thread needs at most one."""


class _NotRun(Exception):
    """A node has failed in a way that allows sending the command to another."""


class CommandTransport:
    """Connections to one node, or to several nodes of a cluster. Thread-safe."""

    def __init__(self, nodes: Sequence[Options]) -> None:
        self.url: str | None = None
        self._nodes = nodes
        self._current = 0
        """The node that is tried first."""
        self._pools: dict[object, redis.ConnectionPool] = {}
        self._lock = Lock()
        self._is_closed = False

    def get(self, key: bytes) -> Stored:
        try:
            value: bytes | None = self.call("GET", key, is_write=False)
        except DatabaseError as error:
            if str(error).startswith("WRONGTYPE"):
                return Other.TYPE
            raise
        return value

    def range(self, span: Span, *options: Word) -> list[Row]:
        """The rows of a span, as of one moment."""
        words = self.call("MAKO", "RANGE", span.start, span.end or b"", "LITERAL", *options, is_write=False)
        return list(zip(words[::2], words[1::2])) if "WITHVALUES" in options else [(key, None) for key in words]

    def scan(self, span: Span, *, reverse: bool) -> Iterator[Row]:
        """The rows of a span, page by page."""
        count = PAGE_ROWS_FIRST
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
        first = self._current
        order = [(first + step) % len(self._nodes) for step in range(len(self._nodes))]
        for attempt, node in enumerate(order):
            try:
                reply = self._call_node(node, words, is_write=is_write)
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

    def _call_node(self, node: int, words: Sequence[Word], *, is_write: bool) -> Any:
        address: dict[str, Any] = {}
        for _ in range(REDIRECTIONS_MAX):
            pool = self._pool("library", node, {"protocol": 2, "decode_responses": False, **address})
            try:
                return _exchange(pool, words, is_write=is_write)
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
                self._pools[name] = redis.ConnectionPool(**arguments)
            return self._pools[name]

    def client(self, options: Options) -> redis.Redis:
        """A client with other connections than the library's own, so that its SELECT or MULTI affects nothing here."""
        return redis.Redis(connection_pool=self._pool("program", self._current, options))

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


def _exchange(pool: redis.ConnectionPool, words: Sequence[Word], *, is_write: bool) -> Any:
    """Raises: _NotRun, UnknownOutcome, and redis-py's errors for error replies."""
    connection: Any = None
    try:
        connection = pool.get_connection()  # it replaces a connection that the server has closed
        connection.send_command(*words)
        return connection.read_response()
    except exceptions.AuthenticationError:
        raise
    except (exceptions.ConnectionError, exceptions.TimeoutError, exceptions.InvalidResponse, OSError) as error:
        if is_write and connection is not None and not isinstance(error, exceptions.BusyLoadingError):
            raise UnknownOutcome(f"the write may or may not have taken effect: {error}") from error
        raise _NotRun(str(error)) from error
    except BaseException as error:
        if connection is not None and not isinstance(error, exceptions.ResponseError):
            connection.disconnect()  # after Ctrl-C the next command would get this one's reply
        raise
    finally:
        if connection is not None:
            pool.release(connection)


def _translated(error: Exception) -> DatabaseError:
    text = str(error)
    if text.startswith("UNKNOWN "):
        return UnknownOutcome(text.removeprefix("UNKNOWN "))
    is_retryable = isinstance(error, exceptions.TryAgainError) or text.startswith("BUSY ")
    return Unavailable(text) if is_retryable else DatabaseError(text)
