"""The choice of the `Way` in which an attempt asks the shards (docs/internals/protocol.md, "The choice of a way").

The agreed order always works, and costs a round trip. A first attempt takes a shorter way if that is likely to succeed.
"""

from makoredis.txn.coordinator.attempt import Attempt, Plan
from makoredis.txn.messages import Way


class Ways:
    """What one coordinator has learned of the short ways' chances."""

    def __init__(self) -> None:
        self.is_contended = False
        """Whether the last transaction that locks has met another one. Then the next does not try."""

    def first(self, plan: Plan, replaced: Attempt | None, global_ts: int) -> Attempt:
        """A transaction's first attempt. It may take over the locks of another transaction's."""
        attempt = self.next(plan)
        if replaced is not None:
            attempt.way, attempt.known_ts = Way.TRY, replaced.ts or replaced.known_ts
        elif plan.uses_time or (plan.is_independent and not plan.is_read_only):
            attempt.way = Way.QUEUE
        elif plan.is_independent and _may_read(plan, global_ts):
            attempt.way, attempt.known_ts = Way.READ, global_ts
        else:
            is_large_read = plan.is_independent and plan.is_mixed  # its locks would hold up many
            attempt.way = Way.QUEUE if self.is_contended or is_large_read else Way.TRY
        return attempt

    def next(self, plan: Plan) -> Attempt:
        """Any later one, and each of a loan."""
        return Attempt(plan, Way.QUEUE if plan.home is None else Way.LEND)


def _may_read(plan: Plan, global_ts: int) -> bool:
    """Whether its keys were probably not written after the global watermark. Its clients may just have done so."""
    return plan.is_mixed or all(part.after_ts <= global_ts for part in plan.parts.values())
