"""A shard's leader in one epoch: executes ahead of the log, takes part in cross-shard commits, and decides what may
be shown (Mako §4, §5; docs/internals/protocol.md).

Inputs: `tick`, `submit`, `step`, `proposed`, `chosen`, `settle` (after the node's `Knowledge` has grown), `advance_to`
(with the node's snapshot). Outputs: `take_entry` (to propose), `take_output` (messages, replies, a watermark to
announce), and gates. Time comes in by `tick` and `now_us`. Its fields are in `state`, and what it does for
transactions over several shards is in `commit`.

A transaction of this shard alone is run in one of two ways. `submit` queues it behind locks and answers with its
ticket. Or the driver runs it on the keyspace itself (`in_place`), and lets the reply wait at a gate.

Rules, each of which some test breaks on purpose:
* A reply leaves only when every transaction whose effects it shows, its own included, is final.
* `closed_ts` of an entry stays below the proposal of every prepared or queued transaction.
* A transaction that shares a key with a place in the `order` gets a place too, and that place's timestamp. Only a
  look at this shard's keys, such as a step of SCAN, runs at once: its place would hold up every request behind it.
* A prepared transaction's effects are not in the keyspace; it is run under its locks and taken back at once, and its
  effects are applied when it is committed. So `PendingList` knows nothing of undecided transactions.
* Facts that voided something are in the next entry, before what was executed on the roll-back.
* Nothing is served before the entry that closes the earlier epochs is chosen.
* Nothing is run on keys that belong to another shard (`slot_migration`); that they do is a state like any other, so the
  answer waits for the transaction that moved them.

With `is_synchronous` the same is done as two-phase commit over consensus, to be measured against: a vote is given when
an entry that names it is chosen, and all locks of what writes are held until its entry is. Locks are not held until it
is final: its watermark may wait for somebody prepared beside it, who waits for its locks elsewhere.
"""

from collections.abc import Callable, Hashable, Sequence
from functools import partial
from random import Random

from makoredis.base.record import changed
from makoredis.data.access import Access
from makoredis.data.effects import PutSlotTable
from makoredis.txn.dedup.records import RequestRecord
from makoredis.txn.dedup.sessions import Interval, Intervals
from makoredis.txn.encoding import encode_payload
from makoredis.txn.entries import EntryPayload, TransactionRecord
from makoredis.txn.gate import Gate, void
from makoredis.txn.messages import KeyLock, Part, Prepare, Refusal, ShardMessage
from makoredis.txn.replica.checkpoint import ShardCheckpoint
from makoredis.txn.replica.replica import LoggedTransaction, Replica
from makoredis.txn.replica.stragglers import learn_omitted, passable_ts
from makoredis.txn.shard.commit.two_phase import TwoPhaseCommit
from makoredis.txn.shard.held import Held, Submission, Waiting
from makoredis.txn.shard.history import LAG_MAX_US, Change
from makoredis.txn.shard.in_place import InPlace
from makoredis.txn.shard.last_writes import LastWrites
from makoredis.txn.shard.locks import elsewhere
from makoredis.txn.shard.order import Place, key_names
from makoredis.txn.shard.output import Output, Turned
from makoredis.txn.shard.pending import (
    PendingTransaction,
    latest_ts,
)
from makoredis.txn.shard.slot_migration import Program
from makoredis.txn.shard.state import ShardState
from makoredis.txn.watermark.messages import Watermark
from makoredis.txn.watermark.tracker import Knowledge

IDLE_ADVANCE_US = 1_000_000
"""How often an idle shard follows the others' watermarks by itself, which costs every node a write each time. Whoever
wants it sooner asks (`want`)."""
RERUNS_MAX = 32
"""So often a program waits for the lock of a key that it has not named. Then its result stands, and its node
locks all its keys across the network, which makes others meet more locks. So this is for starvation alone."""


