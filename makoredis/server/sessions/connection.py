"""A client's socket, with its input and output. It knows no command."""

import select
import socket
from enum import Enum, IntEnum, auto
from typing import Any, Final

from makoredis.base.sockets import UNACKNOWLEDGED, UNREAD, UNSENT, bare_fd, is_tcp, queued_bytes, receive, send
from makoredis.server.sessions.backlog import Backlog
from makoredis.server.sessions.unsent import SEND_BYTES_MAX, Unsent
from resp.parser import RequestLimits, RequestParser

READABLE: Final[int] = select.EPOLLIN
WRITABLE: Final[int] = select.EPOLLOUT
_HALF_CLOSED: Final[int] = select.EPOLLRDHUP


class Phase(IntEnum):
    """The life of a connection. It only moves down this list."""

    GREETING = auto()
    """The TLS handshake is under way."""
    OPEN = auto()
    DRAINING = auto()
    """No further command runs. The socket is closed when the client has the last reply."""
    CLOSED = auto()


class Peer(Enum):
    """What is known of the client's end. It only moves down this list."""

    SENDING = auto()
    ENDED = auto()
    """It has shut down its side, and may still read (`socat`, `nc -N`)."""
    GONE = auto()
    """It gets nothing more. The commands that were read still run."""


class Input(Enum):
    """What becomes of the bytes that arrive."""

    READ = auto()
    PAUSED = auto()
    """So much input waits that the rest stays in the socket."""
    DISCARDED = auto()
    """The client sends on behind its last command. The socket stays open a little longer, because closing it with
    unread input would reset the connection, and the client would lose replies."""


OPEN: Final = Phase.OPEN
SENDING: Final = Peer.SENDING


