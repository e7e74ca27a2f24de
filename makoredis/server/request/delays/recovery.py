"""Holds the commands that use functions or indexes until a restarted node has caught up with the metadata group.

They read this node's own replica of that group (docs/adr/0278), which starts at its checkpoint. Without the wait, a
client would be told that a function or an index does not exist, although the keys are already served.
"""

from makoredis.cluster.node import Node
from makoredis.server.lookup.reach import Reach
from makoredis.server.lookup.routes import Route
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.session import Session
from makoredis.server.sessions.wait import Wait

_USERS = ("FCALL", "FT.", "FLUSH")
"""Prefixes of the commands on keys that read definitions."""


class Recovery:
    """The sessions that wait for the definitions."""

    def __init__(self, node: Node, clients: ClientTable) -> None:
        self._node = node
        self._clients = clients
        self._is_over = not node.is_replicated

    def is_on(self) -> bool:
        """Whether commands have to be checked one by one."""
        return not self._is_over and self._lasts()

    def holds(self, session: Session, route: Route) -> bool:
        """Whether a command has to wait."""
        if self._is_over:
            return False
        routes = [queued for queued, _ in session.queued()] if route.name == "EXEC" else [route]
        return any(each.reach is Reach.DEFINITIONS or each.name.startswith(_USERS) for each in routes) and self._lasts()

    def _lasts(self) -> bool:
        """A node that is no member has no definitions to wait for."""
        self._is_over = self._is_over or self._node.has_definitions()
        return not self._is_over and self._node.is_member()

    def park(self, session: Session, argv: list[bytes]) -> None:
        """Keeps a command, and with it all of the session's that follow."""
        self._clients.waits.enter(session, Wait.DEFINITIONS)
        session.connection.backlog.appendleft(argv)

    def tick(self) -> None:
        """Resumes the sessions when the node has caught up."""
        if not self._lasts():
            for session in self._clients.waits.row(Wait.DEFINITIONS):
                self._clients.release(session)
