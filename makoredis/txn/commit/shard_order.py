"""How locks are taken below feature level 3, where nodes of version 0.2 may take part.

An attempt tries its locks at all shards at once. After a conflict the next one takes them shard by shard and waits for
them, so there is no deadlock. A participant does this whenever a coordinator asks for it, because the nodes of a
cluster learn a new level at different times.

This module, `Way.SHARD_ORDER` and `Refusal.CONFLICT` can go once a rolling upgrade from 0.2 is no longer supported.
"""

from typing import TYPE_CHECKING

from makoredis.txn.commit.messages import Refusal
from makoredis.txn.commit.undecided import Undecided

if TYPE_CHECKING:
    from makoredis.txn.commit.two_phase import TwoPhaseCommit


def next_to_prepare(missing: list[int], may_wait: bool) -> list[int]:
    """For the coordinator: which of the shards that have not voted, in ascending order, are asked now."""
    return missing[:1] if may_wait else missing


def prepare(two_phase: "TwoPhaseCommit", transaction: Undecided) -> None:
    """For a participant: votes, waits for locks, or refuses."""
    locks, message = two_phase.participant.locks, transaction.prepare
    if two_phase.try_lock(transaction):
        vote(two_phase, transaction)
    elif message.may_wait:
        locks.wait(message.id, transaction.locks)
    else:
        two_phase.refuse(message, Refusal.CONFLICT, blocked=locks.blocked(transaction.locks))
        two_phase.end(transaction)


def vote(two_phase: "TwoPhaseCommit", transaction: Undecided) -> None:
    """A transaction has its locks. It never waits for a place: its coordinator is about to learn of level 3."""
    if not two_phase.may_pass(transaction):
        two_phase.give_up(transaction, Refusal.NOT_SERVING)
    elif not two_phase.refuses(transaction, has_watches=True):
        two_phase.run_and_vote(transaction, 0)