class Participant(ShardState):
    """The leader of one shard in one epoch. Made by `recovery`; `step_down` ends it."""

    def __init__(self, replica: Replica, epoch: int, knowledge: Knowledge, program: Program, rng: Random) -> None:
        super().__init__(replica, epoch, knowledge, program, rng)
        self.in_place = InPlace(self, rng)
        self.two_phase = TwoPhaseCommit(self)
        self._last_writes = LastWrites(self.pending)
        self._last_entry_us = 0
        self._settled = (-1, -1)
        """What was known and chosen when `settle` was called last."""
        self._facts_seen = -1

    # -- what the driver calls

    def tick(self, now_us: int, pause_us: int = 0) -> None:
        """Time has passed. Asks about silent coordinators' transactions; follows the others' watermarks when idle."""
        self.now_us = now_us
        self.two_phase.tick(now_us, pause_us)
        self.history.forget(self.now_us, self.pending.kept_ts)
        if now_us - self._last_entry_us >= IDLE_ADVANCE_US and self.knowledge.highest_ts > self.closed_ts:
            self.want(self.knowledge.highest_ts)

    def submit(
        self,
        ticket: Hashable,
        part: Part,
        request: RequestRecord | None = None,
        attempt: int = 1,
        program: Callable[[Access], bytes] | None = None,
    ) -> bool:
        """A transaction of this shard alone. A `Reply` follows when it is final, or `Turned`.

        Args:
            request: what the client calls it, if it may come again; its answer will be filled in.
            attempt: numbers how often it was asked, whomever. The client goes by the answer to the last one alone.
            program: runs in place of the part's operation. If it changes nothing and leaves a locked key in
                `Access.unnamed`, it waits for that key and runs again.
        Returns: False for a late copy, to which there is no answer.
        """
        if not self.is_serving:
            self.output.replies.append(Turned(ticket))
            return True
        if request is not None and not self.asked.note(request.incarnation, request.session, request.sequence, attempt):
            return False
        submission = Submission(ticket, part, request, program)
        submission.attempt, submission.floor = attempt, self.floor.version
        self._start(submission)
        return True

    def step(self, message: ShardMessage) -> None:
        """A message from a coordinator or another shard's leader."""
        if not self.is_serving:
            if isinstance(message, Prepare):
                self.refuse(message, Refusal.NOT_SERVING)
            return
        self.two_phase.step(message)

    def has_entry(self) -> bool:
        """Whether there is something to be proposed."""
        if self.proposals.has_content():
            return True
        return self.is_serving and self._wanted_ts > self.closed_ts < self._closable_ts()

    def take_entry(self, is_single: bool = False) -> bytes | None:
        """The payload to propose now, None if there is no need for one; `proposed` has to follow.

        Args:
            is_single: it gets only one transaction, unless those that wait share a gate or open the epoch.
        """
        if is_single and self.opening_index and len(self.proposals.turn) > 1 and self.in_place.entry_gate is None:
            return encode_payload(self.proposals.take_first(self.closed_ts))
        return encode_payload(self._close_entry()) if self.has_entry() else None

    def finalise_unlogged(self) -> None:
        """Durability `memory`: what was executed is final at once, as if the last committed entry had held it."""
        self._close_entry()
        self.proposed(self.chosen_index)
        self.chosen(self.chosen_index)

    def _close_entry(self) -> EntryPayload:
        self.closed_ts = self._closable_ts()
        self._last_entry_us = self.now_us
        self.in_place.entry_gate = None
        return self.proposals.take(self.closed_ts)

    def proposed(self, index: int) -> None:
        """The entry just taken has its place in the log."""
        self.proposals.proposed(index)
        if not self.opening_index:
            self.opening_index = index

    def chosen(self, index: int) -> None:
        """Everything up to `index` is on a majority."""
        self.chosen_index = max(self.chosen_index, index)
        watermark = 0
        durable: list[PendingTransaction] = []
        while (entry := self.proposals.take_chosen(index)) is not None:
            payload = entry.payload
            watermark = payload.closed_ts
            self.replica.note_entry(entry.index, payload, self.knowledge)
            if self.is_synchronous:
                durable += entry.transactions
                for id in payload.prepared:
                    self.two_phase.voting.vote_durably(id)
        for item in durable:
            self._unlock_item(item)
        self.replica.index = self.chosen_index
        if self.opening_index and index >= self.opening_index and not self.is_serving:
            self._open()
        if watermark and self.is_serving:
            closed = self.knowledge.closed.get(self.shard, [])
            self.output.watermark = Watermark(self.shard, self.epoch, watermark, list(closed))
            self.knowledge.advance(self.shard, self.epoch, watermark)
            self.two_phase.results.send_up_to(watermark)
        self.settle()

    def settle(self) -> None:
        """The log or the knowledge has grown: voids, releases, forgets."""
        knowledge = self.knowledge
        seen = (knowledge.version, self.chosen_index)
        if seen == self._settled:
            return
        self._settled = seen
        has_voided, has_facts = False, knowledge.facts_version != self._facts_seen
        if has_facts:
            self._facts_seen = knowledge.facts_version
            self.proposals.note_facts(knowledge)
            has_voided = self._void()
        done = self.pending.settle(knowledge, self.chosen_index)
        for item in done:
            self.final_ts = max(self.final_ts, item.record.ts)
            gate = item.gate
            if gate is not None and not gate.is_open:
                gate.open()
        if done or has_voided:
            self._release_replies()
        if done or has_facts:
            self.two_phase.forget(knowledge, has_facts=has_facts)
        self.two_phase.ordering.wake_waiting()
        self.replica.forget_committed(self.ts)

    def take_output(self) -> Output:
        """What has to be sent."""
        output = self.output
        if output.is_empty():
            return output
        self.output = Output()
        return output

    def turn_count(self) -> int:
        """Clients' requests that wait to be proposed."""
        return self.proposals.request_count

    def close_sessions(
        self, incarnation: int, sessions: Sequence[Interval], around: Sequence[Interval]
    ) -> list[Interval]:
        """A node reports that some of its sessions are over. A log entry drops what is kept of them, so the node
        repeats the report until nothing is left.

        Args:
            around: for each of the intervals, all sessions next to it that are over, whether that was told or not.
        Returns: the intervals of which nothing is kept here.
        """
        in_progress = self.sessions_in_progress(incarnation)
        done: list[Interval] = []
        for interval, whole in zip(sessions, around):
            if any(interval[0] <= session <= interval[1] for session in in_progress):
                continue
            if self.requests.keeps(incarnation, *interval):
                self.proposals.closed_sessions.append((incarnation, *whole))
            else:
                self.asked.close_range(incarnation, *interval)
                done.append(interval)
        self.written.close_watchers(incarnation, Intervals(done))
        return done

    def sessions_in_progress(self, incarnation: int) -> set[int]:
        """Those of a node's sessions that have a request here which waits for locks, or for what it shows."""
        waiting = self._queued() + [one.submission for one in self.held.waiting]
        requests = [one.request for one in waiting if one.request is not None]
        return {request.session for request in requests if request.incarnation == incarnation}

    def _queued(self) -> list[Submission]:
        """Those that wait for locks, or for their place."""
        owners = self.locks.waiting() + [place.owner for place in self.order.places]
        return [owner for owner in owners if isinstance(owner, Submission)]

    def unfinished(self) -> set[Hashable]:
        """Returns the transactions that were admitted here, and wait for locks, a place or a decision."""
        owners: set[Hashable] = {place.owner for place in self.order.places if place.owner is not None}
        return owners.union(self.locks.waiting(), self.prepared.values())

    def owes_answers(self) -> bool:
        """Whether somebody waits here, for locks or for what is not final."""
        return bool(self.held.waiting) or len(self.locks) > 0 or len(self.order.places) > 0

    def is_busy(self) -> bool:
        """Whether the watermark will move again soon, for there is more to be chosen."""
        return self.proposals.is_under_way()

    # -- the end of a leadership

    def step_down(self) -> tuple[Replica, list[Hashable]]:
        """The leadership is lost: takes back all that the node's snapshot does not show.

        Returns: the replica, which goes on with the log behind its `index`; and the tickets of all who wait. Whether
            theirs is executed, the next leader knows. Gates that never open are in the output.
        """
        self.is_serving = False
        self.settle()
        tickets = [reply.ticket for reply in self.output.replies]
        tickets += [waiting.submission.ticket for waiting in self.held.waiting]
        tickets += [submission.ticket for submission in self._queued()]
        for place in self.order.places:
            if isinstance(place.owner, Gate):
                self.output.voided += void(place.owner)
        self.held = Held()
        self.written.forget_watched()
        everything = list(self.pending.items)
        later = self.pending.take_back(self.chosen_index)
        definitions = self.written.definitions.up_to(self.pending.kept_ts)
        for item in everything:
            self._note_rolled_back(item, self.clock.last)
            item.lock_owner = None
        self.written.definitions = definitions  # a change that was rolled back overtakes no second commit
        replica = self.replica
        replica.version = self.version
        replica.ts = self.pending.kept_ts
        replica.clock_ts = max(replica.clock_ts, self.clock.last)
        for item in later:
            replica.defer(LoggedTransaction(item.index, item.record))
        self._break_cycles()
        return replica, tickets

    def _break_cycles(self) -> None:
        """Lets reference counts free this leader and its replica (`makoredis.boot.start.collector`).

        Its parts get an empty state that does not serve, because a request may still hold this leader.
        """
        self.order.abandon()
        self.locks.clear()
        self.postponed.clear()
        self._when_granted.clear()
        ended = ShardState(self.replica, self.epoch, self.knowledge, self.program, self.rng)
        self.in_place.participant, self.two_phase = ended, TwoPhaseCommit(ended)

    # -- for snapshots and checkpoints

    @property
    def ts(self) -> int:
        """See `Replica`: what is final up to here is not rolled back."""
        return self.pending.kept_ts

    @property
    def complete_to(self) -> int:
        """Every transaction of this shard up to here is chosen and executed."""
        return self.replica.closed_ts

    @property
    def version(self) -> int:
        """See `Replica`."""
        return self.replica.version + self.pending.executed

    @property
    def rows_ts(self) -> int:
        """See `Replica`: what the keyspace was loaded from."""
        return self.replica.rows_ts

    @property
    def is_whole(self) -> bool:
        """See `Replica`: a leader begins with nothing less."""
        return True

    def step_to(self, ts: int) -> int:
        """See `Replica`: a leader has done it all before."""
        return ts

    def advance_to(self, ts: int, knowledge: Knowledge) -> None:
        """The node's snapshot shows everything up to `ts`."""
        self.pending.keep(ts)

    def pass_to(self, ts: int, knowledge: Knowledge) -> None:
        """See `Replica`."""
        if self.is_serving:
            self.settle()
            self.pending.keep(passable_ts(self.pending.bound_to(ts), min(ts, self.complete_to)))
            self._settled = (-1, -1)

    def stragglers(self) -> list[TransactionRecord]:
        """See `Replica`, but a leader has them in its keyspace."""
        return self.pending.bound_to(self.ts)

    def shows(self, db: int, key: bytes, ts: int) -> bool:
        """Whether a key is as it was at `ts`, the node's snapshot."""
        return self.written.of(db, key) <= ts

    def shows_all(self) -> bool:
        """Whether that holds for every key."""
        return not self.pending.items

    def unsettled(self) -> list[TransactionRecord]:
        """The chosen transactions that are not final."""
        return [item.record for item in self.pending.items if 0 < item.index <= self.chosen_index and not item.is_final]

    def waiting_count(self) -> int:
        """Transactions that are executed and not in the node's snapshot."""
        return len(self.pending.items)

    def row_ts(self, db: int, key: bytes) -> int:
        """Returns a timestamp that is at or above all writes that a key shows now, and below all that will follow.

        A key's writes run in timestamp order, and all up to `ts` have run. So that is its last write's, or `ts`.
        """
        written_ts, kept_ts = self.written.of(db, key), self.pending.kept_ts
        return written_ts if written_ts <= kept_ts else max(kept_ts, self._last_writes.of(db, key))

    def checkpoint(self) -> ShardCheckpoint:
        """What the rows captured from now on are based on (see `replica`)."""
        pending = self.pending
        undecided = pending.chosen_above_snapshot(self.chosen_index)
        return self.replica.describe(undecided, pending.kept_ts, latest_ts(pending.items), self.clock.last)

    # -- leadership

    def logged_ts(self) -> int:
        """Before a new leader has executed anything: the highest timestamp in its log."""
        return max(self.replica.closed_ts, latest_ts(self.pending.items))

    def _open(self) -> None:
        learn_omitted([item.record for item in self.pending.items], self.knowledge)
        self.is_serving = True
        if self.space.slot_table is None and self.first_table is not None:
            effect = PutSlotTable(self.first_table.encode())
            ts = self.clock.tick(self.wall_us)
            item = PendingTransaction(TransactionRecord(ts, [effect]), {})
            item.request_count = 0
            self.append(item)

    def _closable_ts(self) -> int:
        return max(self.closed_ts, self.order.closable_ts(self.two_phase.closable_ts(self.clock.last)))

    # -- one shard

    def _start(self, submission: Submission) -> None:
        is_brief = not self.is_synchronous
        if submission.is_look() and not self.two_phase.voting.may_renew():
            self._run_single(submission)
            if self._is_done_with_locks(submission):
                self.unlock(submission)
        elif self.locks.is_blocked(submission.part.locks, is_brief=is_brief):
            self.wait_for_locks(submission, submission.part.locks, partial(self._go_on, submission), is_brief=is_brief)
        elif self._go_on(submission):
            self.unlock(submission)

    def _go_on(self, submission: Submission) -> bool:
        """Returns whether it has locks that it needs no longer."""
        self._run_or_queue(submission)
        return self._is_done_with_locks(submission)

    def _run_or_queue(self, submission: Submission) -> None:
        """No transaction without a place is in its way."""
        locks = submission.part.locks
        if self.order.due is None and not self.order.conflicts(locks):
            self._run_single(submission)
            return
        place = submission.place = Place([], locks, partial(self._on_due, submission), submission)
        place.keeps_locks = self.is_synchronous
        self.reserve(place, submission.part.after_ts)

    def _on_due(self, submission: Submission) -> None:
        place, submission.place = submission.place, None
        assert place is not None
        place.owner = None
        if place.is_tied:
            self.output.replies.append(Turned(submission.ticket))
        else:
            self._run_single(submission)
        if self.is_synchronous and not self._is_done_with_locks(place):
            place.may_log = False
        else:
            self.order.remove(place)

    def _run_single(self, submission: Submission) -> None:
        request, part = submission.request, submission.part
        if request is not None and self._answer_again(submission, request):
            return
        if self.is_stuck(part.locks) or self._is_overtaken(submission):
            self.output.replies.append(Turned(submission.ticket))
            return
        redirection = elsewhere(self.space, self.shard, key_names(part.locks))
        if redirection:  # so it never happens here
            self._conclude(submission, self.new_access(), part.locks, redirection)
            return
        if not self.watches_hold(part.watches):
            self._reply(submission, self.pending.seen_by(part.locks), b"")
            return
        if self.is_synchronous and self.order.due is None and submission not in self.locks:
            self.locks.try_lock(submission, part.locks)
        self.clock.observe(part.after_ts)
        access = self.new_access()
        results = self.program(access, part.operation) if submission.program is None else submission.program(access)
        locks = part.locks
        if access.unnamed:
            unnamed = [KeyLock(db, key, True) for db, key in access.unnamed]
            if not access.effects and not access.notices and self._wait_for_unnamed(submission, unnamed):
                return
            locks = locks + unnamed
        self._conclude(submission, access, locks, results)

    def _wait_for_unnamed(self, submission: Submission, unnamed: list[KeyLock]) -> bool:
        """Queues a submission again if its program has met a lock. It holds none, so this adds no cycle of waiters."""
        if submission.program is None or self.is_synchronous or submission.rerun_count >= RERUNS_MAX:
            return False
        held = [KeyLock(db, key, True) for db, key in self.in_place.locked(key_names(unnamed), is_exclusive=True)]
        if held:
            submission.rerun_count += 1
            submission.part = changed(submission.part, locks=submission.part.locks + held)
            self._start(submission)
        return bool(held)

    def _is_overtaken(self, submission: Submission) -> bool:
        """Returns whether a later attempt or request of its session has come, which may not have had to wait."""
        request = submission.request
        if request is None:
            return False
        return not self.asked.is_last(request.incarnation, request.session, request.sequence, submission.attempt)

    def _conclude(self, submission: Submission, access: Access, locks: list[KeyLock], results: bytes) -> None:
        seen, names, request = self.pending.seen_by(locks), key_names(locks), submission.request
        due = self.order.due
        if due is not None:  # a later transaction has only read its keys, or has written one that it was denied
            seen = [item for item in seen if not item.vector or item.record.ts <= due.ts]
        self.note_used(names, locks)
        if not access.effects and not access.notices and not submission.part.is_logged:
            if not self.must_log(names, seen):
                # It writes nothing, so nothing but the leadership says that it is not out of date.
                self._reply(submission, seen, results, 0 if self.has_lease else self.held.next_round())
                return
            request = None  # a retry may read again
        item = self.execute(access, seen, None if request is None else request.answered(results), names=names)
        if self.is_synchronous:
            item.lock_owner = submission if self.order.due is None else self.order.due
        self._reply(submission, [item], results)

    def _answer_again(self, submission: Submission, request: RequestRecord) -> bool:
        name = (request.incarnation, request.session, request.sequence)
        answer = self.requests.find(*name)
        if answer is None:
            if not self.requests.is_past(*name):
                return False
            self.output.replies.append(Turned(submission.ticket))
            return True
        pending = self.pending.of_request(name)
        self._reply(submission, [] if pending is None else [pending], answer)
        return True

    def _reply(self, submission: Submission, seen: list[PendingTransaction], results: bytes, round_: int = 0) -> None:
        self.held.hold(Waiting(submission, seen, results, self.ts_behind(seen), round_), self.output.replies)

    def _release_replies(self) -> None:
        for one in self.held.release(self.output.replies):
            if one.submission.floor == self.floor.version:
                self._start(one.submission)
            else:  # it would run behind a floor that it may be below
                self.output.replies.append(Turned(one.submission.ticket))

    def confirmed(self, round_: int) -> None:
        """A majority has confirmed this leadership since it was asked for this round (`held`)."""
        self.held.confirmed = max(self.held.confirmed, round_)
        self._release_replies()
        for message in self.held.take_releases():
            self.two_phase.voting.tell_released(message)

    def _note_rolled_back(self, item: PendingTransaction, ts: int) -> None:
        self._note(item.record.effects, ts)
        self.written.note_rolled_back(item.record.effects)
        if item.gate is not None and not item.is_final and not item.gate.is_void:
            self.output.voided += void(item.gate)

    def changes_since(self, db: int, key: bytes, ts: int) -> tuple[int, list[Change]] | None:
        """What leads from a key's state at some timestamp to the present one, for a node whose snapshot was at `ts`.

        Returns: that timestamp, and the changes. It may be above `ts` if a healthy node is there by now: the question
            may have waited for locks. None: not so much is known.
        """
        likely_ts = max(ts, self.pending.kept_ts - LAG_MAX_US)
        written_ts = self.written.of(db, key)
        if written_ts <= likely_ts:
            return written_ts, []
        if not self.history.has((db, key)):
            self.history.begin((db, key), self.pending.kept_ts, [item.record for item in self.pending.items])
        base_ts, changes = self.history.since((db, key), ts, self.now_us)
        return (base_ts, changes) if base_ts <= likely_ts else None

    # -- voiding

    def _void(self) -> bool:
        """Takes back what depends on something lost. Returns whether anything does."""
        self.two_phase.void(self.knowledge)
        voided = self.pending.void(self.knowledge)
        if not voided:
            return False
        self.voided_count += len(voided)
        self.history.clear()
        self._last_writes.clear()
        ts = self.clock.tick(self.wall_us)
        self.want(ts)  # watches of these keys wait for the watermark to get there
        for item in voided:
            self._note_rolled_back(item, ts)
            self._unlock_item(item)
        self.proposals.drop_void()
        return True

    # -- locks

    def _is_done_with_locks(self, owner: Submission | Place) -> bool:
        """Synchronous execution: whether a submission that has just run has logged nothing that keeps its locks."""
        items = self.pending.items
        return self.is_synchronous and not (items and items[-1].lock_owner is owner)

    def _unlock_item(self, item: PendingTransaction) -> None:
        """Synchronous execution: a transaction is durable here, or void."""
        if item.lock_owner is not None:
            owner, item.lock_owner = item.lock_owner, None
            self.unlock(owner)

    # -- for those who watch

    def status(self) -> dict[str, int]:
        """Counts of what is unfinished."""
        return {
            "pending": len(self.pending),
            "kept": len(self.pending.items),
            "prepared": len(self.prepared),
            "locks": len(self.locks) + len(self.order.places),
            "waiting": len(self.held.waiting),
            "outcomes": len(self.outcomes),
            "voided": self.voided_count,
        }
