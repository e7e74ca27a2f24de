"""How clients get in: connections are taken, speak TLS first where that is asked for, and become sessions or are
refused."""

import errno
import select
import socket
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from makoredis.base import console
from makoredis.base.addresses import address_text
from makoredis.base.tls import HANDSHAKE_SECONDS, Handshakes, TlsSocket, reason
from makoredis.server.acl.control import AccessControl
from makoredis.server.config.config import Config
from makoredis.server.net.admission import refuse_connection
from makoredis.server.sessions.connection import OPEN, READABLE, Phase, is_local
from makoredis.server.sessions.session import Session
from makoredis.server.sessions.wait import Job, Wait
from makoredis.server.stats.counters import Stats

if TYPE_CHECKING:
    from makoredis.server.net.reactor import Reactor

ACCEPTS_PER_TURN = 64
KEEPALIVE_SECONDS_MAX = 32_767
"""What Linux takes."""
LINE_SECONDS = 1.0
"""Between two lines on clients that did not get in."""


class _Handshake(Job):
    """Looks once a second whether the node waits for the client. Only those seconds count against the client."""

    def __init__(self, doors: "Doors", session: Session) -> None:
        self._doors = doors
        self._session = session
        self._waited_seconds = 0
        self._alarm_ms = 0

    def set_alarm(self) -> None:
        reactor = self._doors.reactor
        self._alarm_ms = reactor.clock.steady_ms + 1000
        reactor.clients.waits.set_alarm(self._session, self._alarm_ms)

    def has_alarm(self, when_ms: int) -> bool:
        return when_ms == self._alarm_ms

    def on_alarm(self, when_ms: int) -> None:
        connection = self._session.connection
        assert isinstance(connection.sock, TlsSocket)
        if not connection.sock.is_ready(connection.events):
            self._waited_seconds += 1
        if self._waited_seconds >= HANDSHAKE_SECONDS or 0 < self._doors.config.timeout_seconds <= self._waited_seconds:
            self._doors.fail(self._session, f"no handshake within {self._waited_seconds} seconds")
        else:
            self.set_alarm()


