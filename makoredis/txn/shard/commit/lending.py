"""A shard lends keys to another shard's leader, which runs a transaction on them (`home`; docs/internals/protocol.md).

A lender votes without a place, because the timestamp is unknown until the home has run. So it waits for the places on
its keys to end, and holds nothing meanwhile: those may wait for proposals that another loan keeps back. Later places
can pass it, but only a few (`Passes`). Then it is refused, and its requests take places themselves.
"""

from functools import partial

from makoredis.base.marks import rare_branch
from makoredis.txn.messages import Refusal
from makoredis.txn.shard.commit.voting import Voting
from makoredis.txn.shard.order import Passes
from makoredis.txn.shard.state import ShardState
from makoredis.txn.shard.undecided import Undecided


class Lending:
    """The loans of one shard's keys."""

    def __init__(self, state: ShardState, voting: Voting) -> None:
        self.state = state
        self.voting = voting

    def lend(self, transaction: Undecided) -> None:
        """Votes, waits for the keys, or refuses."""
        state, prepare = self.state, transaction.prepare
        is_queued_for = self.meets_places(transaction)
        if not is_queued_for and state.locks.try_lock(prepare.id, transaction.locks):
            self._vote(transaction)
        elif not prepare.may_wait:
            state.give_up(transaction, Refusal.CONFLICT)
        elif is_queued_for:
            self._postpone(transaction)
        else:
            rare_branch("loan: a lender waits for a lock")
            state.wait_for_locks(prepare.id, transaction.locks, partial(self._on_locks, transaction))

    def meets_places(self, transaction: Undecided) -> bool:
        return self.state.order.conflicts(transaction.locks)

    def _on_locks(self, transaction: Undecided) -> bool:
        """Returns whether it gives them up, because a waiter before it has got a place."""
        if self.meets_places(transaction):
            self._postpone(transaction)
            return True
        self._vote(transaction)
        return False

    def _postpone(self, transaction: Undecided) -> None:
        rare_branch("loan: a lender waits for places")
        passes = transaction.passes = transaction.passes or Passes(self.state.order)
        self.state.postponed[transaction] = partial(self._check, transaction, passes)

    def _check(self, transaction: Undecided, passes: Passes) -> None:
        state = self.state
        if not self.meets_places(transaction):
            del state.postponed[transaction]
            self.lend(transaction)
        elif passes.are_too_many(transaction.names()):
            rare_branch("loan: later places keep passing a lender")
            state.give_up(transaction, Refusal.CONFLICT)

    def _vote(self, transaction: Undecided) -> None:
        if not self.voting.refuses(transaction, has_watches=False):
            self.voting.run_and_vote(transaction, 0)
