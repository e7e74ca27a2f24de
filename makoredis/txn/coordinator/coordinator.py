"""The client's node coordinates a cross-shard transaction: order first, then execute (docs/internals/protocol.md).

Each shard that takes part, a *participant*, proposes a timestamp. All put the transaction into their queues at the
largest proposal. When it reaches the front,

* an *independent* transaction, which needs no votes, is already committed: each shard runs its part and sends results;
* any other locks its keys and votes, and is committed with all votes (speculative two-phase commit, Mako §4).

Without contention, two shortcuts save the round trip for the proposals (`Way`). A transaction that locks asks for its
votes at once. An independent read is answered at once if its keys were last written before its timestamp. If one shard
cannot take the shortcut, all shards queue the transaction.

In a *loan*, other shards lock keys and lend them to a shard led here, the *home*, which runs it and decides alone.

The transaction's vector has the dependencies that the participants saw. It also requires each participant's present
leadership to reach the timestamp, except in a read under locks. Nothing has been replicated so far. The reply waits
until

* writing: one participant has committed, or all have sent results, and the vector is satisfied. Every participant's
  watermark has then passed the timestamp, so each has committed or aborted, and they all do the same;
* reading under locks: every participant confirms that it held them until the release, and what was read is final.

If a failover voids the attempt or a participant aborts it, it has no effect and never will: the whole transaction
starts again as a new attempt. If the time limit passes first, the client is told that the outcome is unknown.
"""

from collections import OrderedDict
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping
from typing import Any, Final

from makoredis.base.marks import rare_branch
from makoredis.base.record import wire_encode
from makoredis.data.effects import Effect
from makoredis.txn.coordinator.attempt import Attempt, Combine, Conclude, Finished, Phase, Plan, Verdict
from makoredis.txn.coordinator.liveness import Liveness
from makoredis.txn.coordinator.timeouts import (
    GIVE_UP_AFTER_US,
    LOAN_CONFLICTS_MAX,
    NEVER_US,
    RETRY_AFTER_US,
    Timeouts,
    in_turn,
)
from makoredis.txn.coordinator.ways import Ways
from makoredis.txn.messages import (
    Abort,
    Aborted,
    Commit,
    Committed,
    CoordinatorMessage,
    FromCoordinator,
    Lock,
    Part,
    Prepare,
    Prepared,
    Proposed,
    Received,
    Refusal,
    Refused,
    Renew,
    TransactionId,
    Way,
)
from makoredis.txn.timing import LARGE_BYTES, QUIET_TICKS, is_long
from makoredis.txn.watermark.tracker import Knowledge
from makoredis.txn.watermark.vectors import Vector, WireVector, from_wire, join, join_into, to_wire

AUTHORS_MAX: Final = 10_000
"""The coordinator remembers which client made each of this many latest writes, for client-side caching."""


