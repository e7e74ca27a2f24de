"""Runs a single-shard transaction *in place*: at once, on the leader's keys, without taking locks.

No lock is needed because nothing else runs between the transaction's start and its end. The caller takes these steps:

1. It asks `is_free` for all keys. If another transaction has locked or reserved one, the caller has to wait its turn,
   in the lock queue or with `wait_for_place`.
2. It runs the commands on `access`, the view of the keys that collects their effects.
3. It calls `commit` for a write, or `gate_of` for a read. The reply leaves when that gate opens, or at once if there is
   none. If this leader rolls the transaction back or steps down, the request is retried under the same id, because the
   next leader may have committed it.

Reads need the leader's lease, which the caller checks. The setting `execution: synchronous` turns speculation off:
`commit` then locks the keys until the entry is committed.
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
    """The part of a shard's leader that serves transactions which need not wait for locks."""

    __slots__ = ("access", "entry_gate", "participant")

    def __init__(self, participant: ShardState, rng: Random) -> None:
        self.participant = participant
        self.access = Access(participant.space, rng)
        self.entry_gate: Gate | None = None
        """The gate that the next log entry's transactions share if they depend on no other shard: they become final
        together."""

    def is_free(self, names: list[Name], *, is_exclusive: bool) -> bool:
        """Whether a transaction on these keys may run now: they are in this shard, no other transaction has locked them
        or is queued for them, and their pending writes wait for no shard that is down."""
        order = self.participant.order
        if len(order.places) > 0 and (order.covers(names) if order.due is None else len(order.taken(names)) > 0):
            return False
        return self.may_queue(names, is_exclusive=is_exclusive)

    def may_queue(self, names: list[Name], *, is_exclusive: bool) -> bool:
        """Like `is_free`, but ignores the transactions in the shard's queue: whether these keys are in this shard, are
        not locked, and wait for no shard that is down."""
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
        """Queues a request behind the cross-shard transactions that are queued for these keys, and releases `waiter`
        when the request may run. If it never may, the waiter's gate becomes void, which leads to a retry."""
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
        """Whether every key is in this shard, unlocked, and free of queued transactions and of dependencies on other
        shards. Then a batch can skip that check (`is_plain`) for each of its requests."""
        participant = self.participant
        table, pending = participant.space.slot_table, participant.pending
        has_all = table is None or table.sole_shard == participant.shard
        is_unlocked = participant.locks.is_empty() and len(participant.order.places) == 0
        return has_all and is_unlocked and not pending.has_bound and len(pending.stuck) == 0

    def is_plain(self, names: list[Name], *, is_exclusive: bool) -> bool:
        """Whether a request on these keys can run now (`is_free`), and its reply would wait for no other shard."""
        if not self.is_free(names, is_exclusive=is_exclusive):
            return False
        return not (self.has_bound() and self.awaited_shards(names, is_write=is_exclusive))

    def has_bound(self) -> bool:
        return self.participant.pending.has_bound

    def has_answered(self, incarnation: int, session: int, sequence: int) -> bool:
        """Whether the deduplication table has the reply to this request, or to a later one of the same client. Then the
        request must not run again."""
        table = self.participant.requests
        return table.find(incarnation, session, sequence) is not None or table.is_past(incarnation, session, sequence)

    def locked(self, names: Sequence[Name], *, is_exclusive: bool) -> list[Name]:
        """Returns those of these keys that are locked, or reserved by a transaction in the shard's queue."""
        return self._held(names, is_exclusive) + self.participant.order.taken(names)

    def _held(self, names: Sequence[Name], is_exclusive: bool) -> list[Name]:
        """Returns those of these keys that are locked. With the setting `execution: synchronous`, keys for whose locks
        a transaction waits count too."""
        locks, is_brief = self.participant.locks, not self.participant.is_synchronous
        return locks.blocked_keys(names, is_exclusive=is_exclusive, is_brief=is_brief) if locks else []

    def commit(
        self,
        names: list[Name],
        request: RequestRecord | None = None,
        others: JointAnswers | None = None,
        count: int = 0,
    ) -> Gate:
        """Adds the transaction that has just run on these keys to the next log entry. Returns the gate at which its
        reply waits.

        Args:
            request: the id and reply of its one request. They are logged so that a retry gets the same reply.
            others: the ids and replies of several clients' requests that ran as one transaction, in place of `request`.
                They are committed or lost together, so the record need not say which client wrote what.
            count: the number of requests in the transaction, for when no replies are logged from which to count them.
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
        """Maps each of these keys whose pending work depends on other shards to those shards. Requests share a
        transaction only if they wait for the same shards, so that a shard which is down delays only its own users."""
        pending = self.participant.pending
        return pending.awaited_shards(names, is_write=is_write) if pending.has_bound else {}

    def admit(self, incarnation: int, session: int, sequence: int, attempt: int = 1) -> bool:
        """Records that this attempt of a client's request has arrived. Returns False for a late duplicate, which must
        not run."""
        participant = self.participant
        if not participant.asked.knows(incarnation, session) and (incarnation, session) in participant.requests.gone:
            return False
        return participant.asked.note(incarnation, session, sequence, attempt)

    def add_answer(self, request: RequestRecord) -> None:
        """Logs the reply to one more request that the last transaction has served, such as a blocked BLPOP, so that a
        retry finds it. The record is in the same entry and has the same dependencies, so it is final or void together
        with that transaction."""
        self.participant.execute(self.access, self.participant.pending.items[-1:], request)

    def must_log(self, names: list[Name]) -> bool:
        """Whether a read of several keys needs a log record although it has changed nothing. It does if it saw pending
        work that depends on other shards, because later writers of its other keys must wait for that work too."""
        pending = self.participant.pending
        return pending.has_bound and len(names) > 1 and self.participant.must_log(names, pending.seen_on(names))

    def gate_of(self, names: list[Name]) -> Gate | None:
        """Returns the gate for the reply of a read of these keys; None if they have no pending write."""
        self.participant.note_used(names, [])
        seen = self.participant.pending.seen_on(names)
        if not seen:
            return None
        gates = list(dict.fromkeys(map(self.participant.gate_of_item, seen)))
        return JointGate(gates) if len(gates) > 1 else gates[0]

    def ts_of(self, names: Sequence[Name]) -> int:
        """Returns the timestamp of a read of these keys, for WATCH: any later write of them gets a higher one."""
        return self.participant.ts_behind(self.participant.pending.seen_on(names))
