"""A node's part in a standby cluster (docs/adr/0140). The copying is a client's (`makoredis.copying.standby`).

The cluster is a standby while its shared settings have a `Mark`. Only sessions that show the mark's token may write, so
a new mark fences the previous writer. The position is a key, which that writer sets in each of its transactions.
"""

import socket
from collections.abc import Callable
from contextlib import suppress

from makoredis.base.errors import ClientError, Unreadable
from makoredis.base.record import Wire, field, wire_decoder, wire_encode
from makoredis.cluster.node import Node
from makoredis.server.net.reactor import Reactor
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.session import Session
from makoredis.server.sessions.wait import Wait
from makoredis.server.settings.model import Entries
from makoredis.server.state.conditions import Conditions
from makoredis.server.state.standby import STANDBY
from makoredis.server.state.takeovers import STANDBY_COPY, TAKEOVERS, Takeover, records_in
from makoredis.server.transfer.standby_position import POSITION_KEY, ts_of
from resp.decode import ReplyParser
from resp.encode import encode_command
from resp.replies import Map, Reply

POLL_SECONDS = 0.5
LAG_MS_MAX = 30_000
"""A standby that is further behind is degraded, and shows the link to its source as down."""
FENCED = "ERR this cluster was promoted, or another process follows its source"
UNKNOWN = -1
"""A mark that was stored below feature level 10 has this in place of its number of recoveries."""
REDIS_HISTORY = "redis"
"""The mark of `makoctl go-back` has this history, and the Redis as its source. Nothing follows that source."""
_READ_BYTES = 1 << 16


class Mark(Wire):
    """Fields are a file format."""

    token: bytes
    source: str
    """Its address."""
    history: str
    """Of the source (`archives.Description`)."""
    consumer: str
    """The name under which the source keeps its log."""
    database: int
    """Of `POSITION_KEY`."""
    is_copying: bool
    is_switching: bool = False
    """Whether it is the source of a switchover that has not given it a position yet."""
    user_differences: str = ""
    """From the source's users, when `follow` last compared them."""
    recoveries: int = UNKNOWN
    """The standby had been recovered this often when its copy began. A later recovery may have lost writes."""
    successor: str = ""
    """This identifies the Redis of `makoctl go-back`, once that has every write and may take more."""


class Role(Wire):
    """The reply to MAKO STANDBY GET."""

    mark: Mark | None
    ids: list[str]
    """This is the cluster's lineage, with its present id first."""
    databases: int
    level: int = 0
    node: int = 0
    members: list[int] = field(default_factory=list)
    recoveries: int = UNKNOWN


decode_mark: Callable[[bytes], Mark] = wire_decoder(Mark)


def is_recovered(mark: Mark, recoveries: int) -> bool:
    """Returns whether a standby may lack writes before its position, which therefore does not count."""
    return UNKNOWN != mark.recoveries < recoveries and not mark.is_switching


def copy_record(mark: Mark) -> Takeover:
    """Returns the record of a standby's copy that is under way, or else has lost data."""
    has_failed = not mark.is_copying
    return Takeover(
        b"", mark.source, mark.history, b"", None, has_failed=has_failed, kind=STANDBY_COPY, hides_keys=True
    )


def with_copy_record(logged: Entries, before: list[Takeover]) -> Entries:
    """Adds the record of a standby's unfinished copy to logged settings, as a full backup does.

    A loss is not in the log. It is among the records from `before`, and counts until the next copy.
    """
    own = []
    if encoded := b"".join(logged.get(STANDBY) or ()):
        lost = [each for each in before if each.kind == STANDBY_COPY and each.has_failed]
        own = [copy_record(mark)] if (mark := decode_mark(encoded)).is_copying else lost
    return logged | {TAKEOVERS: [wire_encode(own + records_in(logged))]} if own else logged


def consumer_of(history: str) -> str:
    """Returns the name under which a source keeps its log for the cluster with this history, or this id."""
    return f"standby-{history.rpartition('/')[2][:8]}"


