"""A node over HTTP: metrics for Prometheus, health for whoever starts nodes, a page for people. It only looks.

    /metrics   what prometheus_client makes of `metrics.py`
    /live      200: the process turns
    /ready     200: commands are served through this node; 503 and why not
    /status    MAKO STATUS and INFO as JSON
    /          a page that shows `/status` as it changes

While the node loads its data, `/live` answers 200 and every other path 503 with the progress. A connection is closed
behind its answer.
"""

import json
import traceback
from collections.abc import Callable, Sequence
from functools import partial
from importlib.resources import files
from typing import TYPE_CHECKING, NamedTuple

import h11
import trio
from prometheus_client import CollectorRegistry
from prometheus_client.exposition import choose_encoder

from makoredis.admin.metrics import NodeMetrics
from makoredis.admin.wire import plain
from makoredis.base import console
from makoredis.base.addresses import address_text
from makoredis.base.ids import ShardId
from makoredis.cluster.reports import group_name
from makoredis.server.commands.mako import local_status
from makoredis.server.info import section
from makoredis.server.info_cluster import unserved_groups
from makoredis.server.listeners import open_listeners

if TYPE_CHECKING:
    from makoredis.server.server import Server

CONNECTIONS_MAX = 32
"""At a time, so that they cannot use up the descriptors of the node. A new connection displaces the oldest one: idle
connections must not lock a health check out."""
BACKLOG = 512
DRAIN_SECONDS = 0.1
"""For requests that are under way when loading ends or the node stops."""
SECONDS_MAX = 5.0
"""For a request and its answer."""
READ_BYTES = 4096
SHOWN_SECTIONS = ("server", "clients", "memory", "stats", "persistence", "replication", "mako", "keyspace")


class Answer(NamedTuple):
    """What a page is answered with."""

    status: int
    kind: str
    body: bytes


Responder = Callable[[str, str, str], Answer]
"""From method, target and accepted formats to the answer."""


def _group_names(groups: list[ShardId], server: "Server") -> str:
    """As `makoctl status` knows them: it shows no shard 0."""
    return "the cluster" if server.node.shards is None else ", ".join(map(group_name, groups))


class Pages:
    """What there is, by path."""

    def __init__(self, server: "Server") -> None:
        self.server = server
        self.registry = CollectorRegistry(auto_describe=False)
        self.registry.register(NodeMetrics(server))
        self.by_path: dict[str, Callable[[str], Answer]] = {
            "/": self._page,
            "/metrics": self._metrics,
            "/live": lambda accept: _text(200, "live"),
            "/ready": self._ready,
            "/status": self._status,
        }

    def answer(self, method: str, target: str, accept: str) -> Answer:
        """
        Args:
            accept: the formats that the client understands.
        """
        page = self.by_path.get(target.partition("?")[0])
        if page is None:
            return _text(404, f"not found; valid paths: {' '.join(self.by_path)}")
        if method not in ("GET", "HEAD"):
            return _text(405, "only GET and HEAD are allowed")
        return page(accept)

    def _metrics(self, accept: str) -> Answer:
        encode, kind = choose_encoder(accept)
        return Answer(200, kind, encode(self.registry))

    def _ready(self, accept: str) -> Answer:
        if waiting := unserved_groups(self.server):
            return _text(503, f"no leader is reachable for {_group_names(waiting, self.server)}")
        return _text(200, "ready")

    def _status(self, accept: str) -> Answer:
        node = self.server.node
        peers = {} if node.transport is None else {int(peer): node.is_connected(peer) for peer in node.transport.links}
        shown = {
            "status": plain(local_status(self.server)),
            "info": {name: section(self.server, name) for name in SHOWN_SECTIONS},
            "connected": peers,
            "unserved": unserved_groups(self.server),
        }
        return Answer(200, "application/json", json.dumps(shown).encode())

    def _page(self, accept: str) -> Answer:
        return Answer(200, "text/html; charset=utf-8", files(__package__).joinpath("page.html").read_bytes())


def _text(status: int, text: str) -> Answer:
    return Answer(status, "text/plain; charset=utf-8", f"{text}\n".encode())


class Web:
    """The listening sockets, and who is connected."""

    def __init__(self, hosts: Sequence[str], port: int) -> None:
        """Listens. Raises: OSError."""
        self._listeners = open_listeners(hosts, port, BACKLOG)
        self._open: list[trio.CancelScope] = []
        """One for each connection, the oldest first."""

    @property
    def address(self) -> str:
        """One of them, as a browser takes it."""
        return address_text(*self._listeners[0].getsockname()[:2])

    async def run(self, server: "Server") -> None:
        """Answers until cancelled."""
        await self._run(Pages(server).answer)

    async def run_loading(self, progress: Callable[[], str]) -> None:
        """Answers for a node that is loading its data, until cancelled. The port stays open for `run`."""

        def respond(method: str, target: str, accept: str) -> Answer:
            return _text(200, "live") if target.partition("?")[0] == "/live" else _text(503, f"loading: {progress()}")

        await self._run(respond)

    async def _run(self, respond: Responder) -> None:
        listeners = [trio.SocketListener(trio.socket.from_stdlib_socket(each.dup())) for each in self._listeners]
        async with trio.open_nursery() as handlers:
            try:
                await trio.serve_listeners(partial(self._handle, respond), listeners, handler_nursery=handlers)
            finally:
                with trio.CancelScope(shield=True):
                    await trio.lowlevel.checkpoint()  # the handler of the last connection has yet to begin
                for scope in self._open:
                    scope.deadline = min(scope.deadline, trio.current_time() + DRAIN_SECONDS)

    async def _handle(self, respond: Responder, stream: trio.SocketStream) -> None:
        if len(self._open) >= CONNECTIONS_MAX:
            self._open.pop(0).cancel()
        scope = trio.CancelScope(deadline=trio.current_time() + SECONDS_MAX, shield=True)
        self._open.append(scope)
        try:
            with scope:
                await _serve(respond, stream)
        except (trio.BrokenResourceError, h11.RemoteProtocolError):
            pass  # the client has hung up, or does not speak HTTP
        except Exception:  # noqa: BLE001 - a fault in what is shown must not end the node
            console.log("error", f"internal error on the HTTP port:\n{traceback.format_exc()}")
        finally:
            if scope in self._open:
                self._open.remove(scope)
            await trio.aclose_forcefully(stream)


async def _serve(respond: Responder, stream: trio.SocketStream) -> None:
    """One request."""
    connection = h11.Connection(h11.SERVER)
    request: h11.Request | None = None
    while not isinstance(event := connection.next_event(), h11.EndOfMessage):
        if event is h11.NEED_DATA:
            connection.receive_data(await stream.receive_some(READ_BYTES))
        elif isinstance(event, h11.Request):
            request = event
        elif not isinstance(event, h11.Data):
            return
    assert request is not None
    accept = b",".join(value for name, value in request.headers if name == b"accept")
    answer = respond(request.method.decode(), request.target.decode("latin-1"), accept.decode("latin-1"))
    headers = [("Content-Type", answer.kind), ("Content-Length", str(len(answer.body))), ("Connection", "close")]
    data = connection.send(h11.Response(status_code=answer.status, headers=headers)) or b""
    if request.method != b"HEAD":
        data += connection.send(h11.Data(data=answer.body)) or b""
    await stream.send_all(data)
    await stream.send_eof()