class Doors:
    """The listeners of a reactor."""

    def __init__(self, reactor: "Reactor", config: Config, stats: Stats, acl: AccessControl) -> None:
        self.reactor = reactor
        self.config = config
        self.stats = stats
        self.acl = acl
        self._listeners: dict[int, socket.socket] = {}
        """By file descriptor."""
        self._with_tls: set[int] = set()
        self._handshakes = Handshakes(reactor.node.now)
        self.step_count = 0
        """How many handshakes were ready in this turn."""
        self._said_at = 0.0

    def add(self, listener: socket.socket, *, has_tls: bool) -> None:
        """Begins to take connections there."""
        listener.setblocking(False)
        fd = listener.fileno()
        self._listeners[fd] = listener
        if has_tls:
            self._with_tls.add(fd)
        self.reactor.watch(fd, select.EPOLLIN, lambda event: self._accept(listener))

    def remove(self, listener: socket.socket) -> None:
        """Stops listening; connections that were taken go on."""
        fd = listener.fileno()
        del self._listeners[fd]
        self._with_tls.discard(fd)
        self.reactor.unwatch(fd)
        listener.close()

    def close(self) -> None:
        """Stops listening altogether."""
        for listener in list(self._listeners.values()):
            self.remove(listener)

    def __contains__(self, fd: int) -> bool:
        """Whether a descriptor is a listener."""
        return fd in self._listeners

    def _accept(self, listener: socket.socket) -> None:
        for _ in range(ACCEPTS_PER_TURN):
            try:
                sock, address = listener.accept()
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno in (errno.EMFILE, errno.ENFILE):
                    self._say("warning", "cannot accept a connection: too many open files")
                return
            sock.setblocking(False)
            tune(sock, self.config.keepalive_seconds)
            if listener.fileno() in self._with_tls:
                self._begin_greeting(sock, address)
            else:
                self.admit(sock, address)

    def _begin_greeting(self, sock: socket.socket, address: object) -> None:
        """A client begins to speak TLS. It has a session from now on, but cannot be told why it is refused."""
        reactor = self.reactor
        if len(reactor.sessions) >= self.config.maxclients:
            self.stats.rejected_connections += 1
            sock.close()
            return
        try:
            own = _address_text(sock.family, sock.getsockname())
            client = self.config.tls.of_client(sock)
        except OSError:
            sock.close()  # it has gone
            return
        session = reactor.stages.new_session(client, _address_text(client.family, address), own, Phase.GREETING)
        reactor.begin(session)
        handshake = _Handshake(self, session)
        reactor.clients.waits.enter(session, Wait.HANDSHAKE, handshake)
        handshake.set_alarm()

    def greet(self, session: Session) -> None:
        """Goes on with a handshake whose socket is ready."""
        reactor, connection = self.reactor, session.connection
        assert isinstance(connection.sock, TlsSocket)
        self.step_count += 1
        try:
            wanted = self._handshakes.shake(connection.sock)
        except OSError as error:
            self.fail(session, reason(error))
            return
        if wanted is None:
            return
        reactor.update_events(connection, wanted or READABLE)
        if wanted:
            return
        connection.enter(OPEN)
        connection.touch(reactor.clock.steady)
        reactor.clients.waits.leave(session)
        refusal = self._refusal(connection.sock, len(reactor.sessions) - 1)
        if refusal is None:
            reactor.stages.open_session(session)
        else:
            connection.send(refusal)
            reactor.clients.close(session, "refused")

    def end_turn(self, event_count: int) -> None:
        """A turn that had only handshakes shows that they keep nobody waiting, so they go on beyond their share."""
        if self.step_count >= event_count:
            self._handshakes.allow_step()
        self.step_count = 0

    def fail(self, session: Session, why: str) -> None:
        """Ends a handshake. Without a reason, the client only wanted to know whether somebody is here."""
        if why:
            self._say("info", f"TLS handshake failed with client {session.address}: {why}")
        self.reactor.clients.close(session, "TLS handshake failed")

    def _say(self, level: str, text: str) -> None:
        now = self.reactor.node.now()
        if now - self._said_at >= LINE_SECONDS:
            self._said_at = now
            console.log(level, text)

    def _refusal(self, sock: socket.socket, connected: int) -> bytes | None:
        return refuse_connection(self.config, self.stats, self.acl, partial(is_local, sock), connected)

    def admit(self, sock: socket.socket, address: object) -> Session | None:
        """Makes a client of whoever has got so far, or says why not."""
        try:
            own = _address_text(sock.family, sock.getsockname())
            refusal = self._refusal(sock, len(self.reactor.sessions))
        except OSError:
            sock.close()  # it has gone
            return None
        if refusal is not None:
            with suppress(OSError):  # it is refused, whether it hears why or not
                sock.send(refusal)
            sock.close()
            return None
        session = self.reactor.stages.new_session(sock, _address_text(sock.family, address) if address else own, own)
        self.reactor.begin(session)
        return session


def tune(sock: socket.socket, keepalive_seconds: int) -> None:
    """Sets the TCP options of a client's connection."""
    if sock.family != socket.AF_UNIX:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        _keep_alive(sock, keepalive_seconds)


def _keep_alive(sock: socket.socket, seconds: int) -> None:
    """Has the system find out whether a client that says nothing is still there, as Redis does: after so long, and then
    three times within as long again."""
    if seconds:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, min(seconds, KEEPALIVE_SECONDS_MAX))
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, min(max(1, seconds // 3), KEEPALIVE_SECONDS_MAX))
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 3)


def _address_text(family: int, address: object) -> str:
    """As CLIENT LIST shows it."""
    if family != socket.AF_UNIX and isinstance(address, tuple):
        return address_text(address[0], address[1])
    return f"{address}:0"
