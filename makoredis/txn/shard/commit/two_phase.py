"""What a shard's leader does with each message about a transaction over several shards, in each stage: a total table.

Before the table, a `Lock` or `Commit` for another epoch counts as one for an absent transaction, and a `Query` for a
later epoch is dropped.
"""

from collections.abc import Callable
from typing import Any, Final

from makoredis.base.marks import rare_branch
from makoredis.txn.messages import (
    Abort,
    Aborted,
    Answer,
    Commit,
    Committed,
    Lock,
    Prepare,
    Query,
    Received,
    Refusal,
    Refused,
    Renew,
    ShardMessage,
    Way,
)
from makoredis.txn.shard.commit.home import Home
from makoredis.txn.shard.commit.inquiry import Inquiry
from makoredis.txn.shard.commit.lending import Lending
from makoredis.txn.shard.commit.ordering import Ordering
from makoredis.txn.shard.commit.results import ResultSender
from makoredis.txn.shard.commit.voting import Voting
from makoredis.txn.shard.state import ShardState
from makoredis.txn.shard.undecided import INQUIRIES_MAX, Stage, Undecided
from makoredis.txn.watermark.tracker import Knowledge


class TwoPhaseCommit:
    """The side of a participant that takes part in transactions which others coordinate."""

    def __init__(self, state: ShardState) -> None:
        self.state = state
        self.voting = Voting(state)
        self.results = ResultSender(state)
        self.ordering = Ordering(state, self.voting, self.results)
        self.lending = Lending(state, self.voting)
        self.home = Home(state)
        self.inquiry = Inquiry(state, self.voting, self.ordering)

    # -- what the participant calls

    def step(self, message: ShardMessage) -> None:
        """A message from a coordinator or another shard's leader."""
        epoch, transaction = self.state.epoch, self.state.prepared.get(message.id)
        if isinstance(message, Lock | Commit) and message.epoch != epoch:
            transaction = None
        if type(message) is not Query or message.epoch <= epoch:
            TABLE[Stage.ABSENT if transaction is None else transaction.stage][type(message)](self, transaction, message)

    def tick(self, now_us: int, pause_us: int) -> None:
        """Asks about what has been silent for too long, not counting a pause of this node since the last tick."""
        prepared = self.state.prepared
        for item in prepared.values() if pause_us else ():
            item.deadline_us = min(item.deadline_us + pause_us, self.state.deadline_us())
        for transaction in [item for item in prepared.values() if item.deadline_us <= now_us]:
            if transaction.prepare.id in prepared:
                self.inquiry.inquire(transaction)
        self.results.tick(now_us)
        self.state.long_responses.tick()
        self.state.check_postponed()

    def wait_for(self, node: int, *, renews: bool) -> None:
        """Notes a node's progress: it exchanges a long message with this one, or sends keepalives.

        A coordinator that works on an attempt cannot renew it. So a keepalive `renews` all of them, unless it is local.
        """
        state = self.state
        state.long_responses.wait_for(node)
        if not renews:
            return
        for item in state.prepared.values():
            if item.prepare.coordinator == node:
                item.deadline_us = state.deadline_us()
        for id in [id for id, kept in state.results.items() if kept.node == node]:
            self.results.renew(id)

    def closable_ts(self, last_ts: int) -> int:
        """Up to where no vote is undecided, of what has a timestamp up to `last_ts`."""
        for item in self.state.prepared.values():
            if item.has_voted() and not item.prepare.is_read_only:
                last_ts = min(last_ts, item.proposal_ts - 1)
        return self.results.closable_ts(last_ts)

    def void(self, knowledge: Knowledge) -> None:
        """Gives up what depends on something lost."""
        for transaction in [item for item in self.state.prepared.values() if knowledge.is_broken(item.vector)]:
            self.state.abort(transaction.prepare.id, transaction.prepare.started_ts)

    def is_in_doubt(self) -> bool:
        """Whether a transaction will be neither decided nor run here before another shard has a leader again."""
        return any(item.inquiry_count >= INQUIRIES_MAX for item in self.state.prepared.values())

    def forget(self, knowledge: Knowledge, *, has_facts: bool) -> None:
        """No participant is undecided about a final transaction, and any may abort a void one. The replica remembers
        the final ones for a while."""
        state = self.state
        for id, outcome in list(state.outcomes.items()) if state.outcomes else ():
            if outcome.is_final or (has_facts and knowledge.is_broken(outcome.vector)):
                del state.outcomes[id]
                state.decisions.pop(id, None)
                if outcome.is_final:
                    state.replica.committed[id] = outcome.record.ts

    # -- handlers for an absent transaction

    def _arrive(self, absent: None, message: Prepare) -> None:
        state, id = self.state, message.id
        if (state.shard, state.epoch) not in message.epochs:
            state.refuse(message, Refusal.EPOCH)
        elif not state.may_commit(id, message.started_ts):
            state.refuse(message, Refusal.OVER)
        elif state.has_committed(id):
            return  # a late copy: what is committed must not be prepared, and committed, once more
        elif message.way == Way.READ and state.long_responses.has(id):
            return
        elif state.floor.refuses(message.authority):
            rare_branch("authority: a prepare is outdated")
            state.refuse(message, Refusal.OUTDATED)
        elif message.way != Way.READ or not self.voting.read(message):
            transaction = state.prepared[id] = Undecided(message, state.deadline_us())
            if message.way == Way.LEND:
                self.lending.lend(transaction)
            elif message.way != Way.TRY or not self.voting.try_to_vote(transaction):
                self.ordering.queue(transaction)

    def _deny_lock(self, absent: None, message: Lock) -> None:
        state = self.state
        if not state.has_committed(message.id):
            state.send(message.coordinator, Refused(message.id, state.shard, state.epoch, Refusal.OVER))

    def _tell_outcome(self, absent: None, message: Commit) -> None:
        state, id = self.state, message.id
        if self.results.repeat(id):
            return
        if state.has_committed(id):
            self.results.send_logged(message)
        elif message.epoch == state.epoch and id not in state.refused and id[0] not in state.refused.floors:
            # This leader has voted for it, and what it gave up it remembers.
            self.results.send_logged(message)
        elif id in state.refused.ended or (message.epoch <= state.epoch and message.ts > state.replica.committed_floor):
            # Whatever is committed that late is known; what is not known is committed nowhere, or void.
            state.send(message.coordinator, Aborted(id, state.shard))

    def _drop_results(self, absent: None, message: Received) -> None:
        self.state.results.pop(message.id, None)

    def _keep_results(self, absent: None, message: Renew) -> None:
        self.results.renew(message.id)

    def _recall(self, absent: None, message: Query) -> None:
        self.inquiry.answer_from_outcome(message)

    # -- handlers for the other stages

    def _ignore(self, transaction: Undecided | None, message: ShardMessage) -> None:
        """A duplicate, or the coordinator's word to a frozen transaction: the other participants know more."""

    def _renew(self, transaction: Undecided, message: Prepare) -> None:
        """The coordinator is alive. It may lack the response, or have given up a try."""
        transaction.deadline_us = self.state.deadline_us()
        if transaction.is_tried and message.way == Way.QUEUE:
            transaction.prepare = message
            self.ordering.retract(transaction)
        else:
            self._repeat(transaction, message)

    def _repeat(self, transaction: Undecided, message: Prepare) -> None:
        """Sends the response again, if the coordinator lacks it."""
        transaction.prepare = message
        if message.earliest_ts:
            return
        if transaction.has_voted():
            self._repeat_vote(transaction)
        elif transaction.is_ordered() and transaction.stage is not Stage.PLACED:
            self.ordering.propose(transaction)

    def _repeat_vote(self, transaction: Undecided) -> None:
        if not self.state.long_responses.has(transaction.prepare.id):
            self.voting.vote(transaction)

    def _hear(self, transaction: Undecided, message: Lock | Renew) -> None:
        transaction.deadline_us = self.state.deadline_us()

    def _fix(self, transaction: Undecided, message: Lock) -> None:
        self._hear(transaction, message)
        self.ordering.fix_to_lock(transaction, message.ts)

    def _vote_again(self, transaction: Undecided, message: Lock) -> None:
        self._hear(transaction, message)
        self._repeat_vote(transaction)

    def _decide(self, transaction: Undecided, message: Commit) -> None:
        self.ordering.fix_to_run(transaction, message)

    def _commit(self, transaction: Undecided, message: Commit) -> None:
        state = self.state
        if transaction.prepare.is_read_only:
            self.voting.release(message)
        elif self.voting.commit(transaction, message):
            state.send(message.coordinator, Committed(message.id, state.shard))
        else:
            state.send(message.coordinator, Aborted(message.id, state.shard))

    def _abort(self, transaction: Undecided | None, message: Abort) -> None:
        if message.id not in self.state.outcomes:
            self.state.abort(message.id, message.started_ts)

    def _answer(self, transaction: Undecided, message: Query) -> None:
        self.inquiry.answer_undecided(transaction, message)

    def _resolve(self, transaction: Undecided, message: Answer) -> None:
        self.inquiry.take_answer(transaction, message)


