"""Records a slow command in SLOWLOG and LATENCY: on its client's node, and on another node that has executed it."""

from typing import Final

from makoredis.commands.table import CommandRow
from makoredis.server.stats.latency import LatencyMonitor
from makoredis.server.stats.redaction import redacted
from makoredis.server.stats.slowlog import SlowLog
from makoredis.server.turn.clock import TurnClock

LATE_US: Final = 10_000
"""Behind a request that took longer, the time of the turn is too old for others."""
UNKNOWN_ADDRESS: Final = "other-node:0"
"""Stands for a client that its node has not named."""


class SlowCommands:
    """The records of one node."""

    def __init__(self, clock: TurnClock, slowlog: SlowLog, latency: LatencyMonitor) -> None:
        self.clock = clock
        self.slowlog = slowlog
        self.latency = latency
        self.nanos_min = 1000 * LATE_US
        """The lowest threshold of the slow log's, LATENCY's, and `LATE_US`."""

    def note(
        self, row: CommandRow, argv: list[bytes], duration_us: int, address: str, name: bytes, *, is_forwarded: bool
    ) -> None:
        """Adds a command to the slow log and to LATENCY, as far as it is slow enough for either.

        Args:
            is_forwarded: whether the client is another node's.
        """
        if duration_us >= self.slowlog.threshold_us >= 0 and "skip_slowlog" not in row.flags:
            shown = list(redacted(row, argv))
            self.slowlog.add(int(self.clock.now), duration_us, shown, address or UNKNOWN_ADDRESS, name, is_forwarded)
        self.latency.note("fast-command" if "fast" in row.flags else "command", duration_us // 1000, row.name)
