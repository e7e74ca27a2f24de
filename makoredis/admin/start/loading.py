"""Answers `-LOADING` on a node's client ports while it loads its data.

Loading blocks the main thread, so a second thread serves the listeners. It touches nothing of the node, and has ended
before the server takes the listeners over.

There are no sessions yet, so AUTH, SELECT, MULTI and SUBSCRIBE are refused too, although Redis takes them while it
loads. A client might ignore that error and go on in the wrong database or outside its transaction, so such a
connection is closed when loading ends. Every other connection is handed to the server.
"""

import socket
import time
from contextlib import suppress
from threading import Thread

import trio

from makoredis.base import console
from makoredis.base.tls import HANDSHAKE_SECONDS, READABLE, RECORD_BYTES_MAX, TlsSocket
from makoredis.commands.table import TABLE
from makoredis.server.config.config import Config
from makoredis.server.net.acceptor import Doors, tune
from resp.parser import RequestParser

LOADING = b"-LOADING Redis is loading the dataset in memory\r\n"
GRACE_SECONDS = 0.25
"""Clients wait this long in the listen backlog, so that a node with little data starts without an error reply."""
ACCEPT_RETRY_SECONDS = 0.1
REQUEST_BYTES_MAX = 1024 * 1024
"""No client is authenticated yet; one that sends a longer request is disconnected."""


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
        self._kept: list[tuple[socket.socket, object]] = []
        """Connections for the server, each with its client's address."""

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
        self._thread = Thread(target=trio.run, args=(self._run,), name="loading", daemon=True)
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
            doors.admit(*self._kept.pop(0))

    def hang_up(self) -> None:
        """Closes them instead."""
        while self._kept:
            self._kept.pop()[0].close()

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
        is_stateless, is_kept = True, False
        try:
            with suppress(OSError, trio.TooSlowError):
                if isinstance(sock, TlsSocket):
                    await _handshake(sock)
                while not parser.broken:
                    is_kept = is_stateless and parser.at_boundary
                    await trio.lowlevel.wait_readable(sock)
                    is_kept = False
                    with suppress(BlockingIOError):
                        if not (data := sock.recv(RECORD_BYTES_MAX)) or parser.held_bytes > REQUEST_BYTES_MAX:
                            return
                        names = [request[0].decode("latin-1").upper() for request in parser.parse(data) if request]
                        is_stateless = is_stateless and all(map(_is_stateless, names))
                        await _send(sock, b"".join(self._info() if name == "INFO" else LOADING for name in names))
        finally:
            self._connections -= 1
            if is_kept:
                self._kept.append((sock, address))
            else:
                sock.close()

    def _info(self) -> bytes:
        """What clients look for that wait until a server is ready, such as ioredis."""
        text = b"# Persistence\r\nloading:1\r\nasync_loading:0\r\nloading_start_time:%d\r\n" % self._started
        text += self.info.encode()
        return b"$%d\r\n%b\r\n" % (len(text), text)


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
