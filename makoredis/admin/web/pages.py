"""The read-only routes. They need no authentication, and show no keys or values.

    /metrics   what prometheus_client makes of `metrics.py`
    /live      200: the node's loop turns
    /ready     200: commands are served through this node; 503 and why not
    /status    MAKO STATUS and INFO as JSON
    /          a page that shows `/status` as it changes
"""

import json
from collections.abc import Awaitable, Callable
from importlib.resources import files

from prometheus_client import CollectorRegistry
from prometheus_client.exposition import choose_encoder

from makoredis.admin.web.bridge import Bridge
from makoredis.admin.web.metrics import NodeMetrics
from makoredis.admin.web.protocol import Request, Response, text_response
from makoredis.admin.wire import plain
from makoredis.base.ids import ShardId
from makoredis.cluster.reports import group_name
from makoredis.server.commands.mako import local_status
from makoredis.server.info.cluster import unserved_groups
from makoredis.server.info.sections import section
from makoredis.server.server import Server

SHOWN_SECTIONS = ("server", "clients", "memory", "stats", "persistence", "replication", "mako", "keyspace")

Page = Callable[[Request], Awaitable[Response]]


def _group_names(groups: list[ShardId], server: Server) -> str:
    """As `makoctl status` knows them: it shows no shard 0."""
    return "the cluster" if len(server.node.shards.replicas) == 1 else ", ".join(map(group_name, groups))


class Pages:
    """The routes, by path."""

    def __init__(self, server: Server, bridge: Bridge) -> None:
        self._server = server
        self._bridge = bridge
        self._registry = CollectorRegistry(auto_describe=False)
        self._registry.register(NodeMetrics(server))
        self._by_path: dict[str, Page] = {
            "/": self._on_loop(self._page),
            "/metrics": self._on_loop(self._metrics),
            "/live": self._on_loop(lambda request: text_response(200, "live")),
            "/ready": self._on_loop(self._ready),
            "/status": self._on_loop(self._status),
        }

    async def respond(self, request: Request) -> Response:
        page = self._by_path.get(request.path)
        if page is None:
            return text_response(404, f"not found; valid paths: {' '.join(self._by_path)}")
        if request.method not in ("GET", "HEAD"):
            return text_response(405, "only GET and HEAD are allowed")
        return await page(request)

    def _on_loop(self, respond: Callable[[Request], Response]) -> Page:
        """A page that reads the node's state."""
        return lambda request: self._bridge.call(lambda: respond(request))

    def _metrics(self, request: Request) -> Response:
        encode, content_type = choose_encoder(request.headers.get("accept", ""))
        return Response(200, content_type, encode(self._registry))

    def _ready(self, request: Request) -> Response:
        if waiting := unserved_groups(self._server):
            return text_response(503, f"no leader is reachable for {_group_names(waiting, self._server)}")
        return text_response(200, "ready")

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

    def _page(self, request: Request) -> Response:
        page = files(__package__).joinpath("page.html").read_bytes()
        return Response(200, "text/html; charset=utf-8", page, policy="frame-ancestors 'none'")
