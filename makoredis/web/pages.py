"""The read-only routes. They need no authentication, and show no keys or values.

/metrics   `metrics.py`, in Prometheus's text format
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

from makoredis.client.wire import plain
from makoredis.health.recorder import Recorder
from makoredis.server.commands.mako import local_status
from makoredis.server.info.cluster import unserved_groups
from makoredis.server.info.sections import section
from makoredis.server.server import Server
from makoredis.web.cluster_view import ClusterView
from makoredis.web.metrics import CONTENT_TYPE, metrics_text
from makoredis.web.protocol import Request, Response, json_response, text_response
from makoredis.web.tasks import Task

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

Page = Callable[[Task, Request], Awaitable[Response]]


class Pages:
    """The routes, by path."""

    def __init__(self, server: Server, recorder: Recorder) -> None:
        self._server = server
        self._view = ClusterView(recorder.survey, server.node.now)
        self._readiness = recorder.readiness
        self._by_path: dict[str, Page] = {
            **{path: partial(_file, name) for path, name in CONSOLE_FILES.items()},
            "/console/state": self._console_state,
            "/metrics": self._metrics,
            "/live": _live,
            "/ready": self._ready,
            "/health": self._health,
            "/status": self._status,
        }

    async def respond(self, task: Task, request: Request) -> Response:
        page = self._by_path.get(request.path)
        if page is None:
            valid = " ".join(path for path in self._by_path if not path.startswith("/console/"))
            return text_response(404, f"not found; valid paths: {valid}")
        if request.method not in ("GET", "HEAD"):
            return text_response(405, "only GET and HEAD are allowed", [("Allow", "GET, HEAD")])
        return await page(task, request)

    async def _metrics(self, task: Task, request: Request) -> Response:
        parts = []
        for part in metrics_text(self._server, await self._view.health(task)):
            parts.append(part)
            await task.share()
        return Response(200, CONTENT_TYPE, "".join(parts).encode(errors="replace"))

    async def _ready(self, task: Task, request: Request) -> Response:
        obstacle = self._readiness.obstacle()
        return text_response(503, obstacle) if obstacle else text_response(200, "ready")

    async def _health(self, task: Task, request: Request) -> Response:
        health = await self._view.health(task)
        return json_response(200 if health["verdict"] == "healthy" else 503, health)

    async def _status(self, task: Task, request: Request) -> Response:
        node = self._server.node
        peers = {} if node.transport is None else {int(peer): node.is_connected(peer) for peer in node.transport.links}
        shown = {
            "status": plain(local_status(self._server)),
            "info": {name: section(self._server, name) for name in SHOWN_SECTIONS},
            "connected": peers,
            "unserved": unserved_groups(self._server),
        }
        return Response(200, "application/json", json.dumps(shown).encode())

    async def _console_state(self, task: Task, request: Request) -> Response:
        query = re.fullmatch(r"(?:since=([0-9]{1,12}))?", request.target.partition("?")[2])
        if query is None:
            return text_response(400, "the only parameter is since=UNIX_SECONDS")
        copies = self._server.archives.info() | self._server.standby.info()
        return json_response(200, {**await self._view.cluster(task, int(query[1] or 0)), **copies})


async def _live(task: Task, request: Request) -> Response:
    return text_response(200, "live")


async def _file(name: str, task: Task, request: Request) -> Response:
    content = files(__package__).joinpath(f"static/{name}").read_bytes()
    return Response(200, f"{_CONTENT_TYPES[name.rpartition('.')[2]]}; charset=utf-8", content, policy=CONSOLE_POLICY)
