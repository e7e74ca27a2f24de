"""READONLY sessions: what they read is one snapshot over all shards, the state at the global watermark.

A node applies what is final on all shards that it holds in one step (`makoredis.txn.follower`). So whatever is
read between two steps belongs together. The leaders answer a request that needs another shard. They also answer a
session that has seen something newer, by a write or by a read at a leader, until the watermark has passed that.
"""

from collections.abc import Iterable

from makoredis.base.clock import HybridClock
from makoredis.base.errors import ClientError, Unreadable
from makoredis.cluster.node import Node
from makoredis.data.access import Access, first_deadline
from makoredis.server.execute.handlers import Handlers
from makoredis.server.execute.loop import Execution
from makoredis.server.execute.operations import Look, Looked
from makoredis.server.execute.performing import look
from makoredis.server.execute.values import Stored, stored_in
from makoredis.server.lookup.keys import Name
from makoredis.server.lookup.routes import Route
from makoredis.server.sessions.request import Request
from makoredis.server.sessions.session import Session
from makoredis.server.turn.clock import TurnClock


class SnapshotReads:
    """Reads of this node's snapshot."""

    def __init__(self, node: Node, clock: TurnClock, handlers: Handlers) -> None:
        self.node = node
        self.clock = clock
        self.handlers = handlers
        self.shards = node.shards
        self._time = clock.new_hybrid()

    def time(self) -> HybridClock:
        """The clock of the snapshot's readers. It is not behind anything that the snapshot shows."""
        self._time.observe(self.shards.snapshot.ts)
        return self._time

    def may_read(self, session: Session) -> bool:
        """Whether a session's read may be answered from the snapshot, as far as its keys can be read here."""
        if not session.reads_here:
            return False
        freshness, now = self.shards.freshness, self.node.now()
        freshness.note_reader(now)
        is_recent = now - freshness.complete_at() <= self.node.settings.max_staleness_seconds
        return is_recent and self.shards.snapshot.may_read(session.seen_ts)

    def read(self, shard: int, request: Request) -> None:
        """Runs plain reads of one shard's keys."""
        access = self.view(shard)
        self.node.note_local_command(is_running=True)
        Execution(self.handlers, access, None, is_write=False, is_shared=False).run(request)
        self.node.note_local_command(is_running=False)
        assert not access.effects, "a read has changed a snapshot"

    def has(self, names: Iterable[Name]) -> bool:
        """Whether these keys can be read here: a shard that this node leads may be ahead of the snapshot, and where a
        key is may be known here before the snapshot shows it there. Only the leader knows whether a key is alive if its
        deadline is later than the snapshot and any node's clock may have passed it."""
        slots, skew = self.shards.slots, self._time.skew
        shown_ms = 0 if self.clock.wall_us < skew.set_back_ts else self.shards.snapshot.ts // 1000
        latest_ms = (self.clock.wall_us + skew.ahead_us_max) // 1000
        for number, key in names:
            shard = slots.shard_of(key)
            if not self.shards.holds(shard) or not slots.claims(shard, self.shards.snapshot.local[shard].space, key):
                return False
            database = self.shards.snapshot.local[shard].space.databases[number]
            if not self.shards.snapshot.may_read_key(shard, database.id, key):
                return False
            if shown_ms < first_deadline(database, key) <= latest_ms:
                return False
        return True

    def has_all(self, shard: int = 0) -> bool:
        """Whether every key can be read here, of all shards or of one."""
        is_held = self.shards.holds(shard) if shard else self._holds_all()
        return is_held and self.shards.snapshot.may_read_all(shard)

    def _holds_all(self) -> bool:
        return all(map(self.shards.holds, self.shards.slots.set.replicated()))

    def has_run(self, operation: Look) -> bool:
        """Whether a look at a run of keys can be answered here, as far as it matters whose they are."""
        table = self.shards.snapshot.local[operation.owner].space.slot_table or self.shards.slots.first_table
        return table.owns(operation.owner, operation.first, operation.last)

    def is_stale(self) -> bool:
        """Whether this node lags behind the leaders, or has not heard one, for longer than `max_staleness_ms`."""
        node = self.node
        return node.now() - self.shards.freshness.at() > node.settings.max_staleness_seconds

    def refusal(self, route: Route, argv: list[bytes]) -> ClientError | None:
        """Why a READONLY session gets no answer to a read that this node's replicas are responsible for."""
        self.shards.freshness.note_reader(self.node.now())
        if not self.is_stale() or not self.node.is_member():
            return None
        shards = [self.shards.slots.shard_of(key) for key in route.row.keys(argv)]
        if not (all(map(self.shards.holds, shards)) if shards else self._holds_all()):
            return None
        limit_ms = int(self.node.settings.max_staleness_seconds * 1000)
        return ClientError(
            f"STALE this replica lags, or has not heard from a shard's leader, for more than {limit_ms} ms"
        )

    def guess(self, name: Name) -> Stored | None:
        """Like `value`, but nothing is known of one that cannot be read."""
        try:
            return self.value(name)
        except Unreadable:
            return None

    def value(self, name: Name) -> Stored | None:
        """The value that a key had here of late, and its deadline. It has to be left as it is."""
        local = self.shards.snapshot.local.get(self.shards.slots.shard_of(name[1]))
        return None if local is None else stored_in(local.space, name)

    def read_any(self, name: Name) -> Stored | None:
        """The same in whichever shard of the snapshot has the key, which need not be its present one."""
        for local in self.shards.snapshot.local.values():
            if (stored := stored_in(local.space, name)) is not None:
                return stored
        return None

    def view(self, shard: int) -> Access:
        """An access that reads one shard."""
        access = Access(self.shards.snapshot.local[shard].space, self.node.rng)
        access.read_clock(self.time(), self.clock.wall_us)
        access.is_replica = True
        return access

    def look(self, operation: Look, shard: int) -> Looked:
        """What a command on all keys finds in one shard."""
        return look(self.handlers, self.view(shard), operation)
