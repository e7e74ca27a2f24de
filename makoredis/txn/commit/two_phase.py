"""A shard's part in transactions over several shards: prepare, vote, commit; and what becomes of a transaction whose
coordinator is silent (Mako §4; docs/protocol.md).

A prepared transaction holds its locks and is not in the keyspace: it was run once, for its results and effects, and
taken back. A commit appends its effects.

A participant whose coordinator is silent queries the others. Both sides of a query freeze their votes: they accept a
commit only from another participant, no longer from the coordinator. So the votes cannot change while they
are collected:

* one has committed ⇒ everybody commits, with its timestamp and vector;
* one has aborted, refuses, or is led by a later epoch and has no record ⇒ everybody aborts: either the coordinator
  never had all votes, or what was committed depends on a lost epoch and is void;
* all are frozen ⇒ nobody has committed and nobody will: everybody aborts. So does at once who takes part alone, as in a
  script that may touch more keys than it names.

A shard logs only its own effects. If the coordinator has worked them out, a participant that missed the commit gets
its own from the memory of one that committed. That one's successor knows only that it did commit. The participant then
stays undecided, and so in doubt: the end of its epoch voids the transaction, of which no client can have heard.

A later leader without a record is as good as an abort because every participant of a writing transaction logs a
record, also one that only reads: had the record been chosen, the later leader would have it; if not, its epoch was
closed below the participant's proposal, because an undecided transaction holds `closed_ts` back.
"""

from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterable
from typing import TYPE_CHECKING, Any

from makoredis.data.effects import Effect
from makoredis.txn.commit.messages import (
    Abort,
    Aborted,
    Answer,
    Commit,
    Committed,
    Fate,
    KeyLock,
    Prepare,
    Prepared,
    Query,
    Refusal,
    Refused,
    ShardMessage,
    TransactionId,
)
from makoredis.txn.commit.timing import sending_us
from makoredis.txn.entries import CrossShard, TransactionRecord
from makoredis.txn.shard.pending import PendingTransaction, latest_ts, vector_of
from makoredis.txn.watermark.vectors import Vector, from_wire, join_into, to_wire

if TYPE_CHECKING:
    from makoredis.txn.shard.participant import Participant
    from makoredis.txn.watermark.tracker import Knowledge

REFUSED_MAX = 100_000
"""Refused attempts that are remembered. Beyond it the oldest goes, and everything that started before it is refused."""
INQUIRIES_MAX = 5
"""A transaction that is undecided after so many is in doubt. That is three election timeouts: more than a failover."""


class PreparedTransaction:
    """One that holds its locks here, and is undecided."""

    def __init__(
        self,
        prepare: Prepare,
        locks: list[KeyLock],
        lacking: list[KeyLock],
        proposal_ts: int,
        vector: Vector,
        results: bytes,
        effects: list[Effect],
        notices: list[tuple[int, bytes, bytes, int]],
        deadline_us: int,
    ) -> None:
        self.prepare = prepare
        self.locks = locks
        """Those that it holds."""
        self.lacking = lacking
        """The others of its part."""
        self.proposal_ts = proposal_ts
        """Its timestamp will be no lower."""
        self.vector = vector
        self.results = results
        self.effects = effects
        self.notices = notices
        """Of its own effects (`Access.notices`)."""
        self.deadline_us = deadline_us
        self.inquiry: set[int] | None = None
        """Set when the vote is frozen: the other participants whose votes are not known to be."""
        self.inquiry_count = 0
        self.may_vote = True
        """Synchronous execution: whether the vote is durable."""
        self.repeat_us = 0
        """When a copy of the prepare is answered again. A long vote is still on its way before."""


