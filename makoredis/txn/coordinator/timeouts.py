"""How long a coordinator waits, and when it repeats a message. Times are microseconds."""

from typing import Final

from makoredis.txn.coordinator.attempt import Attempt, Plan
from makoredis.txn.messages import Abort, FromCoordinator
from makoredis.txn.timing import sending_us

RESEND_AFTER_US: Final = 50_000
"""An unanswered message goes out again after this."""
PREPARE_TIMEOUT_US: Final = 250_000
"""An attempt is given up and started again when a shard that it waits for has been silent for this long."""
QUEUED_PATIENCE: Final = 8
"""So many times as long if it waits in queues: what it waits for moves on, and its place would be lost."""
GIVE_UP_AFTER_US: Final = 2_000_000
"""A transaction that has no outcome by then is answered as failed, or as unknown if it may have committed."""
NEVER_US: Final = 1 << 61
"""The end of a phase that must not be retried. Only the transaction's deadline ends such a phase."""
PATIENCE_PER_KEY_US: Final = 100
"""So much longer everybody waits, coordinator and participants, for every key that a transaction locks beyond the few
that are usual: fetching and sending many values takes time, and a retry would take it again."""
FEW_KEYS: Final = 100
PATIENCE_MAX_US: Final = 10_000_000
"""But no longer: the locks of a coordinator that has died are held for as long, too."""
ABORTS_MAX: Final = 64
"""So many aborts are repeated, the last ones."""
LOAN_CONFLICTS_MAX: Final = 8
"""So often a loan of several lenders starts again because one of them could not wait."""
RETRY_AFTER_US: Final = 5_000
"""Pause before an attempt at a shard that is without leader, or in another epoch."""


class Timeouts:
    """The driver fits the three durations to the network and the configuration."""

    def __init__(self, give_up_after_us: int) -> None:
        self.give_up_after_us = give_up_after_us
        self.prepare_timeout_us = PREPARE_TIMEOUT_US
        self.resend_after_us = RESEND_AFTER_US
        self._aborts: list[tuple[Abort, list[int], int]] = []
        """Of patient attempts: each with its participants, and until when they might wait for it."""
        self._aborts_due_us = 0

    def set_limits(self, plan: Plan, since_us: int, result_bytes: int, combine_us: int) -> None:
        """Gives a new transaction the time that its size needs."""
        key_count, size = 0, result_bytes
        for part in plan.parts.values():
            key_count += len(part.locks) + len(part.names)
            size += len(part.operation)
        patience_us = PATIENCE_PER_KEY_US * max(0, key_count - FEW_KEYS) + sending_us(size) + 2 * combine_us
        plan.patience_us = min(patience_us, PATIENCE_MAX_US)
        plan.give_up_us = since_us + self.give_up_after_us + plan.patience_us

    def phase_us(self, plan: Plan, *, is_queued: bool) -> int:
        """How long a phase before the decision may last."""
        return self.prepare_timeout_us * (QUEUED_PATIENCE if is_queued else 1) + plan.patience_us

    def resend_us(self, plan: Plan) -> int:
        """How long a message may go unanswered. What is long takes long to be answered, and to be heard."""
        return self.resend_after_us + plan.patience_us // 4

    def note_given_up(self, attempt: Attempt, now_us: int) -> None:
        """A shard has given up an attempt, perhaps because this node was slow. The next one asks for twice its time."""
        plan = attempt.plan
        plan.patience_us = max(plan.patience_us, min(2 * (now_us - attempt.started_ts), PATIENCE_MAX_US))

    def note_silence(self, plan: Plan, silent_us: int) -> None:
        """A run has not renewed its locks for so long. If a shard has ended its epoch for that, a retry needs more."""
        plan.give_up_us += 2 * silent_us
        if silent_us > self.prepare_timeout_us:
            plan.patience_us = max(plan.patience_us, min(2 * silent_us, PATIENCE_MAX_US))

    def note_abort(self, attempt: Attempt, now_us: int) -> None:
        """A participant that misses the abort of a patient attempt would keep its locks for all of that patience."""
        plan = attempt.plan
        if plan.patience_us > self.prepare_timeout_us:
            if not self._aborts:
                self._aborts_due_us = now_us + self.prepare_timeout_us
            self._aborts.append((Abort(attempt.id, attempt.started_ts), list(plan.parts), now_us + plan.patience_us))

    def due_aborts(self, now_us: int) -> list[tuple[int, FromCoordinator]]:
        """By shard, those to repeat now."""
        if not self._aborts or now_us < self._aborts_due_us:
            return []
        self._aborts_due_us = now_us + self.prepare_timeout_us
        self._aborts = [each for each in self._aborts[-ABORTS_MAX:] if each[2] > now_us]
        return [(shard, abort) for abort, shards, _ in self._aborts for shard in shards]
