"""Holds the commands that need current users and parameters, until the metadata leader has confirmed them.

* After a start, that is nearly every command: a password may have been set while the node was down. Exempt is what
  shows no data and helps to find out why there is no leader.
* A command that changes a user or a shared parameter is always held, so a node without a quorum refuses it unchanged.
* A node that is behind the authority floor holds the same commands as after a start, until it has that version.
  It also holds the slow log, which has values by then, and a pattern of CONFIG GET that matches a secret.
* A refused login, an unknown index and a list of definitions come from this node's copy, and no leader checks them.
  They are held while the metadata leader is heard, so that they show every change that has been answered.
"""

from makoredis.base.config import SECRET_PARAMETERS
from makoredis.cluster.node import Node
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.commands.search.questions import QUESTIONS
from makoredis.search.catalog import find_alias, index_entry
from makoredis.server.acl.control import AccessControl
from makoredis.server.lookup.keys import is_routed
from makoredis.server.lookup.reach import Reach
from makoredis.server.lookup.routes import Route
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.connection import is_local
from makoredis.server.sessions.session import Session
from makoredis.server.sessions.wait import Job, Wait
from makoredis.server.settings.replication import SharedSettings
from makoredis.server.users.user import DEFAULT

_FOR_ANYONE = frozenset((
    *("PING", "ECHO", "QUIT", "RESET", "SELECT", "MULTI", "DISCARD", "READONLY", "READWRITE", "TIME", "INFO", "ROLE"),
    *("COMMAND", "CLIENT|ID", "CLIENT|SETNAME", "CLIENT|GETNAME", "CLIENT|SETINFO", "CLIENT|INFO", "MAKO|STATUS"),
    *("CLUSTER|INFO", "CLUSTER|MYID", "CLUSTER|NODES", "CLUSTER|SHARDS", "CLUSTER|SLOTS", "MAKO|HELP"),
    *("MAKO|HEALTH", "CLIENT|LIST", "CLIENT|HELP", "CONFIG|HELP", "SLOWLOG|GET", "SLOWLOG|LEN", "SLOWLOG|HELP"),
    *("LATENCY|LATEST", "LATENCY|HISTORY", "LATENCY|HISTOGRAM", "LATENCY|DOCTOR", "LATENCY|GRAPH", "LATENCY|HELP"),
    *("MEMORY|STATS", "MEMORY|DOCTOR", "MEMORY|HELP", "ACL|WHOAMI", "LASTSAVE", "MODULE|LIST"),
))  # fmt: skip
"""No command on keys has run before the confirmation, so the slow log shows no data."""
_WITH_PASSWORD = ("CONFIG|RESETSTAT", "CLIENT|KILL", "ACL|LOG", "LATENCY|", "SLOWLOG|", "SHUTDOWN", "SAVE", "BGSAVE")
"""The last known password is enough for commands with these prefixes. It may be revoked, so none shows a secret."""
_TUNED = frozenset((b"request-timeout-ms", b"loglevel"))
"""A client on this machine may set these without a password, and stop the node."""
_CHANGES = ("ACL|SETUSER", "ACL|DELUSER", "ACL|LOAD", "MAKO|STANDBY", "CLIENT|PAUSE", "CLIENT|UNPAUSE")
_DROPS_INDEX = ("FT.DROPINDEX", "FT.DROP")
_KILLS = ("SCRIPT|KILL", "FUNCTION|KILL")
"""A node learns nothing while a script runs, so these commands cannot wait for that."""
SWEEP_SECONDS = 1.0


class _Held(Job):
    """A command, and the number of the request to the leader that it waits for; 0 if it waits for the floor."""

    def __init__(self, route: Route, argv: list[bytes], number: int) -> None:
        self.route = route
        self.argv = argv
        self.number = number


