"""One client connection: its state, and its replies in order.

A session has one request in flight, and gets its replies when they are final, so they are in order. What the socket
does not take stays in `unsent` until it is writable again, bounded by the output buffer limits of the client's class.
"""

import socket
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from enum import Enum, auto
from itertools import islice
from typing import Any, Final

from makoredis.base.errors import ClientError
from makoredis.base.sockets import bare_fd, send
from makoredis.base.tls import TlsSocket
from makoredis.cluster.net.batch_messages import Result
from makoredis.fastpath.quorum import Tally
from makoredis.server.lookup.reach import EXEC
from makoredis.server.lookup.routes import Route
from makoredis.server.sessions.backlog import Backlog
from makoredis.server.sessions.caching import Tracking
from makoredis.server.sessions.caller import NO_RIGHTS, SERVER, Caller
from makoredis.server.sessions.request import NO_WATCHES, Request
from makoredis.server.sessions.used_shards import UsedShards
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

Asides = dict[int, list[tuple[Route, list[bytes]]]]


class Wait(Enum):
    """What keeps a session from running its next command."""

    REPLY = auto()
    """A request is in flight."""
    KEYS = auto()
    """A blocking command has found nothing."""
    REPLICAS = auto()
    """WAIT or WAITAOF."""
    PAUSE = auto()
    MEMORY = auto()
    """A checkpoint has to let values leave the memory (`Conditions.holds_writes`)."""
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


class Ending(Enum):
    """Says how a wait ends if what it waits for never comes."""

    ERROR_AT_DEADLINE = auto()
    """The command gets an error at the request's deadline (`request.deadlines`)."""
    CLOSED_AT_DEADLINE = auto()
    """The connection is closed then."""
    BY_CLIENT = auto()
    """A client has chosen how long it lasts, so it may last for ever."""
    WITH_JOB = auto()
    """A job has begun that cannot be rolled back, and it reports its own success, failure or timeout."""


ENDINGS: Final = {
    Wait.REPLY: Ending.ERROR_AT_DEADLINE,
    Wait.KEYS: Ending.BY_CLIENT,
    Wait.REPLICAS: Ending.BY_CLIENT,
    Wait.PAUSE: Ending.BY_CLIENT,
    Wait.MEMORY: Ending.ERROR_AT_DEADLINE,
    Wait.BARRIER: Ending.CLOSED_AT_DEADLINE,
    Wait.DEFINITIONS: Ending.ERROR_AT_DEADLINE,
    Wait.SETTINGS: Ending.ERROR_AT_DEADLINE,
    Wait.LONG_VALUE: Ending.ERROR_AT_DEADLINE,
    Wait.SAVE: Ending.WITH_JOB,
    Wait.MIGRATE: Ending.WITH_JOB,
    Wait.FULL_COPY: Ending.BY_CLIENT,
}
_WITHOUT_DEADLINE: Final = [wait for wait, ending in ENDINGS.items() if ending in (Ending.BY_CLIENT, Ending.WITH_JOB)]
_ENDS_WITH_INPUT: Final = [wait for wait, ending in ENDINGS.items() if ending is Ending.BY_CLIENT]
"""As in Redis, a client that shuts down its side in one of these is closed."""


class State(Enum):
    """Where a session's request is."""

    IDLE = auto()
    """There is none."""
    QUEUED = auto()
    """It leaves with this turn's batch for its shard."""
    UNSENT = auto()
    """It waits for a leader that can be reached."""
    SENT = auto()
    """A leader has it, on this node or another."""
    PARKED = auto()
    """It waits for keys at its leader."""
    SCHEDULED = auto()
    """The scheduler of transactions over several shards has it."""
    ENDED = auto()
    """It has its result, and is finished before the turn ends."""


class Errand:
    """What follows a request that is an operation, in place of commands or behind them."""

    def __init__(self, then: Callable[[Any], None], again: Callable[[], None], *, follows_commit: bool = False) -> None:
        """
        Args:
            then: gets the leader's `Reply`, or the coordinator's `Finished`.
            again: starts over, when keys are in other shards than was thought.
            follows_commit: whether the client's command has taken effect in part.
        """
        self.then = then
        self.again = again
        self.follows_commit = follows_commit


