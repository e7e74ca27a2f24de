"""A shard's part in transactions over several shards: prepare, vote, commit; and what becomes of a transaction whose
coordinator is silent (Mako §4; docs/protocol.md).

A transaction that has voted holds its locks and is not in the keyspace: it was run once, for its results and effects,
and rolled back. A commit appends its effects. It votes at its turn (`ordering`), or at once if it may *try* and nobody
else wants its keys. An independent transaction does not vote: its proposal is its promise, and is frozen like a vote.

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

from makoredis.base.marks import rare_branch
from makoredis.data.access import first_deadline
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.txn.commit import shard_order
from makoredis.txn.commit.messages import (
    Abort,
    Aborted,
    Answer,
    Commit,
    Committed,
    Fate,
    KeyLock,
    Lock,
    Prepare,
    Prepared,
    Query,
    Received,
    Refusal,
    Refused,
    ShardMessage,
    TransactionId,
    Way,
)
from makoredis.txn.commit.ordering import Ordering
from makoredis.txn.commit.timing import sending_us
from makoredis.txn.commit.undecided import INQUIRIES_MAX, Stage, Undecided
from makoredis.txn.dedup.table import COORDINATOR_SESSIONS
from makoredis.txn.entries import CrossShard, TransactionRecord
from makoredis.txn.shard.pending import PendingTransaction, has_bound, latest_ts, vector_of
from makoredis.txn.watermark.vectors import from_wire, join_into, to_wire

if TYPE_CHECKING:
    from makoredis.txn.shard.participant import Participant
    from makoredis.txn.watermark.tracker import Knowledge

REFUSED_MAX = 100_000
"""Refused attempts that are remembered. Beyond it the oldest goes, and everything that started before it is refused."""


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
        self.prepared: dict[TransactionId, Undecided] = {}
        """All that are neither committed nor aborted here."""
        self.outcomes: dict[TransactionId, PendingTransaction] = {}
        """Committed ones that somebody may still ask about: those that are neither final nor void."""
        self.ordering = Ordering(self)
        self._decisions: dict[TransactionId, Commit | Answer] = {}
        """Of those outcomes whose effects the coordinator has worked out. They have all shards', and are not logged."""
        self._refused = Refusals()
        self._long_reads: dict[TransactionId, int] = {}
        """Until when a long response to a `Way.READ` is on its way."""
        self._handlers: dict[type, Callable[[Any], None]] = {
            Prepare: self._on_prepare,
            Lock: self._on_lock,
            Commit: self._on_commit,
            Received: self._on_received,
            Abort: self._on_abort,
            Query: self._on_query,
            Answer: self._on_answer,
        }

    # -- what the participant calls

    def tick(self, now_us: int) -> None:
        """Asks about what has been silent for too long."""
        for transaction in [item for item in self.prepared.values() if item.deadline_us <= now_us]:
            if transaction.prepare.id in self.prepared:
                self._inquire(transaction)
        self.ordering.tick(now_us)
        if self._long_reads:
            self._long_reads = {id: until_us for id, until_us in self._long_reads.items() if until_us > now_us}

    def step(self, message: ShardMessage) -> None:
        """A message from a coordinator or another shard's leader."""
        self._handlers[type(message)](message)

    def granted(self, owner: Hashable) -> None:
        """A transaction without a place has got the locks that it waited for."""
        transaction = self.prepared.get(owner)  # type: ignore[call-overload]
        if transaction is None:
            return
        if not transaction.is_ordered():
            shard_order.vote(self, transaction)
            return
        self.ordering.admit(transaction)
        self.participant.unlock(owner)

    def closable_ts(self, last_ts: int) -> int:
        """Up to where no vote is undecided, of what has a timestamp up to `last_ts`."""
        for item in self.prepared.values():
            if item.stage is Stage.VOTED and not item.prepare.is_read_only:
                last_ts = min(last_ts, item.proposal_ts - 1)
        return self.ordering.closable_ts(last_ts)

    def row_ts(self, written_ts: int, db: int, key: bytes) -> int:
        """Up to which timestamp a key's row goes, last written at `written_ts`: what is undecided is not in it."""
        for transaction in self.prepared.values():
            if 0 < transaction.proposal_ts <= written_ts and any(
                lock.is_exclusive and lock.covers(db, key) for lock in transaction.locks
            ):
                written_ts = transaction.proposal_ts - 1
        return written_ts

    def void(self, knowledge: "Knowledge") -> None:
        """Gives up what depends on something lost."""
        for transaction in [item for item in self.prepared.values() if knowledge.is_broken(item.vector)]:
            self.abort(transaction.prepare.id, transaction.prepare.started_ts)

    def is_in_doubt(self) -> bool:
        """Whether a transaction will be neither decided nor run here before another shard has a leader again."""
        return any(item.inquiry_count >= INQUIRIES_MAX for item in self.prepared.values())

    def forget(self, knowledge: "Knowledge", *, has_facts: bool) -> None:
        """No participant is undecided about a final transaction, and any may abort a void one. The replica remembers
        the final ones for a while."""
        for id, outcome in list(self.outcomes.items()) if self.outcomes else ():
            if outcome.is_final or (has_facts and knowledge.is_broken(outcome.vector)):
                del self.outcomes[id]
                self._decisions.pop(id, None)
                if outcome.is_final:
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
        if transaction is not None and transaction.stage is Stage.VOTED:
            transaction.may_vote = True
            self._vote(transaction)

    def tell_released(self, message: Commit) -> None:
        """Its read-only transaction is over: a majority has confirmed that its locks were good."""
        transaction = self.prepared.get(message.id)
        if transaction is not None:
            self._tell(message, Committed(message.id, self.shard))
            self.participant.note_used([], transaction.locks)
            self.end(transaction)

    # -- arriving

    def _on_prepare(self, message: Prepare) -> None:
        participant, id = self.participant, message.id
        known = self.prepared.get(id)
        if known is not None:
            self._on_copy(known, message)
        elif (self.shard, self.epoch) not in message.epochs:
            self.refuse(message, Refusal.EPOCH)
        elif id in self._refused or message.started_ts <= self._refused.floors.get(id[0], 0):
            self.refuse(message, Refusal.OVER)
        elif id in self.outcomes or id in participant.replica.committed or id in self._long_reads:
            return  # a late copy: what is committed must not be prepared, and committed, once more
        elif message.way != Way.READ or not self._read(message):
            transaction = self.prepared[id] = Undecided(message, self._deadline_us(message))
            if message.way == Way.SHARD_ORDER:
                shard_order.prepare(self, transaction)
                return
            participant.pending.logs_reads = True
            if message.way != Way.TRY or not self._try(transaction):
                self.ordering.queue(transaction)

    def _deadline_us(self, message: Prepare) -> int:
        return self.participant.now_us + self.participant.resolve_after_us + message.patience_us

    def _on_copy(self, transaction: Undecided, message: Prepare) -> None:
        """The coordinator is alive. It may lack the response, need more patience, or have given up a try."""
        if transaction.stage is Stage.DECIDED:
            return
        transaction.prepare = message
        if transaction.inquiry is None:
            transaction.deadline_us = self._deadline_us(message)
            if transaction.is_tried and message.way == Way.QUEUE:
                self._retract(transaction)
                return
        if message.earliest_ts or self.participant.now_us < transaction.repeat_us:
            return
        if transaction.stage is Stage.VOTED:
            self._vote(transaction)
        elif transaction.is_ordered() and transaction.stage is not Stage.PLACED:
            self.ordering.propose(transaction)

    def _read(self, message: Prepare) -> bool:
        """Answers a read whose keys are as they were when it began. Returns False if that is not known."""
        participant, names = self.participant, message.part.names
        pending, known_ts = participant.pending, message.known_ts
        if not participant.has_lease or not self.is_unchanged(names, known_ts) or participant.misrouted(message):
            return False
        if (not pending.is_settled() and pending.shows_on(names)) or self._has_writer(names):
            return False
        if self._has_expired(names):
            return False
        access = participant.new_access()
        results = participant.program(access, message.part.operation)
        access.rollback()
        response = Prepared(message.id, self.shard, self.epoch, 0, [], results)
        participant.output.to_nodes.append((message.coordinator, response))
        if sending_us(len(results)):
            self._long_reads[message.id] = participant.now_us + sending_us(len(results))
        return True

    def _has_writer(self, names: list[tuple[int, bytes]]) -> bool:
        """Whether one of these keys waits for a write. Snapshots may show it before writes that have replies."""
        for place in self.participant.order.places:
            owner = place.owner
            if not (isinstance(owner, Undecided) and owner.prepare.is_read_only) and place.covers(names):
                return True
        locks = self.participant.locks
        return not locks.is_empty() and len(locks.blocked_keys(names, is_exclusive=False, is_brief=True)) > 0

    def _has_expired(self, names: list[tuple[int, bytes]]) -> bool:
        """Whether a key is past its deadline. Then all shards have to agree on the time, so no short way will do."""
        participant = self.participant
        now_ms, databases = participant.clock.read_ms(participant.wall_us), participant.space.databases
        return any(db != SLOT_TABLE_DB and 0 < first_deadline(databases[db], key) <= now_ms for db, key in names)

    def is_unchanged(self, names: list[tuple[int, bytes]], ts: int) -> bool:
        """Whether none of these keys was written after a timestamp."""
        written = self.participant.written
        return max(written.latest(), written.floor) <= ts or all(written.of(db, key) <= ts for db, key in names)

    def _try(self, transaction: Undecided) -> bool:
        """Votes without a turn of its own. Returns False if the transaction has to be queued."""
        prepare = transaction.prepare
        if prepare.known_ts:
            has_locks = self._inherit_place(transaction)
        else:
            may_try = self.may_pass(transaction) and not self._has_expired(transaction.names())
            has_locks = may_try and self.try_lock(transaction)
        if has_locks:
            transaction.is_tried = True
            if not self.refuses(transaction, has_watches=True):
                self.run_and_vote(transaction, prepare.known_ts)
        return has_locks

    def may_pass(self, transaction: Undecided) -> bool:
        """Whether a transaction may vote without a place.

        A reader keeps its locks until what it saw is final, and a writer of whole runs waits for that. Without a place
        either could wait for a transaction that waits for it.
        """
        if self.participant.order.conflicts(transaction.locks):
            return False
        pending = self.participant.pending
        may_wait = pending.logs_reads and (transaction.prepare.is_read_only or transaction.has_area())
        return not (may_wait and pending.has_bound and has_bound(pending.seen_by(transaction.locks)))

    def try_lock(self, transaction: Undecided) -> bool:
        """Takes the locks of a transaction without a place, if they are free or those of the attempt it replaces."""
        locks, prepare, replaced = self.participant.locks, transaction.prepare, self._replaced_by(transaction)
        if replaced is None or replaced.place is not None:
            return locks.try_lock(prepare.id, transaction.locks)
        has_locks = locks.try_inherit(prepare.id, transaction.locks, replaced.prepare.id)
        if has_locks:
            self.abort(replaced.prepare.id, replaced.prepare.started_ts)
        return has_locks

    def _replaced_by(self, transaction: Undecided) -> Undecided | None:
        """The attempt that passes its locks on to this one."""
        id = transaction.prepare.replaces
        replaced = None if id is None else self.prepared.get(id)
        return replaced if replaced is not None and replaced.stage is Stage.VOTED and replaced.inquiry is None else None

    def _inherit_place(self, transaction: Undecided) -> bool:
        participant, replaced = self.participant, self._replaced_by(transaction)
        holder, place = None if replaced is None else replaced.place, self.ordering.new_place(transaction)
        if replaced is None or holder is None or holder.ts != transaction.prepare.known_ts:
            return False
        if participant.locks.is_blocked(transaction.locks) or not participant.order.inherit(place, holder):
            return False
        rare_branch("order: an attempt inherits a place")
        transaction.place = place
        self.abort(replaced.prepare.id, replaced.prepare.started_ts)
        return True

    def _retract(self, transaction: Undecided) -> None:
        """Another shard has queued a transaction for which this one has voted at once."""
        rare_branch("order: a try is retracted")
        fresh = self.prepared[transaction.prepare.id] = Undecided(transaction.prepare, transaction.deadline_us)
        self._unlock(transaction)
        self.ordering.queue(fresh)

    def _on_lock(self, message: Lock) -> None:
        transaction = self.prepared.get(message.id)
        if transaction is None or message.epoch != self.epoch:
            if message.id not in self.outcomes and message.id not in self.participant.replica.committed:
                refusal = Refused(message.id, self.shard, self.epoch, Refusal.OVER)
                self.participant.output.to_nodes.append((message.coordinator, refusal))
            return
        if transaction.inquiry is not None:
            return
        transaction.deadline_us, place = self._deadline_us(transaction.prepare), transaction.place
        if transaction.stage is Stage.PROPOSED and place is not None and message.ts >= place.ts:
            self.ordering.fix_to_lock(transaction, message.ts)
        elif transaction.stage is Stage.VOTED and self.participant.now_us >= transaction.repeat_us:
            self._vote(transaction)

    # -- votes

    def refuses(self, transaction: Undecided, *, has_watches: bool) -> bool:
        """Says no and ends a transaction, if it cannot run here. Returns whether it has.

        Args:
            has_watches: whether it has its locks, so that its watched keys can be checked.
        """
        participant, prepare = self.participant, transaction.prepare
        if moved := participant.misrouted(prepare):
            self.give_up(transaction, Refusal.MOVED, moved)
        elif len(participant.pending.stuck) > 0 and participant.is_stuck(transaction.locks):
            self.give_up(transaction, Refusal.NOT_SERVING)
        elif has_watches and not participant.watches_hold(prepare.part.watches):
            self.give_up(transaction, Refusal.WATCH)
        else:
            return False
        return True

    def give_up(self, transaction: Undecided, reason: Refusal, moved: bytes = b"") -> None:
        """Says no to a transaction that has no promise of this shard."""
        self.refuse(transaction.prepare, reason, moved)
        self.abort(transaction.prepare.id, transaction.prepare.started_ts)

    def run_and_vote(self, transaction: Undecided, ts: int) -> None:
        """The locks are held: runs a transaction, rolls it back, and votes.

        Args:
            ts: its agreed timestamp; 0: it has none, and this shard proposes one.
        """
        participant, prepare, locks = self.participant, transaction.prepare, transaction.locks
        seen = participant.pending.seen_by(locks)
        if ts:  # a lock on a run of keys sees all that is pending, but what is later is on other keys
            seen = [item for item in seen if item.record.ts < ts]
        access = participant.new_access()
        transaction.results = participant.program(access, prepare.part.operation)
        if any(lock.is_exclusive for lock in locks):  # deletions of what has expired are for whoever holds it so
            transaction.effects, transaction.notices = list(access.effects), access.notices
        access.rollback()
        transaction.vector = vector_of(seen, participant.knowledge)
        join_into(transaction.vector, {(self.shard, self.epoch): latest_ts(seen)})
        participant.clock.observe(prepare.part.after_ts)
        transaction.stage, transaction.proposal_ts = Stage.VOTED, ts or participant.clock.tick(participant.wall_us)
        if participant.is_synchronous and not prepare.is_read_only:
            transaction.may_vote = False
            participant.proposals.votes.append(prepare.id)
        else:
            self._vote(transaction)

    def _vote(self, transaction: Undecided) -> None:
        if transaction.may_vote:
            transaction.repeat_us = self.participant.now_us + sending_us(len(transaction.results))
            prepare, ts, vector = transaction.prepare, transaction.proposal_ts, to_wire(transaction.vector)
            vote = Prepared(prepare.id, self.shard, self.epoch, ts, vector, transaction.results)
            self.participant.output.to_nodes.append((prepare.coordinator, vote))

    # -- decisions

    def _on_commit(self, message: Commit) -> None:
        participant, id = self.participant, message.id
        transaction = self.prepared.get(id)
        if transaction is not None and message.epoch == self.epoch:
            if transaction.inquiry is not None:
                return  # it is frozen; the other participants know more
            if transaction.stage is not Stage.VOTED:
                self._decide(transaction, message)
            elif transaction.prepare.is_read_only:
                self._release(message)
            elif self._commit(transaction, message):
                self._tell(message, Committed(id, self.shard))
            else:
                self._tell(message, Aborted(id, self.shard))
        elif self.ordering.repeat_results(id):
            return
        elif id in self.outcomes or id in participant.replica.committed:
            self._tell_committed(message)
        elif id in self._refused:
            self._tell(message, Aborted(id, self.shard))
        elif message.epoch == self.epoch and id[0] not in self._refused.floors:
            # This leader has voted for it, and what it gave up it remembers.
            self._tell_committed(message)
        elif message.epoch <= self.epoch and message.ts > participant.replica.committed_floor:
            # Whatever is committed that late is known; what is not known is committed nowhere, or void.
            self._tell(message, Aborted(id, self.shard))

    def _tell_committed(self, message: Commit) -> None:
        incarnation, number = message.id
        results = self.participant.requests.find(incarnation, COORDINATOR_SESSIONS + message.session, number)
        if results is not None and message.epoch < self.epoch:
            rare_branch("order: a successor has the results of a transaction")
        self.ordering.send_logged(message, results)

    def _tell(self, message: Commit, answer: Committed | Aborted) -> None:
        self.participant.output.to_nodes.append((message.coordinator, answer))

    def _on_received(self, message: Received) -> None:
        self.ordering.results.pop(message.id, None)

    def _decide(self, transaction: Undecided, decision: Commit | Answer) -> None:
        """A transaction that has not voted is committed."""
        place = transaction.place
        if transaction.stage is not Stage.PROPOSED or place is None:
            return
        if decision.ts < place.ts or not transaction.prepare.is_independent:
            self.end(transaction)  # its prepare was a copy that came after all of it was forgotten
        else:
            self.ordering.fix_to_run(transaction, decision.ts, decision.vector)

    def _release(self, message: Commit) -> None:
        """Ends a read-only transaction. That its locks were good until now, the leadership has to prove."""
        participant = self.participant
        participant.clock.observe(message.ts)
        if participant.has_lease:
            self.tell_released(message)
        else:
            participant.held.releases.setdefault(message.id, (participant.held.next_round(), message))

    def _commit(self, transaction: Undecided, decision: Commit | Answer) -> bool:
        """Appends the record and unlocks. False if it is void already: then there is nothing to append."""
        participant = self.participant
        if decision.ts < transaction.proposal_ts:
            # No vote is later than the decision. So the prepare was a copy that came after all of it was forgotten.
            self.end(transaction)
            return True
        id, vector = decision.id, from_wire(decision.vector)
        if participant.knowledge.is_broken(vector):
            self.abort(id, transaction.prepare.started_ts)
            return False
        participant.want(decision.ts)
        participant.clock.note_shown(decision.shown_us)
        by_shard = dict(decision.effects)
        effects = by_shard.get(self.shard, []) if by_shard else transaction.effects
        participant.space.begins_long(len(effects))
        notices = (decision.notices if self.shard == min(by_shard) else []) if by_shard else transaction.notices
        reads = participant.reads_of(transaction.names(), effects)
        cross = CrossShard(id, decision.vector, [(self.shard, [])] if by_shard else [], [], reads)
        if by_shard:
            self._decisions[id] = decision
        record_ = TransactionRecord(decision.ts, effects, None, notices, [], cross)
        item = self.outcomes[id] = participant.append(PendingTransaction(record_, vector))
        participant.order.note_used([], transaction.locks, decision.ts)
        place = transaction.place
        if not participant.is_synchronous:
            self.end(transaction)
            return True
        del self.prepared[id]
        item.lock_owner = id if place is None else place
        if place is not None:
            place.may_log = False
        return True

    def _on_abort(self, message: Abort) -> None:
        transaction = self.prepared.get(message.id)
        if message.id not in self.outcomes and (transaction is None or transaction.inquiry is None):
            self.abort(message.id, message.started_ts)

    def abort(self, id: TransactionId, started_ts: int) -> None:
        """This shard will never commit it."""
        self._refused.add(id, started_ts)
        transaction = self.prepared.get(id)
        if transaction is not None:
            self.end(transaction)

    def end(self, transaction: Undecided) -> None:
        del self.prepared[transaction.prepare.id]
        self._unlock(transaction)

    def _unlock(self, transaction: Undecided) -> None:
        has_place = transaction.place is not None
        self.ordering.leave(transaction)
        if not has_place:
            self.participant.unlock(transaction.prepare.id)
        self.ordering.advance()

    # -- a silent coordinator

    def _inquire(self, transaction: Undecided) -> None:
        prepare = transaction.prepare
        transaction.deadline_us = self._deadline_us(prepare)
        if not transaction.is_bound():
            if transaction.stage is not Stage.DECIDED or self.ordering.is_waiting(transaction):
                self.abort(prepare.id, prepare.started_ts)
            return
        if transaction.stage is Stage.DECIDED:
            transaction.inquiry_count += self.ordering.is_waiting(transaction)
            return
        inquiry = self._freeze(transaction)
        transaction.inquiry_count += 1
        if not inquiry:  # it takes part alone: there is nobody to ask
            self.abort(prepare.id, prepare.started_ts)
            return
        for shard, epoch in prepare.epochs:
            if shard in inquiry:
                query = Query(prepare.id, self.shard, epoch, prepare.started_ts)
                self.participant.output.to_shards.append((shard, query))

    def _freeze(self, transaction: Undecided) -> set[int]:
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
            vector, shown_us = cross.dependencies, 0 if isinstance(known, CrossShard) else known.shown_us
            answer = Answer(message.id, self.shard, Fate.COMMITTED, ts, vector, known.effects, known.notices, shown_us)
        elif transaction is None or not transaction.is_bound():
            self.abort(message.id, message.started_ts)
        elif transaction.stage is Stage.DECIDED:
            assert transaction.place is not None
            answer = Answer(message.id, self.shard, Fate.COMMITTED, transaction.place.ts, transaction.dependencies, [])
        else:
            self._freeze(transaction)
            answer = Answer(message.id, self.shard, Fate.FROZEN, 0, [], [])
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
            if transaction.stage is not Stage.VOTED:
                rare_branch("order: another participant reports a decision to run")
                self._decide(transaction, message)
            elif self._has_own_effects(message):
                self._commit(transaction, message)
            else:  # it is decided, so the coordinator's patience no longer delays the next inquiry
                due_us = self.participant.now_us + self.participant.resolve_after_us
                transaction.deadline_us = min(transaction.deadline_us, due_us)
        elif message.state == Fate.ABORTED or not transaction.inquiry:
            self.abort(message.id, transaction.prepare.started_ts)
