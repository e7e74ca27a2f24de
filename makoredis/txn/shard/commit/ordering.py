"""A shard's leader proposes a timestamp for a cross-shard transaction, and runs its part at the agreed one.

The transaction waits at a *place* in the shard's queue (`order`). An *independent* transaction, whose commands each
stay in one shard, needs no vote: each shard runs its part once, at its place, and logs it. So nothing may refuse it
after the proposal, and its vector is fixed before anybody knows what it will see. Hence:

* A reason to refuse, such as a full disk, is found before the proposal. The proposal then says `must_lock`, and the
  transaction locks its keys and takes votes after all.
* A slot migration does not overtake an independent transaction on its keys that was proposed without `must_lock`.
* The proposal names the shards on which the keys depend. If the transaction finds another pending write at its place,
  it waits until that is final or void. All that it waits for has a lower timestamp, so there is no cycle.
* If it can never run, this leader's watermark stays below it. So when the leadership ends, it is void everywhere.
"""

from functools import partial

from makoredis.base.marks import rare_branch
from makoredis.txn.entries import CrossShard, TransactionRecord
from makoredis.txn.messages import Aborted, Answer, Commit, Proposed, Refusal
from makoredis.txn.shard.commit.results import ResultSender
from makoredis.txn.shard.commit.voting import Voting
from makoredis.txn.shard.order import Place, key_names
from makoredis.txn.shard.pending import PendingTransaction, vector_of
from makoredis.txn.shard.state import ShardState
from makoredis.txn.shard.undecided import INQUIRIES_MAX, Stage, Undecided, only_reads
from makoredis.txn.watermark.vectors import WireVector, from_wire, to_wire


