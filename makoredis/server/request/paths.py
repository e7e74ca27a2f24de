"""The choice of where a request runs. The `router` does what it says."""

from enum import IntEnum
from typing import Final

from makoredis.base.errors import ClientError
from makoredis.base.ids import ShardId
from makoredis.cluster.node import Node
from makoredis.data.slots import slot_of
from makoredis.server.execute.snapshot_reads import SnapshotReads
from makoredis.server.lookup.keys import names_of
from makoredis.server.lookup.reach import BLOCKING, CENSUS, EXEC, GUARD, MULTI, OPEN, OTHER, SCRIPT, TIED, WATCH, Reach
from makoredis.server.lookup.routes import Route
from makoredis.server.request.locality import needs_connection
from makoredis.server.sessions.request import ALONE, FETCHED, HOME, SIGNED
from makoredis.server.sessions.session import Session
from makoredis.server.state.conditions import Conditions
from makoredis.server.state.topology import moved

ANYWHERE: Final = OPEN | CENSUS | OTHER
"""The kinds that a leader can run only if it has all slots."""
_UNNAMED: Final = ANYWHERE | SCRIPT | TIED
"""Those that may touch keys which they do not name."""


class Path(IntEnum):
    """Where a request goes, in the order in which `Paths.choose` considers them."""

    METADATA = 0
    """A request on only functions and index definitions goes to the leader of the metadata group."""
    REFUSAL = 1
    """A cluster client's request for another node gets MOVED, and a read of too old a snapshot gets STALE."""
    FIRST_SHARD = 2
    """A cluster client's pipeline with keys led elsewhere is cut to its first shard, and chosen for again."""
    SNAPSHOT = 3
    """Plain READONLY reads at the start of a request use this node's snapshot."""
    FIRST_STEP = 4
    """A READONLY pipeline that begins with another read is cut to its first step, and chosen for again."""
    FETCH = 5
    """The scheduler fetches the values for a request that must run on this node, or in a workspace of the snapshot."""
    AT_SHARDS = 6
    """A request on several shards goes to a home (`homes`), or to the scheduler, which divides it if it can."""
    WHOLE = 7
    """A request that may touch unnamed keys, and cannot share a batch, locks the only shard whole."""
    ALONE = 8
    """Any other request that cannot share a batch goes to its leader, as a transaction of its own."""
    SIGNED = 9
    """A tracking client's request goes into its leader's batch, with a record that names the client."""
    BATCH = 10


