"""A shard's part in agreeing on the order of transactions, and in running independent ones (docs/protocol.md).

An *independent* transaction needs no vote: each shard runs its part once, at its turn, and logs it. So nothing may
refuse it after the proposal, and its vector is fixed before anybody knows what it will see. Hence:

* What could make this shard vote no is found before the proposal, which then says `must_lock`.
* A slot migration does not pass an independent transaction on its keys that has been proposed without that.
* The proposal names the shards on which the keys depend. If the transaction finds another dependency at its turn, it
  waits until that one is decided. All that it waits for has a lower timestamp, so there is no cycle.
* If it can never run, the transaction is in doubt, and the end of the epoch voids it everywhere.
* Its results are logged for a successor of this leader. Long ones are logged only if the coordinator is silent. Until
  then, or until the coordinator has them, the watermark stays below the transaction.
"""

from functools import partial
from typing import TYPE_CHECKING

from makoredis.base.marks import rare_branch
from makoredis.txn.commit.messages import Aborted, Commit, Committed, Proposed, Refusal, TransactionId
from makoredis.txn.commit.timing import LOGGED_EXCESS_BYTES, is_long, sending_us
from makoredis.txn.commit.undecided import INQUIRIES_MAX, Stage, Undecided
from makoredis.txn.dedup.records import JointAnswers
from makoredis.txn.dedup.table import COORDINATOR_SESSIONS
from makoredis.txn.entries import CrossShard, TransactionRecord
from makoredis.txn.shard.order import Place, key_names
from makoredis.txn.shard.pending import PendingTransaction, vector_of
from makoredis.txn.watermark.vectors import WireVector, from_wire, to_wire

if TYPE_CHECKING:
    from makoredis.txn.commit.two_phase import TwoPhaseCommit


class Results:
    """Those of an independent transaction, while its coordinator may lack them."""

    def __init__(self, node: int, message: Committed, ts: int, size: int, session: int) -> None:
        self.node = node
        self.message = message
        self.ts = ts
        self.size = size
        self.is_long = message.is_unlogged or is_long(size)
        """Whether they are kept until the coordinator confirms them."""
        self.unlogged_session = session if self.is_long else 0
        """The `Prepare.session` of a write whose results are not in the log. They hold the watermark."""
        self.repeat_us = 0
        """Long ones are still on their way before this."""
        self.deadline_us = 0
        """When the coordinator counts as silent."""


