"""A session's node drives a transaction over several shards: speculative two-phase commit (Mako §4; docs/protocol.md).

Prepare at all participants at once, nobody waiting; on a conflict release everything and go in shard order, waiting:
there is then no cycle of waiters, and whoever is first in the queues gets through. All prepared: the timestamp is the
largest proposal, or what was promised while it waited (`_postpone`); the vector joins what the participants saw and,
unless it only reads, every participant's epoch at that timestamp. Nothing has been replicated up to here. The answer
waits until

* writing: one participant has committed, and the vector is satisfied. Satisfied means that every participant's
  `closed_ts` has passed the timestamp, so each has decided, and they decide alike;
* reading only: every participant confirms that it held the locks until the release, and what was read is final.

Who is prepared holds back its shard's watermark, and with it everybody who depends on another shard's. So an attempt
does not wait for a leader that is not heard (`suspect`) while others are prepared: it asks that one first, alone, and
the others once it has voted. Long before a hung node is suspected its votes are *late*, and then the same is done.

A broken vector or an `Aborted` means that the attempt has no effect and never will: the whole transaction starts again
as a new attempt. Without either, after the time limit, the outcome is unknown and said to be so.
"""

from collections import OrderedDict
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from enum import IntEnum
from typing import Final

from makoredis.base.record import wire_encode
from makoredis.data.effects import Effect
from makoredis.txn.commit.messages import (
    Abort,
    Commit,
    Committed,
    CoordinatorMessage,
    KeyLock,
    Part,
    Prepare,
    Prepared,
    Refusal,
    Refused,
    TransactionId,
)
from makoredis.txn.commit.timing import sending_us
from makoredis.txn.watermark.tracker import Knowledge
from makoredis.txn.watermark.vectors import Vector, from_wire, join, join_into, to_wire

Combine = Callable[[Mapping[int, bytes]], dict[int, list[Effect]] | None]
"""Works out every shard's effects from the results of all; None: the transaction is not to be; empty: the shards
commit what they have prepared. It is never given results that this node knows to be void."""

RESEND_AFTER_US = 50_000
"""An unanswered message goes out again after this."""
PREPARE_TIMEOUT_US = 250_000
"""An attempt that is not prepared everywhere by then is given up and started again."""
LATE_FACTOR = 4
"""A vote is late after so many times as long as those of its shard have taken lately, and `RESEND_AFTER_US`."""
ORDERED_PATIENCE: Final = 8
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


class Verdict(IntEnum):
    """How a transaction ended."""

    DONE = 0
    WATCH_FAILED = 1
    """Nothing was done, because a watched key was written."""
    NOT_DONE = 2
    """It could not be prepared in time; it has no effect."""
    UNKNOWN = 3
    """It may have happened, or may still."""
    MOVED = 4
    """Nothing was done, because some keys are in other shards than was thought; the results say in which."""
    DECLINED = 5
    """Nothing was done: whoever combines the results has seen that nothing may be, or it was a tentative one."""


class Finished:
    """The answer to a `begin`."""

    def __init__(
        self,
        ticket: Hashable,
        verdict: Verdict,
        results: dict[int, bytes],
        ts: int = 0,
        blocked: Sequence[KeyLock] = (),
        is_late: bool = False,
    ) -> None:
        self.ticket = ticket
        self.verdict = verdict
        self.results = results
        self.ts = ts
        """Of the transaction; what a later read of a snapshot must have seen."""
        self.blocked = blocked
        """Of a tentative one: the locks in its way, if that is why it was declined. Other shards may have more."""
        self.is_late = is_late
        """Whether it was declined because a vote was late."""


class _Phase(IntEnum):
    PAUSING = 0
    PREPARING = 1
    COMMITTING = 2