class Standby:
    """Of one node."""

    def __init__(self, node: Node, conditions: Conditions, clients: ClientTable, reactor: Reactor) -> None:
        self.mark: Mark | None = None
        self._node = node
        self._conditions = conditions
        self._clients = clients
        self._reactor = reactor
        self._poll_due = 0.0
        self._polled: Reply = None
        self._seen: tuple[object, float] = (None, node.now())
        """The last position that was read, and the monotonic time since which it is unchanged."""
        self._poll: tuple[socket.socket, ReplyParser] | None = None
        """A read of the position that is under way."""

    def configure(self, encoded: bytes) -> None:
        """Takes the mark from the shared settings; empty if there is none. `Conditions.refresh` has to follow."""
        mark, role = decode_mark(encoded) if encoded else None, self._conditions.standby
        role.token, is_new = b"" if mark is None else mark.token, self.mark is None
        if mark is not None and is_new:
            for session in list(filter(_may_write_later, self._clients.by_id.values())):
                self._clients.close_now(session, "this cluster has become a standby")
        if mark != self.mark:
            self._end_poll()  # its reply would tell of the earlier mark
        self.mark, role.copy = mark, None
        if mark is not None and (mark.is_copying or (mark.recoveries != UNKNOWN and not mark.is_switching)):
            role.copy = copy_record(mark)
            role.recoveries_max = -1 if mark.is_copying else mark.recoveries
        if mark is None or not self._expects_position():
            role.lacks_position = False
        elif is_new or not self._node.is_replicated:  # a starting node hides the keys until it has seen a position
            role.lacks_position = self._local_position(mark) is None
        self._conditions.config.data.is_standby = mark is not None

    def _expects_position(self) -> bool:
        return self.mark is not None and not self.mark.is_copying and self._conditions.standby.copy is not None

    def checked_mark(self, token: bytes) -> Mark:
        """Raises: ClientError unless the mark has this token."""
        if self.mark is None or self.mark.token != token:
            raise ClientError(FENCED)
        return self.mark

    def recoveries(self) -> int:
        """Returns how often the cluster has gone on without a majority."""
        return self._conditions.recoveries()

    def problem(self) -> str:
        """Returns why a standby is degraded, or nothing. `Conditions.copies` has an unfinished copy."""
        if self.mark is None or self._conditions.standby_copy() is not None:
            return ""
        facts, source = self.info(), self.mark.source
        if self.mark.successor:
            return f"writes are refused, because the Redis at {source} has taken over"
        if self.mark.history == REDIS_HISTORY:
            remedy = "if `makoctl go-back` has stopped, repeat it, or cancel it with `makoctl promote-standby`"
            return f"writes are refused, because the way back to {source} is not finished; {remedy}"
        if self.mark.is_switching:
            return f"writes are refused, because the switchover to {source} is not finished"
        if not facts["standby_complete_ms"]:
            return f"this standby has no complete copy of {source}"
        behind = f"this standby is {facts['standby_lag_ms'] // 1000:,} s behind {source}; see `makoredis follow`"
        return behind if facts["standby_lag_ms"] > LAG_MS_MAX else ""

    def successor(self) -> tuple[str, int] | None:
        """Returns the address of the Redis that has taken over, which is the master for Sentinel clients."""
        return self.link()[:2] if self.mark is not None and self.mark.successor else None

    def link(self) -> tuple[str, int, bool]:
        """Returns the host and port of a standby's source, and whether its changes arrive."""
        assert self.mark is not None
        host, _, port = self.mark.source.rpartition(":")
        is_up = self._conditions.standby_copy() is None and not self.problem()
        return host.strip("[]"), int(port) if port.isdecimal() else 0, is_up

    def info(self) -> dict[str, int]:
        """Fields of INFO. Without a complete copy, the lag counts from 1970."""
        if self.mark is None:
            return {"standby": 0, "standby_complete_ms": 0, "standby_lag_ms": 0}
        ts, lag_ms = self._progress(self.mark)
        return {"standby": 1, "standby_complete_ms": ts // 1000, "standby_lag_ms": lag_ms}

    def status(self) -> Reply:
        """For MAKO STATUS."""
        if self.mark is None:
            return None
        ts, lag_ms = self._progress(self.mark)
        stored = self._position(self.mark)  # the token and the source's addresses follow the first word
        return Map(
            [
                (b"source", self.mark.source.encode()),
                (b"source_history", self.mark.history.encode()),
                (b"is_copying", int(self.mark.is_copying)),
                (b"is_switching", int(self.mark.is_switching)),
                (b"has_successor", int(bool(self.mark.successor))),
                (b"user_differences", self.mark.user_differences.encode() or None),
                (b"complete_ts", ts or None),
                (b"lag_ms", lag_ms if ts else None),
                (b"position", stored.partition(b" ")[0] if isinstance(stored, bytes) else None),
            ]
        )

    def _progress(self, mark: Mark) -> tuple[int, int]:
        """Returns the position's timestamp and the lag. While timestamps are ahead, only a standstill shows a lag."""
        position, now = self._position(mark), self._node.now()
        if position != self._seen[0]:
            self._seen = position, now
        ts = ts_of(position)
        return ts, max(self._node.shards.wall_us // 1000 - ts // 1000, int(1000 * (now - self._seen[1])))

    def _position(self, mark: Mark) -> object:
        if mark.is_switching or self._conditions.standby_copy() is not None:
            return None
        return self._local_position(mark) if self._holds_position() else self._polled

    def _holds_position(self) -> bool:
        return self._node.shards.holds(self._node.shards.slots.shard_of(POSITION_KEY))

    def _local_position(self, mark: Mark) -> object:
        shards = self._node.shards
        if not self._holds_position():
            return None
        databases = shards.snapshot.local[shards.slots.shard_of(POSITION_KEY)].space.databases
        with suppress(IndexError, Unreadable):
            return databases[mark.database].get(POSITION_KEY)
        return None

    def tick(self) -> None:
        """A node without the position reads it as a client does, because its own replica may only be behind."""
        if self._poll is not None:
            self._take_reply(*self._poll)
        if self.mark is None or self._poll is not None or self._node.now() < self._poll_due:
            return
        self._poll_due = self._node.now() + POLL_SECONDS
        self._progress(self.mark)
        if self._local_position(self.mark) is not None:
            self._conditions.standby.lacks_position = False
        elif self._expects_position() or not self._holds_position():
            with suppress(OSError):  # no descriptor is free
                own, other = socket.socketpair()
                own.sendall(encode_command((b"GET", POSITION_KEY)))
                own.setblocking(False)
                self._poll = own, ReplyParser()
                database = min(self.mark.database, self._conditions.config.databases - 1)
                self._reactor.adopt(other, database, ignores_maxmemory=True)  # as a tool, from which no key is hidden

    def _take_reply(self, sock: socket.socket, parser: ReplyParser) -> None:
        try:
            data = sock.recv(_READ_BYTES)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        replies = parser.parse(data)
        if replies and (replies[0] is None or isinstance(replies[0], bytes)):
            self._polled = replies[0]
            self._conditions.standby.lacks_position = replies[0] is None and self._expects_position()
        if replies or not data:
            self._end_poll()

    def _end_poll(self) -> None:
        if self._poll is not None:
            self._poll[0].close()
            self._poll = None


def _may_write_later(session: Session) -> bool:
    """A blocked client would pop what the source pushes."""
    return session.wait.reason is Wait.KEYS or (session.wait.has_request() and session.request.is_write)
