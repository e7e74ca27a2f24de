"""One client connection: its state, and its replies in order.

A session has one request in flight, and gets its replies when they are final, so they are in order. What the socket
does not take stays in `unsent` until it is writable again, bounded by the output buffer limits of the client's class.
"""

import socket
from collections import deque
from collections.abc import Sequence
from enum import Enum, auto
from itertools import islice
from typing import Any, Final

from makoredis.base.tls import TlsSocket
from makoredis.server.lookup.routes import Route
from makoredis.server.sessions.caching import Tracking
from makoredis.server.users.user import User
from resp.encode import encode
from resp.parser import RequestLimits, RequestParser

SEND_CHUNKS_MAX: Final = 64
"""Replies handed to one `sendmsg`."""
SEND_BYTES_MAX: Final = 4 * 1024 * 1024
"""Handed to one `send`, so that one client with a huge reply doesn't keep the turn."""
REMOTE_BYTES_AT_FIRST: Final = 128 * 1024
"""What an answer from another node is taken for as long as none has come."""


INTERNAL = "internal"
"""The address of a session of the server's own."""


class Wait(Enum):
    """What keeps a session from running its next command."""

    REPLY = auto()
    """A request is in flight."""
    KEYS = auto()
    """A blocking command has found nothing."""
    REPLICAS = auto()
    """WAIT or WAITAOF."""
    PAUSE = auto()
    BARRIER = auto()
    """A subscription begins behind a read barrier (`feed`)."""
    DEFINITIONS = auto()
    """A restarted node does not have the functions and indexes yet (`recovery`)."""
    SETTINGS = auto()
    """The metadata leader has to confirm the users and parameters (`settings.admission`)."""
    LONG_VALUE = auto()
    """A value is sent to the followers first (`long_requests`)."""
    SAVE = auto()
    MIGRATE = auto()
    FULL_COPY = auto()


_ENDS_WITH_INPUT: Final = (Wait.KEYS, Wait.REPLICAS, Wait.PAUSE, Wait.FULL_COPY)
"""As in Redis, a client that shuts down its side in one of these is closed."""