class _Transaction:
    def __init__(
        self,
        ticket: Hashable,
        parts: Mapping[int, Part],
        is_read_only: bool,
        combine: Combine | None,
        give_up_us: int,
        patience_us: int,
        is_tentative: bool,
    ) -> None:
        self.ticket = ticket
        self.parts = parts
        self.is_read_only = is_read_only
        self.combine = combine
        self.give_up_us = give_up_us
        self.patience_us = patience_us
        self.is_tentative = is_tentative
        self.id: TransactionId = (0, 0)
        self.started_ts = 0
        self.is_ordered = False
        self.replaces: TransactionId | None = None
        self.may_lack = False
        self.author = 0
        self.is_mixed = False
        self.set_version = 0
        self.asked_first: frozenset[int] = frozenset()
        """Shards that were silent or late when this attempt began: nobody else is asked before they have voted."""
        self.phase = _Phase.PAUSING
        self.phase_ends_us = 0
        self.resend_us = 0
        self.epochs: dict[int, int] = {}
        self.votes: dict[int, Prepared] = {}
        self.committed: set[int] = set()
        self.ts = 0
        """While it is preparing, the lowest that it will be: participants may have been told so."""
        self.vector: Vector = {}
        self.effects: list[tuple[int, list[Effect]]] = []
        self.notices: list[tuple[int, bytes, bytes, int]] = []
        self.sending_us = 0
        """How long a commit with them may be on its way."""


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
        self.begun = 0
        """Transactions."""
        self.attempts = 0
        """All of them took so many."""
        self.conflicts = 0
        """Attempts that met a lock of somebody else."""
        self.authors: OrderedDict[TransactionId, tuple[int, int]] = OrderedDict()
        """Session and timestamp of the last transactions that wrote. Not the tickets: they may hold whole batches."""
        self.combined: TransactionId = (0, 0)
        """The attempt whose `combine` was called last."""
        self._combining: _Transaction | None = None
        """The one whose `combine` is running."""
        self._by_id: dict[TransactionId, _Transaction] = {}
        self._epochs: dict[int, int] = {}
        """The latest epoch by shard that a refusal has named."""
        self._silent: frozenset[int] = frozenset()
        """Shards that the driver does not hear, and that have not answered since it said so."""
        self._suspected: frozenset[int] = frozenset()
        """Those it has named last."""
        self._late: set[int] = set()
        """Shards that have said nothing since a vote of theirs was late."""
        self._heard_us: dict[int, int] = {}
        """By shard, when it has answered last."""
        self._vote_us: dict[int, int] = {}
        """By shard, about the longest that its last votes took, of those that waited for no lock."""
        self._proposed_ts = 0
        """The highest proposal in any vote."""
        self._settled = -1
        """The version of what was known when `settle` was called last."""
        self._aborts: list[tuple[Abort, list[int], int]] = []
        """Of patient attempts: each with its participants, and until when they might wait for it."""
        self._aborts_due_us = 0
        self._messages: list[tuple[int, Prepare | Commit | Abort]] = []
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
        is_tentative: bool = False,
        is_ordered: bool = False,
        replaces: TransactionId | None = None,
        may_lack: bool = False,
        result_bytes: int = 0,
        combine_us: int = 0,
        since_us: int = 0,
        author: int = 0,
        is_mixed: bool = False,
    ) -> None:
        """Starts a transaction. `Finished` with this ticket follows, in bounded time.

        Args:
            result_bytes: how long the results will be, if that is known and much.
            combine_us: how long it will take to combine them, if that is known.
            since_us: when its time limit began, if it has waited elsewhere; 0: now.
            author: the session of the one client that it stands for, if there is one (`authors`).
            is_mixed: whether a tentative one is declined as soon as a vote is late: some clients can do without.
            is_tentative: whether it is declined if the first attempt fails, for whatever reason, or would wait for a
                shard that is not heard: it is that of several clients, of whom only some may have to.
            is_ordered: whether the first attempt waits for locks already, because a conflict is likely.
            replaces: the attempt whose `combine` is running (`combined`), and will decline it; see `Prepare`.
            may_lack: whether `combine` does without the keys that others have locked (`lacking`).
        """
        key_count = sum(len(part.locks) for part in parts.values())
        size = sum(len(part.operation) for part in parts.values()) + result_bytes
        patience_us = PATIENCE_PER_KEY_US * max(0, key_count - FEW_KEYS) + sending_us(size) + 2 * combine_us
        patience_us = min(patience_us, PATIENCE_MAX_US)
        give_up_us = (since_us or self.now_us) + self.give_up_after_us + patience_us
        transaction = _Transaction(ticket, parts, is_read_only, combine, give_up_us, patience_us, is_tentative)
        assert replaces is None or not is_ordered, "who keeps locks must not wait for more"
        transaction.is_ordered, transaction.replaces, transaction.may_lack = is_ordered, replaces, may_lack
        transaction.author, transaction.is_mixed = author, is_mixed
        transaction.set_version = self.knowledge.set_version
        self.begun += 1
        self._attempt(transaction)

    def lacking(self, id: TransactionId) -> list[KeyLock]:
        """The locks that an attempt was prepared without, which has all its votes."""
        return [lock for vote in self._by_id[id].votes.values() for lock in vote.lacking]

    def notify(self, notices: list[tuple[int, bytes, bytes, int]]) -> None:
        """For a `combine` that is running: the notices of the effects that it returns, to be logged with them."""
        self._by_id[self.combined].notices = notices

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
        transaction.resend_us, transaction.ts = self._resend_us(transaction), self._proposed_ts
        return [(shard, self._prepare_for(transaction, shard)) for shard in transaction.votes]

    def suspect(self, silent: frozenset[int]) -> None:
        """Names all shards whose leader is unknown, or not heard. To be wrong about that costs a round trip."""
        if silent == self._suspected:
            return
        lost = silent - self._suspected
        self._suspected = silent
        self._silent = (self._silent & silent) | lost
        for transaction in list(self._by_id.values()) if lost else []:
            missing = transaction.parts.keys() - transaction.votes.keys()
            is_queued = transaction.is_tentative and transaction.is_ordered  # perhaps behind the lost node's locks
            if transaction.phase is _Phase.PREPARING and (is_queued or not lost.isdisjoint(missing)):
                self._abort(transaction)
                self._attempt(transaction)

    def wait_for(self, shards: Collection[int]) -> None:
        """Something long is under way from the leaders of these, perhaps a vote: to begin anew would send it again."""
        self._heard_us.update(dict.fromkeys(shards, self.now_us))
        for transaction in self._by_id.values():
            missing = transaction.parts.keys() - transaction.votes.keys()
            if transaction.phase is _Phase.PREPARING and not missing.isdisjoint(shards):
                transaction.phase_ends_us = max(transaction.phase_ends_us, self.now_us + self.prepare_timeout_us)

    def hears(self, shards: Iterable[int]) -> bool:
        """Whether the leaders of all these are likely to answer."""
        return not self._silent or self._silent.isdisjoint(shards)

    def is_prompt(self) -> bool:
        """Whether every shard whose vote was late has answered since."""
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
        if message.shard in self._silent and (type(message) is not Refused or message.reason != Refusal.NOT_SERVING):
            self._silent -= {message.shard}
        self._heard_us[message.shard] = self.now_us
        self._late.discard(message.shard)
        transaction = self._by_id.get(message.id)
        if transaction is None:
            return
        if type(message) is Prepared:
            self._on_prepared(transaction, message)
        elif type(message) is Refused:
            self._on_refused(transaction, message)
        elif type(message) is Committed:
            transaction.committed.add(message.shard)
            self._settle(transaction)
        elif transaction.phase is _Phase.COMMITTING:
            if transaction.combine is not None:
                # To combine may take seconds, a script for example. As long they have to wait the next time.
                took_us = self.now_us - transaction.started_ts
                transaction.patience_us = max(transaction.patience_us, min(2 * took_us, PATIENCE_MAX_US))
            # Not at once: why it was aborted, the lack of a lease for example, may last for the rest of the turn.
            self._pause(transaction)

    def settle(self) -> None:
        """The node's knowledge has grown."""
        if self.knowledge.version == self._settled:
            return
        self._settled = self.knowledge.version
        for transaction in list(self._by_id.values()):
            self._settle(transaction)

    def has_output(self) -> bool:
        """Whether `take_output` would have something."""
        return bool(self._messages or self._finished)

    def take_output(self) -> tuple[list[tuple[int, Prepare | Commit | Abort]], list[Finished]]:
        """Messages by shard, for its leader; and answers."""
        messages, self._messages = self._messages, []
        finished, self._finished = self._finished, []
        return messages, finished

    # -- preparing

    def _attempt(self, transaction: _Transaction, blocked: Sequence[KeyLock] = ()) -> None:
        """Starts anew, under a new id. The last attempt has no effect, or its abort is on the way.

        Args:
            blocked: the locks in its way, as far as known.
        """
        if self._by_id.pop(transaction.id, None) is not None and transaction.is_tentative:
            self._finished.append(Finished(transaction.ticket, Verdict.DECLINED, {}, blocked=blocked))
            return
        self.attempts += 1
        transaction.id = (self.incarnation, self.attempts)
        self._by_id[transaction.id] = transaction
        transaction.started_ts = self.now_us
        transaction.phase = _Phase.PREPARING
        transaction.asked_first = self._silent.intersection(transaction.parts)
        if self._late and not transaction.is_ordered and not transaction.asked_first:
            transaction.asked_first = frozenset(self._late.intersection(transaction.parts))
        patience = ORDERED_PATIENCE if self._waits_in_queues(transaction) else 1
        transaction.phase_ends_us = self.now_us + self.prepare_timeout_us * patience + transaction.patience_us
        transaction.votes, transaction.committed, transaction.ts = {}, set(), 0
        transaction.epochs = {
            shard: max(self.knowledge.epoch_of(shard), self._epochs.get(shard, 0)) for shard in transaction.parts
        }
        self._send_prepares(transaction)

    def _send_prepares(self, transaction: _Transaction) -> None:
        transaction.resend_us = self._resend_us(transaction)
        missing = [shard for shard in sorted(transaction.parts) if shard not in transaction.votes]
        first = [shard for shard in missing if shard in transaction.asked_first]
        if first:
            missing = first
        elif self._waits_in_queues(transaction):
            missing = missing[:1]
        for shard in missing:
            self._send_prepare(transaction, shard)

    def _resend_us(self, transaction: _Transaction) -> int:
        """When to say again what is not answered by then. What is long takes long to be answered, and to be heard."""
        return self.now_us + self.resend_after_us + transaction.patience_us // 4

    @staticmethod
    def _waits_in_queues(transaction: _Transaction) -> bool:
        """Whether locks are taken in shard order; nobody else may wait for any."""
        return transaction.is_ordered and not transaction.asked_first

    def _send_prepare(self, transaction: _Transaction, shard: int) -> None:
        self._messages.append((shard, self._prepare_for(transaction, shard)))

    def _prepare_for(self, transaction: _Transaction, shard: int) -> Prepare:
        return Prepare(
            transaction.id,
            self.node,
            sorted(transaction.epochs.items()),
            transaction.started_ts,
            transaction.parts[shard],
            transaction.is_read_only,
            self._waits_in_queues(transaction),
            transaction.patience_us,
            transaction.replaces,
            transaction.ts if shard in transaction.votes else 0,
            transaction.may_lack,
            transaction.set_version,
        )

    def _postpone(self, transaction: _Transaction, shards: Iterable[int]) -> None:
        """Tells some that have voted that it will be no earlier than anything proposed so far, and that this node is
        alive. So their watermarks do not stand still for as long as it waits for others."""
        transaction.ts = self._proposed_ts
        for shard in shards:
            self._send_prepare(transaction, shard)

    def _on_prepared(self, transaction: _Transaction, vote: Prepared) -> None:
        if transaction.phase is not _Phase.PREPARING or vote.shard in transaction.votes:
            return
        earlier = list(transaction.votes)
        transaction.votes[vote.shard] = vote
        self._proposed_ts = max(self._proposed_ts, vote.proposal_ts)
        if not transaction.is_ordered:
            before_us = self._vote_us.get(vote.shard, 0)
            self._vote_us[vote.shard] = max(self.now_us - transaction.started_ts, before_us * 7 // 8)
        if len(transaction.votes) == len(transaction.parts):
            self._commit(transaction)
        elif self._waits_in_queues(transaction) or vote.shard in transaction.asked_first:
            self._send_prepares(transaction)
            self._postpone(transaction, earlier)

    def _on_refused(self, transaction: _Transaction, refusal: Refused) -> None:
        if transaction.phase is not _Phase.PREPARING:
            return
        self._abort(transaction)
        self._epochs[refusal.shard] = max(self._epochs.get(refusal.shard, 0), refusal.epoch)
        if refusal.reason == Refusal.WATCH:
            self._finish(transaction, Verdict.WATCH_FAILED)
        elif refusal.reason == Refusal.MOVED:
            del self._by_id[transaction.id]
            self._finished.append(Finished(transaction.ticket, Verdict.MOVED, {refusal.shard: refusal.moved}))
        elif refusal.reason == Refusal.CONFLICT:
            self.conflicts += 1
            transaction.is_ordered = True
            self._attempt(transaction, refusal.blocked)
        else:
            self._pause(transaction)

    def _abort(self, transaction: _Transaction) -> None:
        """Only of an attempt that was not committed anywhere, or only reads."""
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

    def _pause(self, transaction: _Transaction) -> None:
        """Begins anew, a little later."""
        transaction.phase = _Phase.PAUSING
        transaction.phase_ends_us = self.now_us + RETRY_AFTER_US

    # -- committing

    def _commit(self, transaction: _Transaction) -> None:
        votes = transaction.votes
        self.conflicts += any(vote.lacking for vote in votes.values())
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
            combined = transaction.combine({shard: vote.results for shard, vote in votes.items()})
            self._combining = None
        if combined is None:
            self._abort(transaction)
            self._finish(transaction, Verdict.DECLINED)
            return
        transaction.phase = _Phase.COMMITTING
        transaction.phase_ends_us = transaction.give_up_us
        if transaction.is_read_only:
            # It has no effect; that no participant can say any more whether its locks were good, is no reason to wait.
            phase_ends_us = self.now_us + self.prepare_timeout_us + transaction.patience_us
            transaction.phase_ends_us = min(transaction.give_up_us, phase_ends_us)
        transaction.ts = max(transaction.ts, *[vote.proposal_ts for vote in votes.values()])
        transaction.vector = join(from_wire(vote.vector) for vote in votes.values())
        if not transaction.is_read_only:
            self._note_author(transaction)
            join_into(transaction.vector, {(vote.shard, vote.epoch): transaction.ts for vote in votes.values()})
        transaction.effects = []
        if combined:  # else the shards commit what they have prepared
            transaction.effects = [(shard, combined.get(shard, [])) for shard in sorted(votes)]
            if not transaction.is_read_only:
                self._announce_long_commit(transaction)
        self._send_commits(transaction)

    def _is_void(self, vote: Prepared) -> bool:
        """Whether a vote is known to come from a lost leadership, or to have seen what is lost."""
        vector = from_wire(vote.vector)
        vector[vote.shard, vote.epoch] = vote.proposal_ts
        return self.knowledge.is_broken(vector)

    def _announce_long_commit(self, transaction: _Transaction) -> None:
        """All shards get all effects. They have to wait for them, or would ask each other meanwhile."""
        size = max(sum(len(vote.results) for vote in transaction.votes.values()), len(wire_encode(transaction.effects)))
        transaction.sending_us = min(sending_us(size), PATIENCE_MAX_US)
        if transaction.sending_us > transaction.patience_us:
            transaction.patience_us = transaction.sending_us
            for shard in transaction.votes:
                self._send_prepare(transaction, shard)

    def _note_author(self, transaction: _Transaction) -> None:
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

    def _send_commits(self, transaction: _Transaction) -> None:
        transaction.resend_us = self._resend_us(transaction) + transaction.sending_us
        vector, effects, notices = to_wire(transaction.vector), transaction.effects, transaction.notices
        for shard, vote in sorted(transaction.votes.items()):
            if shard not in transaction.committed:
                commit = Commit(transaction.id, self.node, vote.epoch, transaction.ts, vector, effects, notices)
                self._messages.append((shard, commit))

    def _settle(self, transaction: _Transaction) -> None:
        if transaction.phase is not _Phase.COMMITTING:
            return
        if self.knowledge.is_broken(transaction.vector):
            self._attempt(transaction)
            return
        needed = len(transaction.parts) if transaction.is_read_only else 1
        if len(transaction.committed) >= needed and self.knowledge.is_satisfied(transaction.vector):
            self._finish(transaction, Verdict.DONE)

    def _finish(self, transaction: _Transaction, verdict: Verdict) -> None:
        del self._by_id[transaction.id]
        results = {shard: vote.results for shard, vote in transaction.votes.items()}
        self._finished.append(Finished(transaction.ticket, verdict, results, transaction.ts))

    # -- time

    def _on_time(self, transaction: _Transaction) -> None:
        now_us = self.now_us
        if now_us >= transaction.give_up_us:
            self._give_up(transaction)
        elif now_us >= transaction.phase_ends_us:
            if transaction.phase is not _Phase.PAUSING:
                self._abort(transaction)
                if self.hears(transaction.parts):
                    self._wait_longer(transaction)
            self._attempt(transaction)
        elif late := self._late_shards(transaction):
            self._late.update(late)
            self._abort(transaction)
            del self._by_id[transaction.id]  # nothing has failed: a tentative one goes on, too
            if transaction.is_mixed:
                self._finished.append(Finished(transaction.ticket, Verdict.DECLINED, {}, is_late=True))
            else:
                self._attempt(transaction)
        elif now_us >= transaction.resend_us:
            if transaction.phase is _Phase.PREPARING:
                self._send_prepares(transaction)
                self._postpone(transaction, transaction.votes)
            elif transaction.phase is _Phase.COMMITTING:
                self._send_commits(transaction)

    def _late_shards(self, transaction: _Transaction) -> list[int]:
        """Those that should have voted long ago, and have said nothing at all, while others are prepared."""
        may_take_long = transaction.is_ordered or bool(transaction.asked_first) or transaction.patience_us > 0
        waited_us = self.now_us - transaction.started_ts
        if transaction.phase is not _Phase.PREPARING or not transaction.votes or may_take_long:
            return []
        return [
            shard
            for shard, vote_us in self._vote_us.items()
            if shard in transaction.parts
            and shard not in transaction.votes
            and min(waited_us, self.now_us - self._heard_us[shard]) >= max(self.resend_after_us, LATE_FACTOR * vote_us)
        ]

    def _wait_longer(self, transaction: _Transaction) -> None:
        """All leaders are there, but slow, as on machines with too much to do: the next attempt has more time, or it
        would end as this one, again and again."""
        longer_us = min(2 * transaction.patience_us + self.prepare_timeout_us, SLOW_PATIENCE_MAX_US)
        transaction.patience_us = max(transaction.patience_us, longer_us)

    def _give_up(self, transaction: _Transaction) -> None:
        if transaction.phase is _Phase.COMMITTING and not transaction.is_read_only:
            self._finish(transaction, Verdict.UNKNOWN)
            return
        self._abort(transaction)
        self._finish(transaction, Verdict.NOT_DONE)
