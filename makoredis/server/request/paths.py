"""The rule of where a request runs: `choose` before each try, and `after` behind one that has run nothing.

A *choice* is one path, shard and length under one sequence number. `least` is the path that earlier choices have shown
a request to need. It only moves on, in the order BATCH, SIGNED, HOME, ALONE, FETCH. Neither function writes to a
request or a session; the `router` does what they say. docs/internals/architecture.md lists the rules by their numbers.
"""

from typing import Final

from makoredis.base.errors import ClientError
from makoredis.base.ids import ShardId
from makoredis.base.ports import Port
from makoredis.cluster.net.batch_messages import Stop
from makoredis.cluster.node import Node
from makoredis.commands.search.definitions import may_read_keys
from makoredis.data.slot_table import SlotTable
from makoredis.data.slots import slot_of
from makoredis.server.crossshard.at_shards import divides
from makoredis.server.execute.locality import needs_connection
from makoredis.server.execute.snapshot_reads import SnapshotReads
from makoredis.server.lookup.keys import names_of
from makoredis.server.lookup.reach import BLOCKING, CENSUS, EXEC, GUARD, MULTI, OPEN, OTHER, SCRIPT, TIED, WATCH, Reach
from makoredis.server.lookup.routes import Route
from makoredis.server.request.homes import Homes
from makoredis.server.sessions.request import (
    ALONE,
    AT_SHARDS,
    BATCH,
    FETCH,
    HOME,
    METADATA,
    REFUSAL,
    SIGNED,
    SNAPSHOT,
    WHOLE,
    Request,
)
from makoredis.server.sessions.session import Session
from makoredis.server.state.conditions import Conditions
from makoredis.server.state.topology import moved

FETCHED_STEPS_MAX: Final = 64
"""A pipeline that runs in a workspace is cut to this many steps."""

_ANYWHERE: Final = OPEN | CENSUS | OTHER
"""The kinds that a leader can run only if it has all slots."""
_UNNAMED: Final = _ANYWHERE | SCRIPT | TIED
"""Those that may touch keys which they do not name."""
_PLAIN_PORT: Final = Port.PLAIN


class Facts:
    """What a node knows that bears on a request's path. Only `home` and the snapshot's age keep statistics."""

    def __init__(self, node: Node, conditions: Conditions, snapshot: SnapshotReads, homes: Homes) -> None:
        self._node = node
        self._shards = node.shards
        self._slots = node.shards.slots
        self._conditions = conditions
        self._snapshot = snapshot
        self._homes = homes
        self._redirects_all = node.settings.redirects

    def table(self) -> SlotTable:
        return self._slots.table

    def leads(self, shard: int) -> bool:
        return shard != 0 and self._shards.leaders.of(ShardId(shard))[0] == self._shards.node

    def redirects(self, session: Session) -> bool:
        """Returns whether a client gets MOVED for keys that are led elsewhere."""
        if session.port is _PLAIN_PORT and not self._redirects_all:
            return False
        return self._conditions.redirects(session) and not session.reads_here and not session.is_internal

    def refusal(self, session: Session, route: Route, argv: list[bytes]) -> ClientError | None:
        """Why a command is not run here: MOVED for a client that follows redirections, STALE for a READONLY one."""
        if session.reads_here:
            return self._snapshot.refusal(route, argv) if "readonly" in route.row.flags else None
        if not self.redirects(session) or route.kind == WATCH:
            return None
        if session.is_at_replica_port and "readonly" in route.row.flags:  # Sentinel clients send no READONLY
            return None
        keys = [key for _, key in names_of(route, argv, session.database)]
        shard = self._slots.table.shard_of_all(keys)
        if not shard or self._shards.leaders.of(ShardId(shard))[0] in (0, self._shards.node):
            return None
        return moved(self._node, session, slot_of(keys[0]))

    def snapshot_prefix(self, session: Session) -> tuple[int, int]:
        """Returns a shard, and how many first commands are plain reads of it that the snapshot can answer."""
        snapshot, shard, count = self._snapshot, 0, 0
        for route, argv in zip(session.request.routes, session.request.commands):
            keys = route.keys(argv)
            own = 0 if route.kind or route.may_change else self._slots.table.shard_of_all(keys)
            if not own or (shard and own != shard):
                break
            if not snapshot.has([(session.database, key) for key in keys]):
                break
            shard, count = own, count + 1
        return (shard, count) if count and snapshot.may_read(session) else (0, 0)

    def is_in_snapshot(self, session: Session) -> bool:
        """Returns whether the snapshot can fill a workspace with all keys that a request names."""
        return self._snapshot.may_read(session) and self._snapshot.has(session.request.names())

    def needs_connection(self, session: Session, least: int) -> bool:
        return needs_connection(self._conditions, session, least)

    def notes_misses(self) -> bool:
        return self._conditions.notes_misses

    def home(self, session: Session, least: int) -> int:
        return self._homes.choose(session, is_bound=least == HOME)