class Coordinator:
    """Drives one node's cross-shard transactions. It does no I/O: `take_output` returns its messages and outcomes."""

    def __init__(
        self, node: int, incarnation: int, knowledge: Knowledge, give_up_after_us: int = GIVE_UP_AFTER_US
    ) -> None:
        self.node = node
        self.incarnation = incarnation
        self.knowledge = knowledge
        self.timeouts = Timeouts(give_up_after_us)
        self.liveness = Liveness()
        self.ways = Ways()
        self.now_us = 0
        self.are_shards_near = False
        """Whether the leaders are close to this node, as within one region. Only then does a write to all shards skip
        asking what its keys depend on, and simply wait for every shard's watermark (`Prepare.is_wide`). Between regions
        that wait would cost more than it saves. The node sets this."""
        self.begun = 0
        """The number of transactions that have begun."""
        self.attempts = 0
        """The number of attempts that all transactions have taken."""
        self.conflicts = 0
        """The number of attempts that could not get their locks at once."""
        self.authors: OrderedDict[TransactionId, tuple[int, int]] = OrderedDict()
        """The client and timestamp of each recent write, so that client-side caching knows who changed a key."""
        self.combined: TransactionId = (0, 0)
        """The id of the attempt whose `combine` callback, which turns votes into effects, was called last."""
        self.wanted: WireVector = []
        """The watermarks that read-only transactions wait for while they hold locks. The node requests them."""
        self._combining: Attempt | None = None
        """The attempt whose commit a callback is computing from the votes right now, as by running a script."""
        self._by_id: dict[TransactionId, Attempt] = {}
        self._epochs: dict[int, int] = {}
        """By shard, the latest epoch that its leader has reported in a refusal. New attempts are addressed to it."""
        self._free_sessions: list[int] = []
        self._session_count = 0
        self._settled = -1
        """The watermark tracker's change counter at the last `settle`, which does nothing until it has risen."""
        self._messages: list[tuple[int, FromCoordinator]] = []
        self._finished: list[Finished] = []

    def __len__(self) -> int:
        return len(self._by_id)

    def in_flight(self) -> Collection[Attempt]:
        return self._by_id.values()

    # -- inputs and outputs

    def begin(
        self,
        ticket: Hashable,
        parts: Mapping[int, Part],
        *,
        is_read_only: bool,
        combine: Combine | None = None,
        is_independent: bool = False,
        is_tentative: bool = False,
        replaces: TransactionId | None = None,
        is_large: bool = False,
        since_us: int = 0,
        author: int = 0,
        is_mixed: bool = False,
        blocked: Iterable[int] = (),
        uses_time: bool = False,
        wants_exposed: bool = False,
        avoids_exposed: bool = False,
        set_version: int | None = None,
        authority: int | None = None,
    ) -> None:
        """Starts a transaction with one part per shard. In bounded time, `take_output` has its outcome under `ticket`.

        Args:
            combine: for a transaction that fetches: runs the request on the shards' values, and returns the effects.
            is_independent: whether no part needs a vote or a value from another shard.
            is_tentative: whether it is given up (*declined*) if its first attempt fails, or would wait for a long-held
                lock or a shard that does not respond. That suits a group commit, in which only some clients have to
                wait.
            replaces: an attempt whose locks it takes over. The caller is that attempt's `combine`, and will abort it.
            is_large: whether its results or its work will be too costly to repeat at every tick.
            since_us: when its time limit began, if it has waited elsewhere; 0: now.
            author: the session of its client, if it has only one.
            is_mixed: whether a group commit is declined once a shard answers slowly, as some clients do not need it.
            blocked: the shards at which it will probably wait for a lock. The others are asked after them.
            uses_time: whether its parts show the time, or set deadlines. Then they need its timestamp to run.
            wants_exposed: whether the shards list its *exposed* keys: those with a pending write that waits for a shard
                outside this transaction.
            avoids_exposed: whether it is declined if it has exposed keys, because only some of its clients use them.
            set_version: the version of the list of shards from which the parts were chosen, if it may be outdated.
            authority: the version of the users, functions and indexes under which it was admitted; None: the latest.
        """
        plan = Plan(ticket, parts, is_read_only, combine)
        plan.is_independent, plan.is_tentative, plan.is_mixed = is_independent, is_tentative, is_mixed
        plan.uses_time, plan.author, plan.authority = uses_time, author, authority
        plan.set_version = self.knowledge.set_version if set_version is None else set_version
        plan.wants_exposed, plan.avoids_exposed = wants_exposed, avoids_exposed
        self.timeouts.set_limits(plan, since_us or self.now_us, is_large=is_large)
        if is_independent and not is_read_only:
            plan.session = self._take_session()
        replaced = None if replaces is None else self._by_id.get(replaces)
        attempt = self.ways.first(plan, replaced, self.knowledge.global_ts)
        attempt.replaces = replaces
        self.begun += 1
        self._start(attempt, list(blocked))

    def borrow(
        self, ticket: Hashable, parts: Mapping[int, Part], home: tuple[int, int], conclude: Conclude, *, is_shared: bool
    ) -> None:
        """Starts a *loan*: other shards lock keys and lend them to `home`, a (shard, epoch) led here, where `conclude`
        runs the requests. `is_shared` means several clients' requests. The lenders then list the keys whose pending
        writes wait for a third shard, so that only the clients of those keys have to wait for it."""
        plan = Plan(ticket, parts, False, None)
        plan.wants_exposed = is_shared
        plan.home, plan.conclude, plan.is_tentative, plan.set_version = home, conclude, True, self.knowledge.set_version
        self.timeouts.set_limits(plan, self.now_us, is_large=False)
        self.begun += 1
        self._start(self.ways.next(plan), list(parts) if len(parts) == 1 else [])

    def _take_session(self) -> int:
        """Returns a free id under which the shards' deduplication tables will keep a transaction's results."""
        if len(self._free_sessions) > 0:
            return self._free_sessions.pop()
        self._session_count += 1
        return self._session_count

    def step(self, message: CoordinatorMessage) -> None:
        """Handles a shard leader's response. Responses to earlier attempts of the transaction are ignored."""
        shard = message.shard
        is_serving = type(message) is not Refused or message.reason != Refusal.NOT_SERVING
        self.liveness.hear(shard, self.now_us, is_serving=is_serving)
        if type(message) is Committed and (message.is_unlogged or is_long(len(message.results or b""))):
            self._messages.append((shard, Received(message.id)))
        attempt = self._by_id.get(message.id)
        if attempt is not None:
            TABLE[attempt.phase][type(message)](self, attempt, message)
        elif type(message) is Proposed and message.is_read_only:  # a copy of a read has been queued
            self._messages.append((shard, Abort(message.id, 0)))

    def tick(self, now_us: int, pause_us: int = 0) -> None:
        """Resends, retries and times out attempts. `pause_us`, a stall of this node, is not held against any shard."""
        self.now_us = now_us
        self.liveness.forgive_pause(self._by_id.values(), now_us, pause_us)
        for attempt in in_turn(self._by_id.values(), now_us):
            self._on_time(attempt)

    def settle(self) -> None:
        """Finishes the transactions that new watermarks have made final, and retries those that have become void."""
        if self.knowledge.version == self._settled:
            return
        self._settled = self.knowledge.version
        for attempt in list(self._by_id.values()):
            self._settle(attempt)

    def suspect(self, silent: frozenset[int]) -> None:
        """Aborts the attempts that wait for shards whose leader is silent. A false alarm costs a round trip."""
        lost = self.liveness.suspect(silent)
        for attempt in list(self._by_id.values()) if lost else []:
            # A group that waits for locks may be behind those of the lost node.
            plan = attempt.plan
            is_queued = plan.is_tentative and (attempt.phase is not Phase.PREPARING or plan.conflict_count > 0)
            if attempt.is_undecided() and (is_queued or not lost.isdisjoint(attempt.missing())):
                self._abort(attempt)
                self._retry_or_decline(attempt)

    def wait_for(self, shards: Collection[int]) -> None:
        """Extends the timeouts of attempts that wait for these shards, whose leaders are sending a long message."""
        self.liveness.expect(shards, self.now_us)
        for attempt in self._by_id.values():
            if attempt.phase is not Phase.PAUSING and any(shard in shards for shard in attempt.missing()):
                attempt.phase_ends_us = max(attempt.phase_ends_us, self.now_us + self.timeouts.prepare_timeout_us)

    def hold_repeats(self, shards: Collection[int]) -> None:
        """Delays the repetition of large messages to these shards, because their leaders show progress."""
        for attempt in self._by_id.values():
            if attempt.plan.is_large and any(shard in attempt.plan.parts for shard in shards):
                attempt.quiet_ticks = QUIET_TICKS

    def expect_recovery(self) -> None:
        """Notes that a forced recovery after a lost majority may lose committed entries. A write under way may then
        survive on some shards only, so `Aborted` no longer proves that it has no effect."""
        for attempt in self._by_id.values():
            attempt.may_be_partial = attempt.may_have_written()

    def forget_authors(self, ts: int) -> None:
        """Forgets which clients made the writes up to `ts`; client-side caching no longer needs to know."""
        while self.authors and next(iter(self.authors.values()))[1] <= ts:
            self.authors.popitem(last=False)

    def describe_oldest(self) -> str:
        """Returns what the oldest attempt waits for, as a phrase for the log; empty if there is none."""
        return next((attempt.describe() for attempt in self._by_id.values()), "")

    def postpone(self, delay_us: Callable[[Plan], int]) -> None:
        """Moves the deadline of each unfinished transaction."""
        for attempt in self._by_id.values():
            attempt.plan.give_up_us += delay_us(attempt.plan)

    def decided_tickets(self) -> set[Hashable]:
        """Returns the callers' ids (tickets) of the unfinished transactions that may already have written."""
        return {attempt.plan.ticket for attempt in self._by_id.values() if attempt.may_have_written()}

    def has_output(self) -> bool:
        """Whether `take_output` would have something."""
        return bool(self._messages or self._finished or self.wanted)

    def take_output(self) -> tuple[list[tuple[int, FromCoordinator]], list[Finished]]:
        """Returns and clears the messages for the shards' leaders, and the outcomes of finished transactions. It also
        clears the list of watermarks to request, so read `wanted` first."""
        messages, self._messages = self._messages, []
        finished, self._finished = self._finished, []
        if self.wanted:
            self.wanted = []
        return messages, finished

    # -- for a `combine` that is running

    def combined_ts(self) -> int:
        """Returns the commit timestamp of the transaction whose effects its `combine` callback is computing."""
        return self._commit_ts(self._by_id[self.combined])

    def notify(self, notices: list[tuple[int, bytes, bytes, int]], shown_us: int = 0) -> None:
        """Stores the keyspace notifications and published messages of a request that has just run on fetched values, to
        send them with the commit. `shown_us` is the time that a script in it has read from the clock, or 0."""
        attempt = self._by_id[self.combined]
        attempt.notices, attempt.shown_us = notices, shown_us

    def prolong(self, now_us: int) -> list[tuple[int, FromCoordinator]]:
        """Returns the messages that keep a transaction's locks from timing out while this node runs its commands."""
        attempt = self._combining
        if attempt is None or now_us <= self.now_us:
            return []
        self.now_us = now_us
        if now_us < attempt.resend_us:
            return []
        return self._renewals(attempt, attempt.votes, is_held=self.timeouts.holds_repeat(attempt, now_us))

    # -- beginnings and ends of attempts

    def _start(self, attempt: Attempt, blocked: list[int]) -> None:
        plan = attempt.plan
        self.attempts += 1
        attempt.id, attempt.started_ts = (self.incarnation, self.attempts), self.now_us
        self._by_id[attempt.id] = attempt
        attempt.asked_first = self.liveness.first_to_ask(plan.parts, blocked)
        attempt.epochs = [(shard, self._epoch_of(shard)) for shard in sorted(plan.parts)]
        has_all_shards = len(plan.parts) >= len(self.knowledge.shards)
        attempt.is_wide = plan.session > 0 and has_all_shards and self.are_shards_near
        attempt.enter(Phase.PREPARING, self.now_us, self.timeouts.phase_us(plan, is_queued=len(blocked) > 0))
        self._send_prepares(attempt)

    def _epoch_of(self, shard: int) -> int:
        return max(self.knowledge.epoch_of(shard), self._epochs.get(shard, 0))

    def _retry(self, attempt: Attempt) -> None:
        """Starts a new attempt of a transaction. The old attempt has no effect, or its abort is on the way."""
        del self._by_id[attempt.id]
        self._start(self.ways.next(attempt.plan), list(attempt.withheld))

    def _retry_or_decline(self, attempt: Attempt) -> None:
        """Retries a failed attempt. A transaction that has only one attempt, such as a group commit, is given up."""
        if attempt.plan.is_tentative:
            self._finish(attempt, Verdict.DECLINED)
        else:
            self._retry(attempt)

    def _pause(self, attempt: Attempt) -> None:
        """Retries an attempt after a short pause."""
        attempt.enter(Phase.PAUSING, self.now_us, RETRY_AFTER_US)

    def _abort(self, attempt: Attempt) -> None:
        """Tells all participants to abort. The attempt must be read-only, void, or committed nowhere."""
        assert attempt.phase is not Phase.COMMITTING or attempt.plan.is_read_only, "a commit is never aborted"
        for shard in attempt.plan.parts:
            self._messages.append((shard, Abort(attempt.id, attempt.started_ts)))

    def _decline(self, attempt: Attempt) -> Finished:
        self._abort(attempt)
        return self._finish(attempt, Verdict.DECLINED)

    def _finish(self, attempt: Attempt, verdict: Verdict) -> Finished:
        del self._by_id[attempt.id]
        plan = attempt.plan
        assert verdict is not Verdict.DONE or plan.is_read_only or attempt.may_have_written(), "a write needs a commit"
        assert verdict is not Verdict.NOT_DONE or not attempt.may_have_written(), "a decided write may take effect"
        if plan.session and verdict is not Verdict.UNKNOWN:  # that one may still run
            self._free_sessions.append(plan.session)
        ts = attempt.ts if verdict is Verdict.DONE or verdict is Verdict.UNKNOWN else 0
        finished = Finished(plan.ticket, verdict, attempt.results, ts)
        finished.exposed, finished.further = attempt.exposed, attempt.further
        self._finished.append(finished)
        return finished

    # -- sending

    def _note_sent(self, attempt: Attempt) -> None:
        self.timeouts.note_sent(attempt, self.now_us)

    def _renewals(self, attempt: Attempt, shards: Iterable[int], *, is_held: bool) -> list[tuple[int, FromCoordinator]]:
        """Returns the messages that keep these shards from timing an attempt out. That is a copy of the prepare
        message, or a short `Renew` if the transaction is costly to repeat. `is_held` leaves the copies out, because the
        original may still be on its way."""
        if not is_held:
            self._note_sent(attempt)
        if attempt.plan.is_large:
            return [(shard, Renew(attempt.id)) for shard in shards]
        return [] if is_held else [(shard, self._prepare_for(attempt, shard)) for shard in shards]

    def _send_prepares(self, attempt: Attempt) -> None:
        self._note_sent(attempt)
        missing = attempt.missing()
        first = [shard for shard in missing if shard in attempt.asked_first]
        for shard in first or missing:
            self._send_prepare(attempt, shard)

    def _send_prepare(self, attempt: Attempt, shard: int) -> None:
        self._messages.append((shard, self._prepare_for(attempt, shard)))

    def _prepare_for(self, attempt: Attempt, shard: int) -> Prepare:
        return attempt.prepare_for(shard, self.node, self.knowledge.authority.known)

    def _send_locks(self, attempt: Attempt) -> None:
        self._note_sent(attempt)
        for shard, epoch in attempt.epochs:
            if shard not in attempt.votes:
                self._messages.append((shard, Lock(attempt.id, self.node, epoch, attempt.ts)))

    def _send_commits(self, attempt: Attempt) -> None:
        self._note_sent(attempt)
        id, ts, vector, session = attempt.id, attempt.ts, attempt.dependencies, attempt.plan.session
        for shard, epoch in attempt.epochs:
            if shard not in attempt.committed:
                effects, notices, shown_us = attempt.effects, attempt.notices, attempt.shown_us
                commit = Commit(id, self.node, epoch, ts, vector, effects, notices, session, shown_us)
                self._messages.append((shard, commit))

    # -- handlers (`TABLE`)

    def _ignore(self, attempt: Attempt, message: CoordinatorMessage) -> None:
        """Ignores a duplicate response, or one that a later event has overtaken."""

    def _on_proposed(self, attempt: Attempt, proposal: Proposed) -> None:
        shard = proposal.shard
        if shard in attempt.proposals:
            return
        if proposal.ts:
            attempt.proposals[shard] = proposal
        else:
            attempt.withheld[shard] = proposal.blocked
        if attempt.way is not Way.QUEUE:
            self._queue_everywhere(attempt)
        elif proposal.ts:
            self._note_response(attempt, shard)
        if len(attempt.proposals) == len(attempt.plan.parts):
            self._order(attempt)

    def _on_vote_at_once(self, attempt: Attempt, vote: Prepared) -> None:
        if attempt.way is Way.QUEUE or vote.shard in attempt.votes:
            return
        attempt.votes[vote.shard], attempt.results[vote.shard] = vote, vote.results
        self._note_response(attempt, vote.shard)
        if len(attempt.votes) < len(attempt.plan.parts):
            return
        if attempt.way is Way.READ:
            attempt.ts = attempt.known_ts
            self._finish(attempt, Verdict.DONE)
        else:
            self._commit(attempt)

    def _on_vote_at_place(self, attempt: Attempt, vote: Prepared) -> None:
        if vote.proposal_ts != attempt.ts or vote.shard in attempt.votes:
            return
        attempt.votes[vote.shard], attempt.results[vote.shard] = vote, vote.results
        if len(attempt.votes) == len(attempt.plan.parts):
            self._commit(attempt)

    def _on_refused(self, attempt: Attempt, refusal: Refused) -> None:
        self._abort(attempt)
        self._epochs[refusal.shard] = max(self._epochs.get(refusal.shard, 0), refusal.epoch)
        if refusal.reason == Refusal.WATCH:
            self._finish(attempt, Verdict.WATCH_FAILED)
        elif refusal.reason == Refusal.MOVED:
            attempt.results = {refusal.shard: refusal.moved}
            self._finish(attempt, Verdict.MOVED)
        elif refusal.reason == Refusal.OUTDATED and attempt.plan.authority is not None:
            self._finish(attempt, Verdict.OUTDATED)
        elif refusal.reason == Refusal.CONFLICT:
            self._on_conflict(attempt, refusal.shard)
        else:
            attempt.plan.was_refused = True
            self._pause(attempt)

    def _on_conflict(self, attempt: Attempt, shard: int) -> None:
        """Retries an attempt that a shard has refused for a locked key. A transaction that borrows keys waits at that
        shard next time, and is given up if it has waited there already or has had too many conflicts."""
        self.conflicts += 1
        attempt.plan.conflict_count += 1
        if attempt.may_wait_at(shard) or (attempt.way is Way.LEND and attempt.plan.conflict_count > LOAN_CONFLICTS_MAX):
            self._finish(attempt, Verdict.DECLINED).is_contended = True
            return
        if attempt.way is Way.LEND:
            attempt.withheld = {shard: []}
        self._retry(attempt)

    def _on_committed(self, attempt: Attempt, message: Committed) -> None:
        attempt.committed.add(message.shard)
        self._settle(attempt)

    def _on_results(self, attempt: Attempt, message: Committed) -> None:
        results = message.results
        if results is not None:
            attempt.results[message.shard] = results
        elif message.shard not in attempt.results and attempt.plan.is_read_only:
            self._on_aborted(attempt, message)  # they are lost, and it can read again
            return
        self._on_committed(attempt, message)

    def _on_aborted(self, attempt: Attempt, message: CoordinatorMessage) -> None:
        if attempt.may_be_partial and not self.knowledge.is_broken(attempt.vector):
            self._finish(attempt, Verdict.UNKNOWN)
            return
        if attempt.phase is Phase.RUNNING:
            self._abort(attempt)
        # Not at once: why it was aborted, the lack of a lease for example, may last for the rest of the turn.
        self._pause(attempt)

    # -- the order

    def _note_response(self, attempt: Attempt, shard: int) -> None:
        """Records a shard's response time. A shard at which the transaction was expected to wait for a lock is asked
        first, so that the others hold no locks meanwhile. If this is that shard, the others are asked now."""
        if not attempt.plan.conflict_count and shard not in attempt.withheld and attempt.way is not Way.LEND:
            self.liveness.note_response(shard, self.now_us - attempt.started_ts)
        if shard in attempt.asked_first and len(attempt.missing()) > 0:
            self._send_prepares(attempt)

    def _queue_everywhere(self, attempt: Attempt) -> None:
        """Falls back to ordering by proposals. An attempt may first try to skip that step, and lock or read at once.
        One shard could not do so, so all shards now queue the transaction, and the votes that have arrived are
        dropped."""
        if attempt.way is Way.READ:
            rare_branch("order: a read finds a newer key")
        else:
            self.conflicts, self.ways.is_contended = self.conflicts + 1, True
        attempt.way, attempt.votes, attempt.known_ts = Way.QUEUE, {}, 0
        self._send_prepares(attempt)

    def _order(self, attempt: Attempt) -> None:
        """Fixes the timestamp at the largest proposal, and tells the shards to run their parts or to lock and vote."""
        plan, proposals = attempt.plan, attempt.proposals.values()
        assert all((each.shard, each.epoch) in attempt.epochs for each in proposals), "other epochs refuse a prepare"
        must_lock, is_contended = not plan.is_independent, False
        for proposal in proposals:
            attempt.ts = max(attempt.ts, proposal.ts)
            must_lock, is_contended = must_lock or proposal.must_lock, is_contended or proposal.is_contended
        further = [origin for each in proposals for origin in each.origins if origin[0] not in plan.parts]
        # With a dependency that it cannot name it would wait at its place, and hold back the watermark for everybody.
        # While one shard withheld its proposal, others may have passed it that the first proposals do not know of.
        may_lack = len(attempt.withheld) > 0 or not all(self._may_name(origin[0], origin[1]) for origin in further)
        # A read that runs without locks is logged. That is cheaper only for keys that are being written anyway.
        must_lock = must_lock or may_lack or (plan.is_read_only and not is_contended)
        if must_lock or plan.is_read_only:
            self.ways.is_contended = is_contended
        if must_lock:
            attempt.enter(Phase.LOCKING, self.now_us, self.timeouts.phase_us(plan, is_queued=True))
            self._send_locks(attempt)
        else:
            self._run(attempt, further)

    # -- decisions

    def _run(self, attempt: Attempt, further: list[tuple[int, int]]) -> None:
        """Tells the shards to run and commit an independent transaction, whose parts need no values from each other.

        Its vector can be fixed before it runs, because it will see only lower timestamps. It may see the writes of
        transactions that are queued before it on its keys. So its vector also gets `further`: the other shards, each
        with its epoch, on which those transactions depend.
        """
        plan, ts, proposals = attempt.plan, attempt.ts, attempt.proposals.values()
        vector = join([from_wire(each.vector) for each in proposals if len(each.vector) > 0])
        if plan.is_tentative and self._would_hold_up(attempt, vector, further):
            self._decline(attempt)
            return
        for origin in further:
            vector[origin] = ts - 1
        for origin in attempt.epochs:
            vector[origin] = ts
        self._note_author(attempt)
        self._decide(attempt, Phase.RUNNING, vector)
        attempt.results = {}
        self._send_commits(attempt)

    def _would_hold_up(self, attempt: Attempt, seen: Vector, further: list[tuple[int, int]]) -> bool:
        """Whether a group commit should be given up, because pending writes on its keys would make some of its clients
        wait for a shard that they do not need. `seen` is the vector of those writes. `further` has the shards and
        epochs on which the transactions queued before it depend."""
        plan = attempt.plan
        if plan.wants_exposed:
            origins = [*further, *self.knowledge.open_part(seen)]
            attempt.further = frozenset([each[0] for each in origins if each[0] not in plan.parts])
        if len(attempt.further) > 0:
            attempt.exposed = [name for each in attempt.proposals.values() for name in each.exposed]
            attempt.exposed += [name for each in attempt.votes.values() for name in each.exposed]
        if plan.avoids_exposed and len(attempt.exposed) > 0:
            rare_branch("order: a group is given up for an exposed key")
            return True
        return not self.liveness.hears([shard for shard, _ in seen])

    def _may_name(self, shard: int, epoch: int) -> bool:
        """Whether a transaction's vector may name a shard that does not take part in it. That requires the shard to be
        responsive and still in this epoch, so that its watermark is likely to advance."""
        is_current = epoch > 0 and epoch >= self.knowledge.epoch_of(shard) and shard in self.knowledge.shards
        return is_current and shard not in self.liveness.silent and shard not in self.liveness.late

    def _commit(self, attempt: Attempt) -> None:
        """Commits an attempt for which all shards have voted. It aborts instead if a failover has voided a vote, or if
        the callback that computes the effects says so. A group commit also aborts if some of its clients would have to
        wait for a shard that only the others need."""
        plan, votes = attempt.plan, attempt.votes
        assert len(votes) == len(plan.parts) and attempt.is_undecided(), "a decision needs all votes, and is made once"
        assert all((vote.shard, vote.epoch) in attempt.epochs for vote in votes.values()), "other epochs do not vote"
        vector = join(from_wire(vote.vector) for vote in votes.values())
        if plan.is_tentative and self._would_hold_up(attempt, vector, []):
            self._decline(attempt)
            return
        is_computed = plan.combine is not None or plan.conclude is not None
        if is_computed and any(self._is_void(vote) for vote in votes.values()):
            self._abort(attempt)
            self._pause(attempt)
            return
        if plan.conclude is not None:
            self._conclude(attempt, plan.conclude)
            return
        combined = self._combine(attempt)
        if combined is None:
            self._decline(attempt)
            return
        attempt.ts = self._commit_ts(attempt)
        if not plan.is_read_only:
            join_into(vector, {(vote.shard, vote.epoch): attempt.ts for vote in votes.values()})
        self._note_author(attempt)
        self._decide(attempt, Phase.AWAITING if self._has_to_await(attempt) else Phase.COMMITTING, vector)
        if combined:  # else the shards commit what they have prepared
            attempt.effects = [(shard, combined.get(shard, [])) for shard in sorted(votes)]
            if not plan.is_read_only:
                self._announce_long_commit(attempt)
        if attempt.phase is Phase.AWAITING:
            self.wanted += attempt.dependencies
            self._settle(attempt)
        else:
            self._send_commits(attempt)

    def _conclude(self, attempt: Attempt, conclude: Conclude) -> None:
        """Lets the shard that has borrowed keys run its requests on them and log the decision. Then sends the commit to
        the shards that have lent the keys."""
        self._combining = attempt
        decision = conclude(attempt.id, attempt.started_ts, attempt.votes)
        self._combining = None
        if decision is None:
            self._decline(attempt)
            return
        assert decision.ts > self._commit_ts(attempt), "a home's clock is past its lenders' votes"
        attempt.ts = decision.ts
        self._decide(attempt, Phase.COMMITTING, from_wire(decision.vector))
        attempt.effects = decision.effects
        self._announce_long_commit(attempt)
        self._send_commits(attempt)

    def _combine(self, attempt: Attempt) -> dict[int, list[Effect]] | None:
        combine = attempt.plan.combine
        if combine is None:
            return {}
        self.combined, self._combining = attempt.id, attempt
        combined = combine(attempt.results)
        self._combining = None
        return combined

    def _commit_ts(self, attempt: Attempt) -> int:
        """Returns the largest timestamp that a vote has proposed. After an agreed order, all votes have the same."""
        return max([vote.proposal_ts for vote in attempt.votes.values()])

    def _has_to_await(self, attempt: Attempt) -> bool:
        """Returns whether a read-only transaction must keep its locks until what it saw is final. It must if it saw a
        pending write that depends on another shard, because it logs nothing that passes this wait to later writers."""
        if not attempt.plan.is_read_only:
            return False
        return any(row[0] != vote.shard for vote in attempt.votes.values() for row in vote.vector)

    def _is_void(self, vote: Prepared) -> bool:
        """Whether a failover is known to have lost a shard's vote, or a pending write that the vote has seen."""
        vector = from_wire(vote.vector)
        vector[vote.shard, vote.epoch] = vote.proposal_ts
        return self.knowledge.is_broken(vector)

    def _decide(self, attempt: Attempt, phase: Phase, vector: Vector) -> None:
        plan = attempt.plan
        if not plan.is_read_only:
            assert all(vector.get(each) == attempt.ts for each in attempt.epochs), "a write depends on each participant"
            assert max(vector.values()) == attempt.ts, "all that it has seen has a lower timestamp"
        phase_us = NEVER_US
        if plan.is_read_only and phase is not Phase.RUNNING:
            # It has no effect; that no participant can say any more whether its locks were good, is no reason to wait.
            phase_us = self.timeouts.phase_us(plan, is_queued=False)
        attempt.enter(phase, self.now_us, phase_us)
        attempt.vector, attempt.dependencies, attempt.facts_seen = vector, to_wire(vector), -1
        attempt.awaited, attempt.effects = list(attempt.dependencies), []

    def _announce_long_commit(self, attempt: Attempt) -> None:
        """Marks an attempt as large if its commit carries many bytes of effects, so that it is resent less often."""
        plan = attempt.plan
        if not plan.is_large and len(wire_encode(attempt.effects)) >= LARGE_BYTES:
            plan.is_large = True
            self._messages += self._renewals(attempt, attempt.votes, is_held=False)

    def _note_author(self, attempt: Attempt) -> None:
        plan = attempt.plan
        if not plan.author or plan.is_read_only:
            return
        if len(self.authors) >= AUTHORS_MAX:
            self.authors.popitem(last=False)
        self.authors[attempt.id] = (plan.author, attempt.ts)

    # -- finality

    def _settle(self, attempt: Attempt) -> None:
        plan, phase, knowledge = attempt.plan, attempt.phase, self.knowledge
        if phase < Phase.AWAITING:
            return
        if knowledge.facts_version != attempt.facts_seen:
            attempt.facts_seen = knowledge.facts_version
            if knowledge.is_broken(attempt.vector):
                if phase is not Phase.COMMITTING:
                    self._abort(attempt)
                self._retry_or_decline(attempt)
                return
        needed = len(plan.parts) if plan.is_read_only or phase is Phase.RUNNING else 1
        if phase is Phase.AWAITING:
            if self._is_satisfied(attempt):
                self._decide(attempt, Phase.COMMITTING, attempt.vector)
                self._send_commits(attempt)
        elif len(attempt.committed) >= needed and self._is_satisfied(attempt):
            self._finish(attempt, Verdict.DONE if len(attempt.results) == len(plan.parts) else Verdict.UNKNOWN)

    def _is_satisfied(self, attempt: Attempt) -> bool:
        """Whether the watermarks have reached an attempt's vector, so that it is durable. For an independent
        transaction, the lowest watermark of all shards is enough too, because a shard in its vector may be removed."""
        is_passed = attempt.phase is Phase.RUNNING and attempt.ts <= self.knowledge.global_ts
        return is_passed or self.knowledge.strike_satisfied(attempt.awaited)

    # -- time

    def _on_time(self, attempt: Attempt) -> None:
        now_us, plan = self.now_us, attempt.plan
        if now_us >= plan.give_up_us:
            self._give_up(attempt)
        elif self.liveness.is_over(attempt, now_us):
            self.liveness.note_timeout(attempt, now_us)
            if attempt.phase is not Phase.PAUSING:
                self._abort(attempt)
            self._retry_or_decline(attempt)
        elif self.liveness.is_held_up(attempt, now_us, self.timeouts.resend_after_us):
            self._on_held_up(attempt)
        elif now_us >= attempt.resend_us:
            self._resend(attempt)

    def _on_held_up(self, attempt: Attempt) -> None:
        """Retries an attempt that a slow shard or a lock delays. A group commit may end without effect instead. Its
        clients then start again, alone or in new groups, so that those who need neither that shard nor that key can go
        on."""
        if attempt.plan.is_mixed or (attempt.plan.is_tentative and attempt.withheld):
            finished = self._decline(attempt)
            finished.is_late = True
            finished.blocked = [name for names in attempt.withheld.values() for name in names]
        else:
            self._abort(attempt)
            self._retry(attempt)

    def _resend(self, attempt: Attempt) -> None:
        """Repeats the messages that have no response yet, and keeps the attempt alive at the other shards."""
        phase = attempt.phase
        if phase is not Phase.PAUSING and self.timeouts.holds_repeat(attempt, self.now_us):
            self._messages += self._renewals(attempt, attempt.plan.parts, is_held=True)
            return
        if phase is Phase.PREPARING:
            self._send_prepares(attempt)
        elif phase is Phase.LOCKING:
            self._send_locks(attempt)
        elif phase is Phase.AWAITING:
            self._note_sent(attempt)
            self.wanted += attempt.awaited
        elif phase is not Phase.PAUSING:
            self._send_commits(attempt)
        if attempt.is_undecided() and attempt.way is not Way.READ:
            answered = [shard for shard in attempt.plan.parts if attempt.has_answered(shard)]
            self._messages += self._renewals(attempt, answered, is_held=False)

    def _give_up(self, attempt: Attempt) -> None:
        if attempt.may_have_written():
            self._finish(attempt, Verdict.UNKNOWN)
        else:
            self._abort(attempt)
            self._finish(attempt, Verdict.NOT_DONE)


