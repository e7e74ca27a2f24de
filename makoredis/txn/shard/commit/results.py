"""The results of independent transactions, on their way to the coordinator.

A write's results are logged for a successor of this leader, unless they are long, or much longer than its commands.
Those are logged only if the coordinator is silent. Until then, or until the coordinator has them, the watermark stays
below the transaction, so a failover voids it and it runs again.
"""

from makoredis.base.marks import rare_branch
from makoredis.txn.dedup.records import JointAnswers
from makoredis.txn.messages import Commit, Committed, Prepare, TransactionId
from makoredis.txn.replica.dedup_table import COORDINATOR_SESSIONS
from makoredis.txn.shard.state import ShardState
from makoredis.txn.shard.undecided import Results
from makoredis.txn.timing import LOGGED_EXCESS_BYTES


class ResultSender:
    """Keeps `ShardState.results`."""

    def __init__(self, state: ShardState) -> None:
        self.state = state

    def of_run(self, prepare: Prepare, results: bytes, ts: int) -> Results:
        """Those of a transaction that has just run. `hand_over` has to follow."""
        is_excess = len(results) > len(prepare.part.operation) + LOGGED_EXCESS_BYTES
        is_unlogged = is_excess and prepare.session > 0
        message = Committed(prepare.id, self.state.shard, results, is_unlogged)
        return Results(prepare.coordinator, message, ts, len(results), prepare.session)

    def hand_over(self, kept: Results, *, may_wait: bool) -> None:
        """Sends results. Short ones may wait for the watermark that the coordinator needs too, to save a frame."""
        self._keep(kept)
        if kept.is_long or not may_wait:
            self._send(kept)

    def send_up_to(self, watermark: int) -> None:
        """Sends those that have waited for it."""
        results = self.state.results
        for kept in list(results.values()) if len(results) > 0 else ():
            if kept.ts <= watermark and not kept.is_long:
                self._send(kept)

    def repeat(self, id: TransactionId) -> bool:
        """A coordinator lacks them. Returns whether they are here."""
        kept = self.state.results.get(id)
        if kept is None:
            return False
        self._keep(kept)
        if not self.state.long_responses.has(id):
            self._send(kept)
        return True

    def renew(self, id: TransactionId) -> None:
        """Keeps the results of a coordinator that is not silent, if they are here."""
        kept = self.state.results.get(id)
        if kept is not None:
            self._keep(kept)

    def send_logged(self, commit: Commit) -> None:
        """Answers a repeated commit from the log."""
        state, (incarnation, number) = self.state, commit.id
        results = state.requests.find(incarnation, COORDINATOR_SESSIONS + commit.session, number)
        if results is not None and commit.epoch < state.epoch:
            rare_branch("order: a successor has the results of a transaction")
        message = Committed(commit.id, state.shard, results)
        self.hand_over(Results(commit.coordinator, message, commit.ts, len(results or b""), 0), may_wait=False)

    def tick(self, now_us: int) -> None:
        results = self.state.results
        for id, kept in list(results.items()) if len(results) > 0 else ():
            if kept.is_long and kept.deadline_us <= now_us:
                del results[id]
                if kept.unlogged_session and id in self.state.outcomes:
                    self._log(kept)

    def closable_ts(self, last_ts: int) -> int:
        for kept in self.state.results.values():
            if kept.unlogged_session:
                last_ts = min(last_ts, kept.ts - 1)
        return last_ts

    def _keep(self, kept: Results) -> None:
        state = self.state
        state.results[kept.message.id] = kept
        kept.deadline_us = state.now_us + state.resolve_after_us

    def _send(self, kept: Results) -> None:
        state = self.state
        state.send(kept.node, kept.message)
        state.long_responses.note(kept.message.id, kept.node, kept.size)
        if not kept.is_long:
            del state.results[kept.message.id]

    def _log(self, kept: Results) -> None:
        """In a record without effects, at the transaction's timestamp: the session's next one must come after it."""
        rare_branch("order: long results are logged for a silent coordinator")
        state, results = self.state, kept.message.results
        assert results is not None
        incarnation, number = kept.message.id
        session = COORDINATOR_SESSIONS + kept.unlogged_session
        if not state.requests.is_past(incarnation, session, number):
            answers = JointAnswers(incarnation, [session], [number], [results])
            state.execute(state.new_access(), [], None, answers, ts=kept.ts)
