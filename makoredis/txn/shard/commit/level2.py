"""How a shard gives locks below feature level 3 (`makoredis.txn.coordinator.level2`).

A participant does this whenever a coordinator asks for it, because the nodes of a cluster learn a new level at
different times.
"""

from functools import partial

from makoredis.txn.messages import Refusal
from makoredis.txn.shard.commit.undecided import Undecided
from makoredis.txn.shard.commit.voting import Voting


def prepare(voting: Voting, transaction: Undecided) -> None:
    """Votes, waits for locks, or refuses."""
    state, message = voting.state, transaction.prepare
    if voting.try_lock(transaction):
        _vote(voting, transaction)
    elif message.may_wait:
        state.wait_for_locks(message.id, transaction.locks, partial(_vote, voting, transaction))
    else:
        state.refuse(message, Refusal.CONFLICT, blocked=state.locks.blocked(transaction.locks))
        state.end(transaction)


def _vote(voting: Voting, transaction: Undecided) -> bool:
    """A transaction has its locks. It never waits for a place: its coordinator is about to learn of level 3."""
    if not voting.may_pass(transaction):
        voting.state.give_up(transaction, Refusal.NOT_SERVING)
    elif not voting.refuses(transaction, has_watches=True):
        voting.run_and_vote(transaction, 0)
    return False