Handler = Callable[[TwoPhaseCommit, Any, Any], None]


def _row(*handlers: Handler) -> dict[type, Handler]:
    return dict(zip((Prepare, Lock, Commit, Received, Renew, Abort, Query, Answer), handlers, strict=True))


def _table() -> dict[Stage, dict[type, Handler]]:
    arrive, deny, outcome = TwoPhaseCommit._arrive, TwoPhaseCommit._deny_lock, TwoPhaseCommit._tell_outcome
    drop, recall, ignore = TwoPhaseCommit._drop_results, TwoPhaseCommit._recall, TwoPhaseCommit._ignore
    renew, repeat, hear, fix = TwoPhaseCommit._renew, TwoPhaseCommit._repeat, TwoPhaseCommit._hear, TwoPhaseCommit._fix
    vote, decide, commit = TwoPhaseCommit._vote_again, TwoPhaseCommit._decide, TwoPhaseCommit._commit
    abort, answer, resolve = TwoPhaseCommit._abort, TwoPhaseCommit._answer, TwoPhaseCommit._resolve
    keep = TwoPhaseCommit._keep_results
    return {
        #                           Prepare Lock    Commit   Received Renew   Abort   Query   Answer
        Stage.ABSENT:          _row(arrive, deny,   outcome, drop,    keep,   abort,  recall, ignore),
        Stage.WAITING:         _row(renew,  hear,   ignore,  ignore,  hear,   abort,  answer, ignore),
        Stage.PROPOSED:        _row(renew,  fix,    decide,  ignore,  hear,   abort,  answer, ignore),
        Stage.PLACED:          _row(renew,  hear,   ignore,  ignore,  hear,   abort,  answer, ignore),
        Stage.DECIDED:         _row(ignore, hear,   ignore,  ignore,  ignore, abort,  answer, ignore),
        Stage.VOTED:           _row(renew,  vote,   commit,  ignore,  hear,   abort,  answer, ignore),
        Stage.FROZEN_PROPOSAL: _row(repeat, ignore, ignore,  ignore,  ignore, ignore, answer, resolve),
        Stage.FROZEN_VOTE:     _row(repeat, ignore, ignore,  ignore,  ignore, ignore, answer, resolve),
    }  # fmt: skip


TABLE: Final = _table()
