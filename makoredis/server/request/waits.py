"""WAIT and WAITAOF: clients that want to know how far their writes have come.

A client hears of its own write only when it is on the disks of a majority. So there is nothing to wait for with less
than a majority in mind; more than that is what WAIT tells. This node's own disk need not be among that majority.

As in Redis, a replica counts for WAIT only when its READONLY clients see the write (`cluster.transactions.freshness`).
"""

from collections import OrderedDict
from typing import Any

from makoredis.base.errors import ClientError
from makoredis.cluster.group.replica import ShardReplica
from makoredis.cluster.node import Node
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.session import Session
from makoredis.server.sessions.wait import Job, Wait
from makoredis.server.stats.counters import Stats
from makoredis.server.turn.agenda import WAITS, Agenda
from makoredis.server.turn.clock import TurnClock
from makoredis.storage.disk import Durability
from resp.replies import Reply

UNBLOCKED = ClientError("UNBLOCKED client unblocked via CLIENT UNBLOCK")
"""What CLIENT UNBLOCK with ERROR has anybody answered who waits."""


_REPLICAS_MAX = 16
"""Clients that ask for more replicas share a queue, so that the number of queues is bounded."""
Kind = tuple[int, int, bool, bool]
"""Clients of one kind wait for the same replicas and disks, so none of them is satisfied before an earlier one."""


class Waiting(Job):
    """One client's WAIT or WAITAOF."""

    def __init__(self, owner: "Waits", replicas: int, deadline_ms: int, disks: int | None, seen_ts: int) -> None:
        self.owner = owner
        self.replicas = replicas
        self.deadline_ms = deadline_ms
        """0 = never."""
        self.disks = disks
        """WAITAOF: how many disks of this node have to have it, 0 or 1; None: it is a WAIT."""
        self.seen_ts = seen_ts
        self.needs_sync = owner.needs_sync(disks)
        """Whether what was acknowledged is not on the disks yet, and has to be."""
        self.known = owner.majority(needs_sync=self.needs_sync)
        """This number of replicas has the writes in any case, because an acknowledged write is on a majority."""
        self.read_ts = seen_ts if disks is None and replicas > 0 else 0
        """The timestamp that the replicas' readers have to see; 0 if that does not count."""
        self.question = 0
        """The number of what leaders are asked (`cluster.transactions.replicated`)."""
        self.asked_at = 0.0
        self.indexes: list[tuple[ShardReplica, int]] | None = None
        """How far this node's logs have to be written; None until its replicas have the client's writes."""

    def kind(self) -> Kind:
        return min(self.replicas, _REPLICAS_MAX), self.disks or 0, self.needs_sync, self.read_ts > 0

    def forget(self) -> None:
        self.owner.forget(self)

    def has_alarm(self, when_ms: int) -> bool:
        return when_ms == self.deadline_ms

    def on_alarm(self, when_ms: int) -> None:
        self.owner.time_out(self)


class Waits:
    """Answers the clients that wait for replicas. A turn looks at the first client of each kind, and not at all."""

    def __init__(self, node: Node, agenda: Agenda, clock: TurnClock, stats: Stats, clients: ClientTable) -> None:
        self.agenda = agenda
        self.node = node
        self.clock = clock
        self.stats = stats
        self.clients = clients
        self.queues: dict[Kind, OrderedDict[Waiting, Session]] = {}
        """The order in which the clients of each kind can be satisfied. No queue is empty."""
        self.replicated = self.node.shards.replicated
        self._read_ts = 0
        """The highest read floor that a client has asked for. The first client of a queue raises it for the others."""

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
        is_here = node.shards.snapshot.ts >= waiting.seen_ts
        is_here = is_here and all(map(node.shards.holds, node.shards.slots.shards))
        return is_here and all(each.synced.index >= each.applied_index for each in node.shards.replicas.values())

    def _is_written(self, waiting: Waiting) -> bool:
        """Returns whether the logs on this node's disk have the client's writes, where every write is synced."""
        shards, ts = self.node.shards, waiting.seen_ts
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
            self._share_indexes(waiting, groups)
        return all(group.is_silent or group.core.state.log.persisted_index >= index for group, index in waiting.indexes)

    def _share_indexes(self, first: Waiting, groups: list[ShardReplica]) -> None:
        """Gives the clients behind the first one its indexes, so that they do not wait for one sync each."""
        queue, local = self.queues.get(first.kind()), self.node.shards.snapshot.local
        if queue is not None and next(iter(queue)) is first:
            ts = min([local[each.shard].complete_to for each in groups if each.leader], default=first.seen_ts)
            for waiting in queue:
                if waiting.indexes is None and waiting.seen_ts <= ts:
                    waiting.indexes = first.indexes

    def reply(self, waiting: Waiting, count: int) -> Reply:
        """What a client is told that waits no longer."""
        return count if waiting.disks is None else [int(self.is_on_disk(waiting)), count]

    def park(self, session: Session, waiting: Waiting) -> None:
        """Makes a session wait; its further requests go to its backlog."""
        self.clients.waits.enter(session, Wait.REPLICAS, waiting)
        self.queues.setdefault(waiting.kind(), OrderedDict())[waiting] = session
        self.agenda.announce(WAITS)
        waiting.question = self.replicated.begin(waiting.replicas, are_synced=waiting.needs_sync)
        self._present_count(waiting)  # this fixes how far the logs here go, and asks for the read floors
        if waiting.deadline_ms:
            self.clients.waits.set_alarm(session, waiting.deadline_ms)

    def end_turn(self) -> None:
        """Answers the clients whose replicas have their writes."""
        for queue in list(self.queues.values()):
            while queue:
                waiting = next(iter(queue))
                count = self._present_count(waiting)
                if count < waiting.replicas or (waiting.disks and not self.is_on_disk(waiting)):
                    break
                self._finish(waiting, self.reply(waiting, max(waiting.known, count)))

    def time_out(self, waiting: Waiting) -> None:
        self._finish(waiting, self.reply(waiting, max(waiting.known, self._present_count(waiting))))

    def unblock(self, session: Session, *, with_error: bool) -> bool:
        """CLIENT UNBLOCK. False: the session does not wait for replicas."""
        waiting = session.wait.job
        if not isinstance(waiting, Waiting):
            return False
        reply = self.stats.error_reply(UNBLOCKED) if with_error else self.reply(waiting, self._count(waiting))
        self._finish(waiting, reply)
        return True

    def _finish(self, waiting: Waiting, reply: Any) -> None:
        session = self.queues[waiting.kind()][waiting]
        self.forget(waiting)
        session.answer_late(reply)
        self.clients.release(session)

    def _present_count(self, waiting: Waiting) -> int:
        count = self._count(waiting)
        return self._count_fresh(waiting, count) if waiting.read_ts else count

    def _count(self, waiting: Waiting) -> int:
        if waiting.needs_sync:
            self.node.wake()  # followers that are silent do not say what they have synced
        return max(waiting.known, self.replicated.count(waiting.question))

    def _count_fresh(self, waiting: Waiting, count: int) -> int:
        freshness, now = self.node.shards.freshness, self.node.now()
        if now >= waiting.asked_at + self.node.settings.tick_seconds:
            waiting.asked_at, self._read_ts = now, max(self._read_ts, waiting.read_ts)
            freshness.raise_floors(self._read_ts)
        return int(min(count, freshness.fresh_count(waiting.read_ts)))

    def forget(self, waiting: Waiting) -> None:
        queue = self.queues[waiting.kind()]
        del queue[waiting]
        if not queue:
            del self.queues[waiting.kind()]
        self.replicated.end(waiting.question)