class Refusals:
    """Attempts that a shard has said no to, and says no to for ever."""

    def __init__(self) -> None:
        self.floors: dict[int, int] = {}
        """By coordinator, since the time is its own: what has started before is refused, remembered or not."""
        self._started: OrderedDict[TransactionId, int] = OrderedDict()

    def __contains__(self, id: TransactionId) -> bool:
        return id in self._started

    def add(self, id: TransactionId, started_ts: int) -> None:
        """Remembers one, in place of the oldest if there are too many."""
        self._started[id] = started_ts
        if len(self._started) > REFUSED_MAX:
            (incarnation, _), oldest_ts = self._started.popitem(last=False)
            self.floors[incarnation] = max(self.floors.get(incarnation, 0), oldest_ts)


class TwoPhaseCommit:
    """The side of a participant that votes in transactions which others coordinate."""

    def __init__(self, participant: "Participant") -> None:
        self.participant = participant
        self.shard, self.epoch = participant.shard, participant.epoch
        self.prepared: dict[TransactionId, PreparedTransaction] = {}
        self.outcomes: dict[TransactionId, PendingTransaction] = {}
        """Committed ones that somebody may still ask about: those that are neither final nor void."""
        self._decisions: dict[TransactionId, Commit | Answer] = {}
        """Of those outcomes whose effects the coordinator has worked out. They have all shards', and are not logged."""
        self._refused = Refusals()
        self._queued: dict[TransactionId, tuple[Prepare, int]] = {}
        """They wait for locks; each with the time at which its coordinator last sent it."""
        self._handlers: dict[type, Callable[[Any], None]] = {
            Prepare: self._on_prepare,
            Commit: self._on_commit,
            Abort: self._on_abort,
            Query: self._on_query,
            Answer: self._on_answer,
        }

    # -- what the participant calls

    def tick(self, now_us: int) -> None:
        """Asks about what has been silent for too long."""
        for transaction in [item for item in self.prepared.values() if item.deadline_us <= now_us]:
            self._inquire(transaction)

    def step(self, message: ShardMessage) -> None:
        """A message from a coordinator or another shard's leader."""
        self._handlers[type(message)](message)

    def granted(self, owner: Hashable) -> None:
        """Somebody has got the locks that it waited for."""
        if owner in self._queued:
            message, heard_us = self._queued.pop(owner)
            self._prepare(message, message.part.locks, [], self.participant.now_us - heard_us)

    def closable_ts(self, last_ts: int) -> int:
        """Up to where nothing is undecided, of what has a timestamp up to `last_ts`."""
        for item in self.prepared.values():
            last_ts = min(last_ts, item.proposal_ts - 1)
        return last_ts

    def row_ts(self, written_ts: int, db: int, key: bytes) -> int:
        """Up to which timestamp a key's row goes, last written at `written_ts`: what is undecided is not in it."""
        for transaction in self.prepared.values():
            if transaction.proposal_ts <= written_ts and any(
                lock.is_exclusive and lock.covers(db, key) for lock in transaction.locks
            ):
                written_ts = transaction.proposal_ts - 1
        return written_ts

    def void(self, knowledge: "Knowledge") -> None:
        """Gives up what depends on something lost."""
        for transaction in [item for item in self.prepared.values() if knowledge.is_broken(item.vector)]:
            self._abort(transaction.prepare.id, transaction.prepare.started_ts)

    def is_in_doubt(self) -> bool:
        """Whether a prepared transaction will not be decided before another shard has a leader again."""
        return any(item.inquiry_count >= INQUIRIES_MAX for item in self.prepared.values())

    def forget(self, knowledge: "Knowledge") -> None:
        """No participant is undecided about a final transaction, and any may abort a void one. The replica remembers
        the final ones for a while."""
        for id, outcome in list(self.outcomes.items()) if self.outcomes else ():
            if outcome.is_final or knowledge.is_decided(outcome.record.ts, outcome.vector):
                del self.outcomes[id]
                self._decisions.pop(id, None)
                if not knowledge.is_broken(outcome.vector):
                    self.participant.replica.committed[id] = outcome.record.ts

    def refuse(
        self, message: Prepare, reason: Refusal, moved: bytes = b"", blocked: Iterable[KeyLock] = ()
    ) -> None:
        """Says no to a coordinator."""
        refusal = Refused(message.id, self.shard, self.epoch, reason, moved, list(blocked))
        self.participant.output.to_nodes.append((message.coordinator, refusal))

    def vote_durably(self, id: TransactionId) -> None:
        """Synchronous execution: the entry is chosen that names a vote."""
        transaction = self.prepared.get(id)
        if transaction is not None:
            transaction.may_vote = True
            self._vote(transaction)

    def tell_released(self, message: Commit) -> None:
        """Its read-only transaction is over: a majority has confirmed that its locks were good."""
        transaction = self.prepared.get(message.id)
        if transaction is not None:
            self._tell(message, Committed(message.id, self.shard))
            self._end(transaction)

    # -- votes

    def _on_prepare(self, message: Prepare) -> None:
        participant = self.participant
        id = message.id
        known = self.prepared.get(id)
        if known is not None:
            known.prepare = message  # it may say that more patience is needed now
            if known.inquiry is None:
                known.deadline_us = participant.now_us + participant.resolve_after_us + message.patience_us
            if message.earliest_ts:  # the vote has arrived
                known.proposal_ts = max(known.proposal_ts, message.earliest_ts)
            elif participant.now_us >= known.repeat_us:
                self._vote(known)
        elif dict(message.epochs)[self.shard] != self.epoch:
            self.refuse(message, Refusal.EPOCH)
        elif id in self._refused or message.started_ts <= self._refused.floors.get(id[0], 0):
            self.refuse(message, Refusal.OVER)
        elif id in self.outcomes or id in participant.replica.committed:
            return  # a late copy: what is committed must not be prepared, and committed, once more
        elif id in self._queued:
            self._queued[id] = (message, participant.now_us)
        elif self._try_lock(message):
            self._prepare(message, message.part.locks, [])
        elif message.may_wait:
            self._queued[id] = (message, participant.now_us)
            participant.locks.wait(id, message.part.locks)
        elif message.may_lack:
            self._prepare_without(message, participant.locks.blocked(message.part.locks))
        else:
            self.refuse(message, Refusal.CONFLICT, blocked=participant.locks.blocked(message.part.locks))

    def _try_lock(self, message: Prepare) -> bool:
        locks = self.participant.locks
        replaced = None if message.replaces is None else self.prepared.get(message.replaces)
        if replaced is None or replaced.inquiry is not None:
            return locks.try_lock(message.id, message.part.locks)
        has_locks = locks.try_inherit(message.id, message.part.locks, replaced.prepare.id)
        if has_locks:
            self._abort(replaced.prepare.id, replaced.prepare.started_ts)
        return has_locks

    def _prepare_without(self, message: Prepare, lacking: list[KeyLock]) -> None:
        blocked = set(lacking)
        locks = [lock for lock in message.part.locks if lock not in blocked]
        is_locked = self.participant.locks.try_lock(message.id, locks)
        assert is_locked, "they were free"
        self._prepare(message, locks, lacking)

    def _prepare(self, message: Prepare, locks: list[KeyLock], lacking: list[KeyLock], silent_us: int = 0) -> None:
        """The locks are held: runs it, takes it back, votes.

        Args:
            silent_us: how long it has waited in a queue without being repeated. That counts against its patience.
        """
        participant = self.participant
        part = message.part
        refusal: Refusal | None = None
        if moved := participant.misrouted(message):
            refusal = Refusal.MOVED
        elif participant.is_stuck(locks):
            refusal = Refusal.NOT_SERVING
        elif not participant.watches_hold(part.watches):
            refusal = Refusal.WATCH
        if refusal is not None:
            self.refuse(message, refusal, moved)
            participant.unlock(message.id)
            return
        seen = participant.pending.seen_by(locks)
        access = participant.new_access()
        results = participant.program(access, part.operation)
        effects, notices = list(access.effects), access.notices
        access.rollback()
        if not any(lock.is_exclusive for lock in locks):
            effects, notices = [], []  # deletions of what has expired: for whoever holds the key exclusively
        vector = vector_of(seen, participant.knowledge)
        join_into(vector, {(self.shard, self.epoch): latest_ts(seen)})
        deadline_us = participant.now_us + participant.resolve_after_us + max(0, message.patience_us - silent_us)
        participant.clock.observe(part.after_ts)
        proposal_ts = participant.clock.tick(participant.wall_us)
        transaction = PreparedTransaction(
            message, locks, lacking, proposal_ts, vector, results, effects, notices, deadline_us
        )
        self.prepared[message.id] = transaction
        if participant.is_synchronous and not message.is_read_only:
            transaction.may_vote = False
            participant.proposals.votes.append(message.id)
        else:
            self._vote(transaction)

    def _vote(self, transaction: PreparedTransaction) -> None:
        if transaction.may_vote:
            transaction.repeat_us = self.participant.now_us + sending_us(len(transaction.results))
            prepare, ts, vector = transaction.prepare, transaction.proposal_ts, to_wire(transaction.vector)
            vote = Prepared(prepare.id, self.shard, self.epoch, ts, vector, transaction.results, transaction.lacking)
            self.participant.output.to_nodes.append((prepare.coordinator, vote))

    def _on_commit(self, message: Commit) -> None:
        transaction = self.prepared.get(message.id)
        if transaction is not None and message.epoch == self.epoch:
            if transaction.inquiry is not None:
                return  # the vote is frozen; the other participants know more
            if transaction.prepare.is_read_only:
                self._release(message)
            elif self._commit(transaction, message):
                self._tell(message, Committed(message.id, self.shard))
            else:
                self._tell(message, Aborted(message.id, self.shard))
        elif message.id in self.outcomes or message.id in self.participant.replica.committed:
            self._tell(message, Committed(message.id, self.shard))
        elif message.id in self._refused:
            self._tell(message, Aborted(message.id, self.shard))
        elif message.epoch == self.epoch and message.id[0] not in self._refused.floors:
            # This leader has voted for it, and what it gave up it remembers.
            self._tell(message, Committed(message.id, self.shard))
        elif message.epoch <= self.epoch and message.ts > self.participant.replica.committed_floor:
            # Whatever is committed that late is known; what is not known is committed nowhere, or void.
            self._tell(message, Aborted(message.id, self.shard))

    def _tell(self, message: Commit, answer: Committed | Aborted) -> None:
        self.participant.output.to_nodes.append((message.coordinator, answer))

    def _release(self, message: Commit) -> None:
        """Ends a read-only transaction. That its locks were good until now, the leadership has to prove."""
        participant = self.participant
        participant.clock.observe(message.ts)
        if participant.has_lease:
            self.tell_released(message)
        else:
            participant.held.releases.setdefault(message.id, (participant.held.next_round(), message))

    def _commit(self, transaction: PreparedTransaction, decision: Commit | Answer) -> bool:
        """Appends the record and unlocks. False if it is void already: then there is nothing to append."""
        participant = self.participant
        if decision.ts < transaction.proposal_ts:
            # No vote is later than the decision. So the prepare was a copy that came after all of it was forgotten.
            self._end(transaction)
            return True
        id, vector = decision.id, from_wire(decision.vector)
        if participant.knowledge.is_broken(vector):
            self._abort(id, transaction.prepare.started_ts)
            return False
        participant.want(decision.ts)
        by_shard = dict(decision.effects)
        effects = by_shard.get(self.shard, []) if by_shard else transaction.effects
        participant.space.begins_long(len(effects))
        notices = (decision.notices if self.shard == min(by_shard) else []) if by_shard else transaction.notices
        cross = CrossShard(id, decision.vector, [(self.shard, [])] if by_shard else [])
        if by_shard:
            self._decisions[id] = decision
        record_ = TransactionRecord(decision.ts, effects, None, notices, [], cross)
        item = self.outcomes[id] = participant.append(PendingTransaction(record_, vector))
        if participant.is_synchronous:
            item.lock_owner = id
            del self.prepared[id]
        else:
            self._end(transaction)
        return True

    def _on_abort(self, message: Abort) -> None:
        transaction = self.prepared.get(message.id)
        if message.id not in self.outcomes and (transaction is None or transaction.inquiry is None):
            self._abort(message.id, message.started_ts)

    def _abort(self, id: TransactionId, started_ts: int) -> None:
        """This shard will never commit it."""
        self._refused.add(id, started_ts)
        transaction = self.prepared.get(id)
        if transaction is not None:
            self._end(transaction)
        elif self._queued.pop(id, None) is not None:
            self.participant.unlock(id)

    def _end(self, transaction: PreparedTransaction) -> None:
        id = transaction.prepare.id
        del self.prepared[id]
        self.participant.unlock(id)

    # -- a silent coordinator

    def _inquire(self, transaction: PreparedTransaction) -> None:
        participant = self.participant
        prepare = transaction.prepare
        transaction.deadline_us = participant.now_us + participant.resolve_after_us + prepare.patience_us
        if prepare.is_read_only:
            self._abort(prepare.id, prepare.started_ts)
            return
        inquiry = self._freeze(transaction)
        transaction.inquiry_count += 1
        if not inquiry:  # it takes part alone: there is nobody to ask
            self._abort(prepare.id, prepare.started_ts)
            return
        for shard, epoch in prepare.epochs:
            if shard in inquiry:
                query = Query(prepare.id, self.shard, epoch, prepare.started_ts)
                participant.output.to_shards.append((shard, query))

    def _freeze(self, transaction: PreparedTransaction) -> set[int]:
        if transaction.inquiry is None:
            transaction.inquiry = {shard for shard, _ in transaction.prepare.epochs if shard != self.shard}
        return transaction.inquiry

    def _on_query(self, message: Query) -> None:
        if self.epoch < message.epoch:
            return
        transaction, outcome = self.prepared.get(message.id), self.outcomes.get(message.id)
        answer = Answer(message.id, self.shard, Fate.ABORTED, 0, [], [])
        if outcome is not None:
            ts, cross = outcome.record.ts, outcome.record.cross
            assert cross is not None
            known = self._decisions.get(message.id) or cross
            vector = cross.dependencies
            answer = Answer(message.id, self.shard, Fate.COMMITTED, ts, vector, known.effects, known.notices)
        elif transaction is not None:
            self._freeze(transaction)
            answer = Answer(message.id, self.shard, Fate.FROZEN, 0, [], [])
        else:
            self._abort(message.id, message.started_ts)
        self.participant.output.to_shards.append((message.shard, answer))

    def _has_own_effects(self, answer: Answer) -> bool:
        """Whether an answer is enough to commit. A successor of the leader that committed lists only its own shard."""
        return not answer.effects or any(shard == self.shard for shard, _ in answer.effects)

    def _on_answer(self, message: Answer) -> None:
        transaction = self.prepared.get(message.id)
        if transaction is None or transaction.inquiry is None:
            return
        if message.state == Fate.FROZEN:
            transaction.inquiry.discard(message.shard)
        if message.state == Fate.COMMITTED:
            if self._has_own_effects(message):
                self._commit(transaction, message)
            else:  # it is decided, so the coordinator's patience no longer delays the next inquiry
                due_us = self.participant.now_us + self.participant.resolve_after_us
                transaction.deadline_us = min(transaction.deadline_us, due_us)
        elif message.state == Fate.ABORTED or not transaction.inquiry:
            self._abort(message.id, transaction.prepare.started_ts)
