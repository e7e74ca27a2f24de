"""The peers' wall clocks, as far as messages tell: a peer that is too far ahead is refused.

A new leader starts its clock above every timestamp that its predecessor can have promised to readers of followers,
which rests on clocks that are at most `max_clock_offset_ms` apart. A message takes time, so what it
says of a clock is always behind: a peer that looks ahead is ahead. Who is behind itself refuses everybody else.

A clock that jumps ahead is refused only at its next message, and a key that it has expired by then is gone. So a node
that is far ahead of most others goes by their time.
"""

from collections.abc import Callable

from makoredis.base.ids import NodeId

EXCESS_US_MAX = 5_000_000
"""A node trusts its own clock up to so far ahead of the others'. It is above any delay of a message."""
SAMPLE_SECONDS = 60.0
"""For so long a peer's clock counts after it was last heard of."""


class PeerClocks:
    """What one node knows of the others' clocks."""

    def __init__(self, offset_ms_max: int, wall_us: Callable[[], int]) -> None:
        self.offset_ms_max = offset_ms_max
        self.wall_us = wall_us
        self.offsets_us: dict[NodeId, int] = {}
        """By how much a clock was ahead when it was last heard of, the time that the message took subtracted."""
        self.ahead: set[NodeId] = set()
        """Refused, and not heard of with a better clock since."""
        self.excess_us = 0
        """What `trusted_us` has last taken off this node's clock."""
        self._samples: dict[NodeId, tuple[int, float]] = {}

    def sample(self, node: NodeId, clock_us: int, since: float) -> None:
        """A peer's clock showed this at some moment after `since`, monotonic seconds."""
        self._samples[node] = (clock_us, since)

    def trusted_us(self, wall_us: int, now: float) -> int:
        """This node's wall clock, or the median of all clocks if it is far ahead of that."""
        others = [us + int((now - at) * 1e6) for us, at in self._samples.values() if now - at < SAMPLE_SECONDS]
        median_us = sorted([wall_us, *others])[len(others) // 2]
        self.excess_us = wall_us - median_us if wall_us - median_us > EXCESS_US_MAX else 0
        return wall_us - self.excess_us

    def refusal(self, node: NodeId, clock_us: int) -> str | None:
        """Takes note of a peer's clock. Returns why it is refused, None if it is not."""
        offset_us = self.offsets_us[node] = clock_us - self.wall_us()
        if offset_us <= self.offset_ms_max * 1000:
            self.ahead.discard(node)
            return None
        self.ahead.add(node)
        return (
            f"the clock of node {node} is {offset_us // 1000} ms ahead of this node's, at most {self.offset_ms_max} "
            "are allowed (max_clock_offset_ms); the node is refused until you synchronize the clocks"
        )
