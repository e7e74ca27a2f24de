"""A session's node drives a transaction over several shards: order first, then execute (docs/protocol.md).

All participants are asked at once. Each proposes a timestamp, and the largest is the transaction's. With it,

* an *independent* transaction is committed. Each shard runs its part at its turn, and sends the results;
* any other locks and votes at its turn, and is committed with all votes (speculative two-phase commit, Mako §4).

Two short ways save the round trip for the order while there is no contention: a transaction that locks *tries* to get
its votes at once, and an independent one that only reads is answered at once if its keys are old (`Way`). A shard that
cannot do so queues the transaction, and then all do.

The vector joins what the participants saw and, unless they only voted on a read, every participant's epoch at the
timestamp. Nothing has been replicated up to here. The answer waits until

* writing: one participant has committed, or all have sent results, and the vector is satisfied. Satisfied means that
  every participant's `closed_ts` has passed the timestamp, so each has decided, and they decide alike;
* reading under locks: every participant confirms that it held them until the release, and what was read is final.

A place or a vote holds back its shard's watermark, and with it everybody who depends on that. So an attempt does not
wait for a leader that is not heard (`suspect`) while others have answered: it asks that one first, alone. Long before a
hung node is suspected its responses are *late*, and then the same is done.

A broken vector or an `Aborted` means that the attempt has no effect and never will: the whole transaction starts again
as a new attempt. Without either, after the time limit, the outcome is unknown and said to be so.
"""

from collections import OrderedDict
from collections.abc import Collection, Hashable, Iterable, Mapping
from typing import Final

from makoredis.base.marks import rare_branch
from makoredis.base.record import wire_encode
from makoredis.data.effects import Effect
from makoredis.txn.commit.coordinated import Combine, Coordinated, Finished, Phase, Verdict
from makoredis.txn.commit.messages import (
    Abort,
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
    TransactionId,
    Way,
)
from makoredis.txn.commit.shard_order import next_to_prepare
from makoredis.txn.commit.timing import is_long, sending_us
from makoredis.txn.watermark.tracker import Knowledge
from makoredis.txn.watermark.vectors import Vector, WireVector, from_wire, join, join_into, to_wire

RESEND_AFTER_US = 50_000
"""An unanswered message goes out again after this."""
PREPARE_TIMEOUT_US = 250_000
"""An attempt that is not prepared everywhere by then is given up and started again."""
LATE_FACTOR = 4
"""A response is late after so many times as long as those of its shard have taken lately, and `RESEND_AFTER_US`."""
QUEUED_PATIENCE: Final = 8
"""So many times as long if it waits in queues: what it waits for moves on, and its place would be lost."""
GIVE_UP_AFTER_US = 2_000_000
"""A transaction that has no outcome by then is answered as failed, or as unknown if it may have committed."""
PATIENCE_PER_KEY_US: Final = 100
"""So much longer everybody waits, coordinator and participants, for every key that a transaction locks beyond the few
that are usual: to fetch and to send many values takes its time, and to begin anew would take it again."""
FEW_KEYS: Final = 100
PATIENCE_MAX_US: Final = 10_000_000
"""But no longer: the locks of a coordinator that has died are held for as long, too."""
SLOW_PATIENCE_MAX_US = 2_000_000
"""So much longer they wait at most because earlier attempts took too long."""
AUTHORS_MAX: Final = 10_000
"""Of so many transactions that wrote it is known whose they were, the last ones."""
ABORTS_MAX = 64
"""So many aborts are repeated, the last ones."""
RETRY_AFTER_US = 5_000
"""Pause before an attempt at a shard that is without leader, or in another epoch."""
READ_PAUSE_MAX: Final = 64
"""So many reads at most are queued at once after a `Way.READ` has failed: one after the first, then twice as many."""


