"""How long a coordinator waits, and when it repeats a message. Times are microseconds.

No time depends on a transaction's size or on an earlier run. A node that shows progress is waited for.
"""

from collections.abc import Iterable
from typing import Final

from makoredis.txn.coordinator.attempt import Attempt, Phase, Plan
from makoredis.txn.timing import LARGE_BYTES, QUIET_TICKS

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
FEW_KEYS: Final = 100
"""The responses to a transaction with more keys take longer than the usual ones, so they are never *late*."""
LARGE_KEYS: Final = 2000
"""A transaction with more keys is large (`Plan.is_large`)."""
LOAN_CONFLICTS_MAX: Final = 8
"""So often a loan of several lenders starts again because one of them could not wait."""
RETRY_AFTER_US: Final = 5_000
"""Pause before an attempt at a shard that is without leader, or in another epoch."""
RETRIES_MAX: Final = 256
"""A tick retries at most this many paused attempts, so more waiting clients cause no more work."""


def in_turn(attempts: Iterable[Attempt], now_us: int) -> list[Attempt]:
    """Returns the attempts that a tick looks at, given all in the order of their start. Paused ones take turns."""
    found: list[Attempt] = []
    paused_count = 0
    for attempt in attempts:
        is_paused = attempt.phase is Phase.PAUSING and now_us < attempt.plan.give_up_us
        paused_count += 1 if is_paused else 0
        if not is_paused or paused_count <= RETRIES_MAX:
            found.append(attempt)
    return found


class Timeouts:
    """The driver fits the three durations to the network and the configuration."""

    def __init__(self, give_up_after_us: int) -> None:
        self.give_up_after_us = give_up_after_us
        self.prepare_timeout_us = PREPARE_TIMEOUT_US
        self.resend_after_us = RESEND_AFTER_US

    def set_limits(self, plan: Plan, since_us: int, *, is_large: bool) -> None:
        """Gives a new transaction its deadline, and finds out whether it is large."""
        key_count, size = 0, 0
        for part in plan.parts.values():
            key_count += len(part.locks) + len(part.names)
            size += len(part.operation)
        plan.is_large = is_large or key_count > LARGE_KEYS or size >= LARGE_BYTES
        plan.may_be_late = key_count <= FEW_KEYS and not plan.is_large
        plan.give_up_us = since_us + self.give_up_after_us

    def phase_us(self, plan: Plan, *, is_queued: bool) -> int:
        """How long a shard may be silent before the decision. A large attempt may wait for values from the disk."""
        return self.prepare_timeout_us * (QUEUED_PATIENCE if is_queued or plan.is_large else 1)

    def note_sent(self, attempt: Attempt, now_us: int) -> None:
        """Schedules the repeat of what an attempt has just sent."""
        attempt.resend_us = now_us + self.resend_after_us
        attempt.quiet_ticks = QUIET_TICKS if attempt.plan.is_large else 0

    def holds_repeat(self, attempt: Attempt, now_us: int) -> bool:
        """Counts a repeat that is due. Returns True if it is left out, because a large message may be on its way."""
        if attempt.quiet_ticks == 0:
            return False
        attempt.resend_us, attempt.quiet_ticks = now_us + self.resend_after_us, attempt.quiet_ticks - 1
        return True
