"""Simulated sockets and epoll: TCP between nodes, and the server's end of a client's connection.

A file is anything with `events()`. It calls its process's `notify` when it may have become ready.
"""

import errno
import select
import socket
from collections import deque
from collections.abc import Callable
from typing import Any

from makoredis.cluster.net.proof import NONCE_BYTES, PROOF_BYTES

READABLE, WRITABLE = select.EPOLLIN, select.EPOLLOUT
RETRANSMIT_US = 200_000
"""Data that does not get through is tried again so often."""


class Idle(BaseException):
    """The node would block now: for at most so many seconds, or until a file is ready."""

    def __init__(self, seconds: float) -> None:
        self.seconds = seconds


class Epoll:
    """Level-triggered. A node gets one poll each time it is woken, so that every turn takes simulated time."""

    def __init__(self, process: Any) -> None:
        self.files = process.files
        self.process = process
        self.masks: dict[int, int] = {}
        self.candidates: dict[int, object] = {}
        """Descriptors that may be ready."""
        self.has_polled = False
        process.epoll = self

    def fileno(self) -> int:
        return 0

    def register(self, fd: int, mask: int) -> None:
        self.masks[fd] = mask
        if self.files[fd].events() & mask:
            self.process.notify(fd)

    modify = register

    def unregister(self, fd: int) -> None:
        self.masks.pop(fd, None)

    def ready(self) -> list[tuple[int, int]]:
        masks, files, found = self.masks, self.files, {}
        for fd in self.candidates:
            if fd in masks and (event := files[fd].events() & masks[fd]):
                found[fd] = event
        self.candidates = found
        return [*found.items()]

    def poll(self, seconds: float, events_max: int = -1) -> list[tuple[int, int]]:
        if self.has_polled:
            raise Idle(seconds)
        self.has_polled = True
        return self.ready()


class ClientSocket:
    """The server's end. What it sends reaches the client at once."""

    family = socket.AF_INET

    def __init__(self, process: Any, on_data: Callable[[bytes], None]) -> None:
        self.process, self.files = process, process.files
        self.fd = process.open_file(self)
        self.on_data = on_data
        self.on_close: Callable[[], None] = lambda: None
        self.input = b""
        self.has_ended = False
        """Whether the client has shut down its side."""

    def feed(self, data: bytes) -> None:
        """The client sends; no bytes: it shuts down its side."""
        self.input += data
        self.has_ended |= not data
        if self.files is self.process.files:
            self.process.notify(self.fd)

    def fileno(self) -> int:
        return self.fd

    def events(self) -> int:
        return READABLE | WRITABLE if self.input or self.has_ended else WRITABLE

    def recv(self, size: int) -> bytes:
        self.process.before_read()
        if not self.input and not self.has_ended:
            raise BlockingIOError
        data, self.input = self.input[:size], self.input[size:]
        return data

    def send(self, data: bytes) -> int:
        self.on_data(bytes(data))
        return len(data)

    def sendmsg(self, chunks: list[bytes]) -> int:
        return self.send(b"".join(chunks))

    def close(self) -> None:
        self.files.pop(self.fd, None)
        self.on_close()


