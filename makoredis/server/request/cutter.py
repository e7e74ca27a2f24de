"""Makes a session's next request of the commands that it has sent.

A request takes as many whole steps as its limits allow, whichever shards they are for, so a pipeline waits for the disk
once. It begins and ends with a step on keys: this node answers the others at once. CLIENT REPLY and CLIENT CACHING
before a step are set aside, and run when the request is answered (`Session.asides`).
"""

from typing import Final

from makoredis.base.errors import ClientError
from makoredis.cluster.node import Node
from makoredis.commands.arguments import database_number
from makoredis.commands.guards import level_of
from makoredis.server.acl.control import AccessControl
from makoredis.server.execute.limits import COMMANDS_MAX, REQUEST_BYTES_MAX
from makoredis.server.lookup.reach import (
    BETWEEN,
    BLOCKING,
    CENSUS,
    EXEC,
    GUARD,
    KEYLESS,
    MULTI,
    OTHER,
    SCRIPT,
    SELECT,
    UNWATCH,
    WATCH,
)
from makoredis.server.lookup.routes import Route, Routes
from makoredis.server.request.pause import adds_data
from makoredis.server.sessions.session import Asides, Session
from makoredis.server.state.conditions import Conditions
from makoredis.txn.messages import WatchedKey

_WITHOUT_KEYS: Final = KEYLESS | SELECT | BETWEEN | UNWATCH | MULTI | EXEC
_NOT_IN_BLOCKS: Final = MULTI | WATCH | UNWATCH | SELECT | BETWEEN
_ASIDES: Final = frozenset(("CLIENT|REPLY", "CLIENT|CACHING"))


class Cutter:
    """Cuts the input of this node's clients."""

    def __init__(self, node: Node, routes: Routes, acl: AccessControl, conditions: Conditions) -> None:
        self.node = node
        self.slots = node.shards.slots
        self.routes = routes
        self.acl = acl
        self.conditions = conditions

    def cut(self, session: Session, commands: list[list[bytes]], first: int) -> int:
        """Gives a session the commands from a position on that nothing refuses. Returns how many.

        0: the first one is for the dispatcher.
        """
        direct, routes = self.routes.direct, list[Route]()
        end = min(len(commands), first + COMMANDS_MAX)
        count = size = 0
        is_in_block = has_keys = False
        asides: Asides | None = None
        for at in range(first, end):
            argv = commands[at]
            route = direct.get(argv[0])
            if route is None:
                route = self.routes.find_valid(argv)
            if route is None or not route.accepts(len(argv)):
                break
            kind = route.kind
            if kind == OTHER and not is_in_block and self._is_aside(session, route, argv):
                asides = {} if asides is None else asides
                asides.setdefault(len(routes), []).append((route, argv))
                continue
            if kind and not self._may_join(session, route, argv, is_first=len(routes) == 0, is_in_block=is_in_block):
                break
            if kind == SCRIPT and end - first == 1 and self.conditions.monitors.sessions:
                break  # the dispatcher shows it at once, so that a script that never ends is seen
            if kind == GUARD and (session.watch_marks or any(each.kind == WATCH for each in routes)):
                break  # `Transactions` looks for a record if the watch fails
            if session.is_special and not self._is_permitted(session, route, argv):
                break
            if self.conditions.is_special and self._is_refused(session, route, argv, is_in_block=is_in_block):
                break
            if end - first > 1:
                for word in argv:
                    size += len(word)
                if count and size > REQUEST_BYTES_MAX:
                    break
            routes.append(route)
            is_in_block = kind == MULTI or (is_in_block and kind != EXEC)
            has_keys = has_keys or not kind & _WITHOUT_KEYS
            if not is_in_block and has_keys:
                count, has_keys = len(routes), False
                if count >= session.cut_max:
                    break
            elif not is_in_block and not count:
                break
        if not count:
            return 0
        if asides is None:
            taken, used = commands if count == len(commands) else commands[first : first + count], count
        else:
            taken, used = _set_aside(session, asides, commands, first, count)
        session.set_commands(routes if count == len(routes) else routes[:count], taken)
        if session.kinds & (SELECT | EXEC):
            _note_context(session)
        return used

    def _is_aside(self, session: Session, route: Route, argv: list[bytes]) -> bool:
        return route.name in _ASIDES and self._is_permitted(session, route, argv)

    def _may_join(
        self, session: Session, route: Route, argv: list[bytes], *, is_first: bool, is_in_block: bool
    ) -> bool:
        """Whether a command that is not plain may be the next one of a request."""
        kind = route.kind
        if kind == OTHER or (is_in_block and kind & _NOT_IN_BLOCKS):
            return False
        if kind == EXEC:
            return is_in_block and len(argv) == 1
        if kind == BLOCKING:  # at the front it is `Waiting`'s; elsewhere the request stops before it if it blocks
            return not is_first
        if kind == WATCH:
            return self.slots.table.shard_of_all(argv[1:]) != 0
        if kind == GUARD:
            return is_in_block and self.node.levels.active >= level_of(route.row, argv)
        if kind == CENSUS:
            return self.slots.table.sole_shard != 0 and not (session.reads_here or self.conditions.redirects(session))
        return kind != SELECT or _database_of(route, argv) >= 0

    def _is_refused(self, session: Session, route: Route, argv: list[bytes], *, is_in_block: bool) -> bool:
        """Whether the dispatcher may refuse a command for lack of memory, disk or replicas, or hold it."""
        if self.conditions.holds_writes and adds_data(route):
            return True
        if self.conditions.standby_refusal(session, route) is not None:
            return True
        refusal = self.conditions.write_refusal(route, argv)
        if session.ignores_maxmemory:
            return refusal is not None and refusal is not self.conditions.out_of_memory_error
        if is_in_block and route.kind != EXEC and self.conditions.lacks_memory(route.row, argv):
            return True
        return refusal is not None

    def _is_permitted(self, session: Session, route: Route, argv: list[bytes]) -> bool:
        """If the dispatcher has taken CLIENT CACHING, it takes the command that this is about too."""
        if session.tracking is not None and (session.tracking.is_caching or route.kind == BLOCKING):
            return False
        return not session.is_restricted() or self.acl.permits(session, route.row, argv)


def watches_of(session: Session) -> list[WatchedKey]:
    return [WatchedKey(number, key, ts) for (number, key), ts in session.watch_marks.items()]


def _set_aside(
    session: Session, asides: Asides, commands: list[list[bytes]], first: int, count: int
) -> tuple[list[list[bytes]], int]:
    """Gives a request its asides. Returns its other commands, and how many there are of both."""
    session.asides = {at: each for at, each in asides.items() if at < count}
    taken, position = list[list[bytes]](), first
    for at in range(count):
        position += len(asides.get(at, []))
        taken.append(commands[position])
        position += 1
    return taken, position - first


def _note_context(session: Session) -> None:
    """Tells a request what its SELECTs select, and what its first EXEC depends on."""
    if session.kinds & SELECT:
        session.switches = {
            at + 1: (_database_of(route, session.commands[at]), session.protocol)
            for at, route in enumerate(session.routes)
            if route.kind == SELECT
        }
    if session.kinds & EXEC and len(session.watch_marks) > 0:
        first = next(route for route in session.routes if route.kind & (EXEC | UNWATCH))
        if first.kind == EXEC:
            session.watches = watches_of(session)


def _database_of(route: Route, argv: list[bytes]) -> int:
    """What a SELECT selects; -1 if it fails."""
    try:
        return database_number(argv[1], route.databases)
    except ClientError:
        return -1
