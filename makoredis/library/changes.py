"""`Database.changes`: the change feed (`copying.feed`), over connections that are made as the library's others are."""

import logging
import socket
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Self

import redis

from makoredis.base.record import record
from makoredis.client.wire import Address, Failed, Refused
from makoredis.copying.archive.archive import Stopped
from makoredis.copying.feed.feed import Change, Feed, Lost, Subscription, Unreachable, consumer_name
from makoredis.library.errors import DatabaseError, PositionLost, Unavailable
from makoredis.library.transport import CommandTransport

PATIENCE_SECONDS = 60.0
"""For how long no node may respond, unless `connect` had a timeout."""
_LOG = logging.getLogger("makoredis")


@record
class _Node(Address):
    """Without a port, the options lead to a Unix socket or to the node of this process."""

    options: Any = None

    def connect(self, timeout_seconds: float) -> socket.socket:
        options = {**self.options, "protocol": 2, "socket_timeout": timeout_seconds}
        if self.port:
            if "path" in options or "engine" in options:
                options = {name: options[name] for name in ("username", "password", "protocol") if name in options}
            options |= {"host": self.host, "port": self.port, "socket_connect_timeout": timeout_seconds}
        connection: Any = redis.ConnectionPool(**options).make_connection()
        try:
            connection.connect()
        except redis.AuthenticationError as error:
            raise Refused(f"WRONGPASS {error}") from None
        except redis.RedisError as error:
            raise OSError(str(error)) from None
        sock: socket.socket = connection._sock
        connection._sock = None  # or redis-py would shut it down
        sock.settimeout(timeout_seconds)
        return sock


def subscription(consumer: str | None, match: bytes | None, log_bytes: int) -> Subscription:
    """Raises: ValueError."""
    if not 0 < log_bytes < 1 << 60:
        raise ValueError("node_log_max must be a positive number of bytes")
    name = None if consumer is None else consumer_name(consumer)
    return Subscription(name, () if match is None else (match,), int(log_bytes))


class ChangeFeed:
    """An iterator of changes, each with `position`, `time` and `commands`. It can go on after `Unavailable`."""

    def __init__(self, transport: CommandTransport, wanted: Subscription, after: str | None, *, snapshot: bool) -> None:
        options: Any = transport.reachable_node()
        is_tls = options.get("connection_class") is redis.SSLConnection
        tls: Any = is_tls or None  # it only chooses among the members' addresses
        node = _Node(options.get("host", "localhost"), options.get("port", 0), "default", "", tls, options=options)
        self._transport = transport
        self._feed = Feed(node, wanted, options.get("socket_timeout") or PATIENCE_SECONDS, _report)
        self._ready: deque[Change] = deque()
        self._failure: DatabaseError | None = None
        with self._errors():
            self._feed.start(after)
        self._snapshot = self._feed.snapshot_changes() if snapshot and after is None else None
        self.position = None if self._snapshot else after or self._feed.position
        """Of the last change that was returned, or else of the start. None until a snapshot is complete."""

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Change:
        if self._failure is not None:
            raise self._failure
        try:
            with self._errors():
                change = self._next()
        except Stopped:
            self._feed.close()
            raise StopIteration from None
        self.position = change.position
        return change

    def _next(self) -> Change:
        self._feed.renew()
        if self._snapshot is not None:
            change = next(self._snapshot, None)
            if change is None:
                raise DatabaseError("the snapshot was interrupted; call changes() again")
            if change.position is not None:
                self._snapshot = None
            return change
        while not self._ready:
            self._transport.check_open()
            self._ready += self._feed.poll()
        return self._ready.popleft()

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except Unreachable as error:
            raise Unavailable(str(error)) from None
        except (Failed, Refused, OSError) as error:
            self._feed.close()
            self._failure = (PositionLost if isinstance(error, Lost) else DatabaseError)(str(error))
            raise self._failure from None
        except KeyboardInterrupt:  # the round may have taken some entries, and would take them again
            self._failure = DatabaseError("the feed was interrupted; call changes() again with its position")
            raise

    def close(self) -> None:
        """Ends the iteration, also from another thread. The nodes keep the log as they do after a crash."""
        self._feed.stop.set()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()
        self._feed.close()

    def __del__(self) -> None:
        if hasattr(self, "_feed"):
            self._feed.close()


def _report(level: str, text: str) -> None:
    _LOG.log(logging.WARNING if level == "warning" else logging.INFO, "change feed: %s", text)
