"""The clock for leases, staleness and timeouts between nodes.

`time.monotonic` stands still while the machine is suspended, so a leader would wake up with a lease that the others
have long seen expire. CLOCK_BOOTTIME is monotonic too, and counts that time.
"""

import time
from collections.abc import Callable
from functools import partial

uptime_seconds: Callable[[], float] = partial(time.clock_gettime, time.CLOCK_BOOTTIME)
"""Seconds since the machine started. Not comparable with `time.monotonic` or trio's clock."""
