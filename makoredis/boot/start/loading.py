"""Answers `-LOADING` on a node's client ports while it loads its data.

Loading blocks the main thread, so a second thread serves the listeners. It touches nothing of the node, and has ended
before the server takes the listeners over.

There are no sessions yet. `Handshake` answers AUTH, SELECT and the like. A blocking or subscribing command waits for
the server, because libraries take its error for fatal. A client might ignore the refusal of a command such as MULTI,
so that connection is closed when loading ends. Every other connection is handed to the server.
"""

import socket
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cache, partial
from threading import Thread

import trio

from makoredis.base import console
from makoredis.base.errors import ClientError
from makoredis.base.loop_clock import UptimeClock
from makoredis.base.tls import HANDSHAKE_SECONDS, READABLE, RECORD_BYTES_MAX, TlsSocket
from makoredis.commands.arguments import database_number, each_option
from makoredis.commands.table import TABLE
from makoredis.server.commands.connection import greeting
from makoredis.server.config.config import Config
from makoredis.server.net.acceptor import Doors, tune
from makoredis.server.net.reactor import Reactor
from makoredis.server.sessions.client import check_name
from makoredis.server.sessions.session import Session
from makoredis.server.settings.local import last_known_users
from makoredis.server.state.outage import blocking_seconds
from makoredis.server.users.user import DEFAULT, User
from resp.encode import encode, encode_command
from resp.parser import UNAUTHENTICATED_BULK_BYTES_MAX, RequestParser
from resp.replies import OK

LOADING = b"-LOADING Redis is loading the dataset in memory\r\n"
GRACE_SECONDS = 0.25
"""Clients wait this long in the listen backlog, so that a node with little data starts without an error reply."""
ACCEPT_RETRY_SECONDS = 0.1
REQUEST_BYTES_MAX = 1024 * 1024
"""A client is disconnected if an unfinished request is longer, or all its commands that wait."""
_SUBSCRIBES = ("SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE")
HANDSHAKE_COMMANDS_MAX = 32
"""Further commands of a connection are not part of its handshake."""
_MODE_AND_ROLE = b"".join(encode(word, 2) for word in (b"mode", b"standalone", b"role", b"master"))


class UnknownLogin(Exception):
    """The node's files do not have these credentials. The cluster may have them, so only the server can refuse them."""


class Handshake:
    """Answers one client's handshake, and repeats it once the client has a session (docs/adr/0079).

    These replies are predictions, and grant nothing. A connection is closed if the server then answers otherwise.
    """

    def __init__(self, config: Config, users: Callable[[], Mapping[bytes, User]]) -> None:
        self._config = config
        self._users = users
        self._accepted: list[list[bytes]] = []
        self._has_logged_in = False

    def answer(self, argv: list[bytes]) -> bytes | None:
        """Returns the reply to a valid command of a handshake, and None for any other. Raises: UnknownLogin."""
        if len(self._accepted) >= HANDSHAKE_COMMANDS_MAX or sum(map(len, argv)) > UNAUTHENTICATED_BULK_BYTES_MAX:
            return None
        if argv[0].upper().decode("latin-1") in self._config.renamed:
            return None
        try:
            reply = self._predict(argv)
        except ClientError:
            return None
        if reply is None or not (self._has_logged_in or self._is_open()):
            return None
        self._accepted.append(argv)
        return reply

    def _predict(self, argv: list[bytes]) -> bytes | None:
        match [word.upper() for word in argv]:
            case [b"AUTH", _] if self._is_open():
                raise UnknownLogin
            case [b"AUTH", _] | [b"AUTH", _, _]:
                self._log_in(*[DEFAULT, *argv[1:]][-2:])
            case [b"HELLO", b"3", *_] | [b"HELLO", b"2", _, *_]:  # by any other HELLO, tools wait for loading to end
                options = dict(each_option(tuple(argv[2:]), {b"AUTH": 2, b"SETNAME": 1}))
                check_name(b"".join(options.get(b"SETNAME", ())))
                if b"AUTH" in options:
                    self._log_in(*options[b"AUTH"])
                return encode(greeting(self._config, int(argv[1])), int(argv[1]))
            case [b"SELECT", number]:
                database_number(number, self._config.databases)
            case [b"CLIENT", b"SETNAME", name] | [b"CLIENT", b"SETINFO", b"LIB-NAME" | b"LIB-VER", name]:
                check_name(name)
            case _:
                return None
        return OK.encoded

    def _is_open(self) -> bool:
        default = self._users().get(DEFAULT)
        return default is not None and default.is_open()

    def _log_in(self, name: bytes, password: bytes) -> None:
        user = self._users().get(name)
        if user is None or not user.accepts(password):
            raise UnknownLogin
        self._has_logged_in = True

    def repeat(self, reactor: Reactor, session: Session) -> bool:
        """Runs the accepted commands without sending their replies. Returns whether those were as predicted."""
        for argv in self._accepted:
            reactor.dispatcher.process(session, argv)
            reply = b"".join(session.connection.out)
            session.connection.out.clear()
            if reply != OK.encoded and _MODE_AND_ROLE not in reply:
                return False
        return True


