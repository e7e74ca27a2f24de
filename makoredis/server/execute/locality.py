"""Decides whether a request has to run on its client's node. The router and every attempt ask here."""

from makoredis.server.lookup.reach import CENSUS, OPEN, OTHER, SCRIPT, Reach
from makoredis.server.sessions.request import BATCH, HOME, Request
from makoredis.server.sessions.session import Session
from makoredis.server.state.conditions import Conditions


def needs_connection(conditions: Conditions, session: Session, path: int) -> bool:
    """Returns whether a session's request needs more on a path than the caller that travels with it."""
    if session.request.is_interleaved or (session.request.kinds & OTHER and _needs_own_node(session.request)):
        return True
    if not session.request.kinds & (SCRIPT | OPEN):
        return False
    if session.tracking is not None or len(conditions.monitors.sessions) > 0:
        return True
    if not session.is_restricted():
        return False
    # A declined script has often met a denial, which its own node logs.
    return path not in (BATCH, HOME) or session.request.kinds & (OPEN | CENSUS | OTHER) != 0


def _needs_own_node(request: Request) -> bool:
    """Returns whether a block only reads, and also reads definitions. Another node would take it for a write.

    That is the lesser cost for a search or its cursor, which needs the leader's index.
    """
    searches = any(route.reach is Reach.EVERYTHING and route.row.group == "search" for route in request.routes)
    return not (request.is_write or searches) and any(route.reach is Reach.DEFINITIONS for route in request.routes)
