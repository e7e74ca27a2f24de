"""Turns a replica into its shard's leader after an election (docs/internals/protocol.md, "A failover").

Other shards may depend on work that the previous leadership, or *epoch*, has lost. So the new leader has to establish
where that epoch ended, in a way that no later leader can contradict:

1. It waits until Raft's empty entry for its term is committed. Its replica has then taken in the whole log.
2. It takes over the committed transactions that it had not applied as a follower. The epoch ends in the log decide
   which of them are void. It applies the rest as pending, because another shard's failover may still void them.
3. It proposes a second entry, which opens its epoch. That ends the earlier epochs at the last watermark in the log.
4. Once that entry is committed, every later leader has it too. Only then does it announce the end, and serve.
"""

from random import Random

from makoredis.txn.entries import ClosedEpochs
from makoredis.txn.replica.replica import LoggedTransaction, Replica
from makoredis.txn.replica.stragglers import learn_omitted, vector_of_record
from makoredis.txn.shard.participant import Participant
from makoredis.txn.shard.pending import PendingTransaction
from makoredis.txn.shard.slot_migration import Program
from makoredis.txn.watermark.tracker import Knowledge


def recover(
    replica: Replica,
    epoch: int,
    knowledge: Knowledge,
    program: Program,
    rng: Random,
    wall_us: int,
    machine: type[Participant] = Participant,
) -> Participant:
    """Turns a replica that has won an election into the leader of a new epoch. The returned leader serves once its
    first entry, which records where the earlier epochs ended, is committed.

    Args:
        replica: the shard's replica, which has taken in the whole log. It belongs to the leader until that steps down.
        program: executes the commands of the shard's transactions.
        wall_us: the leader's wall clock. It is above every timestamp that earlier leaders can have announced, because
            an election takes longer than two clocks can differ.
        machine: the leader's class, which tests replace.
    """
    if not replica.is_whole:
        # All up to `rows_ts` was chosen when the rows were written, and the log of a new leader has all that is chosen.
        assert replica.closed_ts >= replica.rows_ts
        replica.pass_to(replica.rows_ts, knowledge)
    participant = machine(replica, epoch, knowledge, program, rng)
    knowledge.learn(replica.facts)
    learn_omitted([item.record for item in replica.undecided], knowledge)
    for item in replica.undecided:
        _replay(participant, item)
    replica.undecided.clear()
    replica.has_stragglers = False
    participant.clock.observe(max(replica.clock_ts, wall_us))
    participant.now_us = wall_us
    first = max((fact.last + 1 for fact in replica.facts if fact.shard == replica.shard), default=0)
    if first >= epoch:
        raise ValueError(f"epoch {epoch} of shard {replica.shard} has nothing to close")
    participant.proposals.open_with(ClosedEpochs(replica.shard, first, epoch - 1, replica.closed_ts), replica.facts)
    return participant


def _replay(participant: Participant, logged: LoggedTransaction) -> None:
    record = logged.record
    participant.clock.observe(record.ts)
    item = PendingTransaction(record, vector_of_record(record), logged.index)
    cross = record.cross
    if cross is not None and cross.id is not None:  # somebody may ask about it
        participant.outcomes[cross.id] = item
    if not participant.knowledge.is_broken(item.vector):
        participant.pending.execute(item)
        participant.note_written(item)
