"""Accepts HTTP connections, with and without TLS, and hands their requests to the pages or the API.

Each connection is a task on the node's loop. While the node loads its data there is no such loop, so a thread runs the
tasks until `attach`.
"""

import select
import socket
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from threading import Thread

from makoredis.base.addresses import address_text
from makoredis.base.sockets import TCP_NOTSENT_LOWAT
from makoredis.base.tls import READABLE, Handshakes
from makoredis.base.uptime import uptime_seconds
from makoredis.cluster.jobs import Jobs, Steps
from makoredis.health.recorder import Recorder
from makoredis.server.config.config import Config
from makoredis.server.net.listeners import open_listeners
from makoredis.server.server import Server
from makoredis.web.api import Api, is_api_path
from makoredis.web.pages import Pages
from makoredis.web.protocol import Connection, HttpError, Malformed, Request, Response, text_response
from makoredis.web.session import CommandError, Sessions
from makoredis.web.tasks import Channel, Slots, Task, Tasks

CONNECTIONS_MAX = 128
"""So that they cannot use up the node's descriptors. A new connection displaces the oldest one that has no API request
running: idle connections must not lock a health check out."""
API_REQUESTS_MAX = 32
"""Running at a time; others wait. Each may hold a value in memory."""
BACKLOG = 512
ACCEPTS_PER_TURN = 16
IDLE_SECONDS = 5.0
"""For the head of a request, and for a page."""
API_SECONDS = 180.0
"""For an API request to wait, to run and to send its response."""
WRITE_BYTES = 256 * 1024
"""The kernel takes this much unsent output of a connection, which bounds the time of one `send`."""
TICK_SECONDS = 0.1

_TLS_HANDSHAKE = b"\x16"


class _LoadingLoop:
    """A poller with a thread of its own."""

    def __init__(self) -> None:
        self._epoll = select.epoll()
        self._watched: dict[int, Callable[[int], None]] = {}
        self.deferred: list[Callable[[], None]] = []
        self._stop_reader, self._stop_writer = socket.socketpair()
        self._epoll.register(self._stop_reader, READABLE)
        self._thread: Thread

    def watch(self, fd: int, events: int, on_event: Callable[[int], None]) -> None:
        (self._epoll.modify if fd in self._watched else self._epoll.register)(fd, events)
        self._watched[fd] = on_event

    def unwatch(self, fd: int) -> None:
        if self._watched.pop(fd, None) is not None:
            self._epoll.unregister(fd)

    def start(self, tick: Callable[[], None]) -> None:
        self._thread = Thread(target=self._run, args=(tick,), name="http", daemon=True)
        self._thread.start()

    def stop(self) -> None:
        """Ends the thread. The descriptors are not watched any more."""
        self._stop_writer.shutdown(socket.SHUT_WR)  # closing does nothing while a forked process has a copy
        self._thread.join()
        self._watched.clear()
        for each in (self._epoll, self._stop_reader, self._stop_writer):
            each.close()

    def _run(self, tick: Callable[[], None]) -> None:
        while True:
            for fd, event in self._epoll.poll(0 if self.deferred else TICK_SECONDS):
                if fd == self._stop_reader.fileno():
                    return
                if fd in self._watched:
                    self._watched[fd](event)
            for _ in range(len(self.deferred)):
                self.deferred.pop(0)()
            tick()


