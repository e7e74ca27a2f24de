"""Checks a request again whose node has learned a new authority version since its admission (docs/adr/0278).

A request that passes gets the new version. Any other one is not sent again, and its earlier attempts keep the old
version, which leaders refuse.
"""

from makoredis.base.errors import ClientError
from makoredis.server.acl.control import AccessControl
from makoredis.server.lookup.reach import EXEC, MULTI
from makoredis.server.lookup.routes import Route
from makoredis.server.request.pause import Pause
from makoredis.server.sessions.session import Session


class Rechecks:
    """Repeats those of the dispatcher's checks that depend on the metadata group's state."""

    def __init__(self, acl: AccessControl, pause: Pause) -> None:
        self._acl = acl
        self._pause = pause
        self._conditions = pause.conditions
        self.authority = pause.conditions.node.shards.authority

    def renew(self, session: Session) -> bool:
        """Gives a request the node's version, unless the node is behind or a check fails. Returns whether it has."""
        if self.authority.is_behind() or self.is_paused(session) or self.refusal(session) is not None:
            return False
        session.request.admit(self.authority.known)
        return True

    def is_paused(self, session: Session) -> bool:
        """Returns whether a request has to wait for the end of CLIENT PAUSE."""
        if not self._pause.is_asked_for():
            return False
        return any(self._pause.may_write(route, argv) for _, route, argv in self._commands(session))

    def refusal(self, session: Session) -> ClientError | None:
        """Returns the error for a request that its client may no longer send."""
        for at, route, argv in self._commands(session):
            caller = session.request.caller_at(at)
            if not session.authenticated:
                return ClientError("NOAUTH Authentication required.")
            if caller.is_restricted() and not self._acl.permits(caller.user, route.row, argv):
                return ClientError(f"NOPERM ACL rules have changed, and no longer allow this '{route.name.lower()}'")
            refusal = self._conditions.role_refusal(session, route)
            if refusal is not None:
                return refusal
        return None

    def _commands(self, session: Session) -> list[tuple[int, Route, list[bytes]]]:
        """Returns the commands to check, with their positions."""
        request, origin = session.request, session.request.origin
        if len(request.routes) == 0:
            return [] if origin is None else [(0, origin[0], origin[1])]
        routes = enumerate(request.routes)
        return [(at, route, request.commands[at]) for at, route in routes if not route.kind & (MULTI | EXEC)]
