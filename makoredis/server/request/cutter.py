"""Joins a client's consecutive commands into one request, so that a pipeline waits for the disk only once.

A request consists of whole *steps*; a step is one command or one MULTI block. It takes as many as its limits allow,
whichever shards they are for. It begins and ends with a step on keys, because this node answers other commands at once.

CLIENT REPLY and CLIENT CACHING concern only the connection. They are *set aside*: taken out of the request, and run
when it is answered (`ClientRequest.asides`). With several shards, a WATCH that arrives right before its MULTI block is
set aside too. That WATCH counts as running at the same moment as the block, so it cannot fail and needs no leader.
"""

from typing import Final

from makoredis.base.errors import ClientError
from makoredis.cluster.node import Node
from makoredis.commands.arguments import database_number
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
from makoredis.server.sessions.client_request import Asides
from makoredis.server.sessions.modes import Tool
from makoredis.server.sessions.session import Session
from makoredis.server.state.conditions import Conditions
from makoredis.txn.messages import WatchedKey

_WITHOUT_KEYS: Final = KEYLESS | SELECT | BETWEEN | UNWATCH | MULTI | EXEC
_NOT_IN_BLOCKS: Final = MULTI | WATCH | UNWATCH | SELECT | BETWEEN
_ASIDES: Final = frozenset(("CLIENT|REPLY", "CLIENT|CACHING"))
_TAKE: Final = 0
"""`Cutter._choose` returns this if the client's next command can be added to the request that is being built."""
_SET_ASIDE: Final = 1
_STOP: Final = 2
"""`Cutter._choose` returns this if the client's next command cannot be added to the request that is being built, so the
request ends before it. For a command inside MULTI, the request ends before the whole block."""


class Cutter:
    """Divides the parsed commands of this node's clients into requests."""

    def __init__(self, node: Node, routes: Routes, acl: AccessControl, conditions: Conditions) -> None:
        self.node = node
        self.slots = node.shards.slots
        self.routes = routes
        self.acl = acl
        self.conditions = conditions

    def cut(self, session: Session, commands: list[list[bytes]], first: int) -> int:
        """Joins a client's commands from index `first` on into its next request. Returns how many it has used.

        It returns 0 if the first command needs the checks of `Dispatcher.process`.
        """
        routes, asides = self._scan(session, commands, first)
        count = len(routes)
        if not count:
            return 0
        if asides is None:
            taken, used = commands if count == len(commands) else commands[first : first + count], count
        else:
            taken, used = _set_aside(session, asides, commands, first, count)
        session.request.set_commands(routes, taken)
        if session.request.kinds & (SELECT | EXEC):
            _note_context(session)
        return used

    def _scan(self, session: Session, commands: list[list[bytes]], first: int) -> tuple[list[Route], Asides | None]:
        """Returns the command table's entries (routes) for as many commands and whole MULTI blocks as fit into one
        request. Also returns the commands among them, such as CLIENT REPLY, that are not sent to a leader, but run on
        this node when the request is answered."""
        direct, routes = self.routes.direct, list[Route]()
        end = min(len(commands), first + COMMANDS_MAX)
        is_special, is_lone = session.is_special or self.conditions.is_special, end - first == 1
        count = size = 0
        is_in_block = has_keys = False
        asides: Asides | None = None
        for at in range(first, end):
            argv = commands[at]
            route = direct.get(argv[0]) or self.routes.find_valid(argv)
            if route is None or not route.accepts(len(argv)):
                break
            kind = route.kind
            choice = self._choose(session, routes, route, argv, is_in_block, is_lone) if kind or is_special else _TAKE
            if choice == _SET_ASIDE or (kind == WATCH and not is_in_block and self._is_at_block(session, commands, at)):
                asides = _with_aside(asides, len(routes), route, argv)
                continue
            size += 0 if is_lone else _size_of(argv)
            if choice == _STOP or (count and size > REQUEST_BYTES_MAX):
                break
            routes.append(route)
            is_in_block = kind == MULTI or (is_in_block and kind != EXEC)
            has_keys = has_keys or not kind & _WITHOUT_KEYS
            if not is_in_block:
                if has_keys:
                    count, has_keys = len(routes), False
                if not count or count >= session.cut_max:
                    break
        return routes if count == len(routes) else routes[:count], asides

    def _choose(
        self, session: Session, before: list[Route], route: Route, argv: list[bytes], is_in_block: bool, is_lone: bool
    ) -> int:
        """Decides whether a command joins the request that is being built, ends it, or is kept on this node until the
        request is answered, as CLIENT REPLY is. `is_lone` means that the command is not part of a pipeline."""
        kind = route.kind
        if kind == OTHER and not is_in_block and self._is_aside(session, route, argv):
            return _SET_ASIDE
        if kind and not self._may_join(session, route, argv, is_first=len(before) == 0, is_in_block=is_in_block):
            return _STOP
        if kind == SCRIPT and is_lone and self.conditions.monitors.sessions:
            return _STOP  # the dispatcher shows it at once, so that a script that never ends is seen
        if kind == GUARD and (session.watch_marks or any(each.kind == WATCH for each in before)):
            return _STOP  # `Transactions` looks for a record if the watch fails
        if session.is_special and not self._is_permitted(session, route, argv):
            return _STOP
        if self.conditions.is_special and self._is_refused(session, route, argv, is_in_block=is_in_block):
            return _STOP
        return _TAKE

    def _is_aside(self, session: Session, route: Route, argv: list[bytes]) -> bool:
        return route.name in _ASIDES and self._is_permitted(session, route, argv)

    def _is_at_block(self, session: Session, commands: list[list[bytes]], at: int) -> bool:
        """Whether a WATCH directly precedes MULTI, so that it need not be sent to a leader: it takes effect together
        with the block, and no key can change in between. With a single shard, and for a READONLY or CLIENT TRACKING
        client, the WATCH runs as usual."""
        if self.slots.table.sole_shard or at + 1 == len(commands) or session.reads_here or session.tracking is not None:
            return False
        following = self.routes.direct.get(commands[at + 1][0]) or self.routes.find_valid(commands[at + 1])
        is_before_block = following is not None and following.kind == MULTI
        return is_before_block and self._is_permitted(session, self.routes.by_name["WATCH"], commands[at])

    def _may_join(
        self, session: Session, route: Route, argv: list[bytes], *, is_first: bool, is_in_block: bool
    ) -> bool:
        """Whether a command of a special kind, such as EXEC, WATCH or BLPOP, may be the request's next command."""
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
            return is_in_block
        if kind == CENSUS:
            return self.slots.table.sole_shard != 0 and not (session.reads_here or self.conditions.redirects(session))
        return kind != SELECT or _database_of(route, argv) >= 0

    def _is_refused(self, session: Session, route: Route, argv: list[bytes], *, is_in_block: bool) -> bool:
        """Whether a command might be refused or held, as for lack of memory, disk or replicas. It then cannot join a
        request, and goes through the dispatcher's full checks."""
        if self.conditions.holds_writes and adds_data(route):
            return True
        if self.conditions.role_refusal(session, route) is not None:
            return True
        refusal = self.conditions.write_refusal(route, argv)
        if session.tool is Tool.OVERCOMMIT:
            return refusal is not None and refusal is not self.conditions.out_of_memory_error
        if is_in_block and route.kind != EXEC and self.conditions.lacks_memory(route.row, argv):
            return True
        return refusal is not None

    def _is_permitted(self, session: Session, route: Route, argv: list[bytes]) -> bool:
        """Whether the user may run a command, and client-side caching does not require the dispatcher to handle it."""
        if session.tracking is not None and (session.tracking.is_caching or route.kind == BLOCKING):
            return False
        return not session.is_restricted() or self.acl.permits(session.user, route.row, argv)