class Session(Request):
    """The state of one connection, and of its request in flight.

    `is_special` is the one thing that dispatch looks at for most clients: it is set whenever anything below makes this
    client's commands differ from "run it and answer" (see `refresh_special`).
    """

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
        super().__init__(id, 0, 2, Caller(NO_RIGHTS, id, False))
        self.state = State.IDLE
        self.shard = 0
        self.leader = self.term = 0
        """The leadership that has the present attempt."""
        self.since = 0.0
        """The monotonic time from which the request's deadline counts; 0 if that starts at its next wait."""
        self.then: Callable[[], None] | None = None
        """Takes the result in place of the client: that of a blocking command, or of the EXEC of a queued block."""
        self.result_ts = 0
        """The request's WATCH commands ran at this timestamp. It is 0 if that is not known, and then EXEC fails."""
        self.errand: Errand | None = None
        self.tally: Tally[tuple[Result, int]] | None = None
        """On the fast path: the votes for its first attempt."""
        self.observe: Callable[[float], None] | None = None
        """Gets the seconds that the request has taken, for the choice of the fast path."""
        self.is_interleaved = False
        """Whether the request is a block whose commands on the connection have to run between those on keys."""
        self.asides: Asides | None = None
        """By position, the CLIENT REPLY and CLIENT CACHING that came before a command. No leader sees them."""
        self.is_shown = False
        """Whether MONITOR has been shown its commands."""
        self.script_calls: list[tuple[list[bytes], bytes]] | None = None
        """For MONITOR: what its scripts have called, each with the script's command, until that is shown."""
        self.is_noted = False
        """Whether the tracking table has been told what it reads."""
        self.is_refused = False
        """Whether its command was refused on the way, and does not count as called."""
        self.unfenced: dict[int, bool] = {}
        """The shards at which a request that was given up may still run, and whether it may borrow keys of others."""
        self.redirections = 0
        """How often in a row its keys were in another shard."""
        self.cut_max = 1 << 30
        """The next request begins no step behind so many commands. It falls when requests are cut short."""
        self.used_shards = UsedShards()
        self.hears_after_ts = 0
        """It gets no messages up to this timestamp: its MULTI block has subscribed behind them."""
        self.sock = sock
        self.fd = -1 if sock is None else sock.fileno()
        self.bare_fd = bare_fd(sock)
        self.remote_bytes = REMOTE_BYTES_AT_FIRST
        """How long the next reply may be, judged by the last ones."""
        self.seen_ts = 0
        """A snapshot read must not be older than this."""
        self.watch_marks: dict[tuple[int, bytes], int] = {}
        """Watched keys, and the timestamp up to which their writes don't count."""
        self.is_cluster_client = False
        """Whether it came in at a port for cluster clients."""
        self.is_at_replica_port = False
        """Whether that port is the one where this node is never a master."""
        self.is_restoring = False
        """MAKO RESTORE: it reaches all keys through this node, whatever the port and `redirect` say."""
        self.ignores_maxmemory = False
        """MAKO RESTORE OVERCOMMIT: its writes are not refused for `maxmemory`."""
        self.reads_here = False
        """READONLY: reads may be answered by a follower."""
        self.address = address
        self.laddress = laddress
        self.parser = RequestParser(limits)
        self.name = b""
        self.library_name = b""
        self.library_version = b""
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
        self.multi_refusal: ClientError | None = None
        """Why the block cannot run. It is queued all the same, because the record of its MAKO ONCE may answer it."""
        self.in_exec = 0
        """How many queued commands EXEC is running, whose replies are elements of one array; 0: it is not."""
        self.recalls: list[tuple[list[Session], Callable[[], None]]] = []
        """For each command of its block that ends blocking commands: their sessions, and what follows their end."""
        self.is_monitor = False
        self.no_evict = False
        self.is_tool = False
        """Whether it copies data in or out. As a replica in Redis, it is exempt from `maxmemory-clients`."""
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
        self.backlog = Backlog(self.parser)
        self.overdue = 0
        """How many of its next commands do not wait for a missing leader (`makoredis.server.state.outage`)."""
        self.stalled: Sequence[int] = ()
        """The shards that the request before them has waited for."""
        self.is_full = False
        """Whether so many replies wait for the client that its requests have to wait too."""
        self.is_deferred = False
        """Whether its backlog continues in the next turn."""
        self.is_discarding = False
        """Whether it goes on sending after its last command. That is dropped, so that it gets to read its replies, and
        the socket stays open a little longer: closing it with unread input would reset the connection."""
        self.is_at_eof = False
        """Whether its socket has nothing more to read."""
        self.is_ahead = False
        """Whether so much input waits that its socket is not read."""
        self.is_lost = False
        """Whether the connection is gone. The commands that were read still run."""
        self.close_after_reply = False
        self.has_ended = False
        """Whether the client has shut down its side while there was more to do for it; it is closed behind that."""
        self.closed_reason: str | None = None
        self.is_special = False
        self.on_reply: Callable[[bytes], None] | None = None
        """Gets the next reply, even one that CLIENT REPLY hides (`acl.audit`)."""

    @property
    def user(self) -> User:
        """The user that the connection is logged in as. A new session has no rights."""
        return self.caller.user

    @user.setter
    def user(self, user: User) -> None:
        self.caller = Caller(user, self.id, self.caller.no_touch)

    @property
    def no_touch(self) -> bool:
        return self.caller.no_touch

    @no_touch.setter
    def no_touch(self, no_touch: bool) -> None:
        self.caller = Caller(self.caller.user, self.id, no_touch)

    @property
    def is_server(self) -> bool:
        """Whether the session stands for the server, which runs a command at a group's leader (`Administer`)."""
        return self.caller is SERVER

    def refresh_special(self) -> None:
        """To be called after any change of what decides about the fast path."""
        self.is_special = self.is_occupied() or self.has_modes() or self.is_restricted()

    def block(self, wait: Wait) -> None:
        """Its further commands go to the backlog. A wait with a deadline begins in `ClientTable` instead."""
        assert wait in _WITHOUT_DEADLINE, "nothing would end this wait"
        self.blocked, self.since = wait, 0.0

    def unblock(self) -> None:
        self.blocked = None

    def awaits_fence(self, shards: Iterable[int]) -> bool:
        """Returns whether a request that was given up may still change one of these shards (`delays.fences`)."""
        return any(self.unfenced.values()) or any(shard in self.unfenced for shard in shards)

    def has_more(self) -> bool:
        """Whether it has commands that will finish by themselves, so that they outlast the end of its input."""
        if self.blocked is None:
            return bool(self.backlog)
        return self.blocked not in _ENDS_WITH_INPUT

    def is_stalled(self) -> bool:
        """Returns whether its input may wait for ever: for another client, or until it reads its replies.

        Such a socket is read on, because the client may close it, or send all of a pipeline before it reads.
        """
        return self.is_full or self.blocked in _ENDS_WITH_INPUT

    def leave_transaction(self) -> None:
        """Leaves MULTI and forgets watched keys."""
        self.multi = self.multi_refusal = None
        self.multi_failed = False
        self.watch_marks.clear()
        self.refresh_special()

    def redirect(self) -> int:
        """The client that gets its invalidations; -1: it does not track, 0: itself."""
        return -1 if self.tracking is None else self.tracking.redirect

    def drop_input(self) -> None:
        """Forgets the commands that it has sent behind its request."""
        self.backlog.clear()

    def note_timeout(self, stalled: Sequence[int]) -> None:
        """A request has waited too long for a leader; so have the commands that were sent behind it."""
        self.stalled = stalled
        self.overdue = self.backlog.mark_overdue()
        self.refresh_special()

    def clear(self) -> None:
        super().clear()
        self.is_interleaved = self.is_shown = self.is_noted = self.is_refused = False
        self.redirections, self.since = 0, 0.0
        self.tally = self.observe = self.script_calls = self.asides = None

    def hand_back(self, count: int) -> None:
        """Cuts the request short. The commands from a position on begin the next one."""
        commands, switches = self.commands, self.switches
        if count < len(commands):
            for at in range(len(commands) - 1, count - 1, -1):
                self.backlog.appendleft(commands[at])
                if self.asides is not None:
                    for _, argv in reversed(self.asides.pop(at, [])):
                        self.backlog.appendleft(argv)
            self.cut_max = max(2 * count, 2)
            self.switches = None if switches is None else {at: each for at, each in switches.items() if at <= count}
            if not any(route.kind == EXEC for route in self.routes[:count]):
                self.watches = NO_WATCHES
            self.set_commands(self.routes[:count], commands[:count])

    def is_occupied(self) -> bool:
        """Whether its next request is not simply run and answered, whatever its user may do."""
        return (
            not self.authenticated
            or self.multi is not None
            or self.is_monitor
            or self.reply_mode not in ("", "off")
            or self.close_after_reply
            or self.overdue > 0
            or (self.protocol == 2 and self.subscription_count() > 0)
        )

    def has_modes(self) -> bool:
        """Whether it has asked for its commands on keys to be run or answered in another way than those of others."""
        is_quiet_or_listening = self.reply_mode == "off" or self.subscription_count() > 0
        return self.tracking is not None or self.reads_here or self.no_touch or is_quiet_or_listening

    def is_restricted(self) -> bool:
        """Whether there is anything that its user may not do."""
        return self.caller.is_restricted()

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
        if self.on_reply is not None:
            self.show_reply(encode(reply, self.protocol))
        if self.reply_mode not in ("off", "skip"):
            self.send_reply(reply)

    def show_reply(self, data: bytes) -> None:
        """Calls `on_reply`, once."""
        on_reply, self.on_reply = self.on_reply, None
        if on_reply is not None:
            on_reply(data)

    def end_command(self) -> None:
        """CLIENT REPLY SKIP is about one command."""
        if self.reply_mode == "skip":
            self.reply_mode = ""
            self.refresh_special()
        elif self.reply_mode == "skip_next":
            self.reply_mode = "skip"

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

    def flush_late(self) -> None:
        """Nothing goes behind a reply any more."""
        late, self.late_pushes = self.late_pushes, None
        for data in late or ():
            self.push(data)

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
            if self.unsent_bytes or size > SEND_BYTES_MAX or size > bytes_free:
                self.unsent.extend(out)
                self.unsent_bytes += size
                out.clear()
                return size <= bytes_free and self._flush_unsent()
            data = out[0] if len(out) == 1 else b"".join(out)
            out.clear()
            try:
                sent = send(sock, self.bare_fd, data)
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


def is_local(sock: socket.socket) -> bool:
    """Whether a connection comes from this machine."""
    if sock.family == socket.AF_UNIX:
        return True
    try:
        host: Any = sock.getpeername()[0]
    except OSError:  # the client has reset the connection
        return False
    return bool(host.startswith("127.") or host == "::1" or host.startswith("::ffff:127."))
