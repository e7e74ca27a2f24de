"""Applies committed log entries so that a node's replicas show all shards as of one timestamp.

That view serves READONLY clients. The source calls it the node's *snapshot*; it is not Raft's snapshot.

A shard's log may have half of a transaction whose other half is lost. So committed entries wait until `W`, the lowest
watermark of all shards, has passed their transactions. Then those of all shards are applied together. At that point
each dependency is known to be final or void: it has a timestamp of at most `W`, so either the watermark of its own
epoch covers it, or a later epoch was announced together with the end of the earlier one.

Transactions of one shard are applied in log order. A log is not sorted by timestamps, but those that conflict are in
the same order in both, and the others commute.

A shard that the node leads itself is ahead of the snapshot. A key there is read directly if it was not written since
the snapshot; any other read goes through the leader.

While a shard is down, `W` stands still, and the other replicas could neither free their logs nor take checkpoints. So
after `PATIENCE_SECONDS` a replica moves ahead of the snapshot too, and is read by the same rule. It applies its final
transactions, and keeps those that depend on the failed shard aside as *stragglers*.
"""

from collections import deque
from collections.abc import Callable, Iterable

from makoredis.base.marks import rare_branch
from makoredis.txn.replica.replica import Replica
from makoredis.txn.shard.participant import Participant
from makoredis.txn.watermark.tracker import Knowledge

PATIENCE_SECONDS = 2.0
"""A replica normally applies a committed transaction only when all shards' watermarks have passed it. After this many
seconds it goes on alone, so that a shard which is down does not stop it. Idle shards catch up within a second."""
MARKS = 8
"""The positions of the logs are noted this many times per `PATIENCE_SECONDS`, to find the committed transactions that
have waited that long to be applied."""

Local = Replica | Participant
"""A shard's state on this node: a `Replica` while the node follows, and a `Participant` while it leads."""


def replica_of(local: Local) -> Replica:
    """Returns a shard's replica on this node, given either that replica or, while the node leads the shard, the leader
    that is built on it."""
    return local.replica if isinstance(local, Participant) else local