class Ordering:
    """Queues transactions, and gives them their turns."""

    def __init__(self, two_phase: "TwoPhaseCommit") -> None:
        self.two_phase = two_phase
        self.participant = two_phase.participant
        self.results: dict[TransactionId, Results] = {}
        self.is_running = False
        """Whether the participant's program is running a part that is decided, and so cannot vote no."""
        self._migrations: dict[Undecided, Place] = {}
        """Slot migrations that wait for independent transactions to be fixed, with their future places."""
        self._waiting: list[Undecided] = []
        """They have had a turn, and wait for earlier transactions to be decided."""

    # -- proposals

    def queue(self, transaction: Undecided) -> None:
        """Gives a transaction a place, now or when no transaction without one holds its keys."""
        locks = self.participant.locks
        if not locks.is_empty() and locks.is_blocked(transaction.locks):
            rare_branch("order: a place is withheld behind a try")
            locks.wait(transaction.prepare.id, transaction.locks)
            self.propose(transaction)
        else:
            self.admit(transaction)

    def admit(self, transaction: Undecided) -> None:
        """No transaction without a place is in its way."""
        participant, prepare = self.participant, transaction.prepare
        place = self.new_place(transaction)
        if prepare.is_independent:
            if self.two_phase.refuses(transaction, has_watches=False):
                return
            transaction.must_lock = self._must_lock(transaction, place)
        elif transaction.moves_slots() and self._passes_independent(place):
            rare_branch("order: a migration waits for an independent transaction")
            self._migrations[transaction] = place
            self.propose(transaction)
            return
        transaction.stage, transaction.place = Stage.PROPOSED, place
        participant.clock.observe(prepare.part.after_ts)
        participant.order.add(place, participant.wall_us)
        self.propose(transaction)

    def new_place(self, transaction: Undecided) -> Place:
        prepare = transaction.prepare
        place = Place(prepare.part.names, prepare.part.locks, partial(self._take_turn, transaction), transaction)
        place.origins, place.may_log = prepare.epochs, prepare.is_independent or not prepare.is_read_only
        return place

    def _must_lock(self, transaction: Undecided, place: Place) -> bool:
        participant = self.participant
        if participant.is_synchronous or participant.is_refusing:
            return True
        awaited = participant.awaited.names
        if len(awaited) > 0 and not transaction.prepare.is_read_only and any(name in awaited for name in place.names):
            return True  # the coordinator has to see whether a blocked client would be overtaken
        moving = list(self._migrations.values())
        for other in participant.order.places:
            owner = other.owner
            if len(other.areas) > 0 and isinstance(owner, Undecided) and owner.moves_slots():
                moving.append(other)
        return any(other.overlaps(place) for other in moving)

    def _passes_independent(self, place: Place) -> bool:
        """Whether a place could end up before a transaction that counts on finding its keys here."""
        for other in self.participant.order.overlapping(place):
            owner = other.owner
            if isinstance(owner, Undecided) and owner.prepare.is_independent and not owner.must_lock:  # noqa: SIM102
                if not other.is_fixed:
                    return True
        return False

    def propose(self, transaction: Undecided) -> None:
        """Sends the proposal of a transaction that is WAITING or PROPOSED."""
        participant, prepare, place = self.participant, transaction.prepare, transaction.place
        others: list[Place] = []
        vector: WireVector = []
        origins: set[tuple[int, int]] = set()
        if place is not None and not prepare.is_wide:
            others = [other for other in participant.order.overlapping(place) if other is not place]
            if prepare.is_independent:
                vector = to_wire(vector_of(self._seen(transaction), participant.knowledge))
                origins = {origin for other in others for origin in other.origins}
        ts, is_contended = 0 if place is None else place.ts, len(others) > 0
        blocked = key_names(participant.locks.blocked(transaction.locks, is_brief=True)) if place is None else []
        proposal = Proposed(
            prepare.id, participant.shard, participant.epoch, ts, prepare.is_read_only, is_contended, vector,
            sorted(origins), transaction.must_lock, blocked,
        )  # fmt: skip
        participant.output.to_nodes.append((prepare.coordinator, proposal))

    def _seen(self, transaction: Undecided) -> list[PendingTransaction]:
        return self.participant.pending.seen_on(transaction.names(), is_write=not transaction.prepare.is_read_only)

    # -- the agreed timestamp

    def fix_to_lock(self, transaction: Undecided, ts: int) -> None:
        """A transaction will lock and vote at its turn."""
        place = transaction.place
        assert place is not None
        transaction.stage, place.keeps_locks = Stage.PLACED, True
        place.may_log = not transaction.prepare.is_read_only
        self._fix(place, ts)

    def fix_to_run(self, transaction: Undecided, ts: int, dependencies: WireVector) -> None:
        """An independent transaction is committed, and will run at its turn."""
        place = transaction.place
        assert place is not None
        transaction.stage, transaction.inquiry, transaction.inquiry_count = Stage.DECIDED, None, 0
        transaction.vector, transaction.dependencies = from_wire(dependencies), dependencies
        if len(dependencies) > len(place.origins):
            place.origins = list(transaction.vector)
        self._fix(place, ts)

    def _fix(self, place: Place, ts: int) -> None:
        self.participant.order.fix(place, ts, self.participant.wall_us)
        self.advance()

    def advance(self) -> None:
        """A place was fixed or removed."""
        for transaction, place in list(self._migrations.items()) if len(self._migrations) > 0 else ():
            if not self._passes_independent(place):
                del self._migrations[transaction]
                self.queue(transaction)
        self.participant.order.advance()

    def leave(self, transaction: Undecided) -> None:
        """A transaction gives up its place, or its wait for one. `advance` has to follow."""
        place, transaction.place = transaction.place, None
        self._migrations.pop(transaction, None)
        if transaction in self._waiting:
            self._waiting.remove(transaction)
        if place is not None:
            self.participant.order.remove(place)

    # -- turns

    def _take_turn(self, transaction: Undecided) -> None:
        participant, place = self.participant, transaction.place
        assert place is not None
        if transaction.stage is Stage.DECIDED:
            if participant.knowledge.any_broken(transaction.dependencies):
                self._abort(transaction)
            elif place.is_tied:
                self._strand(transaction, place)
            elif self.is_covered(transaction, place.ts):
                self._run(transaction, place)
            else:
                rare_branch("order: a transaction waits for a dependency that it does not name")
                self._wait(transaction, place)
        elif place.is_tied:
            self.two_phase.give_up(transaction, Refusal.OVER)
        elif not self.two_phase.refuses(transaction, has_watches=True):
            if self.follows_open(transaction, place.ts):
                rare_branch("order: a write of whole runs waits for earlier transactions")
                self._wait(transaction, place)
            else:
                self.two_phase.run_and_vote(transaction, place.ts)

    def is_covered(self, transaction: Undecided, ts: int) -> bool:
        """Whether a decided transaction's vector has all that is open of the transactions that it would see."""
        pending, knowledge, vector = self.participant.pending, self.participant.knowledge, transaction.vector
        if not pending.has_bound or (min(vector.values()) >= ts - 1 and pending.depends_within(vector)):
            return True
        for item in self._seen(transaction):
            for origin, seen_ts in item.vector.items():
                if seen_ts > vector.get(origin, 0) and not knowledge.is_durable(origin[0], origin[1], seen_ts):
                    return False
        return True

    def follows_open(self, transaction: Undecided, ts: int) -> bool:
        """Whether a writer that cannot list what it reads would see a transaction that is not final."""
        pending = self.participant.pending
        return not transaction.prepare.is_read_only and transaction.has_area() and len(pending.bound_to(ts - 1)) > 0

    def _wait(self, transaction: Undecided, place: Place) -> None:
        self.participant.order.hold(place)
        self._waiting.append(transaction)

    def wake_waiting(self) -> None:
        """The log or the knowledge has grown."""
        if len(self._waiting) == 0:
            return
        waiting, self._waiting = self._waiting, []
        for transaction in waiting:
            assert transaction.place is not None
            self.participant.order.wake(transaction.place)
        self.participant.order.advance()

    def is_waiting(self, transaction: Undecided) -> bool:
        return transaction in self._waiting

    def _strand(self, transaction: Undecided, place: Place) -> None:
        """Other shards may have run a transaction that this one cannot."""
        rare_branch("order: a decided transaction cannot run")
        if transaction.prepare.is_read_only:
            self._abort(transaction)
        else:
            self.participant.order.hold(place)
            transaction.inquiry_count = INQUIRIES_MAX

    def _abort(self, transaction: Undecided) -> None:
        """Ends a decided transaction that is void, or has no effects."""
        prepare = transaction.prepare
        self.participant.output.to_nodes.append((prepare.coordinator, Aborted(prepare.id, self.participant.shard)))
        self.two_phase.abort(prepare.id, prepare.started_ts)

    def _run(self, transaction: Undecided, place: Place) -> None:
        participant, prepare = self.participant, transaction.prepare
        access = participant.new_access()
        self.is_running = True
        try:
            results = participant.program(access, prepare.part.operation)
        finally:
            self.is_running = False
        if len(results) == 0:
            access.rollback()
            self._strand(transaction, place)
            return
        id, ts, session = prepare.id, place.ts, prepare.session
        is_excess = len(results) > len(prepare.part.operation) + LOGGED_EXCESS_BYTES
        message = Committed(id, participant.shard, results, is_excess and session > 0 and prepare.confirms_results)
        kept = Results(prepare.coordinator, message, ts, len(results), session)
        logged = (session, results) if session and not kept.is_long else None
        reads = participant.reads_of(place.names, access.effects)
        cross = CrossShard(id, transaction.dependencies, [], [], reads, logged)
        record = TransactionRecord(ts, access.effects, None, access.notices, [], cross)
        participant.space.begins_long(len(access.effects))
        self.two_phase.outcomes[id] = participant.append(PendingTransaction(record, transaction.vector), access.undo)
        participant.note_used(place.names, [])
        self._keep(kept)
        if kept.is_long or not prepare.is_wide:
            self._send(kept)
        self.two_phase.end(transaction)

    # -- results

    def _keep(self, kept: Results) -> None:
        self.results[kept.message.id] = kept
        kept.deadline_us = self.participant.now_us + self.participant.resolve_after_us + sending_us(kept.size)

    def _send(self, kept: Results) -> None:
        participant = self.participant
        participant.output.to_nodes.append((kept.node, kept.message))
        kept.repeat_us = participant.now_us + sending_us(kept.size)
        if not kept.is_long:
            del self.results[kept.message.id]

    def send_results(self, watermark: int) -> None:
        """Those of a wide transaction leave with the watermark that its coordinator waits for, which saves a frame."""
        for kept in list(self.results.values()) if len(self.results) > 0 else ():
            if kept.ts <= watermark and not kept.is_long:
                self._send(kept)

    def repeat_results(self, id: TransactionId) -> bool:
        """A coordinator lacks them. Returns whether they are here."""
        kept = self.results.get(id)
        if kept is None:
            return False
        self._keep(kept)
        if self.participant.now_us >= kept.repeat_us:
            self._send(kept)
        return True

    def send_logged(self, commit: Commit, results: bytes | None) -> None:
        """Answers a repeated commit from the log."""
        answer = Committed(commit.id, self.participant.shard, results)
        kept = Results(commit.coordinator, answer, commit.ts, len(results or b""), 0)
        self._keep(kept)
        self._send(kept)

    def tick(self, now_us: int) -> None:
        for id, kept in list(self.results.items()) if len(self.results) > 0 else ():
            if kept.is_long and kept.deadline_us <= now_us:
                del self.results[id]
                if kept.unlogged_session and id in self.two_phase.outcomes:
                    self._log(kept)

    def _log(self, kept: Results) -> None:
        """In a record without effects, at the transaction's timestamp: the session's next one must come after it."""
        rare_branch("order: long results are logged for a silent coordinator")
        participant, results = self.participant, kept.message.results
        assert results is not None
        incarnation, number = kept.message.id
        session = COORDINATOR_SESSIONS + kept.unlogged_session
        if not participant.requests.is_past(incarnation, session, number):
            answers = JointAnswers(incarnation, [session], [number], [results])
            participant.execute(participant.new_access(), [], None, answers, ts=kept.ts)

    def closable_ts(self, last_ts: int) -> int:
        for kept in self.results.values():
            if kept.unlogged_session:
                last_ts = min(last_ts, kept.ts - 1)
        return last_ts
