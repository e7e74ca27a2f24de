"""Holds the commands that use functions or indexes until a restarted node has caught up with the metadata group.

They read this node's own replica of that group (docs/adr/0278), which starts at its checkpoint. Without the wait, a
client would be told that a function or an index does not exist, although the keys are already served.

Writes also wait here until a new cluster has had its replicas, because the leaders refuse them until then.
"""

from makoredis.cluster.node import Node
from makoredis.cluster.topology.members import notes_of
from makoredis.server.lookup.reach import Reach
from makoredis.server.lookup.routes import Route
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.session import Session
from makoredis.server.sessions.wait import Wait

_USERS = ("FCALL", "FT.", "FLUSH")
"""Prefixes of the commands on keys that read definitions."""


class Recovery:
    """The sessions that wait for the definitions, or for the first replicas."""

    def __init__(self, node: Node, clients: ClientTable) -> None:
        self._node = node
        self._clients = clients
        self._is_over = not node.is_replicated
        self._has_had_replicas = not node.is_replicated
        self._is_joining = node.settings.has_joined and not node.identity.is_admitted
        self._facts = (False, False)

    def is_on(self) -> bool:
        """Whether commands have to be checked one by one."""
        return (not self._is_over and self._lasts()) or self._awaits_replicas()

    def holds(self, session: Session, route: Route) -> bool:
        """Whether a command has to wait."""
        if self._is_over and self._has_had_replicas:
            return False
        routes = _routes_of(session, route)
        if self._awaits_replicas() and _may_write(routes):
            return True
        return any(each.reach is Reach.DEFINITIONS or each.name.startswith(_USERS) for each in routes) and self._lasts()

    def lacks_replicas(self, session: Session, route: Route) -> bool:
        """Returns whether a command is known to wait for the replicas of a new cluster."""
        is_new = self._awaits_replicas() and self._node.summaries.awaits_voters() is not None
        return is_new and _may_write(_routes_of(session, route))

    def _awaits_replicas(self) -> bool:
        """A member that has just joined does not know whether its cluster is new, until it hears of a shard."""
        if self._has_had_replicas:
            return False
        awaits = self._node.summaries.awaits_voters()
        if awaits is None and self._is_joining:  # a node that was removed may never hear of one
            cluster, own = self._node.shards.cluster(), self._node.settings.id
            return own in cluster.members() or own > notes_of(cluster).last_node
        self._has_had_replicas = not awaits
        return not self._has_had_replicas

    def _lasts(self) -> bool:
        """A node that is no member has no definitions to wait for."""
        self._is_over = self._is_over or self._node.has_definitions()
        return not self._is_over and self._node.is_member()

    def park(self, session: Session, argv: list[bytes]) -> None:
        """Keeps a command, and with it all of the session's that follow."""
        self._clients.waits.enter(session, Wait.DEFINITIONS)
        session.connection.backlog.appendleft(argv)

    def tick(self) -> None:
        """Resumes the sessions when either wait has ended. Those that need the other one are parked again."""
        facts = (self._lasts(), self._awaits_replicas())
        if facts != self._facts or not (facts[0] or facts[1]):
            self._facts = facts
            for session in self._clients.waits.row(Wait.DEFINITIONS):
                self._clients.release(session)


def _routes_of(session: Session, route: Route) -> list[Route]:
    return [queued for queued, _ in session.queued()] if route.name == "EXEC" else [route]


def _may_write(routes: list[Route]) -> bool:
    return any(each.is_write or (each.runs_scripts and each.may_change) for each in routes)
