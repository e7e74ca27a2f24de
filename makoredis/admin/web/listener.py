"""Accepts HTTP connections, with and without TLS, and hands their requests to the pages or the API.

It runs in a thread of its own. The reactor yields to other trio tasks only every 50 to 100 ms, which a request would
pay at each of its steps; and while the node loads its data there is no loop at all.
"""

import socket
import traceback
from collections.abc import Callable
from contextlib import suppress
from threading import Thread

import h11
import trio

from makoredis.admin.web.api import Api, is_api_path
from makoredis.admin.web.bridge import Bridge
from makoredis.admin.web.pages import Pages
from makoredis.admin.web.protocol import Connection, HttpError, Request, Response, text_response
from makoredis.admin.web.recorder import Recorder
from makoredis.admin.web.session import CommandError
from makoredis.base import console
from makoredis.base.addresses import address_text
from makoredis.base.loop_clock import UptimeClock
from makoredis.server.config.config import Config
from makoredis.server.net.listeners import open_listeners
from makoredis.server.server import Server

CONNECTIONS_MAX = 128
"""So that they cannot use up the node's descriptors. A new connection displaces the oldest one that has no API request
running: idle connections must not lock a health check out."""
API_REQUESTS_MAX = 32
"""Running at a time; others wait. Each may hold a value in memory."""
BACKLOG = 512
IDLE_SECONDS = 5.0
"""For the head of a request, and for a page."""
API_SECONDS = 180.0
"""For an API request to wait, to run and to send its response."""

_TLS_HANDSHAKE = b"\x16"


class Web:
    """The HTTP port. Its public methods are for the node's thread."""

    def __init__(self, config: Config, progress: Callable[[], str]) -> None:
        """Listens, and answers as a node that is loading until `attach`.

        Raises: OSError.
        """
        self._config = config
        self._progress = progress
        self._has_api = config.table["http-api"] == "yes"
        self._listeners = open_listeners(config.table["bind"].split(), config.table.integer("http-port"), BACKLOG)
        self.address = address_text(*self._listeners[0].getsockname()[:2])
        self._bridge: Bridge | None = None
        self._pages: Pages | None = None
        self._api: Api | None = None
        self._open: list[trio.CancelScope] = []
        """One for each connection, by the time of its last request."""
        self._running: set[trio.CancelScope] = set()
        """Those of them with an API request running."""
        self._api_slots = trio.Semaphore(API_REQUESTS_MAX)
        self._stop_reader, self._stop_writer = socket.socketpair()
        self._thread = Thread(target=lambda: trio.run(self._run, clock=UptimeClock()), name="http", daemon=True)
        self._thread.start()

    def attach(self, server: Server, recorder: Recorder) -> None:
        """The node has loaded its data, and its loop is about to run."""
        self._bridge = Bridge(server.reactor)
        self._api = Api(server, self._bridge)
        self._pages = Pages(server, self._bridge, recorder)

    def close(self) -> None:
        """Ends all connections and the thread."""
        self._stop_writer.shutdown(socket.SHUT_WR)  # closing does nothing while a forked process has a copy
        self._thread.join()
        self._stop_writer.close()
        self._stop_reader.close()
        if self._bridge is not None:
            self._bridge.close()

    def descriptors(self) -> list[int]:
        """The listeners and the pair that stops the thread."""
        return [each.fileno() for each in (*self._listeners, self._stop_reader, self._stop_writer)]

    async def _run(self) -> None:
        listeners = [trio.SocketListener(trio.socket.from_stdlib_socket(each)) for each in self._listeners]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.serve_listeners, self._handle, listeners)
            await trio.lowlevel.wait_readable(self._stop_reader)
            nursery.cancel_scope.cancel()

    async def _handle(self, stream: trio.SocketStream) -> None:
        if len(self._open) >= CONNECTIONS_MAX:
            oldest = next(scope for scope in self._open if scope not in self._running)
            self._open.remove(oldest)
            oldest.cancel()
        scope = trio.move_on_after(IDLE_SECONDS)
        self._open.append(scope)
        try:
            with scope:
                await self._serve(await self._connect(stream), scope)
        except (trio.BrokenResourceError, ConnectionError):
            pass  # the client has hung up, or its TLS handshake has failed
        except Exception:  # noqa: BLE001 - a fault in one connection must not end the others
            console.log("error", f"internal error on the HTTP port:\n{traceback.format_exc()}")
        finally:
            with suppress(ValueError):
                self._open.remove(scope)

    async def _connect(self, stream: trio.SocketStream) -> Connection:
        """The first byte tells TLS from clear text. Certificates and settings are those of `tls-port`."""
        contexts = self._config.tls.contexts
        if contexts is not None and await stream.socket.recv(1, socket.MSG_PEEK) == _TLS_HANDSHAKE:
            secured = trio.SSLStream(stream, contexts.of_client, server_side=True, https_compatible=True)
            return Connection(secured, stream.socket)
        return Connection(stream, stream.socket)

    async def _serve(self, connection: Connection, scope: trio.CancelScope) -> None:
        """A connection stays open only after an API request."""
        try:
            while (request := await connection.read_request()) is not None:
                if not (self._has_api and is_api_path(request.path)):
                    await connection.respond(await self._page(request), may_stay_open=False)
                    break
                if not await self._serve_api(connection, request, scope):
                    break
        except h11.RemoteProtocolError as error:
            if not self._has_api:
                return
            response = HttpError(error.error_status_hint, f"malformed request: {error}").response
            await connection.respond(response, may_stay_open=False)
        await connection.finish()

    async def _page(self, request: Request) -> Response:
        if self._pages is not None:
            return await self._pages.respond(request)
        if request.path == "/live":
            return text_response(200, "live")
        return text_response(503, f"loading: {self._progress()}")

    async def _serve_api(self, connection: Connection, request: Request, scope: trio.CancelScope) -> bool:
        """Returns whether another request may follow."""
        if scope in self._open:
            self._open.remove(scope)
            self._open.append(scope)
        scope.relative_deadline = API_SECONDS
        try:
            if self._api is None:
                raise CommandError(f"LOADING {self._progress()}")
            async with self._api_slots:
                self._running.add(scope)
                return await connection.respond(await self._api.respond(connection, request), may_stay_open=True)
        except HttpError as error:
            response = error.response
        finally:
            self._running.discard(scope)
            scope.relative_deadline = IDLE_SECONDS
        # Without a slot: a client that cannot log in, and does not read this, must not hold one.
        return await connection.respond(response, may_stay_open=True)
