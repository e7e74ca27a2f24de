"""What becomes of a transaction whose coordinator is silent (docs/internals/protocol.md, "Participants agree").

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

from makoredis.base.marks import rare_branch
from makoredis.txn.messages import Answer, Fate, Query
from makoredis.txn.shard.commit.ordering import Ordering
from makoredis.txn.shard.commit.voting import Voting
from makoredis.txn.shard.state import ShardState
from makoredis.txn.shard.undecided import Stage, Undecided


class Inquiry:
    """Both sides of a query."""

    def __init__(self, state: ShardState, voting: Voting, ordering: Ordering) -> None:
        self.state = state
        self.voting = voting
        self.ordering = ordering

    def inquire(self, transaction: Undecided) -> None:
        """Its coordinator has been silent for too long."""
        state, prepare = self.state, transaction.prepare
        transaction.deadline_us = state.deadline_us()
        if not transaction.is_bound():
            if transaction.stage is not Stage.DECIDED or transaction.is_waiting:
                state.abort(prepare.id, prepare.started_ts)
            return
        if transaction.stage is Stage.DECIDED:
            transaction.inquiry_count += transaction.is_waiting
            return
        self._freeze(transaction)
        transaction.inquiry_count += 1
        if not transaction.unfrozen:  # it takes part alone: there is nobody to ask
            state.abort(prepare.id, prepare.started_ts)
            return
        for shard, epoch in prepare.epochs:
            if shard in transaction.unfrozen:
                state.output.to_shards.append((shard, Query(prepare.id, state.shard, epoch, prepare.started_ts)))

    def _freeze(self, transaction: Undecided) -> None:
        if transaction.stage is Stage.VOTED or transaction.stage is Stage.PROPOSED:
            transaction.stage = Stage.FROZEN_VOTE if transaction.stage is Stage.VOTED else Stage.FROZEN_PROPOSAL
            transaction.unfrozen = {shard for shard, _ in transaction.prepare.epochs if shard != self.state.shard}

    # -- queries

    def answer_from_outcome(self, query: Query) -> None:
        """The transaction is not undecided here."""
        state = self.state
        outcome = state.outcomes.get(query.id)
        if outcome is None:
            self._deny(query)
            return
        ts, cross, decision = outcome.record.ts, outcome.record.cross, state.decisions.get(query.id)
        assert cross is not None
        known, shown_us = decision or cross, 0 if decision is None else decision.shown_us
        vector, effects = cross.dependencies, known.effects
        self._send(query, Answer(query.id, state.shard, Fate.COMMITTED, ts, vector, effects, known.notices, shown_us))

    def answer_undecided(self, transaction: Undecided, query: Query) -> None:
        shard, place = self.state.shard, transaction.place
        if not transaction.is_bound():
            self._deny(query)
        elif transaction.stage is Stage.DECIDED:
            assert place is not None
            self._send(query, Answer(query.id, shard, Fate.COMMITTED, place.ts, transaction.dependencies, []))
        else:
            self._freeze(transaction)
            self._send(query, Answer(query.id, shard, Fate.FROZEN, 0, [], []))

    def _deny(self, query: Query) -> None:
        self.state.abort(query.id, query.started_ts)
        self._send(query, Answer(query.id, self.state.shard, Fate.ABORTED, 0, [], []))

    def _send(self, query: Query, answer: Answer) -> None:
        self.state.output.to_shards.append((query.shard, answer))

    # -- answers

    def take_answer(self, transaction: Undecided, answer: Answer) -> None:
        """For a frozen transaction."""
        state = self.state
        if answer.state == Fate.FROZEN:
            transaction.unfrozen.discard(answer.shard)
        if answer.state != Fate.COMMITTED:
            if answer.state == Fate.ABORTED or not transaction.unfrozen:
                state.abort(answer.id, transaction.prepare.started_ts)
        elif transaction.stage is Stage.FROZEN_PROPOSAL:
            rare_branch("order: another participant reports a decision to run")
            self.ordering.fix_to_run(transaction, answer)
        elif self._has_own_effects(answer):
            self.voting.commit(transaction, answer)
        else:  # it is decided, so the coordinator's patience no longer delays the next inquiry
            transaction.deadline_us = min(transaction.deadline_us, state.now_us + state.resolve_after_us)

    def _has_own_effects(self, answer: Answer) -> bool:
        """Whether an answer is enough to commit. A successor of the leader that committed lists only its own shard."""
        return not answer.effects or any(shard == self.state.shard for shard, _ in answer.effects)
