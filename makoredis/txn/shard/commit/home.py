"""The *home* of a loan runs it on its own keys and the lent ones, and commits in that step (Chiller, SIGMOD '20).

Its keys are never locked. They have to be free, as for any transaction that runs in place, and the driver checks that.
The home's record is the decision: a lender that asks before it exists gets a no, which is then honoured.
"""

from collections.abc import Iterable, Mapping

from makoredis.base.marks import rare_branch
from makoredis.data.effects import Effect
from makoredis.txn.dedup.records import JointAnswers
from makoredis.txn.entries import CrossShard, TransactionRecord
from makoredis.txn.messages import Commit, Prepared, TransactionId
from makoredis.txn.shard.locks import Name
from makoredis.txn.shard.pending import PendingTransaction, vector_of
from makoredis.txn.shard.state import ShardState
from makoredis.txn.watermark.vectors import Vector, from_wire, join_into, to_wire


class Run:
    """What the requests of a loan have done."""

    def __init__(
        self,
        names: list[Name],
        effects: dict[int, list[Effect]],
        notices: list[tuple[int, bytes, bytes, int]],
        answers: list[JointAnswers],
    ) -> None:
        self.names = names
        """All keys of the home that they have used, declared or not."""
        self.effects = effects
        """By shard. None of them is applied."""
        self.notices = notices
        self.answers = answers
        """For the deduplication table, by the node of their clients."""


class Home:
    """Decides the loans of one shard."""

    def __init__(self, state: ShardState) -> None:
        self.state = state

    def begin(self, id: TransactionId, started_ts: int, votes: Iterable[Prepared]) -> bool:
        """Returns whether a loan may run now. Then the shard's clock is past all votes."""
        if not self.state.may_commit(id, started_ts):
            rare_branch("loan: a lender has asked before the run")
            return False
        for vote in votes:
            self.state.clock.observe(vote.proposal_ts)
        return True

    def commit(
        self, id: TransactionId, node: int, votes: Mapping[int, Prepared], run: Run
    ) -> tuple[Commit, PendingTransaction]:
        """Appends a run's records. Returns the decision, and the record whose finality its replies wait for.

        Without votes it is a transaction of this shard alone, and the id does not count.
        """
        state = self.state
        ts = state.clock.tick(state.wall_us)
        vector = self._vector(votes, run.names, ts)
        dependencies, own = to_wire(vector), run.effects.get(state.shard, [])
        lent = [(shard, run.effects.get(shard, [])) for shard in sorted(votes)]
        decision = Commit(id, node, state.epoch, ts, dependencies, lent)
        cross = CrossShard(id if votes else None, dependencies, [(state.shard, [])], [], state.reads_of(run.names, own))
        record = TransactionRecord(ts, own, None, run.notices, [], cross, run.answers[0] if run.answers else None)
        item = state.append(PendingTransaction(record, vector))
        state.note_used(run.names, [])
        if votes:
            state.outcomes[id], state.decisions[id] = item, decision
        for answers in run.answers[1:]:  # with the same timestamp and vector, they are final or void together
            record = TransactionRecord(ts, [], None, [], [], CrossShard(None, dependencies, [], [], []), answers)
            state.append(PendingTransaction(record, vector))
        return decision, item

    def _vector(self, votes: Mapping[int, Prepared], names: list[Name], ts: int) -> Vector:
        state = self.state
        vector = vector_of(state.pending.seen_on(names, is_write=True), state.knowledge)
        for vote in votes.values():
            join_into(vector, from_wire(vote.vector))
        for vote in votes.values():
            vector[vote.shard, vote.epoch] = ts
        vector[state.shard, state.epoch] = ts
        return vector
