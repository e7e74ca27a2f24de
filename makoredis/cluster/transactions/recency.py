"""How old what a follower has may be, which `max_staleness_ms` limits.

That a leader is heard does not say that its log has arrived. So a follower remembers how far it was when it was heard,
and is as recent as that once it has come as far.
"""


class Recency:
    """Of what is applied: a log up to an index, or a snapshot up to a timestamp."""

    __slots__ = ("_at", "_goal", "_goal_at")

    def __init__(self) -> None:
        self._at = 0.0
        self._goal = 0
        """How much there was when it was asked last, unless that is still awaited."""
        self._goal_at = 0.0

    def hear(self, goal: int, since: float, reached: int) -> None:
        """So much there is.

        Args:
            since: and at this time there was no more; monotonic seconds.
            reached: how much is applied here.
        """
        # There is less after an election, if nobody has the end of the former leader's log.
        if self._goal <= reached or goal <= self._goal:
            self.at(reached)
            self._goal, self._goal_at = goal, since

    def at(self, reached: int) -> float:
        """Everything that there was then is applied here."""
        if self._goal <= reached:
            self._at = max(self._at, self._goal_at)
        return self._at
