"""A shard locks, votes and commits (Mako §4; docs/internals/protocol.md).

A transaction that has voted holds its locks and is not in the keyspace: it was run once, for its results and effects,
and rolled back. A commit appends its effects. It votes at its place (`ordering`), or at once if it may *try* and nobody
else wants its keys. A read of old keys is answered at once, and holds nothing.
"""

from makoredis.base.marks import rare_branch
from makoredis.data.access import first_deadline
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.txn.entries import CrossShard, TransactionRecord
from makoredis.txn.messages import Answer, Commit, Committed, Prepare, Prepared, Refusal, TransactionId
from makoredis.txn.shard.locks import Name
from makoredis.txn.shard.order import Place
from makoredis.txn.shard.pending import PendingTransaction, has_bound, latest_ts, vector_of
from makoredis.txn.shard.state import ShardState
from makoredis.txn.shard.undecided import Stage, Undecided, only_reads
from makoredis.txn.watermark.vectors import from_wire, join_into, to_wire


class Voting:
    """The transactions that take no place, and those that lock at theirs."""

    def __init__(self, state: ShardState) -> None:
        self.state = state

    # -- a read in one round

    def read(self, message: Prepare) -> bool:
        """Answers a read whose keys are as they were when it began. Returns False if that is not known."""
        state, names = self.state, message.part.names
        if not state.has_lease or not self.is_unchanged(names, message.known_ts) or state.misrouted(message):
            return False
        if (not state.pending.is_settled() and state.pending.shows_on(names)) or self._has_writer(names):
            return False
        if self._has_expired(names):
            return False
        access = state.new_access()
        results = state.program(access, message.part.operation)
        access.rollback()
        state.send(message.coordinator, Prepared(message.id, state.shard, state.epoch, 0, [], results))
        state.long_responses.note(message.id, message.coordinator, len(results))
        return True

    def is_unchanged(self, names: list[Name], ts: int) -> bool:
        """Whether none of these keys was written after a timestamp."""
        written = self.state.written
        return max(written.latest(), written.floor) <= ts or all(written.of(db, key) <= ts for db, key in names)

    def _has_writer(self, names: list[Name]) -> bool:
        """Whether one of these keys waits for a write. Snapshots may show it before writes that have replies."""
        for place in self.state.order.places_on(names):
            if not only_reads(place):
                return True
        locks = self.state.locks
        return not locks.is_empty() and len(locks.blocked_keys(names, is_exclusive=False, is_brief=True)) > 0

    def may_renew(self) -> bool:
        """Returns whether an undecided write has a key that has expired by now, but perhaps not by its own time."""
        writes = [each for each in self.state.prepared.values() if not each.prepare.is_read_only]
        return any(self._has_expired(each.names()) for each in writes)

    def _has_expired(self, names: list[Name]) -> bool:
        """Whether a key is past its deadline. Then all shards have to agree on the time, so no short way will do."""
        state = self.state
        now_ms, databases = state.clock.read_ms(state.wall_us), state.space.databases
        return any(db != SLOT_TABLE_DB and 0 < first_deadline(databases[db], key) <= now_ms for db, key in names)

    # -- a vote without a place of its own

    def try_to_vote(self, transaction: Undecided) -> bool:
        """Returns False if the transaction has to be queued."""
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
        if self.state.order.conflicts(transaction.locks):
            return False
        pending = self.state.pending
        may_wait = transaction.prepare.is_read_only or transaction.has_area()
        return not (may_wait and pending.has_bound and has_bound(pending.seen_by(transaction.locks)))

    def try_lock(self, transaction: Undecided) -> bool:
        """Takes the locks of a transaction without a place, if they are free or those of the attempt it replaces."""
        locks, prepare, replaced = self.state.locks, transaction.prepare, self._replaced_by(transaction)
        if replaced is None or replaced.place is not None:
            return locks.try_lock(prepare.id, transaction.locks)
        has_locks = locks.try_inherit(prepare.id, transaction.locks, replaced.prepare.id)
        if has_locks:
            self.state.abort(replaced.prepare.id, replaced.prepare.started_ts)
        return has_locks

    def _replaced_by(self, transaction: Undecided) -> Undecided | None:
        """The attempt that passes its locks on to this one."""
        id = transaction.prepare.replaces
        replaced = None if id is None else self.state.prepared.get(id)
        return replaced if replaced is not None and replaced.stage is Stage.VOTED else None

    def _inherit_place(self, transaction: Undecided) -> bool:
        state, replaced = self.state, self._replaced_by(transaction)
        holder, place = None if replaced is None else replaced.place, transaction.new_place(_never_due)
        if replaced is None or holder is None or holder.ts != transaction.prepare.known_ts:
            return False
        if state.locks.is_blocked(transaction.locks) or not state.order.inherit(place, holder):
            return False
        rare_branch("order: an attempt inherits a place")
        transaction.place = place
        state.abort(replaced.prepare.id, replaced.prepare.started_ts)
        return True

    # -- votes

    def refuses(self, transaction: Undecided, *, has_watches: bool) -> bool:
        """Says no and ends a transaction, if it cannot run here. Returns whether it has.

        Args:
            has_watches: whether it has its locks, so that its watched keys can be checked.
        """
        state, prepare = self.state, transaction.prepare
        if moved := state.misrouted(prepare):
            state.give_up(transaction, Refusal.MOVED, moved)
        elif len(state.pending.stuck) > 0 and state.is_stuck(transaction.locks):
            state.give_up(transaction, Refusal.NOT_SERVING)
        elif has_watches and not state.watches_hold(prepare.part.watches):
            state.give_up(transaction, Refusal.WATCH)
        else:
            return False
        return True

    def run_and_vote(self, transaction: Undecided, ts: int) -> None:
        """The locks are held: runs a transaction, rolls it back, and votes.

        Args:
            ts: its agreed timestamp; 0: it has none, and this shard proposes one.
        """
        state, prepare, locks = self.state, transaction.prepare, transaction.locks
        seen = state.pending.seen_by(locks)
        if ts:  # a lock on a run of keys sees all that is pending, but what is later is on other keys
            seen = [item for item in seen if item.record.ts < ts]
        outer_ts, state.clock.fixed_ts = state.clock.fixed_ts, ts  # an inherited place never becomes due
        try:
            access = state.new_access()
            transaction.results = state.program(access, prepare.part.operation)
        finally:
            state.clock.fixed_ts = outer_ts
        if any(lock.is_exclusive for lock in locks):  # deletions of what has expired are for whoever holds it so
            transaction.effects, transaction.notices = list(access.effects), access.notices
        access.rollback()
        transaction.vector = vector_of(seen, state.knowledge)
        transaction.exposed = self.exposed(transaction, [])
        join_into(transaction.vector, {(state.shard, state.epoch): latest_ts(seen)})
        state.clock.observe(prepare.part.after_ts)
        transaction.stage, transaction.proposal_ts = Stage.VOTED, ts or state.clock.tick(state.wall_us)
        if state.is_synchronous and not prepare.is_read_only:
            transaction.may_vote = False
            state.proposals.votes.append(prepare.id)
        else:
            self.vote(transaction)

    def vote(self, transaction: Undecided) -> None:
        """Sends a vote, for the first time or again."""
        if transaction.may_vote:
            state, prepare, vector = self.state, transaction.prepare, to_wire(transaction.vector)
            state.long_responses.note(prepare.id, prepare.coordinator, len(transaction.results))
            ts, results, exposed = transaction.proposal_ts, transaction.results, transaction.exposed
            vote = Prepared(prepare.id, state.shard, state.epoch, ts, vector, results, [], exposed)
            state.send(prepare.coordinator, vote)

    def exposed(self, transaction: Undecided, others: list[Place]) -> list[Name]:
        """The keys through which a transaction depends on further shards, or will because of other places."""
        prepare, pending = transaction.prepare, self.state.pending
        if not prepare.wants_exposed:
            return []
        own, names = {shard for shard, _ in prepare.epochs}, transaction.names()
        awaited = pending.awaited_shards(names, is_write=not prepare.is_read_only) if pending.has_bound else {}
        exposed = [name for name, shards in awaited.items() if not own.issuperset(shards)]
        for other in others:
            if any(origin[0] not in own for origin in other.origins):
                exposed += [name for name in names if other.covers([name])]
        return exposed

    def vote_durably(self, id: TransactionId) -> None:
        """Synchronous execution: the entry that names a vote is committed."""
        transaction = self.state.prepared.get(id)
        if transaction is not None and transaction.has_voted():
            transaction.may_vote = True
            self.vote(transaction)

    # -- decisions

    def release(self, message: Commit) -> None:
        """Ends a read-only transaction. That its locks were good until now, the leadership has to prove."""
        state = self.state
        state.clock.observe(message.ts)
        if state.has_lease:
            self.tell_released(message)
        else:
            state.held.releases.setdefault(message.id, (state.held.next_round(), message))

    def tell_released(self, message: Commit) -> None:
        """Its read-only transaction is over: a majority has confirmed that its locks were good."""
        state = self.state
        transaction = state.prepared.get(message.id)
        if transaction is not None:
            state.send(message.coordinator, Committed(message.id, state.shard))
            state.note_used([], transaction.locks)
            state.end(transaction)

    def commit(self, transaction: Undecided, decision: Commit | Answer) -> bool:
        """Appends the record and unlocks. False if it is void already: then there is nothing to append."""
        state = self.state
        if decision.ts < transaction.proposal_ts:
            # No vote is later than the decision. So the prepare was a copy that came after all of it was forgotten.
            state.end(transaction)
            return True
        assert transaction.has_voted() and not state.has_committed(decision.id), "a commit follows a vote, once"
        id, vector = decision.id, from_wire(decision.vector)
        if state.knowledge.is_broken(vector):
            state.abort(id, transaction.prepare.started_ts)
            return False
        state.want(decision.ts)
        state.clock.note_shown(decision.shown_us, decision.ts)
        by_shard = dict(decision.effects)
        effects = by_shard.get(state.shard, []) if by_shard else transaction.effects
        notices = (decision.notices if state.shard == min(by_shard) else []) if by_shard else transaction.notices
        reads = state.reads_of(transaction.names(), effects)
        cross = CrossShard(id, decision.vector, [(state.shard, [])] if by_shard else [], [], reads)
        if by_shard:
            state.decisions[id] = decision
        record = TransactionRecord(decision.ts, effects, None, notices, [], cross)
        item = state.outcomes[id] = state.append(PendingTransaction(record, vector))
        state.order.note_used([], transaction.locks, decision.ts)
        if state.is_synchronous:
            self._keep_locks(transaction, item, transaction.place)
        else:
            state.end(transaction)
        return True

    def _keep_locks(self, transaction: Undecided, item: PendingTransaction, place: Place | None) -> None:
        """Synchronous execution: a committed transaction has its locks until its entry is committed."""
        del self.state.prepared[transaction.prepare.id]
        item.lock_owner = transaction.prepare.id if place is None else place
        if place is not None:
            place.may_log = False


def _never_due() -> None:
    """An inherited place has its locks from the start."""