def _start_job(jobs: Jobs, function: Callable[[], None]) -> None:
    def steps() -> Steps:
        function()
        yield None

    jobs.start("http", steps())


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
        self._pages: Pages | None = None
        self._api: Api | None = None
        self._open: dict[Task, None] = {}
        """One for each connection, by the time of its last request."""
        self._api_slots = Slots(API_REQUESTS_MAX)
        self._handshakes = Handshakes(uptime_seconds)
        self._loading = _LoadingLoop()
        self._tasks = Tasks(self._loading, self._loading.deferred.append)
        for listener in self._listeners:
            listener.setblocking(False)
            listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # connections inherit both
            listener.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, WRITE_BYTES)
        self._listen()
        self._loading.start(self._tasks.tick)

    def attach(self, server: Server, recorder: Recorder) -> None:
        """The node has loaded its data, and its loop is about to run."""
        self._loading.stop()
        self._tasks.move(server.reactor, partial(_start_job, server.node.jobs))
        for function in self._loading.deferred:
            self._tasks.defer(function)
        self._api, self._pages = Api(server), Pages(server, recorder)
        self._listen()
        server.polls.add(self._tick)

    def close(self) -> None:
        """Sends the responses that the node's last turn has made ready, and ends all connections."""
        if self._pages is None:
            self._loading.stop()
        self._api = None
        for task in list(self._api_slots.holders):
            task.resume()
        for task in list(self._tasks.live):
            task.cancel()
        for listener in self._listeners:
            self._tasks.poller.unwatch(listener.fileno())
            listener.close()

    def descriptors(self) -> list[int]:
        """The listeners, the connections and their ends of the sessions."""
        return [*(each.fileno() for each in self._listeners), *(each.fd for each in self._tasks.channels)]

    def _listen(self) -> None:
        for listener in self._listeners:
            self._tasks.poller.watch(listener.fileno(), READABLE, partial(self._accept, listener))

    def _tick(self) -> bool:
        self._tasks.tick()
        return False

    def _accept(self, listener: socket.socket, event: int) -> None:
        for _ in range(ACCEPTS_PER_TURN):
            try:
                sock, _ = listener.accept()
            except BlockingIOError:
                return
            except OSError:  # without a free descriptor the listener stays readable
                self._tasks.poller.unwatch(listener.fileno())
                Task(self._tasks, self._listen_later).resume()
                return
            if len(self._open) >= CONNECTIONS_MAX:
                next(task for task in self._open if task not in self._api_slots.holders).cancel()
            Task(self._tasks, partial(self._handle, sock)).resume()

    async def _listen_later(self, task: Task) -> None:
        await task.sleep(TICK_SECONDS)
        self._listen()

    async def _handle(self, sock: socket.socket, task: Task) -> None:
        task.allow(IDLE_SECONDS)
        channel = Channel(task, sock)
        connection = Connection(task, channel)
        sessions = Sessions(connection)
        self._open[task] = None
        try:
            with suppress(OSError):  # the client has hung up, or its TLS handshake has failed
                await self._greet(task, channel)
                await self._serve(connection, sessions)
        finally:
            del self._open[task]
            sessions.close()
            connection.close()

    async def _greet(self, task: Task, channel: Channel) -> None:
        """The first byte tells TLS from clear text. Certificates and settings are those of `tls-port`."""
        if self._config.tls.contexts is None:
            return
        if await channel.receive(1, socket.MSG_PEEK) == _TLS_HANDSHAKE:
            channel.watch(0)  # a socket that cannot be wrapped is closed
            channel.sock = secured = self._config.tls.of_client(channel.sock)
            while (wanted := self._handshakes.shake(secured)) != 0:
                await (task.pause() if wanted is None else channel.wait(wanted))

    async def _serve(self, connection: Connection, sessions: Sessions) -> None:
        task = connection.task
        try:
            while (request := await connection.read_request()) is not None:
                self._open[task] = self._open.pop(task)
                if self._has_api and is_api_path(request.path):
                    stays_open = await self._serve_api(connection, sessions, request)
                else:
                    task.allow(IDLE_SECONDS)
                    stays_open = await connection.respond(await self._page(task, request))
                if not stays_open:
                    break
        except Malformed as error:
            if not self._has_api:
                return
            await connection.respond(HttpError(error.status, f"malformed request: {error}").response)
        await connection.finish()

    async def _page(self, task: Task, request: Request) -> Response:
        if self._pages is not None:
            return await self._pages.respond(task, request)
        if request.path == "/live":
            return text_response(200, "live")
        return text_response(503, f"loading: {self._progress()}")

    async def _serve_api(self, connection: Connection, sessions: Sessions, request: Request) -> bool:
        """Returns whether another request may follow."""
        task = connection.task
        task.allow(API_SECONDS)
        try:
            await self._api_slots.acquire(task)
            if self._api is None:
                raise CommandError(f"LOADING {self._progress()}")
            return await connection.respond(await self._api.respond(connection, sessions, request))
        except HttpError as error:
            response = error.response
        finally:
            self._api_slots.release(task)
            task.allow(IDLE_SECONDS)
        # Without a slot: a client that cannot log in, and does not read this, must not hold one.
        return await connection.respond(response)
