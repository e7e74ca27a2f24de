"""Waits for the background work that follows a load, such as checkpoints, so that it does not distort a measurement."""

from time import monotonic, sleep

from makobench.console import log
from makobench.machine import cpu_seconds
from makobench.servers import Deployment

IDLE_SHARE = 0.15
"""A node is quiet while it uses less than this share of a core."""
WAIT_SECONDS_MAX = 60


def wait_until_quiet(deployment: Deployment, seconds: float = 1) -> None:
    """Waits for a period in which every node is quiet. At the time limit it logs a warning and returns."""
    pids, deadline = [node.process.pid for node in deployment.nodes], monotonic() + WAIT_SECONDS_MAX
    while monotonic() < deadline:
        before = {pid: cpu_seconds(pid) for pid in pids}
        sleep(seconds)
        if all(cpu_seconds(pid) - before[pid] < IDLE_SHARE * seconds for pid in pids):
            return
    log(f"warning: {deployment.name} is still busy after {WAIT_SECONDS_MAX} s without a load")