class Connection:
    """One socket. Invariant: bytes leave in the order `unsent`, `out`, and none leave once the peer is gone."""

    def __init__(
        self, sock: socket.socket, phase: Phase, now: float, limits: RequestLimits, flush_queue: list["Connection"]
    ) -> None:
        self.sock = sock
        self.fd = sock.fileno()
        self._bare_fd = bare_fd(sock)
        self.is_unix: bool = sock.family == socket.AF_UNIX
        self.phase = phase
        self.peer = SENDING
        self.input = Input.READ
        self.events = READABLE
        """What the reactor's epoll watches for."""
        self.connected_at = self.last_active = now
        self.parser = RequestParser(limits)
        self.backlog = Backlog(self.parser)
        self.out: list[bytes] = []
        """The replies of this turn."""
        self.unsent = Unsent()
        self._flush_queue = flush_queue
        self.is_flush_due = False
        self.is_full = False
        """Whether so many replies wait for the client that its requests have to wait too."""
        self._unacknowledged = -1
        """How many bytes the client lacked at the last `is_delivered`; -1 while the output is not shut down."""
        self.is_watched = False
        """Whether the next `Reactor.check_clients` looks at it."""

    def watch(self) -> None:
        self.is_watched = True

    def stays_watched(self, *, awaits_reply: bool) -> bool:
        """Ends the watch on a connection that is closed or at rest. Returns whether the next check is due."""
        is_settled = self.phase is OPEN and self.events == READABLE and self.peer is SENDING and not self.backlog
        self.is_watched = self.phase is not Phase.CLOSED and (awaits_reply or not is_settled)
        return self.is_watched

    def receive(self, size: int, now: float) -> bytes:
        """Reads once. What arrives behind the last command counts as discarded. Raises: OSError."""
        data = receive(self.sock, self._bare_fd, size)
        if self.phase is OPEN:
            self.last_active = now
        elif len(data) > 0:
            self.input = Input.DISCARDED
        return data

    def send(self, data: bytes) -> None:
        """Has the end of this turn send bytes, behind all earlier ones."""
        self.out.append(data)
        if not self.is_flush_due:
            self.is_flush_due = True
            self._flush_queue.append(self)

    def want_flush(self) -> None:
        """Has the end of this turn look at the connection."""
        if not self.is_flush_due:
            self.is_flush_due = True
            self._flush_queue.append(self)

    def flush(self, bytes_free: int, now: float) -> int:
        """Sends as much as the socket takes, and returns how much. Raises: OSError when the connection is gone.

        Args:
            bytes_free: of more than this nothing is sent before the next call, so that the limits can be looked at.
        """
        out, unsent, self.is_flush_due = self.out, self.unsent, False
        if self.peer is not SENDING and self.peer is Peer.GONE:
            self.lose()
            return 0
        size = len(out[0]) if len(out) == 1 else sum(map(len, out))
        if size == 0 or unsent.size > 0 or size > SEND_BYTES_MAX or size > bytes_free:
            unsent.extend(out, size)
            out.clear()
            sent = unsent.send(self.sock) if size <= bytes_free else 0
        else:
            data = out[0] if len(out) == 1 else b"".join(out)
            out.clear()
            try:
                sent = send(self.sock, self._bare_fd, data)
            except BlockingIOError:
                sent = 0
            if sent < size:
                unsent.add(memoryview(data)[sent:])
        if sent > 0:
            self.last_active = now
        return sent

    def pending_bytes(self) -> int:
        """Returns how much waits to be sent, this turn's replies included."""
        return self.unsent.size + sum(map(len, self.out))

    def has_input(self) -> bool:
        """Returns whether commands, or a part of one, have arrived and not begun."""
        return bool(self.backlog) or not self.parser.at_boundary or queued_bytes(self.sock, UNREAD) > 0

    def cork(self) -> None:
        """Has the kernel keep the last reply back until the close, so that both arrive in one segment."""
        if is_tcp(self.sock):
            self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)

    def has_output(self) -> bool:
        """Returns whether replies wait for the client to read, here or in the kernel."""
        return self.peer is not Peer.GONE and (self.pending_bytes() > 0 or queued_bytes(self.sock, UNSENT) > 0)

    def is_delivered(self, now: float) -> bool:
        """Shuts down the output, all of which the kernel has. Returns whether the client has acknowledged it.

        A closed socket answers any further input with a reset, which would discard the rest. Raises: OSError.
        """
        if self._unacknowledged < 0 and is_tcp(self.sock):
            self.sock.shutdown(socket.SHUT_WR)
        before, self._unacknowledged = self._unacknowledged, queued_bytes(self.sock, UNACKNOWLEDGED)
        if self._unacknowledged < before:
            self.last_active = now
        return self._unacknowledged <= 1  # the FIN counts as one

    def update_events(self, events: int = -1) -> bool:
        """Sets `events`, by default from its state. Returns whether they have changed."""
        if events < 0:
            # Once a client has shut down its side, the rest fits in the socket's buffer, and is read to find the end.
            events = 0 if self.peer is not SENDING else _HALF_CLOSED if self.input is Input.PAUSED else READABLE
            events |= WRITABLE if self.unsent.size > 0 else 0
        before, self.events = self.events, events
        return before != events

    def enter(self, phase: Phase) -> None:
        if phase > self.phase:
            self.phase = phase

    def touch(self, now: float) -> None:
        self.last_active = now

    def pace_input(self, *, is_ahead: bool) -> None:
        """Pauses or resumes the reading of an open connection."""
        if self.phase is OPEN:
            self.input = Input.PAUSED if is_ahead else Input.READ

    def discard_paused_input(self) -> None:
        """Has a draining connection read what was left in its socket."""
        if self.input is Input.PAUSED:
            self.input = Input.DISCARDED

    def end_discarding(self) -> None:
        """Lets the close go on, because the client has stopped sending."""
        self.input = Input.READ
        self.want_flush()

    def hold_up(self) -> None:
        """Has its requests wait until enough of its replies have been sent."""
        self.is_full = True
        self.want_flush()

    def go_on(self, bytes_max: int) -> bool:
        """Ends `hold_up` if the unsent replies take at most half of their limit. Returns whether requests may run."""
        self.is_full = self.is_full and self.unsent.size > bytes_max // 2
        return not self.is_full

    def reach_end(self) -> None:
        """Notes that the socket has nothing more to read."""
        if self.peer is SENDING:
            self.peer, self.input = Peer.ENDED, Input.READ

    def lose(self) -> None:
        """Drops the output, and all that follows it."""
        self.peer, self.input = Peer.GONE, Input.READ
        self.out.clear()
        self.unsent.clear()


def is_local(sock: socket.socket) -> bool:
    """Whether a connection comes from this machine."""
    if sock.family == socket.AF_UNIX:
        return True
    try:
        host: Any = sock.getpeername()[0]
    except OSError:  # the client has reset the connection
        return False
    return bool(host.startswith("127.") or host == "::1" or host.startswith("::ffff:127."))
