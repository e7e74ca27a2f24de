"""The modes of a client, and the parts that it gets at their first use."""

from enum import Enum, IntEnum, auto
from typing import Final

from makoredis.base.errors import ClientError
from makoredis.server.lookup.routes import Route

Queued = list[tuple[Route, list[bytes]]]


class Login(Enum):
    """Says whether a client may run commands as its user."""

    NONE = auto()
    TOLERATED = auto()
    """It has never logged in, and may run commands only while the default user needs no password."""
    DONE = auto()


class ReplyMode(Enum):
    """The state of CLIENT REPLY."""

    ON = auto()
    OFF = auto()
    SKIP = auto()
    """The present command gets no reply."""
    SKIP_NEXT = auto()


class Tool(IntEnum):
    """The exemptions of a client that copies data. Each one includes those before it."""

    NONE = 0
    COPY = 1
    """As a replica in Redis, it is exempt from `maxmemory-clients`."""
    RESTORE = 2
    """It reaches all keys through this node, whatever the port and `redirect` say."""
    OVERCOMMIT = 3
    """Its writes are not refused for `maxmemory`."""


class Multi:
    """The commands that a client has queued since MULTI."""

    def __init__(self) -> None:
        self.queued: Queued = []
        self.has_failed = False
        self.refusal: ClientError | None = None
        """Why the block cannot run. It is queued all the same, because the record of its MAKO ONCE may answer it."""

    def add(self, route: Route, argv: list[bytes], refusal: ClientError | None = None) -> None:
        self.queued.append((route, argv))
        self.refusal = refusal or self.refusal

    def fail(self) -> None:
        self.has_failed = True


class Subscriptions:
    """The names to which a client listens. They change through `Client.subscribe` and `Client.unsubscribe`."""

    def __init__(self) -> None:
        self.channels: dict[bytes, None] = {}
        self.patterns: dict[bytes, None] = {}
        self.shard_channels: dict[bytes, None] = {}
        self.by_kind = [self.channels, self.patterns, self.shard_channels]
        self.hears_after_ts = 0
        """The client gets no messages up to this timestamp: its MULTI block has subscribed behind them."""

    def hear_after(self, ts: int) -> None:
        self.hears_after_ts = ts


NO_SUBSCRIPTIONS: Final = Subscriptions()
NO_MARKS: Final[dict[tuple[int, bytes], int]] = {}
"""Clients share these until they need their own, so they are never changed."""