class Snapshot:
    """The data of all shards on this node as of one timestamp. READONLY clients read it."""

    def __init__(self, replicas: Iterable[Replica], knowledge: Knowledge) -> None:
        self.knowledge = knowledge
        self.local: dict[int, Local] = {replica.shard: replica for replica in replicas}
        """By shard, its `Replica` on this node, or its `Participant` while the node leads it. Code that changes the
        node's role has to update this map."""
        self.absent: set[int] = set()
        """The shards whose replica here has no data, or gets no more. The snapshot does not wait for them. The node
        sets this."""
        self.outvoted: set[int] = set()
        """The shards whose replica here is not read, because a comparison of the replicas has shown that its data
        differs from the majority's. The node sets this."""
        self.disputed: set[int] = set()
        """The shards whose data here may be wrong, because it differs from that of most replicas, or the replicas
        differ without a majority. It is not copied to other nodes."""
        self.ts = 0
        """The snapshot shows the transactions up to this timestamp, which never decreases."""
        self.floor_ts = 0
        """The replicas serve no READONLY read until they have reached this timestamp. Before it, some keys were in a
        shard that has since been removed, so they would seem to be missing."""
        self.read_floor_ts = 0
        """No client may read the snapshot until it has reached this timestamp. WAIT raises it, so that READONLY reads
        then show the writes that WAIT has confirmed."""
        self.is_behind = False
        """Whether `advance` has stopped at its limit of work per call, and has more transactions to apply."""
        self.hold: Callable[[int], int] | None = None
        """A hook for when values may be on disk only. It returns how far `advance` can go towards a timestamp without
        waiting for a disk read."""
        self.patience_seconds = PATIENCE_SECONDS
        self._marks: deque[tuple[float, dict[int, int]]] = deque()
        """Recent clock readings, each with the timestamp up to which each local log was complete then. They show how
        long a committed transaction has waited to be applied."""
        self._overdue: dict[int, int] = {}
        """By shard, the timestamp up to which its committed transactions have waited too long for the other shards'
        watermarks. Its replica stops waiting, and applies those of them that are known to be final."""

    @property
    def is_whole(self) -> bool:
        """Whether the snapshot is consistent, and so can be read. After a start, it first has to reach the newest data
        that any shard has loaded from its checkpoint."""
        if not self.ts or self.ts < self.floor_ts:
            return False
        return all(self.ts >= each.rows_ts or shard in self.absent for shard, each in self.local.items())

    def has(self, shard: int) -> bool:
        """Whether READONLY clients can read a shard on this node. Its replica must have data that agrees with the other
        replicas, and must have reached the timestamp at which the node shows all shards."""
        local = self.local.get(shard)
        return local is not None and local.ts >= self.ts and shard not in self.absent and shard not in self.outvoted

    def tick(self, now: float) -> None:
        """Notes which committed transactions have waited too long for the other shards' watermarks.

        `now` is in monotonic seconds. Call `advance` next, which applies those of them that are known to be final, and
        skips the void ones.
        """
        self.is_behind |= any(local.ts < min(self.ts, local.complete_to) for local in self.local.values())
        self.knowledge.applied_ts = min([self.knowledge.global_ts, *[local.ts for local in self.local.values()]])
        marks = self._marks
        if not marks or now - marks[-1][0] >= self.patience_seconds / MARKS:
            marks.append((now, {shard: local.complete_to for shard, local in self.local.items()}))
        while now - marks[0][0] >= self.patience_seconds:
            self._overdue = marks.popleft()[1]

    def advance(self) -> bool:
        """Applies committed transactions on all shards up to the lowest watermark of any shard, or a bounded portion of
        them. Returns whether the snapshot has moved."""
        ts = self.ts if self.knowledge.is_outdated else self.knowledge.global_ts
        if ts <= self.ts and not (self.is_behind or self._overdue):
            return False
        self.is_behind = False
        if self._overdue:
            self._pass()
        members: list[Local] = []
        for shard, local in self.local.items():
            if local.ts < self.ts:
                self._catch_up(local)
            if local.ts >= self.ts and not (self.absent and shard in self.absent):
                members.append(local)
                ts = min(ts, local.complete_to)
        hold = self.hold
        if hold is not None:
            ts = hold(ts)
        if ts <= self.ts:
            return False
        step = ts
        for local in members:
            step = min(step, local.step_to(ts))
        assert step > self.ts
        self.is_behind |= step < ts
        self.ts = step
        for local in members:
            local.advance_to(step, self.knowledge)
        return True

    def _catch_up(self, local: Local) -> None:
        """Applies a bounded portion of the log of a replica that was added to this node later than the others. It has
        to reach their common timestamp before READONLY clients can read it."""
        rare_branch("replica: a late one catches up with the snapshot")
        ts = min(self.ts, local.complete_to)
        step = local.step_to(ts)
        local.advance_to(step, self.knowledge)
        self.is_behind |= step < ts and local.ts >= step

    def _pass(self) -> None:
        """Lets each replica that has waited too long for the other shards' watermarks move ahead of the node's other
        replicas. It applies a bounded portion of its final transactions, and skips the void ones. READONLY reads of the
        keys that they change then go to the leader."""
        overdue, self._overdue = self._overdue, {}
        for shard, ts in overdue.items():
            local = self.local.get(shard)
            if local is None or max(ts, local.ts) <= self.ts:
                continue
            before, step = local.ts, local.step_to(ts)
            local.pass_to(step, self.knowledge)
            if step < ts and local.ts > before:
                self._overdue[shard], self.is_behind = ts, True

    def may_read(self, session_ts: int) -> bool:
        """Whether a READONLY client may read this node's replicas: they must be complete, and at least as new as
        `session_ts`, the newest data that the client has seen.

        The caller then raises the session's timestamp to `self.ts`. So a client's reads never go back in time, and it
        sees its own writes.
        """
        return self.ts >= session_ts and self.ts >= self.read_floor_ts and self.is_whole

    def may_read_key(self, shard: int, db: int, key: bytes) -> bool:
        """Whether a key can be read from the snapshot. Otherwise its leader has to be asked."""
        if not self.has(shard):
            return False
        local = self.local[shard]
        return local.shows(db, key, self.ts) and key not in local.space.by_id[db].marked

    def may_read_all(self, shard: int = 0) -> bool:
        """Whether every key of a shard can be read from the snapshot. Shard 0 stands for all shards."""
        return all(self._shows_all(each) for each in ([shard] if shard else self.knowledge.shards))

    def _shows_all(self, shard: int) -> bool:
        if not self.has(shard):
            return False
        local = self.local[shard]
        return local.shows_all() and (local.ts == self.ts or local.written.latest() <= self.ts)

    def waiting_count(self) -> int:
        """Returns how many transactions are committed, or executed by a leader here, but not yet in the snapshot."""
        return sum(local.waiting_count() for local in self.local.values())
