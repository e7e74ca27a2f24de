"""How long each node has been silent, which decides when it counts as dead.

Time counts only while the observer itself runs and reaches a majority of the metadata group. So a node that has just
started, was paused or is cut off finds nobody dead when it becomes the metadata leader.
"""

from collections.abc import Iterable

STEP_SECONDS_MAX = 1.5
"""A longer time between two observations was the observer's own pause. An idle node observes once a second."""


class Silence:
    """Times are monotonic seconds."""

    def __init__(self) -> None:
        self.seconds: dict[int, float] = {}
        """By silent node."""
        self._observed_at = 0.0

    def observe(self, silent: Iterable[int], now: float, *, has_majority: bool) -> None:
        elapsed, self._observed_at = now - self._observed_at, now
        elapsed = elapsed if elapsed <= STEP_SECONDS_MAX else 0.0
        before = self.seconds if has_majority else {}
        self.seconds = {node: before[node] + elapsed if node in before else 0.0 for node in silent}

    def at_least(self, seconds: float) -> frozenset[int]:
        return frozenset(node for node, silent in self.seconds.items() if silent >= seconds)
