"""The peers' wall clocks, as far as messages tell: a peer that is too far ahead is refused.

A new leader starts its clock above every timestamp that its predecessor can have promised to readers of followers,
which rests on clocks that are at most `max_clock_offset_ms` apart. A message takes time, so what it
says of a clock is always behind: a peer that looks ahead is ahead. Who is behind itself refuses everybody else.

A clock that jumps is noticed only at the next message. By then it may have expired keys, or given them deadlines in the
past. So a node that is far from most others goes by their time.
"""

from collections.abc import Callable

from makoredis.base.ids import NodeId

EXCESS_US_MAX = 5_000_000
"""A node trusts its own clock up to so far from the others'. It is above any delay of a message."""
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
        self._boot_us = 0
        """The wall clock minus the monotonic one, at the last call of `has_stepped`."""
        self._samples: dict[NodeId, tuple[int, float, float]] = {}

    def sample(self, node: NodeId, clock_us: int, since: float, now: float) -> None:
        """A peer's clock showed this at some moment between `since` and `now`, monotonic seconds."""
        self._samples[node] = (clock_us, since, now)

    def _readings(self, wall_us: int, now: float) -> dict[NodeId, int]:
        """Returns what each peer's clock shows now: of the possible values, the nearest to this node's."""
        return {
            node: max(us + int((now - until) * 1e6), min(wall_us, us + int((now - since) * 1e6)))
            for node, (us, since, until) in self._samples.items()
            if now - until < SAMPLE_SECONDS
        }

    def behind(self, now: float) -> list[int]:
        """Returns the peers whose clocks look so far behind that they would refuse this node."""
        wall_us = self.wall_us()
        return [node for node, us in self._readings(wall_us, now).items() if us < wall_us - self.offset_ms_max * 1000]

    def trusted_us(self, wall_us: int, now: float) -> int:
        """This node's wall clock, or the median of all clocks if it is far from that."""
        others = self._readings(wall_us, now).values()
        median_us = sorted([wall_us, *others])[len(others) // 2]
        return wall_us if abs(wall_us - median_us) <= EXCESS_US_MAX else median_us

    def has_stepped(self, now: float) -> bool:
        """Returns whether this node's clock has jumped since the last call. Its peers still go by the old reading."""
        before_us, self._boot_us = self._boot_us, self.wall_us() - int(now * 1e6)
        return abs(self._boot_us - before_us) > self.offset_ms_max * 1000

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
