"""What one node knows of all shards' logs. From this it decides whether a transaction is final, void or still pending.

A shard's *watermark* is the timestamp up to which its log is complete and committed, and `W`, the global watermark, is
the lowest of them. An *epoch* is one leadership of a shard. The next leader announces where it ended; the source calls
such an end a *fact*. This knowledge only grows, so a node that lags makes replies wait, but never decides wrongly.

Invariants:

* A watermark counts only for the epoch that announced it. An earlier epoch may have lost transactions below it.
* `(epoch, watermark)` of a shard never decreases, and neither does `W`.
* `W` stands still while this node's list of shards is outdated, because that list may lack a shard (docs/adr/0083).
* A closed epoch has one final timestamp, for ever: it is announced only after a majority has the entry that says so.

The last `FACTS_MAX` epoch ends of a shard are always kept. An earlier one is dropped when `W` and this node's replicas
are `FACTS_KEEP_US` beyond the end of the following epoch. A replica that lags finds the dropped ones in its log.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from makoredis.base.errors import Fatal
from makoredis.txn.authority import Authority
from makoredis.txn.entries import ClosedEpochs
from makoredis.txn.watermark.messages import Watermark
from makoredis.txn.watermark.vectors import Vector, WireVector, join_into

FACTS_MAX: Final = 100
"""For this many of a shard's latest epochs, a node remembers the timestamp at which each ended, however long ago that
was."""
FACTS_KEEP_US = 600_000_000
"""Beyond a shard's last `FACTS_MAX` epochs, the timestamp at which an epoch ended is remembered for this many
microseconds: ten minutes."""
_NO_FACTS: Final[list[ClosedEpochs]] = []


class Knowledge:
    """The watermarks of all shards, and the ends of their epochs, as far as this node has heard of them."""

    def __init__(self, shards: Sequence[int], authority: Authority | None = None) -> None:
        self.shards = tuple(shards)
        self.authority = Authority() if authority is None else authority
        """Tracks, for each shard, the oldest version of the users, functions and indexes that a request may have been
        admitted under. The shard refuses older requests, so a deleted user cannot write through a node that lags. All
        consensus groups of a node share this object."""
        self.watermarks: dict[int, tuple[int, int]] = {}
        """By shard, its latest known epoch and that epoch's watermark."""
        self.closed: dict[int, list[ClosedEpochs]] = {}
        """By shard, the timestamps at which its past epochs ended. One record may cover several consecutive epochs that
        ended at the same timestamp, as after failed elections. The records do not overlap, and have no particular
        order."""
        self._last_closed: dict[int, int] = {}
        """By shard, the latest epoch that is known to have ended. Nearly every dependency is on a later one."""
        self.may_lack_ends = False
        """Whether a shard has had so many epochs that its leader's announcements may leave out where the oldest
        ended."""
        self.proven: Vector = {}
        """By shard and epoch, a timestamp that a checkpoint or a log has shown to be durable. It satisfies vectors as
        an announced watermark does. It does not count for the lowest watermark of all shards, up to which followers
        apply."""
        self.version = 0
        """A counter that rises whenever this knowledge grows, so that callers can skip a check if it has not."""
        self.facts_version = 0
        """A counter that rises whenever this node learns where an epoch ended. Only then can a transaction become void,
        so callers skip that check otherwise."""
        self.global_ts = 0
        """`W`, the lowest watermark: every shard's log is complete and committed up to this timestamp."""
        self.applied_ts = 1 << 61
        """The timestamp up to which all of this node's replicas have applied their logs. The snapshot keeps it up to
        date."""
        self.highest_ts = 0
        """The highest watermark of any shard."""
        self.logged_ts = 0
        """The timestamp that the lowest watermark of all shards has to reach before this node's snapshot can show every
        transaction that its replicas know to be committed."""
        self.set_version = 0
        """The version of the cluster's list of shards from which `shards` was taken."""
        self.heard_version = 0
        """The highest version of the cluster's list of shards that this node has heard of. It may not have that list
        yet."""

    @property
    def is_outdated(self) -> bool:
        """Whether this node has heard of a newer list of shards than its own, so that it may not know every shard."""
        return self.heard_version > self.set_version

    def note_version(self, version: int) -> None:
        """Records that a newer list of shards may exist. Until this node has that list, the global watermark, which is
        the lowest of all shards' watermarks, stands still.

        If a watermark came with the version, call this before `advance`. Otherwise the global watermark could rise
        without counting a shard that was just added.
        """
        if version > self.heard_version:
            self.heard_version = version

    def change_shards(self, shards: Sequence[int], version: int) -> None:
        """Takes a new list of shards, whose lowest watermark is the global watermark from now on. What is known of
        other shards stays, because vectors may name them."""
        self.shards, self.set_version = tuple(shards), version
        self.note_version(version)
        self._raise_global()
        self.version += 1

    def hear(self, announced: Watermark) -> bool:
        """Records a leader's announcement of its watermark and epoch ends, however old it is. Returns whether anything
        was new."""
        # Nearly every announcement repeats the known list, and `learn` is quadratic in its length.
        is_new = announced.closed != self.closed.get(announced.shard) and self.learn(announced.closed)
        return self.advance(announced.shard, announced.epoch, announced.ts) or is_new

    def advance(self, shard: int, epoch: int, ts: int) -> bool:
        """Takes in a shard's watermark. Returns whether it has moved."""
        known_epoch, known_ts = self.watermarks.get(shard) or (0, 0)
        if epoch < known_epoch or (epoch == known_epoch and ts <= known_ts):
            return False
        self.watermarks[shard] = (epoch, ts)
        self.highest_ts = max(self.highest_ts, ts)
        if known_ts <= self.global_ts:  # otherwise this shard is not the one that the others wait for
            self._raise_global()
        self.version += 1
        return True

    def _raise_global(self) -> None:
        lowest = 0
        for shard in () if self.is_outdated else self.shards:
            _, ts = self.watermarks.get(shard) or (0, 0)
            if ts <= self.global_ts:
                return
            lowest = min(lowest, ts) if lowest else ts
        self.global_ts = lowest or self.global_ts

    def raise_global(self, ts: int) -> None:
        """Raises the global watermark, the lowest of all shards, to a value that this node stored in a checkpoint
        before its start."""
        self.global_ts = max(self.global_ts, ts)
        self.version += 1

    def prove(self, vector: Vector) -> None:
        """Records that a checkpoint or a log has shown everything in this vector to be durable."""
        if not self.is_satisfied(vector):
            join_into(self.proven, vector)
            self.version += 1

    def satisfied(self) -> Vector:
        """Returns the highest timestamp that is known to be durable in each epoch that is not known to have ended."""
        vector = {(shard, epoch): ts for shard, (epoch, ts) in self.watermarks.items()}
        join_into(vector, self.proven)
        return {origin: ts for origin, ts in vector.items() if self._find(*origin) is None}

    def still_needed(self, facts: Iterable[ClosedEpochs]) -> list[ClosedEpochs]:
        """Returns those of these records of where epochs ended that must be kept. A transaction that is not yet known
        to be final or void may still depend on such an epoch."""
        by_shard: dict[int, list[ClosedEpochs]] = {}
        for fact in sorted(facts, key=_first):
            by_shard.setdefault(fact.shard, []).append(fact)
        # An idle shard's epoch ends long before the transactions that it loses, so the next end gives its age.
        old_ts = min(self.global_ts, self.applied_ts) - FACTS_KEEP_US
        return [
            fact
            for own in by_shard.values()
            for at, fact in enumerate(own)
            if len(own) - at <= FACTS_MAX or own[at + 1].final_ts >= old_ts
        ]

    def forget(self) -> None:
        """Drops the records of where epochs ended that no pending transaction can need any more: all but a shard's last
        `FACTS_MAX`, once they are `FACTS_KEEP_US` old."""
        for shard, facts in self.closed.items():
            if len(facts) > FACTS_MAX:
                self.closed[shard] = self.still_needed(facts)

    def learn(self, facts: Iterable[ClosedEpochs]) -> bool:
        """Records the timestamps at which epochs ended, from an announcement or a log. Returns whether any is new.

        Raises: Fatal if one contradicts what is known: then two majorities have committed different logs.
        """
        is_new = False
        for fact in facts:
            known = self._find(fact.shard, fact.first)
            if known is None:
                self.closed.setdefault(fact.shard, []).append(fact)
                self._last_closed[fact.shard] = max(fact.last, self._last_closed.get(fact.shard, -1))
                self.may_lack_ends |= len(self.closed[fact.shard]) >= FACTS_MAX
                is_new = True
                self.version += 1
                self.facts_version += 1
            elif known != fact:
                raise Fatal(f"shard {fact.shard}: epochs closed twice: {known} and {fact}")
        return is_new

    def lacks_end(self, shard: int, epoch: int) -> bool:
        """Returns whether an epoch is known to be over, but this node does not know at which timestamp it ended."""
        return epoch <= self._last_closed.get(shard, -1) and self._find(shard, epoch) is None

    def _find(self, shard: int, epoch: int) -> ClosedEpochs | None:
        if epoch > self._last_closed.get(shard, -1):
            return None
        for fact in self.closed.get(shard, _NO_FACTS):
            if epoch <= fact.last and fact.first <= epoch:
                return fact
        return None

    def epoch_of(self, shard: int) -> int:
        """Returns the latest epoch of a shard whose watermark this node has heard; 0 if none."""
        return self.watermarks.get(shard, (0, 0))[0]

    def is_satisfied(self, vector: Vector) -> bool:
        """Whether nothing in a vector can be lost any more."""
        return all(self.is_durable(origin[0], origin[1], ts) for origin, ts in vector.items())

    def strike_satisfied(self, awaited: WireVector) -> bool:
        """Removes dependencies that have become durable from the end of a list, so that they are not checked again.
        Returns whether none is left."""
        while len(awaited) > 0:
            shard, epoch, ts = awaited[-1]
            if not self.is_durable(shard, epoch, ts):
                return False
            awaited.pop()
        return True

    def is_durable(self, shard: int, epoch: int, ts: int) -> bool:
        """Whether the work of a shard's epoch up to `ts` can no longer be lost."""
        watermark = self.watermarks.get(shard)
        if watermark is not None and watermark[0] == epoch and watermark[1] >= ts:
            return True
        fact = self._find(shard, epoch)
        if fact is not None:
            return ts <= fact.final_ts
        return ts <= (self.proven.get((shard, epoch), 0) if self.proven else 0)

    def is_broken(self, vector: Vector) -> bool:
        """Whether a vector names work that a failover has lost. A transaction with that vector is void."""
        if not self.closed:
            return False
        for (shard, epoch), ts in vector.items():
            fact = self._find(shard, epoch)
            if fact is not None and ts > fact.final_ts:
                return True
        return False

    def any_broken(self, dependencies: WireVector) -> bool:
        """Whether these dependencies name work that a failover has lost. It is `is_broken` for a vector in the form of
        a message or a log record."""
        for shard, epoch, ts in dependencies:
            fact = self._find(shard, epoch)
            if fact is not None and ts > fact.final_ts:
                return True
        return False

    def is_decided(self, ts: int, vector: Vector) -> bool:
        """Whether a committed transaction is known to be final or void."""
        return ts <= self.global_ts or self.is_satisfied(vector) or self.is_broken(vector)

    def open_part(self, vector: Vector) -> Vector:
        """Returns the dependencies of a vector that are not known to be durable: those that are still awaited, and
        those that a failover has lost."""
        return {origin: ts for origin, ts in vector.items() if not self.is_durable(origin[0], origin[1], ts)}


def _first(fact: ClosedEpochs) -> int:
    return fact.first
