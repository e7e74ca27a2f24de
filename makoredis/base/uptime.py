"""The clocks for deadlines and durations.

Both call `clock_gettime`. A program that embeds a node may replace `time.monotonic`, as freezegun does, and a deadline
from such a clock may never come.

CLOCK_MONOTONIC stands still while the machine is suspended, so a leader would wake up with a lease that the others
have long seen expire. CLOCK_BOOTTIME is monotonic too, and counts that time.
"""

import time
from collections.abc import Callable
from functools import partial

uptime_seconds: Callable[[], float] = partial(time.clock_gettime, time.CLOCK_BOOTTIME)
"""Returns the seconds since the machine started, for leases, staleness and timeouts between nodes."""
monotonic: Callable[[], float] = partial(time.clock_gettime, time.CLOCK_MONOTONIC)
"""Returns the seconds for all other deadlines. They are not comparable with `uptime_seconds` or trio's clock."""