class Paths:
    """Looks at requests, and changes nothing."""

    def __init__(self, node: Node, conditions: Conditions, snapshot: SnapshotReads) -> None:
        self._node = node
        self._shards = node.shards
        self._slots = node.shards.slots
        self._conditions = conditions
        self._snapshot = snapshot

    def choose(self, session: Session) -> Path:
        """The first path whose condition holds. `Request.mode` is the least that an earlier attempt has asked for."""
        request = session.request
        if self._is_for_metadata(session):
            return Path.METADATA
        if request.then is None and self.refusal(session, request.routes[0], request.commands[0]) is not None:
            return Path.REFUSAL
        if self.is_redirected_pipeline(session):
            return Path.FIRST_SHARD
        if self.snapshot_prefix(session)[1] and self._snapshot.may_read(session):
            return Path.SNAPSHOT
        if self._begins_with_snapshot_read(session) and _is_pipeline(session):
            return Path.FIRST_STEP
        shard, is_local = self.shard_of(session), needs_connection(self._conditions, session)
        if request.mode == FETCHED or self._is_in_snapshot(session) or (is_local and not self._is_here(session)):
            return Path.FETCH
        if not shard or request.mode == HOME:
            return Path.AT_SHARDS
        if request.mode >= ALONE or is_local or request.kinds & ANYWHERE:
            return Path.WHOLE if self._slots.table.sole_shard and request.kinds & _UNNAMED else Path.ALONE
        return Path.SIGNED if request.mode == SIGNED or session.tracking is not None else Path.BATCH

    def shard_of(self, session: Session) -> int:
        """The one shard that has all that a request may touch; 0 if there is none."""
        table = self._slots.table
        return table.sole_shard or (0 if session.request.kinds & ANYWHERE else session.request.shard_in(table))

    def refusal(self, session: Session, route: Route, argv: list[bytes]) -> ClientError | None:
        """Why a command is not run here: MOVED for a client that follows redirections, STALE for a READONLY one."""
        if session.reads_here:
            return self._snapshot.refusal(route, argv) if "readonly" in route.row.flags else None
        if not self._conditions.redirects(session) or session.is_internal or route.kind == WATCH:
            return None
        if session.is_at_replica_port and "readonly" in route.row.flags:  # Sentinel clients send no READONLY
            return None
        keys = [key for _, key in names_of(route, argv, session.database)]
        shard = self._slots.table.shard_of_all(keys)
        if not shard or self._shards.leaders.of(ShardId(shard))[0] in (0, self._shards.node):
            return None
        return moved(self._node, session, slot_of(keys[0]))

    def snapshot_prefix(self, session: Session) -> tuple[int, int]:
        """For a READONLY session: a shard, and how many first commands are plain reads that its snapshot has.

        The snapshot's age is left to `choose`, so that a second call in the same turn gives the same result.
        """
        snapshot, shard, count = self._snapshot, 0, 0
        if not _may_use_snapshot(session):
            return 0, 0
        for route, argv in zip(session.request.routes, session.request.commands):
            keys = route.keys(argv)
            own = 0 if route.kind or route.may_change else self._slots.table.shard_of_all(keys)
            if not own or (shard and own != shard):
                break
            if not snapshot.has([(session.database, key) for key in keys]):
                break
            shard, count = own, count + 1
        return shard, count

    @staticmethod
    def _begins_with_snapshot_read(session: Session) -> bool:
        if not _may_use_snapshot(session):
            return False
        first = session.request.routes[: session.request.step_end(0)]
        return not any(route.may_change or route.kind & (WATCH | BLOCKING) for route in first)

    def _is_in_snapshot(self, session: Session) -> bool:
        """Whether a workspace can be filled from the snapshot for a request of one step."""
        request = session.request
        snapshot = self._snapshot
        return self._begins_with_snapshot_read(session) and snapshot.may_read(session) and snapshot.has(request.names())

    @staticmethod
    def _is_for_metadata(session: Session) -> bool:
        """Whether a request is about nothing but function libraries and index definitions."""
        if session.request.kinds & (OTHER | GUARD) != OTHER or session.request.watches:
            return False
        return all(route.reach is Reach.DEFINITIONS or route.kind & (MULTI | EXEC) for route in session.request.routes)

    def is_redirected_pipeline(self, session: Session) -> bool:
        """Whether a client that follows redirections has sent several steps that are not all for shards led here."""
        if not self._conditions.redirects(session) or session.reads_here or session.is_internal:
            return False
        table = self._slots.table
        shards = {table.shard_of(key) for _, key in session.request.names()} or {table.sole_shard}
        return _is_pipeline(session) and not all(self._leads(shard) for shard in shards)

    def _is_here(self, session: Session) -> bool:
        """Whether this node leads all that a request may touch."""
        is_bounded = self._slots.table.sole_shard != 0 or not session.request.kinds & _UNNAMED
        return is_bounded and self._leads(self.shard_of(session))

    def _leads(self, shard: int) -> bool:
        return shard != 0 and self._shards.leaders.of(ShardId(shard))[0] == self._shards.node


def _is_pipeline(session: Session) -> bool:
    return session.request.step_end(0) < len(session.request.routes)


def _may_use_snapshot(session: Session) -> bool:
    return session.reads_here and not session.request.watches and not session.request.is_interleaved