class Ordering:
    """Queues cross-shard transactions at one shard's leader, and runs each in the order of the agreed timestamps."""

    def __init__(self, state: ShardState, voting: Voting, results: ResultSender) -> None:
        self.state = state
        self.voting = voting
        self.results = results
        self._waiting: list[Undecided] = []
        """The transactions at the front of the queue that have found a pending write on their keys which their vector
        does not cover. They wait until that write is final or void. The list may also have some that have ended."""

    # -- proposals

    def queue(self, transaction: Undecided) -> None:
        """Puts a transaction into the shard's timestamp-ordered queue. If its keys are locked by a transaction that has
        bypassed the queue, it first waits for those locks, and the coordinator is told so."""
        state = self.state
        if not state.locks.is_empty() and state.locks.is_blocked(transaction.locks):
            rare_branch("order: a place is withheld behind a try")
            state.wait_for_locks(transaction.prepare.id, transaction.locks, partial(self._admit_late, transaction))
            self.propose(transaction)
        else:
            self.admit(transaction)

    def _admit_late(self, transaction: Undecided) -> bool:
        self.admit(transaction)
        self.state.unlock(transaction.prepare.id)
        return False

    def admit(self, transaction: Undecided) -> None:
        """Puts a transaction into the shard's queue, and sends the proposed timestamp to its coordinator. The caller
        has checked that no transaction outside the queue has locked its keys."""
        state, prepare = self.state, transaction.prepare
        place = self.new_place(transaction)
        if prepare.is_independent:
            if self.voting.refuses(transaction, has_watches=False):
                return
            transaction.must_lock = self._must_lock(transaction, place)
        elif transaction.moves_slots() and self._passes_independent(place):
            rare_branch("order: a migration waits for an independent transaction")
            place.disown()  # it only shows the keys; the migration queues with a new place
            transaction.future_place = place
            state.postponed[transaction] = partial(self._check_migration, transaction, place)
            self.propose(transaction)
            return
        transaction.stage, transaction.place = Stage.PROPOSED, place
        state.clock.observe(prepare.part.after_ts)
        state.order.add(place, state.wall_us, state.now_us)
        self.propose(transaction)

    def new_place(self, transaction: Undecided) -> Place:
        return transaction.new_place(partial(self._on_due, transaction))

    def _check_migration(self, transaction: Undecided, place: Place) -> None:
        if not self._passes_independent(place):
            del self.state.postponed[transaction]
            self.queue(transaction)

    def _must_lock(self, transaction: Undecided, place: Place) -> bool:
        state = self.state
        if state.is_synchronous or state.is_refusing:
            return True
        awaited = state.awaited.names
        if len(awaited) > 0 and not transaction.prepare.is_read_only and any(name in awaited for name in place.names):
            return True  # the coordinator has to see whether a blocked client would be overtaken
        moving = [each.future_place for each in state.postponed]
        for other in state.order.with_areas:
            owner = other.owner
            if isinstance(owner, Undecided) and owner.moves_slots():
                moving.append(other)
        return any(each is not None and each.overlaps(place) for each in moving)

    def _passes_independent(self, place: Place) -> bool:
        """Whether a slot migration could be ordered before a queued transaction on its keys that will run without a
        vote. That transaction could no longer be refused, and would find its keys gone."""
        for other in self.state.order.overlapping(place):
            owner = other.owner
            if isinstance(owner, Undecided) and owner.prepare.is_independent and not owner.must_lock:  # noqa: SIM102
                if not other.is_fixed:
                    return True
        return False

    def propose(self, transaction: Undecided) -> None:
        """Sends the coordinator this shard's proposed timestamp for a transaction, with what its keys depend on. If the
        transaction still waits for a lock before it can queue, the timestamp is 0, and a second proposal follows."""
        state, prepare, place = self.state, transaction.prepare, transaction.place
        others: list[Place] = []
        vector: WireVector = []
        origins: set[tuple[int, int]] = set()
        if place is not None and not prepare.is_wide:
            others = [other for other in state.order.overlapping(place) if other is not place]
            if prepare.is_independent:
                vector = to_wire(vector_of(self._seen(transaction), state.knowledge))
                origins = {origin for other in others for origin in other.origins}
        ts = 0 if place is None else place.ts
        is_contended = any(not (prepare.is_read_only and only_reads(other)) for other in others)
        if prepare.is_read_only and prepare.is_independent and place is not None:
            is_contended = is_contended or state.pending.shows_on(place.names)
        blocked = key_names(state.locks.blocked(transaction.locks, is_brief=True)) if place is None else []
        proposal = Proposed(
            prepare.id, state.shard, state.epoch, ts, prepare.is_read_only, is_contended, vector, sorted(origins),
            transaction.must_lock, blocked, self.voting.exposed(transaction, others),
        )  # fmt: skip
        state.send(prepare.coordinator, proposal)

    def _seen(self, transaction: Undecided) -> list[PendingTransaction]:
        return self.state.pending.seen_on(transaction.names(), is_write=not transaction.prepare.is_read_only)

    def retract(self, transaction: Undecided) -> None:
        """Withdraws the vote that this shard gave at once, without an agreed timestamp, and queues the transaction.
        Another shard had to queue it, and then all must."""
        rare_branch("order: a try is retracted")
        fresh = self.state.prepared[transaction.prepare.id] = Undecided(transaction.prepare, transaction.deadline_us)
        self.state.let_go(transaction)
        self.queue(fresh)

    # -- the agreed timestamp

    def fix_to_lock(self, transaction: Undecided, ts: int) -> None:
        """Moves a queued transaction to the agreed timestamp. When it reaches the front of the queue, it locks its keys
        and votes, as in two-phase commit."""
        place = transaction.place
        assert place is not None
        if ts >= place.ts:
            transaction.stage, place.keeps_locks = Stage.PLACED, True
            place.may_log = not transaction.prepare.is_read_only
            self._fix(place, ts)

    def fix_to_run(self, transaction: Undecided, decision: Commit | Answer) -> None:
        """Moves a queued transaction that needs no votes, and that its coordinator has already committed, to the agreed
        timestamp. It runs when it reaches the front of the queue."""
        place = transaction.place
        assert place is not None
        if decision.ts < place.ts or not transaction.prepare.is_independent:
            self.state.end(transaction)  # its prepare was a copy that came after all of it was forgotten
            return
        transaction.stage, transaction.inquiry_count = Stage.DECIDED, 0
        transaction.vector, transaction.dependencies = from_wire(decision.vector), decision.vector
        if len(decision.vector) > len(place.origins):
            place.origins = list(transaction.vector)
        self._fix(place, decision.ts)

    def _fix(self, place: Place, ts: int) -> None:
        self.state.order.fix(place, ts, self.state.now_us)
        self.state.advance_order()

    # -- at the place

    def _on_due(self, transaction: Undecided) -> None:
        state, place = self.state, transaction.place
        assert place is not None
        if transaction.stage is Stage.DECIDED:
            if state.knowledge.any_broken(transaction.dependencies):
                self._abort(transaction)
            elif place.is_tied:
                self._strand(transaction, place)
            elif self.is_covered(transaction, place.ts):
                self._run(transaction, place)
            else:
                rare_branch("order: a transaction waits for a dependency that it does not name")
                self._wait(transaction, place)
        elif place.is_tied:
            state.give_up(transaction, Refusal.OVER)
        elif not self.voting.refuses(transaction, has_watches=True):
            if self.follows_open(transaction, place.ts):
                rare_branch("order: a write of whole runs waits for earlier transactions")
                self._wait(transaction, place)
            else:
                self.voting.run_and_vote(transaction, place.ts)

    def is_covered(self, transaction: Undecided, ts: int) -> bool:
        """Whether a transaction's vector, which was fixed before it runs, includes all that the pending work on its
        keys still waits for. If not, the transaction must wait, or it could outlive a rollback of what it saw."""
        pending, knowledge, vector = self.state.pending, self.state.knowledge, transaction.vector
        if not pending.has_bound or (min(vector.values()) >= ts - 1 and pending.depends_within(vector)):
            return True
        for item in self._seen(transaction):
            for origin, seen_ts in item.vector.items():
                if seen_ts > vector.get(origin, 0) and not knowledge.is_durable(origin[0], origin[1], seen_ts):
                    return False
        return True

    def follows_open(self, transaction: Undecided, ts: int) -> bool:
        """Whether a transaction that writes a whole range of keys has to wait, because a pending transaction with a
        lower timestamp still depends on other shards."""
        pending = self.state.pending
        return not transaction.prepare.is_read_only and transaction.has_area() and len(pending.bound_to(ts - 1)) > 0

    def _wait(self, transaction: Undecided, place: Place) -> None:
        self.state.order.hold(place)
        transaction.is_waiting = True
        self._waiting.append(transaction)

    def wake_waiting(self) -> None:
        """Tries the queued transactions again that wait for a pending write on their keys to become final or void. Call
        it after new entries were committed or watermarks heard."""
        if len(self._waiting) == 0:
            return
        waiting, self._waiting = self._waiting, []
        for transaction in waiting:
            transaction.is_waiting, place = False, transaction.place
            if place is not None:
                self.state.order.wake(place)
        self.state.order.advance()

    def _strand(self, transaction: Undecided, place: Place) -> None:
        """Handles a transaction that its coordinator has committed, but that cannot run here.

        Its timestamp ties with a conflicting one, or its part gave no result. A read is aborted. A write keeps its keys
        locked, because other shards may have run it. The leader then ends its epoch (`in_doubt`), which voids the write
        everywhere.
        """
        rare_branch("order: a decided transaction cannot run")
        if transaction.prepare.is_read_only:
            self._abort(transaction)
        else:
            self.state.order.hold(place)
            transaction.inquiry_count = INQUIRIES_MAX

    def _abort(self, transaction: Undecided) -> None:
        """Aborts a transaction that its coordinator has already decided to commit, and tells the coordinator. That is
        safe only if a failover has voided it, or it only reads."""
        state, prepare = self.state, transaction.prepare
        state.send(prepare.coordinator, Aborted(prepare.id, state.shard))
        state.abort(prepare.id, prepare.started_ts)

    def _run(self, transaction: Undecided, place: Place) -> None:
        state, prepare = self.state, transaction.prepare
        access = state.new_access()
        state.is_running_decided = True
        try:
            results = state.program(access, prepare.part.operation)
        finally:
            state.is_running_decided = False
        if len(results) == 0:
            access.rollback()
            self._strand(transaction, place)
            return
        kept = self.results.of_run(prepare, results, place.ts)
        logged = (prepare.session, results) if prepare.session and not kept.is_long else None
        reads = state.reads_of(place.names, access.effects)
        cross = CrossShard(prepare.id, transaction.dependencies, [], [], reads, logged)
        record = TransactionRecord(place.ts, access.effects, None, access.notices, [], cross)
        state.outcomes[prepare.id] = state.append(PendingTransaction(record, transaction.vector), access.undo)
        state.note_used(place.names, [])
        self.results.hand_over(kept, may_wait=prepare.is_wide)
        state.end(transaction)