class PeerSocket:
    """A listener, or one end of a connection between nodes. Data goes from the end that dialled to the other.

    The world says how long data takes (`delay_us`), how much may be in flight (`window_bytes`), and whether it gets
    through (`is_reachable`). What does not get through waits, as with TCP, until it does or the connection ends.
    """

    def __init__(self, process: Any) -> None:
        self.process, self.world = process, process.world
        self.files = process.files
        self.fd = process.open_file(self)
        self.other: PeerSocket | None = None
        self.peer = 0
        """The node that this end has dialled."""
        self.error = 0
        self.is_closed = self.has_ended = False
        self.input = bytearray()
        self.backlog: deque[PeerSocket] = deque()
        self._flying: deque[tuple[int, bytes]] = deque()
        """Segments with the time of their arrival; no bytes: the end."""
        self._flying_bytes = 0
        self._stuck_since = 0

    # -- for the node

    def fileno(self) -> int:
        return self.fd

    def events(self) -> int:
        if self.error:
            return READABLE | WRITABLE
        is_writable = self.other is not None and self._flying_bytes < self.world.window_bytes
        return (READABLE if self.input or self.has_ended or self.backlog else 0) | (WRITABLE if is_writable else 0)

    def _ignore(self, *arguments: object) -> None:
        """Options, and the listener's address: nodes are found by theirs."""

    setblocking = setsockopt = bind = _ignore

    def getsockopt(self, level: int, option: int, size: int = 0) -> Any:
        if (level, option) == (socket.IPPROTO_TCP, socket.TCP_INFO):
            stuck_us = self._stuck_since and self.world.clock.now - self._stuck_since
            return bytes([0, 0, (stuck_us // RETRANSMIT_US + 1).bit_length() - 1])  # the pauses double
        return self.error

    def getsockname(self) -> int:
        return self.process.id

    def getpeername(self) -> int:
        return self.peer

    def listen(self) -> None:
        self.process.listener = self

    def accept(self) -> tuple["PeerSocket", None]:
        if not self.backlog:
            raise BlockingIOError
        return self.backlog.popleft(), None

    def connect_ex(self, address: tuple[str, int]) -> int:
        self.peer = int(address[0].rpartition(".")[2])
        self.world.clock.after(self.world.delay_us(self.process.id, self.peer), self._call)
        return errno.EINPROGRESS

    def send(self, data: bytes) -> int:
        if self.error:
            raise ConnectionResetError(self.error, "Connection reset by peer")
        if not self.peer:
            return self._respond(data)
        room = self.world.window_bytes - self._flying_bytes
        if room <= 0:
            raise BlockingIOError
        segment = bytes(data[:room])
        self.world.sent_bytes += len(segment)
        self._transmit(segment)
        return len(segment)

    def _respond(self, data: bytes) -> int:
        """The end that was dialled sends its nonce and its proof. Keepalives and a refusal wake nobody."""
        if self.other is not None and self.world.is_reachable(self.process.id, self.other.process.id):
            self.other.input += data
            if len(data) in (NONCE_BYTES, PROOF_BYTES):
                self.other._notify()
        return len(data)

    def recv(self, size: int, flags: int = 0) -> bytes:
        if not self.input and not self.has_ended and not self.error:
            raise BlockingIOError
        data = bytes(self.input[:size])
        if not flags:
            del self.input[:size]
        return data

    def recv_into(self, buffer: memoryview) -> int:
        data = self.recv(len(buffer))
        buffer[: len(data)] = data
        return len(data)

    def close(self) -> None:
        self.files.pop(self.fd, None)
        if self.is_closed:
            return
        self.is_closed = True
        if self.peer and self.other is not None:
            self._transmit(b"")
        else:
            self.reset()

    # -- for the world

    def reset(self) -> None:
        """The connection breaks, and what is in flight is lost. This end notices at once, the other one soon."""
        other, self.other = self.other, None
        self._fail(errno.ECONNRESET)
        if other is not None and other.other is self:
            other._flying.clear()
            self.world.clock.after(self.world.rng.randint(0, 50_000), lambda: other._fail(errno.ECONNRESET))

    def _fail(self, code: int) -> None:
        self.error = code
        self._flying.clear()
        self._notify()

    def _notify(self) -> None:
        if not self.is_closed and self.files is self.process.files:
            self.process.notify(self.fd)

    def _call(self) -> None:
        target = self.world.strangers.get(self.peer) or self.world.processes.get(self.peer)
        if self.is_closed or self.error:
            return
        if target is None or not target.is_up or not self.world.is_reachable(self.process.id, self.peer):
            self._fail(errno.ECONNREFUSED)
            return
        self.other = other = PeerSocket(target)
        other.other = self
        target.listener.backlog.append(other)
        target.listener._notify()
        self._notify()

    def _transmit(self, segment: bytes) -> None:
        clock = self.world.clock
        delay_us = self.world.delay_us(self.process.id, self.peer)
        if not self._flying:
            clock.after(delay_us, self._arrive)
        self._flying.append((clock.now + delay_us, segment))
        self._flying_bytes += len(segment)

    def _arrive(self) -> None:
        clock, flying, other = self.world.clock, self._flying, self.other
        if not flying or other is None or other.error:
            return
        if not self.world.is_reachable(self.process.id, self.peer):
            self._stuck_since = self._stuck_since or clock.now
            clock.after(RETRANSMIT_US, self._arrive)
            return
        self._stuck_since = 0
        was_full = self._flying_bytes >= self.world.window_bytes
        while flying and flying[0][0] <= clock.now:
            _, segment = flying.popleft()
            self._flying_bytes -= len(segment)
            other.input += segment
            other.has_ended = not segment
        other._notify()
        if was_full:
            self._notify()
        if flying:
            clock.after(flying[0][0] - clock.now, self._arrive)