class Admission:
    """The sessions that wait for the leader."""

    def __init__(self, node: Node, clients: ClientTable, acl: AccessControl, settings: SharedSettings) -> None:
        self._node = node
        self._clients = clients
        self._acl = acl
        self._settings = settings
        self.authority = node.shards.authority
        self.is_confirmed = not node.is_replicated
        """Whether the users here are as of this process's start or later."""
        acl.early_logins = None if self.is_confirmed else {}
        self._cleared: dict[int, list[bytes]] = {}
        """By session, the command that has waited."""
        self._facts: object = None
        self._sweep_at = 0.0
        """The held commands are looked at when those facts change, and otherwise at this time."""

    def holds(self, session: Session, route: Route, argv: list[bytes]) -> bool:
        """Whether a command has to wait."""
        is_outdated = not self.is_confirmed or (self.authority.is_behind() and route.name not in _KILLS)
        if is_outdated and not session.is_internal and not self._is_exempt(session, route, argv):
            return True
        if not self._node.is_replicated or self._cleared.get(session.id) is argv:
            return False
        if route.is_data or route.name in ("AUTH", "HELLO"):
            return self._shows_own_copy(session, route, argv) and self._may_confirm()
        commands = session.queued() if route.name == "EXEC" else [(route, argv)]
        return any(self._is_change(*command) for command in commands)

    def _shows_own_copy(self, session: Session, route: Route, argv: list[bytes]) -> bool:
        """Returns whether this node would answer a command from users or definitions that may be outdated."""
        if not route.is_data:
            return self._is_refused_login(argv)
        if route.name in QUESTIONS or route.name in _DROPS_INDEX:
            catalog = self._node.definitions().catalog
            is_read_here = index_entry(argv[1]) not in catalog and find_alias(catalog, argv[1]) is None
        else:
            is_read_here = route.reach is Reach.DEFINITIONS and not is_routed(route, self._node)
        return is_read_here and not session.reads_here

    def _may_confirm(self) -> bool:
        """Returns whether another node leads the metadata group, has a floor, and is likely to answer."""
        if not self.is_confirmed or not self.authority.known or self._node.metadata.is_leader:
            return False
        return self._node.shards.leaders.answers(METADATA)

    def _is_change(self, route: Route, argv: list[bytes]) -> bool:
        if route.name == "CONFIG|SET":
            return bool(self._settings.local.parameters(name.decode("latin-1") for name in argv[2::2]))
        if route.name == "MAKO|RESTORE":
            return len(argv) > 2 and argv[2].upper() != b"OVERCOMMIT"
        return route.name in _CHANGES

    def _is_exempt(self, session: Session, route: Route, argv: list[bytes]) -> bool:
        if route.name in ("AUTH", "HELLO"):
            return not self._is_refused_login(argv)
        if self.is_confirmed and self._shows_values(route, argv):
            return False
        if route.name in _FOR_ANYONE or route.name.startswith(("COMMAND|", "SENTINEL|")):
            return route.name != "SENTINEL|FAILOVER"
        if route.name == "CONFIG|GET" and all(name.lower().decode("latin-1") not in SECRET_PARAMETERS for name in argv):
            return True
        if route.name == "MAKO|RECOVER" or (route.name == "MAKO|JOIN" and argv[2].upper() == b"FIND"):
            # They are needed when no leader can confirm anything. Only then do the last known users decide.
            leader, state = self._node.metadata.leader, self._node.metadata.core.state
            is_heard = state.is_leader_live or state.is_quiesced  # a learner never campaigns, so it keeps its `leader`
            return leader is None or not is_heard or not self._node.is_connected(leader)
        is_tuning = route.name == "CONFIG|SET" and _TUNED.issuperset(name.lower() for name in argv[2::2])
        if (is_tuning or route.name.startswith(_WITH_PASSWORD)) and self._has_last_password(session):
            return True
        return (is_tuning or route.name == "SHUTDOWN") and is_local(session.connection.sock)

    def _shows_values(self, route: Route, argv: list[bytes]) -> bool:
        """Returns whether a diagnostic command shows data or a secret, on a node that has served before."""
        if route.name != "CONFIG|GET":
            return route.name == "SLOWLOG|GET"
        found = self._acl.config.table.matching(tuple(argv[2:]))
        return any(value and name in SECRET_PARAMETERS for name, value in found)

    def _has_last_password(self, session: Session) -> bool:
        """An empty node knows only the passwords of its files, which the cluster may have revoked long ago."""
        return self._node.identity.is_admitted and self._acl.has_early_password(session)

    def shows_secrets(self, session: Session) -> bool:
        """Whether CONFIG GET may. The cluster may have a password that this node has yet to learn."""
        return (self.is_confirmed and not self.authority.is_behind()) or session.is_internal

    def _is_refused_login(self, argv: list[bytes]) -> bool:
        """The cluster may know these credentials."""
        if argv[0].upper() == b"AUTH":
            if len(argv) == 2 and not self._acl.has_passwords():
                return True
            credentials = [DEFAULT, *argv[1:]][-2:]
        else:
            words = [word.upper() for word in argv]
            credentials = argv[words.index(b"AUTH") + 1 :][:2] if b"AUTH" in words else []
        return len(credentials) == 2 and self._acl.user_of(credentials[0], credentials[1]) is None

    def park(self, session: Session, route: Route, argv: list[bytes]) -> None:
        """Keeps a command, and with it all of the session's that follow."""
        self._clients.waits.enter(session, Wait.SETTINGS)
        session.connection.backlog.appendleft(argv)
        awaits_floor = self.is_confirmed and self.authority.is_behind()
        session.wait.set_job(_Held(route, argv, 0 if awaits_floor else self._settings.ask()))

    def tick(self) -> None:
        """Resumes the sessions that the leader has answered, or whose node has caught up."""
        answered = self._settings.answered
        if answered and not self.is_confirmed:
            self.is_confirmed = True
            self._acl.check_early_logins()
        if not self._clients.waits.count(Wait.SETTINGS):
            return
        node, authority = self._node, self.authority
        facts = (answered, authority.known, authority.is_behind(), node.shards.leaders.answers(METADATA))
        if facts == self._facts and node.now() < self._sweep_at:
            return
        self._facts, self._sweep_at = facts, node.now() + SWEEP_SECONDS
        for session in self._clients.waits.row(Wait.SETTINGS):
            held = session.wait.job
            if not isinstance(held, _Held):
                continue
            if not held.number:
                if not self.authority.is_behind() or not self.holds(session, held.route, held.argv):
                    self._clients.release(session)
            elif held.number <= answered:
                self._cleared[session.id] = held.argv
                self._clients.release(session)
            elif not self.holds(session, held.route, held.argv):
                self._clients.release(session)  # it has become exempt, for example because the leader is gone

    def forget(self, session: Session) -> None:
        """Its connection is gone."""
        self._cleared.pop(session.id, None)