class _Client:
    """One connection during loading."""

    def __init__(self, sock: socket.socket, address: object, handshake: Handshake) -> None:
        self.sock = sock
        self.address = address
        self.handshake = handshake
        self.waiting = bytearray()
        """The server will run these commands."""
        self.is_in_step = True
        """Whether no refusal has left the connection in another state than its client may believe."""


class Loading:
    """Serves the listeners that were added, for the duration of a `with` block."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self.progress = "reading the data directory"
        self.info = ""
        """More lines for INFO."""
        self._started = int(time.time())
        self._listeners: dict[socket.socket, bool] = {}
        """With whether clients speak TLS there."""
        self._connections = 0
        self._users = cache(partial(last_known_users, config))
        self._kept: list[_Client] = []
        """The server gets these connections."""

    def add(self, listener: socket.socket, *, has_tls: bool) -> None:
        """Takes a listener, before the block begins."""
        listener.setblocking(False)
        self._listeners[listener] = has_tls

    def remove(self, listener: socket.socket) -> None:
        """Closes a listener, before the block begins."""
        del self._listeners[listener]
        listener.close()

    def report(self, progress: str) -> None:
        """Shows how far the start is: in the log and on `/ready`."""
        self.progress = progress
        console.log("info", progress)

    def __enter__(self) -> "Loading":
        self._stop_reader, self._stop_writer = socket.socketpair()
        self._thread = Thread(target=lambda: trio.run(self._run, clock=UptimeClock()), name="loading", daemon=True)
        self._thread.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._stop_writer.shutdown(socket.SHUT_WR)  # closing does nothing while a forked process has a copy
        self._thread.join()
        self._stop_writer.close()
        self._stop_reader.close()

    def hand_over(self, doors: Doors) -> None:
        """Gives the server the connections that outlast the block."""
        while self._kept:
            client = self._kept.pop(0)
            session = doors.admit(client.sock, client.address)
            if session is None:
                continue
            if not client.handshake.repeat(doors.reactor, session):
                doors.reactor.clients.close(session, "its handshake during loading is not valid")
            elif client.waiting:
                doors.reactor.take_over(session, bytes(client.waiting))

    def hang_up(self) -> None:
        """Closes them instead."""
        while self._kept:
            self._kept.pop().sock.close()

    async def _run(self) -> None:
        async with trio.open_nursery() as nursery:
            for listener, has_tls in self._listeners.items():
                nursery.start_soon(self._accept, nursery, listener, has_tls)
            await trio.lowlevel.wait_readable(self._stop_reader)
            nursery.cancel_scope.cancel()

    async def _accept(self, nursery: trio.Nursery, listener: socket.socket, has_tls: bool) -> None:
        await trio.sleep(GRACE_SECONDS)
        while True:
            await trio.lowlevel.wait_readable(listener)
            if self._connections >= self._config.maxclients:  # the store needs file descriptors too
                await trio.sleep(ACCEPT_RETRY_SECONDS)
                continue
            try:
                sock, address = listener.accept()
                sock.setblocking(False)
                tune(sock, self._config.keepalive_seconds)
                if has_tls:
                    sock = self._config.tls.of_client(sock)
            except OSError:
                await trio.sleep(ACCEPT_RETRY_SECONDS)
                continue
            self._connections += 1
            nursery.start_soon(self._serve, sock, address)

    async def _serve(self, sock: socket.socket, address: object) -> None:
        parser = RequestParser(self._config.request_limits)
        client, is_kept = _Client(sock, address, Handshake(self._config, self._users)), False
        try:
            with suppress(OSError, trio.TooSlowError), trio.CancelScope() as patience:
                if isinstance(sock, TlsSocket):
                    await _handshake(sock)
                while not parser.broken and len(client.waiting) <= REQUEST_BYTES_MAX:
                    is_kept = client.is_in_step and parser.at_boundary
                    await trio.lowlevel.wait_readable(sock)
                    is_kept = False
                    with suppress(BlockingIOError):
                        if not (data := sock.recv(RECORD_BYTES_MAX)) or parser.held_bytes > REQUEST_BYTES_MAX:
                            return
                        replies = b"".join([self._answer(client, argv) for argv in parser.parse(data)])
                        if client.waiting:
                            deadline = trio.current_time() + self._config.request_timeout_seconds
                            patience.deadline = min(patience.deadline, deadline)
                        await _send(sock, replies)
            is_kept = False  # the end of loading cancels this task instead
        finally:
            self._connections -= 1
            if is_kept:
                self._kept.append(client)
            else:
                sock.close()

    def _answer(self, client: _Client, argv: list[bytes]) -> bytes:
        """Returns a command's reply, or nothing if it waits for the server."""
        name = argv[0].decode("latin-1").upper()
        if not client.waiting and not _waits(name, argv):
            with suppress(UnknownLogin):
                if (reply := client.handshake.answer(argv)) is not None:
                    return reply
                client.is_in_step = client.is_in_step and _is_stateless(name)
                return self._info() if name == "INFO" else LOADING
        client.waiting += encode_command(argv)
        return b""

    def _info(self) -> bytes:
        """What clients look for that wait until a server is ready, such as ioredis."""
        text = b"# Persistence\r\nloading:1\r\nasync_loading:0\r\nloading_start_time:%d\r\n" % self._started
        text += self.info.encode()
        return b"$%d\r\n%b\r\n" % (len(text), text)


def _waits(name: str, argv: list[bytes]) -> bool:
    """Returns whether a command blocks or subscribes."""
    row = TABLE.get(name)
    if row is None or not row.accepts(len(argv)):
        return False
    return name in _SUBSCRIBES or (bool(row.key_specs) and blocking_seconds(row, argv) is not None)


def _is_stateless(name: str) -> bool:
    """Whether refusing a command leaves the connection as its client believes it to be."""
    if name in ("PING", "INFO", "DBSIZE"):
        return True
    row = TABLE.get(name)
    return row is not None and bool(row.key_specs) and "loading" not in row.flags


async def _handshake(sock: TlsSocket) -> None:
    """Raises: OSError, TooSlowError."""
    with trio.fail_after(HANDSHAKE_SECONDS):
        while wanted := sock.shake():
            await (trio.lowlevel.wait_readable if wanted == READABLE else trio.lowlevel.wait_writable)(sock)


async def _send(sock: socket.socket, data: bytes) -> None:
    """Raises: OSError."""
    while data:
        try:
            data = data[sock.send(data) :]
        except BlockingIOError:
            await trio.lowlevel.wait_writable(sock)
