"""One consistent snapshot over all shards of a node: everything with a timestamp up to `W`, and nothing else.

Chosen entries wait until the global watermark has passed their transactions; then those of all shards are applied
together. At that point every dependency is decided: it has a timestamp of at most `W`, so either the watermark of its
own epoch covers it, or a later epoch was announced together with how the earlier one ended.

Transactions of one shard are applied in log order. A log is not sorted by timestamps, but those that conflict are in
the same order in both, and the others commute.

A shard that the node leads itself is ahead of the snapshot. There a key is read in place if it was not written since;
any other read goes through the leader.

The same holds for a replica that has waited for the snapshot for `PATIENCE_SECONDS`: it goes on alone with what is
decided, so that a shard that is down costs the others neither memory nor checkpoints (`stragglers`).
"""

from collections import deque
from collections.abc import Callable, Iterable

from makoredis.base.marks import rare_branch
from makoredis.txn.replica.replica import Replica
from makoredis.txn.shard.participant import Participant
from makoredis.txn.watermark.tracker import Knowledge

PATIENCE_SECONDS = 2.0
"""How long a committed transaction waits for the snapshot. Idle shards follow the others within a second."""
MARKS = 8
"""How often in that time the ends of the logs are noted."""

Local = Replica | Participant
"""A shard on this node: its replica, or the participant that leads it."""


def replica_of(local: Local) -> Replica:
    """It stays the same object while this node leads."""
    return local.replica if isinstance(local, Participant) else local


class Snapshot:
    """All shards of one node at one timestamp."""

    def __init__(self, replicas: Iterable[Replica], knowledge: Knowledge) -> None:
        self.knowledge = knowledge
        self.local: dict[int, Local] = {replica.shard: replica for replica in replicas}
        """Every shard's replica or leader. Who replaces one by the other does it here too."""
        self.absent: set[int] = set()
        """Kept by the driver: the shards whose replica here has no data, or gets no more. Nothing waits for them."""
        self.outvoted: set[int] = set()
        """Kept by the driver: the shards whose replica here is known to be wrong. It counts as if it were not here."""
        self.disputed: set[int] = set()
        """Kept by the driver: those, and the shards whose copies differ without a majority. They send no snapshot."""
        self.ts = 0
        """What is visible. Never decreases."""
        self.floor_ts = 0
        """Before this, keys may have been in a shard that is removed by now."""
        self.read_floor_ts = 0
        """Every session counts as having seen this timestamp, because a WAIT has been answered for it."""
        self.is_behind = False
        """Whether `advance` had more to show than what goes into one step."""
        self.hold: Callable[[int], int] | None = None
        """While values may be on disk: how far `advance` can go towards a timestamp without waiting for one."""
        self.patience_seconds = PATIENCE_SECONDS
        self._marks: deque[tuple[float, dict[int, int]]] = deque()
        """When the logs here were complete up to where."""
        self._overdue: dict[int, int] = {}
        """By shard, how far its replica has to go without the snapshot."""

    @property
    def is_whole(self) -> bool:
        """Whether it can be read: not before everything is taken in that rows of a checkpoint may show."""
        if not self.ts or self.ts < self.floor_ts:
            return False
        return all(self.ts >= each.rows_ts or shard in self.absent for shard, each in self.local.items())

    def has(self, shard: int) -> bool:
        """Whether a shard is part of it: its replica here has everything up to `ts`."""
        local = self.local.get(shard)
        return local is not None and local.ts >= self.ts and shard not in self.absent and shard not in self.outvoted

    def tick(self, now: float) -> None:
        """Time has passed; monotonic seconds. `advance` has to follow."""
        self.is_behind |= any(local.ts < min(self.ts, local.complete_to) for local in self.local.values())
        self.knowledge.applied_ts = min([self.knowledge.global_ts, *[local.ts for local in self.local.values()]])
        marks = self._marks
        if not marks or now - marks[-1][0] >= self.patience_seconds / MARKS:
            marks.append((now, {shard: local.complete_to for shard, local in self.local.items()}))
        while now - marks[0][0] >= self.patience_seconds:
            self._overdue = marks.popleft()[1]

    def advance(self) -> bool:
        """Moves all shards as far as the watermark and the entries here allow, or one step on the way there (any
        timestamp up to there is a consistent state). Returns whether the snapshot has moved."""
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
        """One step of a replica that has come to this node after the snapshot had passed its log."""
        rare_branch("replica: a late one catches up with the snapshot")
        ts = min(self.ts, local.complete_to)
        step = local.step_to(ts)
        local.advance_to(step, self.knowledge)
        self.is_behind |= step < ts and local.ts >= step

    def _pass(self) -> None:
        """One step of each replica that has waited for long enough."""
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
        """Whether a session may read here that was acknowledged, or has read, what has this timestamp.

        It then has to remember `ts`: so its reads are monotonic on all nodes, and it reads its own writes.
        """
        return self.ts >= session_ts and self.ts >= self.read_floor_ts and self.is_whole

    def may_read_key(self, shard: int, db: int, key: bytes) -> bool:
        """Whether a key can be read here. Otherwise its leader has to be asked."""
        if not self.has(shard):
            return False
        local = self.local[shard]
        return local.shows(db, key, self.ts) and key not in local.space.by_id[db].marked

    def may_read_all(self, shard: int = 0) -> bool:
        """The same for every key, of all shards or of one (numbered from 1)."""
        return all(self._shows_all(each) for each in ([shard] if shard else self.knowledge.shards))

    def _shows_all(self, shard: int) -> bool:
        if not self.has(shard):
            return False
        local = self.local[shard]
        return local.shows_all() and (local.ts == self.ts or local.written.latest() <= self.ts)

    def waiting_count(self) -> int:
        """Transactions that are chosen, or executed by a leader here, and not visible."""
        return sum(local.waiting_count() for local in self.local.values())