Handler = Callable[[Coordinator, Attempt, Any], None]


def _row(*handlers: Handler) -> dict[type, Handler]:
    return dict(zip((Proposed, Prepared, Refused, Committed, Aborted), handlers, strict=True))


def _table() -> dict[Phase, dict[type, Handler]]:
    ignore, refused, aborted = Coordinator._ignore, Coordinator._on_refused, Coordinator._on_aborted
    proposed, at_once, at_place = Coordinator._on_proposed, Coordinator._on_vote_at_once, Coordinator._on_vote_at_place
    committed, results = Coordinator._on_committed, Coordinator._on_results
    return {
        #                      Proposed  Prepared  Refused  Committed  Aborted
        Phase.PAUSING:    _row(ignore,   ignore,   ignore,  ignore,    ignore),
        Phase.PREPARING:  _row(proposed, at_once,  refused, ignore,    ignore),
        Phase.LOCKING:    _row(ignore,   at_place, refused, ignore,    ignore),
        Phase.AWAITING:   _row(ignore,   ignore,   refused, ignore,    ignore),
        Phase.COMMITTING: _row(ignore,   ignore,   ignore,  committed, aborted),
        Phase.RUNNING:    _row(ignore,   ignore,   ignore,  results,   aborted),
    }  # fmt: skip


TABLE: Final = _table()
"""The handler for each phase of an attempt and each type of response."""
