"""The read-only routes. They need no authentication, and show no keys or values.

    /metrics   what prometheus_client makes of `metrics.py`
    /live      200: the node's loop turns
    /ready     200: this node has its votes, and serves some shard; 503 and why not
    /health    the verdict on the cluster as JSON; 200 only if it is healthy
    /status    MAKO STATUS and INFO as JSON
    /          the console; its files and its data are under /console/
"""

import json
import re
from collections.abc import Awaitable, Callable
from functools import partial
from importlib.resources import files

from prometheus_client import CollectorRegistry
from prometheus_client.exposition import choose_encoder

from makoredis.admin.common.wire import plain
from makoredis.admin.web.bridge import Bridge
from makoredis.admin.web.metrics import HealthMetrics, NodeMetrics
from makoredis.admin.web.protocol import Request, Response, json_response, text_response
from makoredis.admin.web.recorder import Recorder
from makoredis.admin.web.survey import ClusterView
from makoredis.server.commands.mako import local_status
from makoredis.server.info.cluster import unserved_groups
from makoredis.server.info.sections import section
from makoredis.server.server import Server

SHOWN_SECTIONS = ("server", "clients", "memory", "stats", "persistence", "replication", "mako", "keyspace")

CONSOLE_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; "
    "form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
)
CONSOLE_FILES = {
    "/": "index.html",
    "/console/uplot.js": "uplot-1.6.32/uPlot.iife.min.js",
    "/console/uplot.css": "uplot-1.6.32/uPlot.min.css",
    **{f"/console/{name}": name for name in ("console.js", "charts.js", "format.js", "console.css", "icon.svg")},
}
"""By path, the files of `static/`."""
_CONTENT_TYPES = {"html": "text/html", "js": "text/javascript", "css": "text/css", "svg": "image/svg+xml"}

Page = Callable[[Request], Awaitable[Response]]


class Pages:
    """The routes, by path."""

    def __init__(self, server: Server, bridge: Bridge, recorder: Recorder) -> None:
        self._server = server
        self._bridge = bridge
        self._view = ClusterView(recorder.survey, bridge)
        self._readiness = recorder.readiness
        self._by_path: dict[str, Page] = {
            **{path: partial(_file, name) for path, name in CONSOLE_FILES.items()},
            "/console/state": self._console_state,
            "/metrics": self._metrics,
            "/live": self._on_loop(lambda request: text_response(200, "live")),
            "/ready": self._on_loop(self._ready),
            "/health": self._health,
            "/status": self._on_loop(self._status),
        }

    async def respond(self, request: Request) -> Response:
        page = self._by_path.get(request.path)
        if page is None:
            valid = " ".join(path for path in self._by_path if not path.startswith("/console/"))
            return text_response(404, f"not found; valid paths: {valid}")
        if request.method not in ("GET", "HEAD"):
            return text_response(405, "only GET and HEAD are allowed", [("Allow", "GET, HEAD")])
        return await page(request)

    def _on_loop(self, respond: Callable[[Request], Response]) -> Page:
        """A page that reads the node's state."""
        return lambda request: self._bridge.call(lambda: respond(request))

    async def _metrics(self, request: Request) -> Response:
        registry = CollectorRegistry(auto_describe=False)
        registry.register(NodeMetrics(self._server))
        registry.register(HealthMetrics(await self._view.health()))
        encode, content_type = choose_encoder(request.headers.get("accept", ""))
        return Response(200, content_type, await self._bridge.call(partial(encode, registry)))

    def _ready(self, request: Request) -> Response:
        obstacle = self._readiness.obstacle()
        return text_response(503, obstacle) if obstacle else text_response(200, "ready")

    async def _health(self, request: Request) -> Response:
        health = await self._view.health()
        return json_response(200 if health["verdict"] == "healthy" else 503, health)

    def _status(self, request: Request) -> Response:
        node = self._server.node
        peers = {} if node.transport is None else {int(peer): node.is_connected(peer) for peer in node.transport.links}
        shown = {
            "status": plain(local_status(self._server)),
            "info": {name: section(self._server, name) for name in SHOWN_SECTIONS},
            "connected": peers,
            "unserved": unserved_groups(self._server),
        }
        return Response(200, "application/json", json.dumps(shown).encode())

    async def _console_state(self, request: Request) -> Response:
        query = re.fullmatch(r"(?:since=([0-9]{1,12}))?", request.target.partition("?")[2])
        if query is None:
            return text_response(400, "the only parameter is since=UNIX_SECONDS")
        copies = await self._bridge.call(lambda: self._server.archives.info() | self._server.standby.info())
        return json_response(200, {**await self._view.cluster(int(query[1] or 0)), **copies})


async def _file(name: str, request: Request) -> Response:
    content = files(__package__).joinpath(f"static/{name}").read_bytes()
    return Response(200, f"{_CONTENT_TYPES[name.rpartition('.')[2]]}; charset=utf-8", content, policy=CONSOLE_POLICY)
