"""WAIT and WAITAOF: clients that want to know how far their writes have come.

A client hears of its own write only when it is on the disks of a majority. So there is nothing to wait for with less
than a majority in mind; more than that is what WAIT tells. This node's own disk need not be among that majority.

As in Redis, a replica counts for WAIT only when its READONLY clients see the write (`cluster.watermark.freshness`).
"""

from dataclasses import dataclass
from typing import Any

from makoredis.base.errors import ClientError
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.node import Node
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.session import Session, Wait
from makoredis.server.stats.counters import Stats
from makoredis.server.turn.agenda import WAITS, Agenda
from makoredis.server.turn.clock import TurnClock
from makoredis.server.turn.timer import Timer
from makoredis.storage.disk import Durability
from resp.replies import Reply

UNBLOCKED = ClientError("UNBLOCKED client unblocked via CLIENT UNBLOCK")
"""What CLIENT UNBLOCK with ERROR has anybody answered who waits."""


@dataclass(slots=True)
class Waiting:
    """One client."""

    session: Session
    replicas: int
    deadline_ms: int
    """0 = never."""
    disks: int | None
    """WAITAOF: how many disks of this node have to have it, 0 or 1; None: it is a WAIT."""
    needs_sync: bool
    """Whether what was acknowledged is not on the disks yet, and has to be."""
    question: int = 0
    """The number of what leaders are asked (`cluster.watermark.replicated`)."""
    known: int = 0
    """So many have it in any case."""
    read_ts: int = 0
    """The timestamp that the replicas' readers have to see; 0 if that does not count."""
    asked_at: float = 0.0
    indexes: list[tuple[ShardReplica, int]] | None = None
    """How far this node's logs have to be written; None until its replicas have the client's writes."""


class Waits:
    """All clients of this node that wait for replicas."""

    def __init__(
        self, node: Node, agenda: Agenda, clock: TurnClock, timer: Timer, stats: Stats, clients: ClientTable
    ) -> None:
        self.agenda = agenda
        self.node = node
        self.clock = clock
        self.timer = timer
        self.stats = stats
        self.clients = clients
        self.waiting: list[Waiting] = []
        self.replicated = self.node.shards.replicated

    def needs_sync(self, disks: int | None) -> bool:
        """See `Waiting`."""
        return disks is not None and self.node.durability is Durability.INTERVAL

    def majority(self, *, needs_sync: bool) -> int:
        """How many other replicas have whatever a client was told."""
        if needs_sync:
            return 0
        shards, summaries = self.node.shards, self.node.summaries
        counts = [summaries.voters(each) // 2 - len(shards.members_of(each).witnesses) for each in shards.slots.shards]
        return max(0, min(counts))

    def is_on_disk(self, waiting: Waiting) -> bool:
        """Whether this node's disk has what the client has written; of a shard that it does not hold, the leader's."""
        node = self.node
        if node.durability is Durability.SYNC and node.is_replicated:
            return self._is_written(waiting)
        if node.durability is not Durability.INTERVAL:
            return node.durability is not Durability.MEMORY
        if waiting.question:
            return self.replicated.is_synced_here(waiting.question)
        is_here = node.shards.snapshot.ts >= waiting.session.seen_ts
        is_here = is_here and all(map(node.shards.holds, node.shards.slots.shards))
        return is_here and all(each.synced.index >= each.applied_index for each in node.shards.replicas.values())

    def _is_written(self, waiting: Waiting) -> bool:
        """Returns whether the logs on this node's disk have the client's writes, where every write is synced."""
        shards, ts = self.node.shards, waiting.session.seen_ts
        if waiting.indexes is None:
            held = [group for shard, group in shards.replicas.items() if shards.holds(shard)]
            groups = [group for group in held if not group.core.state.is_only_voter]
            # The client may not have used a shard that is down, so only its entries that are here count.
            if any(each.leader and shards.snapshot.local[each.shard].complete_to < ts for each in groups):
                if self.node.now() >= waiting.asked_at + self.node.settings.tick_seconds:
                    waiting.asked_at = self.node.now()
                    shards.freshness.want(ts)
                return False
            waiting.indexes = [(group, group.applied_index) for group in (*groups, self.node.metadata)]
        return all(group.is_silent or group.core.state.log.persisted_index >= index for group, index in waiting.indexes)

    def reply(self, waiting: Waiting, count: int) -> Reply:
        """What a client is told that waits no longer."""
        return count if waiting.disks is None else [int(self.is_on_disk(waiting)), count]

    def park(self, session: Session, waiting: Waiting) -> None:
        """Makes a session wait; its further requests go to its backlog."""
        session.block(Wait.REPLICAS)
        self.waiting.append(waiting)
        self.agenda.announce(WAITS)
        waiting.question = self.replicated.begin(waiting.replicas, are_synced=waiting.needs_sync)
        if waiting.deadline_ms:
            self.timer.wake_at(waiting.deadline_ms)

    def end_turn(self) -> None:
        """Answers those who have waited enough: for replicas, or for their time."""
        now_ms = self.clock.steady_ms
        for waiting in self.waiting[:]:
            session = waiting.session
            count = self._count(waiting)
            if waiting.read_ts:
                count = self._count_fresh(waiting, count)
            is_over = bool(waiting.deadline_ms) and waiting.deadline_ms <= now_ms
            if session.closed_reason is not None:
                self._forget(waiting)
            elif is_over or (count >= waiting.replicas and (not waiting.disks or self.is_on_disk(waiting))):
                self._finish(waiting, self.reply(waiting, max(waiting.known, count)))

    def unblock(self, session: Session, *, with_error: bool) -> bool:
        """CLIENT UNBLOCK. False: the session does not wait for replicas."""
        waiting = next((each for each in self.waiting if each.session is session), None)
        if waiting is None:
            return False
        reply = self.stats.error_reply(UNBLOCKED) if with_error else self.reply(waiting, self._count(waiting))
        self._finish(waiting, reply)
        return True

    def _finish(self, waiting: Waiting, reply: Any) -> None:
        session = waiting.session
        self._forget(waiting)
        session.answer_late(reply)
        self.clients.release(session)

    def _count(self, waiting: Waiting) -> int:
        if waiting.needs_sync:
            self.node.wake()  # followers that are silent do not say what they have synced
        return max(waiting.known, self.replicated.count(waiting.question))

    def _count_fresh(self, waiting: Waiting, count: int) -> int:
        freshness, now = self.node.shards.freshness, self.node.now()
        if now >= waiting.asked_at + self.node.settings.tick_seconds:
            waiting.asked_at = now
            freshness.raise_floors(waiting.read_ts)
        return int(min(count, freshness.fresh_count(waiting.read_ts)))

    def _forget(self, waiting: Waiting) -> None:
        self.waiting.remove(waiting)
        if waiting.question:
            self.replicated.end(waiting.question)

    def next_deadline_ms(self) -> int | None:
        """When somebody's time is over."""
        return min((waiting.deadline_ms for waiting in self.waiting if waiting.deadline_ms), default=None)
