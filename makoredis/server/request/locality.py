"""Decides whether a request has to run on its client's node. The router and every attempt ask here."""

from makoredis.base.levels import HOME_LAST
from makoredis.cluster.node import Node
from makoredis.server.lookup.reach import CENSUS, OPEN, OTHER, SCRIPT, Reach
from makoredis.server.sessions.request import HOME, SHARED, Request
from makoredis.server.sessions.session import Session
from makoredis.server.state.conditions import Conditions
from resp.numbers import parse_integer


def needs_connection(conditions: Conditions, session: Session) -> bool:
    """Returns whether a session's request needs more than the caller that travels with it."""
    request = session.request
    if request.is_interleaved:
        return True
    if request.kinds & OTHER and (_reads_definitions(request) or _opens_cursor(request, conditions.node)):
        return True
    if not session.request.kinds & (SCRIPT | OPEN):
        return False
    if session.tracking is not None or len(conditions.monitors.sessions) > 0:
        return True
    if not session.is_restricted():
        return False
    # A declined script has often met a denial, which its own node logs. Leaders before 0.8.0 check only in these modes.
    is_bounded = session.request.mode in (SHARED, HOME) and not session.request.kinds & (OPEN | CENSUS | OTHER)
    return not is_bounded or conditions.node.levels.active < HOME_LAST


def _reads_definitions(request: Request) -> bool:
    """Returns whether a block only reads, and also reads definitions. Another node would take it for a write."""
    return not request.is_write and any(route.reach is Reach.DEFINITIONS for route in request.routes)


def _opens_cursor(request: Request, node: Node) -> bool:
    """Returns whether a block over shards may open a search cursor, which its client will look for on its own node."""
    for route, argv in zip(request.routes, request.commands):
        if route.name == "FT.AGGREGATE" and b"WITHCURSOR" in [word.upper() for word in argv]:
            return node.is_member() and not node.shards.slots.sole_shard()
    return False


def is_cursor_here(node: Node, argv: list[bytes]) -> bool:
    """Returns whether FT.CURSOR runs on its client's node. The leader of a lone shard has those of transactions."""
    is_known = len(argv) > 3 and parse_integer(argv[3]) in node.definitions().cursors
    return is_known or not node.shards.slots.sole_shard()
