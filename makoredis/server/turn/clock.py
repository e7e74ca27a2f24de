"""The wall clock of a turn. Commands on keys get their time from a `HybridClock`, which follows it."""

from time import time
from typing import Final

from makoredis.base.clock import HybridClock
from makoredis.cluster.node import Node

CHECK_US: Final = 1_000_000
"""The system's clock is compared with the other nodes' whenever it has moved so far."""


class TurnClock:
    """Unix time, read before each turn and transaction: a deadline must not count from before a slow script."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._roster = node.shards.roster
        self._checked_us = 0
        self.now = 0.0
        self.now_ms = 0
        self.wall_us = 0
        self.uptime = 0.0
        """The node's monotonic clock."""
        self._origin = time() - node.now()
        self.steady = 0.0
        """Unix seconds as if nobody had set the clock since the start. All durations and timeouts use it."""
        self.stepped_seconds = 0
        """The sum of the wall clock's steps since the start."""
        self.advance()
        self.started = self.steady

    @property
    def steady_ms(self) -> int:
        return int(self.steady * 1000)

    def seconds_until(self, steady_ms: int) -> float:
        """Returns the time that is left now, not at the start of the turn."""
        return max(0.0, steady_ms / 1000 - self._origin - self._node.now())

    def new_hybrid(self) -> HybridClock:
        """A clock for transactions that run outside a shard's leader."""
        clock = HybridClock()
        clock.skew = self._roster.skew
        return clock

    def advance(self) -> None:
        """Reads the system's clock."""
        self.uptime = self._node.now()
        self.steady = self._origin + self.uptime
        now_us = int(time() * 1e6 + 0.5)  # `time_ns` would allocate a long integer
        if not 0 <= now_us - self._checked_us < CHECK_US:
            now_us = self._checked_us = self._node.clocks.trusted_us(now_us, self.uptime)
            if step := round(now_us / 1e6 - self.steady - self.stepped_seconds):
                self.stepped_seconds += step
                for space in self._node.spaces():
                    space.shift_uses(1000 * step)
        self.now = now_us / 1e6
        self.now_ms = now_us // 1000
        self.wall_us = now_us
        if self._roster.is_archived:
            self._roster.advance_wall(now_us)
