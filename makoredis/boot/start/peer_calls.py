"""A transport for a process that has to reach its peers before it can open its node."""

import os
import select
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from random import SystemRandom
from time import time_ns

from makoredis.base import console
from makoredis.base.addresses import is_loopback
from makoredis.base.config import ConfigError
from makoredis.base.ids import NodeId
from makoredis.base.own_user import is_own_user
from makoredis.base.record import changed
from makoredis.base.tls import READABLE
from makoredis.base.uptime import uptime_seconds
from makoredis.cluster.net.clocks import PeerClocks
from makoredis.cluster.net.messages import Credentials, Hello, PeerMessage, QuiescedGroup, Refusal
from makoredis.cluster.net.transport import Transport
from makoredis.cluster.node import hello_of
from makoredis.cluster.settings import NodeSettings

STDIN = 0
READ_BYTES = 4096
TICK_SECONDS = 0.1


class Stopped(BaseException):
    """A wait has been ended from outside. The argument says how."""


class PeerCalls:
    """The poller, the receiver and the identity of that transport. A subclass screens the callers."""

    def __init__(self, settings: NodeSettings, credentials: Credentials) -> None:
        self._settings = settings
        self._credentials = credentials
        self._poll = select.poll()
        self._handlers: dict[int, Callable[[int], None]] = {}

    @contextmanager
    def _listening(self, *, stops_with_stdin: bool, databases: int = 0) -> Iterator[Transport]:
        """Raises: ConfigError."""
        settings = self._settings
        assert settings.listen is not None
        clocks = PeerClocks(settings.max_clock_offset_ms, lambda: time_ns() // 1000)
        hello = changed(hello_of(settings, SystemRandom().getrandbits(62), clocks.wall_us()), databases=databases)
        # Beyond loopback, a node without a secret starts only if certificates guard the port.
        is_local = is_loopback(settings.listen[0])
        transport = Transport(
            hello, self, self, self, uptime_seconds, clocks, settings.tls,
            is_tls_optional=settings.is_tls_optional, admits=lambda sock: not is_local or is_own_user(sock),
        )  # fmt: skip
        if stops_with_stdin:
            self.watch(STDIN, READABLE, self._read_stdin)
        with closing(transport):
            try:
                transport.callers.listen(*settings.listen)
            except OSError as error:
                raise ConfigError(f"cannot listen for other nodes on port {settings.listen[1]}: {error}") from None
            yield transport

    def _handle_events(self) -> None:
        """Waits for a tick at most. Raises: Stopped."""
        for fd, events in self._poll.poll(TICK_SECONDS * 1000):
            if fd in self._handlers:
                self._handlers[fd](events)

    def _read_stdin(self, events: int) -> None:
        if not os.read(STDIN, READ_BYTES):
            raise Stopped("standard input closed")

    # -- the poller

    def watch(self, fd: int, events: int, on_event: Callable[[int], None]) -> None:
        self._poll.register(fd, events)
        self._handlers[fd] = on_event

    def unwatch(self, fd: int) -> None:
        if self._handlers.pop(fd, None) is not None:
            self._poll.unregister(fd)

    # -- the identity

    def credentials_for(self, node: NodeId) -> Credentials:
        return self._credentials

    def screen(self, hello: Hello) -> Refusal | None:
        raise NotImplementedError

    def refused(self, node: NodeId, refusal: Refusal) -> None:
        """The transport has logged it."""

    def passes(self, message: PeerMessage) -> bool:
        return True

    # -- the receiver

    def peer_message(self, sender: NodeId, message: PeerMessage, borrowed: Sequence[int] = ()) -> None:
        """Messages for a running node are dropped."""

    def peer_connected(self, peer: NodeId) -> None:
        """Whatever is sent is repeated, so a connection needs no attention."""

    peer_called = peer_gone = peer_lost = peer_connected

    def peer_stated(self, peer: NodeId, quiesced: list[QuiescedGroup]) -> None:
        """This process has no groups."""

    def peer_working(self, peer: NodeId, keepalives: bytes) -> None:
        """This process waits for no peer."""

    def log(self, level: str, text: str) -> None:
        console.log(level, text)
