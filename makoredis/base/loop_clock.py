"""The clock of each trio loop that may run inside another program."""

import trio

from makoredis.base.uptime import uptime_seconds


class UptimeClock(trio.abc.Clock):
    """Gives trio the clock of the leases. freezegun would stop trio's own, and with it elections and timeouts."""

    def start_clock(self) -> None:
        """The clock runs already."""

    def current_time(self) -> float:
        return uptime_seconds()

    def deadline_to_sleep_time(self, deadline: float) -> float:
        return deadline - uptime_seconds()
