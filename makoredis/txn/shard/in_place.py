"""Transactions of one shard that the driver runs itself, on the leader's keyspace, for clients of its own node.

1. `is_free`, for all keys; if not, it has to be submitted, or to `wait_for_place`.
2. The driver runs it, with `access`, and nothing of it waits for anything.
3. What has changed something is handed over (`commit`); what has only read asks `gate_of`. The reply leaves when the
   gate opens, at once if there is none. If the gate is void, the transaction has to be submitted, under the same name:
   perhaps it was chosen after all.

Reads need the leader's lease, which is the driver's to look at. With synchronous execution `commit` locks the keys
until the entry is chosen, so whoever wants them meanwhile has to be submitted, and waits.
"""

from collections.abc import Sequence
from functools import partial
from random import Random

from makoredis.data.access import Access
from makoredis.txn.dedup.records import JointAnswers, RequestRecord
from makoredis.txn.gate import Gate, JointGate, Waiter, void
from makoredis.txn.messages import KeyLock
from makoredis.txn.shard.locks import Name
from makoredis.txn.shard.order import Place
from makoredis.txn.shard.pending import PendingTransaction
from makoredis.txn.shard.state import ShardState


class InPlace:
    """The side of a participant that runs what does not wait."""

    __slots__ = ("access", "entry_gate", "participant")

    def __init__(self, participant: ShardState, rng: Random) -> None:
        self.participant = participant
        self.access = Access(participant.space, rng)
        self.entry_gate: Gate | None = None
        """Of the next entry's transactions that depend on their place in the log alone: they are final together."""

    def is_free(self, names: list[Name], *, is_exclusive: bool) -> bool:
        """Whether a transaction that touches these may run now: they are here, not `locked`, and not stuck."""
        order = self.participant.order
        if len(order.places) > 0 and (order.covers(names) if order.due is None else len(order.taken(names)) > 0):
            return False
        return self.may_queue(names, is_exclusive=is_exclusive)

    def may_queue(self, names: list[Name], *, is_exclusive: bool) -> bool:
        """Whether at most places of the shard's order are in its way."""
        participant = self.participant
        pending = participant.pending
        if pending.stuck and pending.is_stuck(pending.seen_on(names, is_write=is_exclusive)):
            return False
        table = participant.space.slot_table
        shard = participant.shard
        if table is not None and table.sole_shard != shard:
            for _, key in names:
                if table.shard_of(key) != shard:
                    return False
        return participant.locks.is_empty() or not self._held(names, is_exclusive)

    def wait_for_place(self, names: list[Name], after_ts: int, waiter: Waiter) -> None:
        """Has a waiter released when a new place is due, to run a write and then reads on these keys. If it never
        is, the waiter's gate is among the void ones."""
        participant, gate = self.participant, Gate()
        gate.waiters.append(waiter)
        place = Place(names, [], partial(self._on_due, gate), gate)
        participant.reserve(place, after_ts)

    def _on_due(self, gate: Gate) -> None:
        order = self.participant.order
        place = order.due
        assert place is not None
        if place.is_tied:
            self.participant.output.voided += void(gate)
        else:
            gate.open()
        order.remove(place)

    def is_clear(self) -> bool:
        """Whether `is_plain` holds for any keys."""
        participant = self.participant
        table, pending = participant.space.slot_table, participant.pending
        has_all = table is None or table.sole_shard == participant.shard
        is_unlocked = participant.locks.is_empty() and len(participant.order.places) == 0
        return has_all and is_unlocked and not pending.has_bound and len(pending.stuck) == 0

    def is_plain(self, names: list[Name], *, is_exclusive: bool) -> bool:
        """Whether these keys are free, and show no unfinished work of other shards."""
        if not self.is_free(names, is_exclusive=is_exclusive):
            return False
        return not (self.has_bound() and self.awaited_shards(names, is_write=is_exclusive))

    def has_bound(self) -> bool:
        return self.participant.pending.has_bound

    def has_answered(self, incarnation: int, session: int, sequence: int) -> bool:
        """Whether the deduplication table has a request, or a later one of its session."""
        table = self.participant.requests
        return table.find(incarnation, session, sequence) is not None or table.is_past(incarnation, session, sequence)

    def locked(self, names: Sequence[Name], *, is_exclusive: bool) -> list[Name]:
        """Those of them that somebody holds, or that are taken in the shard's order."""
        return self._held(names, is_exclusive) + self.participant.order.taken(names)

    def _held(self, names: Sequence[Name], is_exclusive: bool) -> list[Name]:
        """With synchronous execution also those that somebody waits for."""
        locks, is_brief = self.participant.locks, not self.participant.is_synchronous
        return locks.blocked_keys(names, is_exclusive=is_exclusive, is_brief=is_brief) if locks else []

    def commit(
        self,
        names: list[Name],
        request: RequestRecord | None = None,
        others: JointAnswers | None = None,
        count: int = 0,
    ) -> Gate:
        """Takes what a transaction did that touches these. Its reply waits at the gate.

        Args:
            others: requests of several clients, in place of one. They are chosen or lost together, so it is no matter
                who wrote what.
            count: how many requests it was, if the record does not say it.
        """
        participant = self.participant
        pending = participant.pending
        seen = pending.seen_on(names, is_write=len(self.access.effects) > 0) if pending.has_bound else []
        item = participant.execute(self.access, seen, request, others, count, names=names)
        if participant.is_synchronous:
            self._lock(item, names)
        if item.vector:
            return participant.gate_of_item(item)
        if self.entry_gate is None:
            self.entry_gate = Gate()
        item.gate = self.entry_gate
        return item.gate

    def _lock(self, item: PendingTransaction, names: Sequence[Name]) -> None:
        written = {effect.key for effect in item.record.effects}
        is_locked = self.participant.locks.try_lock(item, [KeyLock(db, key, key in written) for db, key in names])
        assert is_locked, "they were free"
        item.lock_owner = item

    def awaited_shards(self, names: Sequence[Name], *, is_write: bool = True) -> dict[Name, frozenset[int]]:
        """Of the keys that show unfinished work of other shards, of which. Only those that wait for the same shards are
        run for several clients together, so that no client waits on another's account for a shard that is down."""
        pending = self.participant.pending
        return pending.awaited_shards(names, is_write=is_write) if pending.has_bound else {}

    def admit(self, incarnation: int, session: int, sequence: int, attempt: int = 1) -> bool:
        """Takes note of an attempt of a request. False: it is a late copy, and must not run."""
        participant = self.participant
        if not participant.asked.knows(incarnation, session) and (incarnation, session) in participant.requests.gone:
            return False
        return participant.asked.note(incarnation, session, sequence, attempt)

    def add_answer(self, request: RequestRecord) -> None:
        """Logs the answer to one more request of the transaction that was just committed. The record is in the same
        entry and has the same dependencies, so it is final or void together with that transaction."""
        self.participant.execute(self.access, self.participant.pending.items[-1:], request)

    def must_log(self, names: list[Name]) -> bool:
        """Whether a request that has only read these has to `commit` all the same (`Participant.must_log`)."""
        pending = self.participant.pending
        return pending.has_bound and len(names) > 1 and self.participant.must_log(names, pending.seen_on(names))

    def gate_of(self, names: list[Name]) -> Gate | None:
        """The gate of a reply that has looked at these; None if nothing it saw is pending."""
        self.participant.note_used(names, [])
        seen = self.participant.pending.seen_on(names)
        if not seen:
            return None
        gates = list(dict.fromkeys(map(self.participant.gate_of_item, seen)))
        return JointGate(gates) if len(gates) > 1 else gates[0]

    def ts_of(self, names: Sequence[Name]) -> int:
        """The timestamp of that reply, for WATCH: whatever is written to them later, is later than this."""
        return self.participant.ts_behind(self.participant.pending.seen_on(names))
