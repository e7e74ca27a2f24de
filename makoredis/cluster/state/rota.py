"""When a busy node works on its checkpoints, and for how long (docs/adr/0136).

It works in slices of a few milliseconds between its turns. A group's replicas have the same log, so their checkpoints
are due at the same moment. They take turns by the wall clock, which needs no message and leaves a majority free.
A checkpoint that falls behind its log waits for no turn, and gets more time.
"""

from makoredis.consensus.types import Configuration

BUSY_EVENTS_PER_SECOND = 500
"""Heartbeats and monitoring make fewer."""
BUSY_SECONDS = 0.5
"""A node counts as busy for so long afterwards: a pause may be the checkpoint's own doing."""
TURN_US = 200_000
TIME_SHARE = 0.2
TIME_SHARE_MAX = 0.5
BACKLOG_MAX = 1.5
"""Beyond so many times the log at which it was due, a checkpoint is behind."""
TIME_SHARE_PER_BACKLOG = 0.15
SLICE_SECONDS_MAX = 0.02


class Rota:
    """Of one node."""

    def __init__(self) -> None:
        self.is_busy = False
        self._busy_until = self._counted_at = self._worked_at = 0.0
        self._events = 0

    def note_events(self, count: int, now: float) -> None:
        """Takes the number of requests and messages since the start, at each tick."""
        if self._counted_at and count - self._events > max(now - self._counted_at, 0.02) * BUSY_EVENTS_PER_SECOND:
            self._busy_until = now + BUSY_SECONDS
        self._events, self._counted_at, self.is_busy = count, now, now < self._busy_until

    def may_work(self, members: Configuration, node: int, wall_us: int, backlog: float) -> bool:
        """Whether it is this node's turn in a group."""
        if not self.is_busy or backlog > BACKLOG_MAX:
            return True
        storing = sorted(set(members.voters).difference(members.witnesses))
        return node not in storing or storing[wall_us // TURN_US % len(storing)] == node

    def slice_seconds(self, now: float, backlog: float) -> float:
        """How long the next slice may take, so that slices get their share of the time."""
        share = min(TIME_SHARE_MAX, max(TIME_SHARE, TIME_SHARE_PER_BACKLOG * backlog))
        return min(SLICE_SECONDS_MAX * share / TIME_SHARE_MAX, (now - self._worked_at) * share / (1 - share))

    def note_slice(self, now: float) -> None:
        """A slice has ended."""
        self._worked_at = now