class Session:
    """The state of one connection.

    `is_special` is the one thing the fast path of dispatch looks at: it is set whenever anything below makes this
    client's requests differ from "run it and answer" (see `refresh_special`).
    """

    __slots__ = (
        "address",
        "authenticated",
        "backlog",
        "backlog_bytes",
        "blocked",
        "channels",
        "close_after_reply",
        "closed_reason",
        "connected_at",
        "database",
        "fd",
        "flush_queue",
        "has_ended",
        "id",
        "in_exec",
        "is_ahead",
        "is_cluster_client",
        "is_full",
        "is_lost",
        "is_monitor",
        "is_silent",
        "is_special",
        "laddress",
        "last_active",
        "last_command",
        "late_pushes",
        "library_name",
        "library_version",
        "multi",
        "multi_failed",
        "name",
        "no_evict",
        "no_touch",
        "out",
        "overdue",
        "parser",
        "patterns",
        "protocol",
        "reads_here",
        "remote_bytes",
        "reply_mode",
        "reply_mode_waiting",
        "seen_ts",
        "sent_bytes",
        "sequence",
        "shard_channels",
        "sock",
        "soft_limit_since",
        "tracking",
        "unsent",
        "unsent_bytes",
        "user",
        "waits_since",
        "watch_marks",
        "writable_wanted",
    )

    def __init__(
        self,
        id: int,
        sock: socket.socket | None,
        address: str,
        laddress: str,
        now: float,
        limits: RequestLimits | None = None,
    ) -> None:
        """
        Args:
            sock: None for a stand-in, such as the caller of another node's script.
            limits: what requests may be; None for Redis's defaults.
        """
        self.id = id
        self.sock = sock
        self.fd = -1 if sock is None else sock.fileno()
        self.sequence = 0
        """Numbers its requests to the shards."""
        self.remote_bytes = REMOTE_BYTES_AT_FIRST
        """How long the next reply may be, judged by the last ones."""
        self.seen_ts = 0
        """A snapshot read must not be older than this."""
        self.watch_marks: dict[tuple[int, bytes], int] = {}
        """Watched keys, and the timestamp up to which their writes don't count."""
        self.is_cluster_client = False
        """Whether it came in at a port for cluster clients."""
        self.reads_here = False
        """READONLY: reads may be answered by a follower."""
        self.address = address
        self.laddress = laddress
        self.parser = RequestParser(limits)
        self.protocol = 2
        self.database = 0
        self.name = b""
        self.library_name = b""
        self.library_version = b""
        self.user: User | None = None
        """None: the server itself, which may do everything."""
        self.authenticated = True
        self.connected_at = now
        self.last_active = now
        self.last_command: list[bytes] = []
        self.out: list[bytes] = []
        self.unsent: deque[bytes | memoryview] = deque()
        self.unsent_bytes = 0
        self.sent_bytes = 0
        """Since `Reactor` counted them last."""
        self.writable_wanted = False
        self.flush_queue: list[Session] | None = None
        self.soft_limit_since = 0.0
        self.multi: list[tuple[Route, list[bytes]]] | None = None
        """What is queued since MULTI."""
        self.multi_failed = False
        self.in_exec = 0
        """How many queued commands EXEC is running, whose replies are elements of one array; 0: it is not."""
        self.is_monitor = False
        self.no_evict = False
        self.no_touch = False
        self.reply_mode = ""
        """"" on; "off"; "skip" this request's; "skip_next" the next one's (CLIENT REPLY)."""
        self.reply_mode_waiting = ""
        """The same as it was for the request that waits, if one does."""
        self.channels: dict[bytes, None] = {}
        self.patterns: dict[bytes, None] = {}
        self.late_pushes: list[bytes] | None = None
        """What goes behind a reply that is not known yet; None: it need not."""
        self.shard_channels: dict[bytes, None] = {}
        self.tracking: Tracking | None = None
        self.blocked: Wait | None = None
        self.is_silent = False
        """Whether CLIENT REPLY hides the reply that `Wait.REPLY` is for."""
        self.waits_since = 0.0
        """When that wait began, over all steps of the request; monotonic seconds."""
        self.backlog: deque[list[bytes]] = deque()
        self.backlog_bytes = 0
        """About how large that is; counted while the session is blocked."""
        self.overdue = 0
        """How many of its next commands do not wait for a missing leader (`makoredis.server.request.outage`)."""
        self.is_full = False
        """Whether so many replies wait for the client that its requests have to wait too."""
        self.is_ahead = False
        """Whether so many commands wait behind its request that its socket is not read."""
        self.is_lost = False
        """Whether the connection is gone. The commands that were read still run."""
        self.close_after_reply = False
        self.has_ended = False
        """Whether the client has shut down its side while there was more to do for it; it is closed behind that."""
        self.closed_reason: str | None = None
        self.is_special = False

    def refresh_special(self) -> None:
        """To be called after any change of what decides about the fast path."""
        self.is_special = self.is_occupied() or self.has_modes() or self.is_restricted()

    def block(self, wait: Wait) -> None:
        """Its further commands go to the backlog."""
        self.blocked = wait
        self.is_special = True

    def unblock(self) -> None:
        self.blocked = None
        self.refresh_special()

    def has_more(self) -> bool:
        """Whether it has commands that will finish by themselves, so that they outlast the end of its input."""
        if self.blocked is None:
            return bool(self.backlog)
        return self.blocked not in _ENDS_WITH_INPUT

    def leave_transaction(self) -> None:
        """Leaves MULTI and forgets watched keys."""
        self.multi = None
        self.multi_failed = False
        self.watch_marks.clear()
        self.refresh_special()

    def redirect(self) -> int:
        """The client that gets its invalidations; -1: it does not track, 0: itself."""
        return -1 if self.tracking is None else self.tracking.redirect

    def note_timeout(self) -> None:
        """A request has waited too long for a leader; so have the commands that were sent behind it."""
        self.overdue = len(self.backlog)
        self.refresh_special()

    def is_occupied(self) -> bool:
        """Whether its next request is not simply run and answered, whatever its user may do."""
        return (
            not self.authenticated
            or self.multi is not None
            or self.is_monitor
            or bool(self.reply_mode)
            or self.blocked is not None
            or self.close_after_reply
            or self.overdue > 0
            or self.subscription_count() > 0
        )

    def has_modes(self) -> bool:
        """Whether it has asked for its commands on keys to be run in another way than those of others."""
        return self.tracking is not None or self.reads_here or self.no_touch

    def is_restricted(self) -> bool:
        """Whether there is anything that its user may not do."""
        return self.user is not None and not self.user.is_unrestricted

    def channel_count(self) -> int:
        """Channels and patterns, as SUBSCRIBE's replies count them."""
        return len(self.channels) + len(self.patterns)

    def subscription_count(self) -> int:
        """Everything that messages may come from; with any, a client of RESP2 may only subscribe and unsubscribe."""
        return len(self.channels) + len(self.patterns) + len(self.shard_channels)

    # -- output

    def send_reply(self, reply: Any) -> None:
        """Puts a reply behind all earlier ones."""
        self.out.append(encode(reply, self.protocol))

    def answer(self, reply: Any) -> None:
        """Sends a reply, unless CLIENT REPLY says not to."""
        if self.reply_mode not in ("off", "skip"):
            self.send_reply(reply)

    def answer_late(self, reply: Any) -> None:
        """The same for a command that had to wait, under the CLIENT REPLY mode that it arrived in."""
        if self.reply_mode_waiting not in ("off", "skip"):
            self.send_reply(reply)
        self.want_flush()

    def push(self, data: bytes) -> None:
        """Sends something that belongs to no request (a message, an invalidation), behind the replies so far.

        An invalidation must not overtake the value that it is about (`late_pushes`).
        """
        if self.late_pushes is not None:
            self.late_pushes.append(data)
        else:
            self.out.append(data)
            self.want_flush()

    def want_flush(self) -> None:
        """Makes sure that this turn's end sends what is in `out`."""
        queue = self.flush_queue
        if queue is not None:
            queue.append(self)
            self.flush_queue = None

    @property
    def has_tls(self) -> bool:
        """Whether the client speaks TLS."""
        return isinstance(self.sock, TlsSocket)

    @property
    def is_internal(self) -> bool:
        """Whether this server itself is at the other end."""
        return self.address == INTERNAL

    def output_bytes(self) -> int:
        """What waits to be sent."""
        return self.unsent_bytes

    def flush(self, bytes_free: int) -> bool:
        """Sends as much as the socket takes. Returns whether everything is gone.

        Args:
            bytes_free: of more than this nothing is sent before the next call, so that the limits can be looked at.

        Raises: OSError when the connection is gone.
        """
        sock, out = self.sock, self.out
        assert sock is not None
        if out:
            size = len(out[0]) if len(out) == 1 else sum(map(len, out))
            if self.unsent or size > SEND_BYTES_MAX or size > bytes_free:
                self.unsent.extend(out)
                self.unsent_bytes += size
                out.clear()
                return size <= bytes_free and self._flush_unsent()
            data = out[0] if len(out) == 1 else b"".join(out)
            out.clear()
            try:
                sent = sock.send(data)
            except BlockingIOError:
                sent = 0
            self.sent_bytes += sent
            if sent == size:
                return True
            self.unsent.append(memoryview(data)[sent:])
            self.unsent_bytes = size - sent
            return False
        return self._flush_unsent()

    def _flush_unsent(self) -> bool:
        """Sends from `unsent`, without copying what is left of it."""
        assert self.sock is not None
        unsent, budget = self.unsent, SEND_BYTES_MAX
        while unsent and budget > 0:
            chunks: list[bytes | memoryview] = []
            size = 0
            for chunk in islice(unsent, SEND_CHUNKS_MAX):
                chunks.append(chunk)
                size += len(chunk)
                if size >= budget:
                    break
            try:
                sent = self.sock.sendmsg(chunks)
            except BlockingIOError:
                return False
            self.unsent_bytes -= sent
            self.sent_bytes += sent
            budget -= sent
            self._drop_sent(sent)
            if sent < size:
                return False
        return not unsent

    def _drop_sent(self, sent: int) -> None:
        unsent = self.unsent
        while unsent and len(unsent[0]) <= sent:
            sent -= len(unsent.popleft())
        if sent:
            unsent[0] = memoryview(unsent[0])[sent:]

    def judge_answers(self, size: int, count: int) -> None:
        """So many replies were so many bytes: the next ones may be as long."""
        self.remote_bytes = max(size // count, self.remote_bytes - self.remote_bytes // 8)

    def pending_bytes(self) -> int:
        """The same as `output_bytes`, this turn's replies included."""
        return self.unsent_bytes + sum(map(len, self.out))


Work = tuple[Session, Sequence[list[bytes]]]
"""What a session has sent: requests to be run, in their order."""


def is_local(sock: socket.socket) -> bool:
    """Whether a connection comes from this machine."""
    if sock.family == socket.AF_UNIX:
        return True
    host: Any = sock.getpeername()[0]
    return bool(host.startswith("127.") or host == "::1" or host.startswith("::ffff:127."))