def choose(session: Session, least: int, facts: Facts) -> tuple[int, int, int]:
    """Returns a request's path, its shard or 0, and how many of its commands take it. The first rule that applies wins.

    A count below the request's length is a cut: the rest is handed back, and what remains is chosen for again.
    """
    request, table = session.request, facts.table()
    kinds, count, redirects = request.kinds, len(request.routes), facts.redirects(session)
    if kinds & OTHER and _is_on_definitions(request):  # 1
        return METADATA, 0, count
    may_refuse = (redirects or session.reads_here) and request.then is None
    if may_refuse and facts.refusal(session, request.routes[0], request.commands[0]) is not None:
        return REFUSAL, 0, 1
    if redirects and _is_pipeline(request) and not _leads_all(request, facts):  # 2
        shard, end = _first_shard(request, table)
        return BATCH, shard, end if facts.leads(shard) else request.step_end(0)
    is_in_snapshot = False
    if session.reads_here and not request.watches and not request.is_interleaved:  # 3
        shard, end = facts.snapshot_prefix(session)
        if end:
            return SNAPSHOT, shard, end
        if _begins_with_read(request):
            if _is_pipeline(request):
                return SNAPSHOT, 0, request.step_end(0)
            is_in_snapshot = facts.is_in_snapshot(session)
    shard = table.sole_shard or (0 if kinds & _ANYWHERE else request.shard_in(table))
    is_local = kinds != 0 and facts.needs_connection(session, least)
    is_away = is_local and not ((table.sole_shard or not kinds & _UNNAMED) and facts.leads(shard))
    must_fetch = least == FETCH or is_in_snapshot or is_away  # 4
    if shard and not must_fetch and least != HOME:  # 5
        if least == ALONE or is_local or kinds & _ANYWHERE:
            return WHOLE if table.sole_shard and kinds & _UNNAMED else ALONE, shard, count
        return SIGNED if least == SIGNED or session.tracking is not None else BATCH, shard, count
    if (len(request.watches) > 0 or kinds & (WATCH | BLOCKING)) and _is_pipeline(request):  # 6
        return BATCH, 0, request.step_end(0) if must_fetch else _first_shard(request, table)[1]
    if kinds & SCRIPT and (end := _fetched_count(request)) < count:
        return FETCH, 0, end
    if not must_fetch and not facts.notes_misses():  # 7; a read at the shards logs no misses
        home = facts.home(session, least) if not is_local and least in (BATCH, HOME) else 0
        if home:
            return HOME, home, count
        if divides(request, table):
            return AT_SHARDS, 0, count
    return FETCH, 0, _fetched_count(request)


def after(request: Request, path: int, stop: int, least: int, facts: Facts) -> tuple[int, int]:
    """Returns `least` and the count of commands for the next choice, when a path has run nothing of a request."""
    if stop == Stop.SPLIT:  # in a workspace, a slightly shorter pipeline would be split again
        return least, request.step_end(0) if path == FETCH else _first_shard(request, facts.table())[1]
    if stop != Stop.DECLINED and stop != Stop.ELSEWHERE:
        return least, len(request.routes)
    end = request.step_end(0)
    if path in (BATCH, SIGNED):
        return HOME if stop == Stop.ELSEWHERE else ALONE, end
    return ALONE if path == HOME and not _kinds_in(request, 0, end) & SCRIPT else FETCH, end


def _is_on_definitions(request: Request) -> bool:
    """Returns whether a request is about nothing but function libraries and index definitions."""
    if request.kinds & GUARD or request.watches:
        return False
    return all(
        route.kind & (MULTI | EXEC) or (route.reach is Reach.DEFINITIONS and not may_read_keys(route.name, argv))
        for route, argv in zip(request.routes, request.commands)
    )


def _is_pipeline(request: Request) -> bool:
    return request.step_end(0) < len(request.routes)


def _begins_with_read(request: Request) -> bool:
    return not any(each.may_change or each.kind & (WATCH | BLOCKING) for each in request.routes[: request.step_end(0)])


def _leads_all(request: Request, facts: Facts) -> bool:
    table = facts.table()
    shards = {table.shard_of(key) for _, key in request.names()} or {table.sole_shard}
    return all(facts.leads(shard) for shard in shards)


def _kinds_in(request: Request, at: int, end: int) -> int:
    kinds = 0
    for route in request.routes[at:end]:
        kinds |= route.kind
    return kinds


def _first_shard(request: Request, table: SlotTable) -> tuple[int, int]:
    """Returns the one shard of the first steps, or 0, and their commands: at least one step, and never the last one."""
    shards, shard, count, at = set[int](), table.sole_shard, request.step_end(0), 0
    while (end := request.step_end(at)) < len(request.routes):
        for route, argv in zip(request.routes[at:end], request.commands[at:end]):
            shards.update([table.shard_of(key) for _, key in names_of(route, argv, 0)])
        if request.routes[at].kind == MULTI:
            shards.update([table.shard_of(watch.key) for watch in request.watches])
        if len(shards) > 1 or _kinds_in(request, at, end) & _ANYWHERE:
            break
        shard, count, at = max(shards, default=shard), end, end
    return shard, count


def _fetched_count(request: Request) -> int:
    """Returns how many of a request's commands may run in one workspace."""
    end = steps = 0
    while end < len(request.routes) and steps < FETCHED_STEPS_MAX:
        end, steps = request.step_end(end), steps + 1
    return end