class Coordinator:
    """All transactions that one node coordinates. `take_output` has what to send to shards' leaders, and answers."""

    def __init__(
        self, node: int, incarnation: int, knowledge: Knowledge, give_up_after_us: int = GIVE_UP_AFTER_US
    ) -> None:
        self.node = node
        self.incarnation = incarnation
        self.knowledge = knowledge
        self.give_up_after_us = give_up_after_us
        self.prepare_timeout_us = PREPARE_TIMEOUT_US
        self.resend_after_us = RESEND_AFTER_US
        self.now_us = 0
        self.agrees_on_order = True
        """Kept by the driver: whether the cluster's feature level allows that (`shard_order`)."""
        self.confirms_results = True
        """Kept by the driver: likewise (`Prepare`)."""
        self.are_shards_near = False
        """Kept by the driver: whether watermarks come from the leaders sooner than from this node's replicas."""
        self.begun = 0
        """Transactions."""
        self.attempts = 0
        """All of them took so many."""
        self.conflicts = 0
        """Attempts that could not have their locks at once."""
        self.authors: OrderedDict[TransactionId, tuple[int, int]] = OrderedDict()
        """Session and timestamp of the last transactions that wrote. Not the tickets: they may hold whole batches."""
        self.combined: TransactionId = (0, 0)
        """The attempt whose `combine` was called last."""
        self.wanted: WireVector = []
        """Dependencies that are waited for before any commit names them. The driver takes them."""
        self._combining: Coordinated | None = None
        """The one whose `combine` is running."""
        self._by_id: dict[TransactionId, Coordinated] = {}
        self._epochs: dict[int, int] = {}
        """The latest epoch by shard that a refusal has named."""
        self._silent: frozenset[int] = frozenset()
        """Shards that the driver does not hear, and that have not answered since it said so."""
        self._suspected: frozenset[int] = frozenset()
        """Those it has named last."""
        self._late: set[int] = set()
        """Shards that have said nothing since a response of theirs was late."""
        self._heard_us: dict[int, int] = {}
        """By shard, when it has answered last."""
        self._answer_us: dict[int, int] = {}
        """By shard, about the longest that its last responses took, of those that waited for no lock."""
        self.is_contended = False
        """Whether the last transaction that locks has met another one. Then the next does not try."""
        self._read_pause = 0
        self._next_read_pause = 1
        self._free_sessions: list[int] = []
        self._session_count = 0
        self._settled = -1
        """The version of what was known when `settle` was called last."""
        self._aborts: list[tuple[Abort, list[int], int]] = []
        """Of patient attempts: each with its participants, and until when they might wait for it."""
        self._aborts_due_us = 0
        self._messages: list[tuple[int, FromCoordinator]] = []
        self._finished: list[Finished] = []

    def __len__(self) -> int:
        return len(self._by_id)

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
        result_bytes: int = 0,
        combine_us: int = 0,
        since_us: int = 0,
        author: int = 0,
        is_mixed: bool = False,
        blocked: Iterable[int] = (),
        uses_time: bool = False,
    ) -> None:
        """Starts a transaction. `Finished` with this ticket follows, in bounded time.

        Args:
            is_independent: see `Prepare`. Its parts have `names`, and it needs `agrees_on_order`.
            result_bytes: how long the results will be, if that is known and much.
            combine_us: how long it will take to combine them, if that is known.
            since_us: when its time limit began, if it has waited elsewhere; 0: now.
            author: the session of the one client that it stands for, if there is one (`authors`).
            is_mixed: whether a tentative one is declined as soon as a response is late: some clients can do without.
            blocked: the shards at which it will probably wait for a lock. The others are asked after them.
            uses_time: whether its parts show the time, or set deadlines. Then they need its timestamp to run.
            is_tentative: whether it is declined if the first attempt fails, for whatever reason, or would wait for a
                shard that is not heard: it is that of several clients, of whom only some may have to.
            replaces: the attempt whose `combine` is running (`combined`), and will decline it; see `Prepare`.
        """
        key_count, size = 0, result_bytes
        for part in parts.values():
            key_count += len(part.locks) + len(part.names)
            size += len(part.operation)
        patience_us = PATIENCE_PER_KEY_US * max(0, key_count - FEW_KEYS) + sending_us(size) + 2 * combine_us
        patience_us = min(patience_us, PATIENCE_MAX_US)
        give_up_us = (since_us or self.now_us) + self.give_up_after_us + patience_us
        transaction = Coordinated(ticket, parts, is_read_only, combine, give_up_us, patience_us)
        transaction.is_tentative, transaction.is_mixed, transaction.author = is_tentative, is_mixed, author
        transaction.is_independent, transaction.replaces = is_independent, replaces
        transaction.set_version, transaction.uses_time = self.knowledge.set_version, uses_time
        transaction.withheld = {shard: [] for shard in blocked}
        if is_independent and not is_read_only:
            transaction.session = self._take_session()
        self._choose_way(transaction)
        self.begun += 1
        self._attempt(transaction)

    def _take_session(self) -> int:
        """A shard keeps only the last results of a session, so few are in use at a time."""
        if len(self._free_sessions) > 0:
            return self._free_sessions.pop()
        self._session_count += 1
        return self._session_count

    def _choose_way(self, transaction: Coordinated) -> None:
        """For a first attempt. Later ones are queued."""
        replaced = None if transaction.replaces is None else self._by_id.get(transaction.replaces)
        if not self.agrees_on_order:
            transaction.way = Way.SHARD_ORDER
        elif replaced is not None:
            transaction.way = Way.TRY
            transaction.known_ts = replaced.ts or replaced.known_ts
        elif transaction.uses_time or (transaction.is_independent and not transaction.is_read_only):
            transaction.way = Way.QUEUE
        elif transaction.is_independent and self._may_read(transaction):
            transaction.way, transaction.known_ts = Way.READ, self.knowledge.global_ts
        else:
            is_large_read = transaction.is_independent and transaction.is_mixed  # its locks would hold up many
            transaction.way = Way.QUEUE if self.is_contended or is_large_read else Way.TRY

    def _may_read(self, transaction: Coordinated) -> bool:
        """Whether its keys were probably not written after the global watermark. Its clients may just have done so."""
        if self._read_pause:
            self._read_pause -= 1
            return False
        known_ts = self.knowledge.global_ts
        return transaction.is_mixed or all(part.after_ts <= known_ts for part in transaction.parts.values())

    def notify(self, notices: list[tuple[int, bytes, bytes, int]], shown_us: int = 0) -> None:
        """For a `combine` that is running: what goes with the effects that it returns (`Commit`)."""
        transaction = self._by_id[self.combined]
        transaction.notices, transaction.shown_us = notices, shown_us

    def combined_ts(self) -> int:
        """For a `combine` that is running: the timestamp of its transaction."""
        return self._commit_ts(self._by_id[self.combined])

    def prolong(self, now_us: int) -> list[tuple[int, Prepare]]:
        """Time passes within a `combine`. It does not count against the time limit, and the commit gets as much again.

        Returns: by shard, what has to be sent at once so that its leader keeps the locks.
        """
        transaction = self._combining
        if transaction is None or now_us <= self.now_us:
            return []
        transaction.give_up_us += 2 * (now_us - self.now_us)
        self.now_us = now_us
        if now_us < transaction.resend_us:
            return []
        transaction.resend_us = self._resend_us(transaction)
        return [(shard, self._prepare_for(transaction, shard)) for shard in transaction.votes]

    def suspect(self, silent: frozenset[int]) -> None:
        """Names all shards whose leader is unknown, or not heard. To be wrong about that costs a round trip."""
        if silent == self._suspected:
            return
        lost = silent - self._suspected
        self._suspected = silent
        self._silent = (self._silent & silent) | lost
        for transaction in list(self._by_id.values()) if lost else []:
            # A group that waits for locks may be behind those of the lost node.
            is_queued = transaction.is_tentative and (transaction.phase is not Phase.PREPARING or transaction.may_wait)
            if transaction.is_undecided() and (is_queued or not lost.isdisjoint(transaction.missing())):
                self._abort(transaction)
                self._attempt(transaction)

    def expect_recovery(self) -> None:
        """Shards may lose committed entries. Then their `Aborted` no longer proves that the others have no effects."""
        for transaction in self._by_id.values():
            transaction.may_be_partial = transaction.phase >= Phase.COMMITTING and not transaction.is_read_only

    def wait_for(self, shards: Collection[int]) -> None:
        """Something long is under way from the leaders of these, perhaps a vote: to begin anew would send it again."""
        self._heard_us.update(dict.fromkeys(shards, self.now_us))
        for transaction in self._by_id.values():
            if transaction.phase is not Phase.PAUSING and any(shard in shards for shard in transaction.missing()):
                transaction.phase_ends_us = max(transaction.phase_ends_us, self.now_us + self.prepare_timeout_us)

    def hears(self, shards: Iterable[int]) -> bool:
        """Whether the leaders of all these are likely to answer."""
        return not self._silent or self._silent.isdisjoint(shards)

    def is_prompt(self) -> bool:
        """Whether every shard whose response was late has answered since."""
        return not self._late

    def tick(self, now_us: int) -> None:
        """Time has passed: resends, retries, gives up."""
        self.now_us = now_us
        for transaction in list(self._by_id.values()):
            self._on_time(transaction)
        if self._aborts:
            self._repeat_aborts()

    def step(self, message: CoordinatorMessage) -> None:
        """A participant answers. Answers to past attempts are ignored."""
        shard = message.shard
        if shard in self._silent and (type(message) is not Refused or message.reason != Refusal.NOT_SERVING):
            self._silent -= {shard}
        self._heard_us[shard] = self.now_us
        self._late.discard(shard)
        transaction = self._by_id.get(message.id)
        if type(message) is Committed and (message.is_unlogged or is_long(len(message.results or b""))):
            self._messages.append((shard, Received(message.id)))
        if transaction is None:
            if type(message) is Proposed and message.is_read_only:  # a copy of a read has been queued
                self._messages.append((shard, Abort(message.id, 0)))
        elif type(message) is Proposed:
            self._on_proposed(transaction, message)
        elif type(message) is Prepared:
            self._on_prepared(transaction, message)
        elif type(message) is Refused:
            self._on_refused(transaction, message)
        elif type(message) is Committed:
            self._on_committed(transaction, message)
        elif transaction.phase is Phase.COMMITTING or transaction.phase is Phase.RUNNING:
            self._on_aborted(transaction)

    def settle(self) -> None:
        """The node's knowledge has grown."""
        if self.knowledge.version == self._settled:
            return
        self._settled = self.knowledge.version
        for transaction in list(self._by_id.values()):
            self._settle(transaction)

    def has_output(self) -> bool:
        """Whether `take_output` would have something."""
        return bool(self._messages or self._finished or self.wanted)

    def take_output(self) -> tuple[list[tuple[int, FromCoordinator]], list[Finished]]:
        """Messages by shard, for its leader; and answers. The driver has to empty `wanted` before."""
        messages, self._messages = self._messages, []
        finished, self._finished = self._finished, []
        if self.wanted:
            self.wanted = []
        return messages, finished

    # -- preparing

    def _attempt(self, transaction: Coordinated) -> None:
        """Starts an attempt under a new id. The last one has no effect, or its abort is on the way."""
        if transaction.id in self._by_id:
            if transaction.is_tentative:
                self._finish(transaction, Verdict.DECLINED)
                return
            del self._by_id[transaction.id]
        if transaction.id[1]:
            transaction.way = Way.QUEUE if self.agrees_on_order else Way.SHARD_ORDER
            transaction.replaces, transaction.known_ts = None, 0
        self.attempts += 1
        transaction.id = (self.incarnation, self.attempts)
        self._by_id[transaction.id] = transaction
        transaction.started_ts, transaction.phase, transaction.ts = self.now_us, Phase.PREPARING, 0
        parts, withheld = transaction.parts, transaction.withheld
        slow = frozenset(self._late.intersection(parts)).union(withheld)
        transaction.asked_first = self._silent.intersection(parts) or slow
        patience = QUEUED_PATIENCE if self._waits_in_shard_order(transaction) or withheld else 1
        transaction.phase_ends_us = self.now_us + self.prepare_timeout_us * patience + transaction.patience_us
        transaction.proposals, transaction.votes, transaction.results = {}, {}, {}
        transaction.committed, transaction.withheld = set(), {}
        transaction.epochs = [(shard, self._epoch_of(shard)) for shard in sorted(parts)]
        has_all_shards = len(parts) >= len(self.knowledge.shards)
        transaction.is_wide = transaction.is_independent and has_all_shards and self.are_shards_near
        self._send_prepares(transaction)

    def _epoch_of(self, shard: int) -> int:
        return max(self.knowledge.epoch_of(shard), self._epochs.get(shard, 0))

    def _send_prepares(self, transaction: Coordinated) -> None:
        transaction.resend_us = self._resend_us(transaction)
        missing = transaction.missing()
        first = [shard for shard in missing if shard in transaction.asked_first]
        for shard in first or next_to_prepare(missing, self._waits_in_shard_order(transaction)):
            self._send_prepare(transaction, shard)

    def _resend_us(self, transaction: Coordinated) -> int:
        """When to say again what is not answered by then. What is long takes long to be answered, and to be heard."""
        return self.now_us + self.resend_after_us + transaction.patience_us // 4

    @staticmethod
    def _waits_in_shard_order(transaction: Coordinated) -> bool:
        return transaction.may_wait and transaction.way is Way.SHARD_ORDER and not transaction.asked_first

    def _send_prepare(self, transaction: Coordinated, shard: int) -> None:
        self._messages.append((shard, self._prepare_for(transaction, shard)))

    def _prepare_for(self, transaction: Coordinated, shard: int) -> Prepare:
        return Prepare(
            transaction.id,
            self.node,
            transaction.epochs,
            transaction.started_ts,
            transaction.parts[shard],
            transaction.is_read_only,
            self._waits_in_shard_order(transaction),
            transaction.patience_us,
            transaction.replaces,
            int(transaction.has_answered(shard)),
            False,
            transaction.set_version,
            int(transaction.way),
            transaction.known_ts,
            transaction.is_independent,
            transaction.is_wide,
            transaction.session,
            self.confirms_results,
        )

    def _note_answer(self, transaction: Coordinated, shard: int) -> None:
        """The first response of a shard to an attempt that is preparing."""
        if not transaction.may_wait and shard not in transaction.withheld:
            before_us = self._answer_us.get(shard, 0)
            self._answer_us[shard] = max(self.now_us - transaction.started_ts, before_us * 7 // 8)
        is_next = self._waits_in_shard_order(transaction) or shard in transaction.asked_first
        if is_next and len(transaction.missing()) > 0:
            self._send_prepares(transaction)

    def _on_proposed(self, transaction: Coordinated, proposal: Proposed) -> None:
        shard = proposal.shard
        if transaction.phase is not Phase.PREPARING or shard in transaction.proposals:
            return
        if proposal.ts:
            transaction.proposals[shard] = proposal
        else:
            transaction.withheld[shard] = proposal.blocked
        if transaction.way is not Way.QUEUE:
            self._queue_everywhere(transaction)
        elif proposal.ts:
            self._note_answer(transaction, shard)
        if len(transaction.proposals) == len(transaction.parts):
            self._order(transaction)

    def _queue_everywhere(self, transaction: Coordinated) -> None:
        """A shard could not take the short way, so what the others have answered does not count."""
        if transaction.way is Way.READ:
            rare_branch("order: a read finds a newer key")
            self._read_pause = self._next_read_pause
            self._next_read_pause = min(2 * self._read_pause, READ_PAUSE_MAX)
        else:
            self.conflicts += 1
            self.is_contended = True
        transaction.way, transaction.votes, transaction.known_ts = Way.QUEUE, {}, 0
        self._send_prepares(transaction)

    def _order(self, transaction: Coordinated) -> None:
        """All shards have proposed."""
        must_lock, is_contended = not transaction.is_independent, False
        for proposal in transaction.proposals.values():
            transaction.ts = max(transaction.ts, proposal.ts)
            must_lock, is_contended = must_lock or proposal.must_lock, is_contended or proposal.is_contended
        if must_lock or transaction.is_read_only:
            self.is_contended = is_contended
        if not must_lock:
            self._run(transaction)
            return
        transaction.phase = Phase.LOCKING
        transaction.phase_ends_us = self.now_us + self.prepare_timeout_us * QUEUED_PATIENCE + transaction.patience_us
        self._send_locks(transaction)

    def _send_locks(self, transaction: Coordinated) -> None:
        transaction.resend_us = self._resend_us(transaction)
        for shard, epoch in transaction.epochs:
            if shard not in transaction.votes:
                self._messages.append((shard, Lock(transaction.id, self.node, epoch, transaction.ts)))

    def _on_prepared(self, transaction: Coordinated, vote: Prepared) -> None:
        is_at_turn = transaction.phase is Phase.LOCKING and vote.proposal_ts == transaction.ts
        is_at_once = transaction.phase is Phase.PREPARING and transaction.way is not Way.QUEUE
        if not (is_at_turn or is_at_once) or vote.shard in transaction.votes:
            return
        transaction.votes[vote.shard] = vote
        transaction.results[vote.shard] = vote.results
        if is_at_once:
            self._note_answer(transaction, vote.shard)
        if len(transaction.votes) < len(transaction.parts):
            return
        if transaction.way is Way.READ:
            self._next_read_pause, transaction.ts = 1, transaction.known_ts
            self._finish(transaction, Verdict.DONE)
        else:
            self._commit(transaction)

    def _on_refused(self, transaction: Coordinated, refusal: Refused) -> None:
        if not transaction.is_undecided():
            return
        self._abort(transaction)
        self._epochs[refusal.shard] = max(self._epochs.get(refusal.shard, 0), refusal.epoch)
        if refusal.reason == Refusal.WATCH:
            self._finish(transaction, Verdict.WATCH_FAILED)
        elif refusal.reason == Refusal.MOVED:
            transaction.results = {refusal.shard: refusal.moved}
            self._finish(transaction, Verdict.MOVED)
        elif refusal.reason == Refusal.CONFLICT:
            self.conflicts += 1
            transaction.may_wait = True
            del self._by_id[transaction.id]  # nothing has failed: a tentative one goes on, too
            self._attempt(transaction)
        else:
            self._pause(transaction)

    def _abort(self, transaction: Coordinated) -> None:
        """Only of an attempt that was not committed anywhere, only reads, or is void."""
        for shard in transaction.parts:
            self._messages.append((shard, Abort(transaction.id, transaction.started_ts)))
        if transaction.patience_us > self.prepare_timeout_us:
            abort, until_us = Abort(transaction.id, transaction.started_ts), self.now_us + transaction.patience_us
            if not self._aborts:
                self._aborts_due_us = self.now_us + self.prepare_timeout_us
            self._aborts.append((abort, list(transaction.parts), until_us))

    def _repeat_aborts(self) -> None:
        """A participant that misses the abort of a patient attempt would keep its locks for all of that patience."""
        if self.now_us >= self._aborts_due_us:
            self._aborts_due_us = self.now_us + self.prepare_timeout_us
            self._aborts = [each for each in self._aborts[-ABORTS_MAX:] if each[2] > self.now_us]
            self._messages += [(shard, abort) for abort, shards, _ in self._aborts for shard in shards]

    def _pause(self, transaction: Coordinated) -> None:
        """Begins anew, a little later."""
        transaction.phase = Phase.PAUSING
        transaction.phase_ends_us = self.now_us + RETRY_AFTER_US

    # -- committing

    def _run(self, transaction: Coordinated) -> None:
        """Commits an independent transaction. Whatever it will see has a lower timestamp than its own."""
        ts, vector = transaction.ts, self._seen_vector(transaction)
        if transaction.is_tentative and not self.hears([shard for shard, _ in vector]):
            self._abort(transaction)
            self._finish(transaction, Verdict.DECLINED)
            return
        origins = [origin for proposal in transaction.proposals.values() for origin in proposal.origins]
        for origin in origins:
            if origin[0] not in transaction.parts and self._may_name(origin[0], origin[1]):
                vector[origin] = ts - 1
        for origin in transaction.epochs:
            vector[origin] = ts
        if not transaction.is_read_only:
            self._note_author(transaction)
        self._decide(transaction, Phase.RUNNING, vector)
        self._send_commits(transaction)

    def _seen_vector(self, transaction: Coordinated) -> Vector:
        return join([from_wire(each.vector) for each in transaction.proposals.values() if len(each.vector) > 0])

    def _may_name(self, shard: int, epoch: int) -> bool:
        """Whether a shard that does not take part is likely to get to a timestamp in this epoch."""
        is_current = epoch > 0 and epoch >= self.knowledge.epoch_of(shard) and shard in self.knowledge.shards
        return is_current and shard not in self._silent and shard not in self._late

    def _decide(self, transaction: Coordinated, phase: Phase, vector: Vector) -> None:
        transaction.phase, transaction.phase_ends_us = phase, transaction.give_up_us
        if transaction.is_read_only and phase is not Phase.RUNNING:
            # It has no effect; that no participant can say any more whether its locks were good, is no reason to wait.
            phase_ends_us = self.now_us + self.prepare_timeout_us + transaction.patience_us
            transaction.phase_ends_us = min(transaction.give_up_us, phase_ends_us)
        transaction.vector, transaction.dependencies, transaction.facts_seen = vector, to_wire(vector), -1
        transaction.awaited, transaction.effects = list(transaction.dependencies), []
        transaction.may_be_partial = False
        if phase is Phase.RUNNING:
            transaction.results, transaction.notices = {}, []

    def _commit(self, transaction: Coordinated) -> None:
        votes = transaction.votes
        if transaction.is_tentative and not all(self.hears([row[0] for row in vote.vector]) for vote in votes.values()):
            self._abort(transaction)
            self._finish(transaction, Verdict.DECLINED)
            return
        combined: Mapping[int, list[Effect]] | None = {}
        if transaction.combine is not None:
            if any(self._is_void(vote) for vote in votes.values()):
                self._abort(transaction)
                self._pause(transaction)
                return
            self.combined, transaction.notices = transaction.id, []
            self._combining = transaction
            combined = transaction.combine(transaction.results)
            self._combining = None
        if combined is None:
            self._abort(transaction)
            self._finish(transaction, Verdict.DECLINED)
            return
        transaction.ts = self._commit_ts(transaction)
        vector = join(from_wire(vote.vector) for vote in votes.values())
        if not transaction.is_read_only:
            self._note_author(transaction)
            join_into(vector, {(vote.shard, vote.epoch): transaction.ts for vote in votes.values()})
        self._decide(transaction, Phase.AWAITING if self._has_to_await(transaction) else Phase.COMMITTING, vector)
        if combined:  # else the shards commit what they have prepared
            transaction.effects = [(shard, combined.get(shard, [])) for shard in sorted(votes)]
            if not transaction.is_read_only:
                self._announce_long_commit(transaction)
        if transaction.phase is Phase.AWAITING:
            self.wanted += transaction.dependencies
            self._settle(transaction)
        else:
            self._send_commits(transaction)

    def _commit_ts(self, transaction: Coordinated) -> int:
        """The largest proposal of the votes. Those that were given at a turn all have the agreed timestamp."""
        return max([vote.proposal_ts for vote in transaction.votes.values()])

    def _has_to_await(self, transaction: Coordinated) -> bool:
        """Whether a reader keeps its locks until what it saw is final. It has no record, so later writers of its other
        keys would not wait for that (`PendingList.readers`)."""
        if not transaction.is_read_only or transaction.way is Way.SHARD_ORDER:
            return False
        return any(row[0] != vote.shard for vote in transaction.votes.values() for row in vote.vector)

    def _is_void(self, vote: Prepared) -> bool:
        """Whether a vote is known to come from a lost leadership, or to have seen what is lost."""
        vector = from_wire(vote.vector)
        vector[vote.shard, vote.epoch] = vote.proposal_ts
        return self.knowledge.is_broken(vector)

    def _announce_long_commit(self, transaction: Coordinated) -> None:
        """All shards get all effects. They have to wait for them, or would ask each other meanwhile."""
        size = max(sum(len(vote.results) for vote in transaction.votes.values()), len(wire_encode(transaction.effects)))
        transaction.sending_us = min(sending_us(size), PATIENCE_MAX_US)
        if transaction.sending_us > transaction.patience_us:
            transaction.patience_us = transaction.sending_us
            for shard in transaction.votes:
                self._send_prepare(transaction, shard)

    def _note_author(self, transaction: Coordinated) -> None:
        session = transaction.author
        if not session:
            return
        if len(self.authors) >= AUTHORS_MAX:
            self.authors.popitem(last=False)
        self.authors[transaction.id] = (session, transaction.ts)

    def forget_authors(self, ts: int) -> None:
        """Nobody asks any more about the transactions up to a timestamp."""
        while self.authors and next(iter(self.authors.values()))[1] <= ts:
            self.authors.popitem(last=False)

    def _send_commits(self, transaction: Coordinated) -> None:
        transaction.resend_us = self._resend_us(transaction) + transaction.sending_us
        id, ts, vector = transaction.id, transaction.ts, transaction.dependencies
        for shard, epoch in transaction.epochs:
            if shard not in transaction.committed:
                effects, notices, shown_us = transaction.effects, transaction.notices, transaction.shown_us
                commit = Commit(id, self.node, epoch, ts, vector, effects, notices, transaction.session, shown_us)
                self._messages.append((shard, commit))

    def _on_committed(self, transaction: Coordinated, message: Committed) -> None:
        if transaction.phase is Phase.RUNNING:
            results = message.results
            if results is not None:
                transaction.results[message.shard] = results
            elif message.shard not in transaction.results and transaction.is_read_only:
                self._on_aborted(transaction)  # they are lost, and it can read again
                return
        elif transaction.phase is not Phase.COMMITTING:
            return
        transaction.committed.add(message.shard)
        self._settle(transaction)

    def _on_aborted(self, transaction: Coordinated) -> None:
        if transaction.may_be_partial and not self.knowledge.is_broken(transaction.vector):
            self._finish(transaction, Verdict.UNKNOWN)
            return
        if transaction.phase is Phase.RUNNING:
            self._abort(transaction)
        elif transaction.combine is not None:
            # To combine may take seconds, a script for example. As long they have to wait the next time.
            took_us = self.now_us - transaction.started_ts
            transaction.patience_us = max(transaction.patience_us, min(2 * took_us, PATIENCE_MAX_US))
        # Not at once: why it was aborted, the lack of a lease for example, may last for the rest of the turn.
        self._pause(transaction)

    def _settle(self, transaction: Coordinated) -> None:
        phase, knowledge = transaction.phase, self.knowledge
        if phase < Phase.AWAITING:
            return
        if knowledge.facts_version != transaction.facts_seen:
            transaction.facts_seen = knowledge.facts_version
            if knowledge.is_broken(transaction.vector):
                if phase is not Phase.COMMITTING:
                    self._abort(transaction)
                self._attempt(transaction)
                return
        needed = len(transaction.parts) if transaction.is_read_only or phase is Phase.RUNNING else 1
        if phase is Phase.AWAITING:
            if self._is_satisfied(transaction):
                self._decide(transaction, Phase.COMMITTING, transaction.vector)
                self._send_commits(transaction)
        elif len(transaction.committed) >= needed and self._is_satisfied(transaction):
            has_results = len(transaction.results) == len(transaction.parts)
            self._finish(transaction, Verdict.DONE if has_results else Verdict.UNKNOWN)

    def _is_satisfied(self, transaction: Coordinated) -> bool:
        """For one that is not broken. A vector may name a shard that was removed before it got to the timestamp."""
        is_passed = transaction.phase is Phase.RUNNING and transaction.ts <= self.knowledge.global_ts
        return is_passed or self.knowledge.strike_satisfied(transaction.awaited)

    def _finish(self, transaction: Coordinated, verdict: Verdict) -> Finished:
        del self._by_id[transaction.id]
        if transaction.session and verdict is not Verdict.UNKNOWN:  # that one may still run
            self._free_sessions.append(transaction.session)
        ts = transaction.ts if verdict is Verdict.DONE or verdict is Verdict.UNKNOWN else 0
        finished = Finished(transaction.ticket, verdict, transaction.results, ts)
        self._finished.append(finished)
        return finished

    # -- time

    def _on_time(self, transaction: Coordinated) -> None:
        now_us = self.now_us
        if now_us >= transaction.give_up_us:
            self._give_up(transaction)
        elif now_us >= transaction.phase_ends_us:
            if transaction.phase is not Phase.PAUSING:
                self._abort(transaction)
                if self.hears(transaction.parts):
                    self._wait_longer(transaction)
            self._attempt(transaction)
        elif self._is_held_up(transaction):
            self._abort(transaction)
            if transaction.is_mixed or (transaction.is_tentative and transaction.withheld):
                finished = self._finish(transaction, Verdict.DECLINED)
                finished.is_late = True
                finished.blocked = [name for names in transaction.withheld.values() for name in names]
            else:
                del self._by_id[transaction.id]  # nothing has failed: a tentative one goes on, too
                self._attempt(transaction)
        elif now_us >= transaction.resend_us:
            self._resend(transaction)

    def _resend(self, transaction: Coordinated) -> None:
        """Repeats what has no response. The shards that have answered hear that this node is alive."""
        phase = transaction.phase
        if phase is Phase.PREPARING:
            self._send_prepares(transaction)
        elif phase is Phase.LOCKING:
            self._send_locks(transaction)
        elif phase is Phase.AWAITING:
            transaction.resend_us = self._resend_us(transaction)
            self.wanted += transaction.awaited
        elif phase is not Phase.PAUSING:
            self._send_commits(transaction)
        for shard in transaction.parts if transaction.is_undecided() and transaction.way is not Way.READ else ():
            if transaction.has_answered(shard):
                self._send_prepare(transaction, shard)

    def _is_held_up(self, transaction: Coordinated) -> bool:
        """Whether some shards should have answered long ago, while others hold something for this attempt."""
        has_answers = len(transaction.votes) > 0 or len(transaction.proposals) > 0
        is_harmless = transaction.way is Way.READ and not transaction.is_mixed
        if transaction.phase is not Phase.PREPARING or not has_answers or is_harmless:
            return False
        if transaction.may_wait or transaction.asked_first:
            return False
        waited_us = self.now_us - transaction.started_ts
        for shard in transaction.proposals:
            transaction.withheld.pop(shard, None)
        if transaction.withheld:
            return waited_us >= max(self.resend_after_us, LATE_FACTOR * max(self._answer_us.values(), default=0))
        late = [
            shard
            for shard in transaction.missing()
            if shard in self._answer_us and not transaction.patience_us
            and min(waited_us, self.now_us - self._heard_us[shard])
            >= max(self.resend_after_us, LATE_FACTOR * self._answer_us[shard])
        ]  # fmt: skip
        self._late.update(late)
        return len(late) > 0

    def _wait_longer(self, transaction: Coordinated) -> None:
        """All leaders are there, but slow, as on machines with too much to do: the next attempt has more time, or it
        would end as this one, again and again."""
        longer_us = min(2 * transaction.patience_us + self.prepare_timeout_us, SLOW_PATIENCE_MAX_US)
        transaction.patience_us = max(transaction.patience_us, longer_us)

    def _give_up(self, transaction: Coordinated) -> None:
        if transaction.phase >= Phase.COMMITTING and not transaction.is_read_only:
            self._finish(transaction, Verdict.UNKNOWN)
            return
        self._abort(transaction)
        self._finish(transaction, Verdict.NOT_DONE)