def watches_of(session: Session) -> list[WatchedKey]:
    return [WatchedKey(number, key, ts) for (number, key), ts in session.watch_marks.items()]


def _size_of(argv: list[bytes]) -> int:
    size = 0
    for word in argv:
        size += len(word)
    return size


def _with_aside(asides: Asides | None, at: int, route: Route, argv: list[bytes]) -> Asides:
    asides = {} if asides is None else asides
    asides.setdefault(at, []).append((route, argv))
    return asides


def _set_aside(
    session: Session, asides: Asides, commands: list[list[bytes]], first: int, count: int
) -> tuple[list[list[bytes]], int]:
    """Takes the commands that this node runs when the request is answered, such as CLIENT REPLY, out of the commands
    for the leader, and stores them in the request. Returns the remaining commands, and the number of both kinds
    together."""
    session.request.set_aside(asides, count)
    taken, position = list[list[bytes]](), first
    for at in range(count):
        position += len(asides.get(at, []))
        taken.append(commands[position])
        position += 1
    return taken, position - first


def _note_context(session: Session) -> None:
    """Records in a request the database of each SELECT, and the watched keys that its first EXEC has to check."""
    if session.request.kinds & SELECT:
        for at, route in enumerate(session.request.routes):
            if route.kind == SELECT:
                session.request.switch_at(at + 1, _database_of(route, session.request.commands[at]), session.protocol)
    if session.request.kinds & EXEC and len(session.watch_marks) > 0:
        first = next(route for route in session.request.routes if route.kind & (EXEC | UNWATCH))
        if first.kind == EXEC:
            session.request.set_watches(watches_of(session))


def _database_of(route: Route, argv: list[bytes]) -> int:
    """Returns the database number that a SELECT names, or -1 if the number is invalid."""
    try:
        return database_number(argv[1], route.databases())
    except ClientError as error:
        error.__traceback__ = None  # a constant would keep the frames of every call
        return -1
